// @ts-check
import { get, post } from './api.js';
import { badge, confirmWithReason, failure, faint, field, filled, h, heading, loading, notice, say, table, tabs, update } from './dom.js';
import { timeField, when } from './time.js';
import { count, counted, queueName, sentence } from './words.js';

/**
 * The address of a transaction's page.
 * @param {string} id
 * @param {string | null} [tenant] the owner of the transaction, where the id is the owner's
 */
export const addressOf = (id, tenant) => `#/transactions/${encodeURIComponent(id)}${tenant ? `?${new URLSearchParams({ tenant })}` : ''}`;

/** @param {string} id @param {string | null} [tenant] */
export const linkTo = (id, tenant) => h('a', { href: addressOf(id, tenant), class: 'id', title: id }, id);

/**
 * Whether a message still waits for its time. A transaction's own message has an id from then on.
 * @param {any} t a transaction, or one of its messages
 */
export const isScheduled = (t) => t.delivery === 'pending' && Boolean(t.deliver_at) && ('message_id' in t ? !t.message_id : Date.parse(t.deliver_at) > Date.now());

/**
 * The state of a transaction and its message, in one word.
 * @param {any} t a transaction, or one of its messages
 */
export function status(t) {
  if (t.state === 'prepared') return badge('info', 'Prepared');
  if (t.state === 'rolled_back') return badge('plain', 'Rolled back');
  if (t.state === 'unknown') return badge('warn', 'Unknown');
  if (t.error?.code === 'undeliverable') return badge('bad', 'Parked');
  if (isScheduled(t)) return t.error ? badge('warn', 'Overdue') : badge('info', 'Scheduled');
  if (t.delivery === 'none' && t.deliver_at) return badge('plain', 'Cancelled');
  if (t.delivery === 'pending') return badge('warn', 'Waiting');
  return t.delivery === 'delivered' ? badge('good', 'Delivered') : badge('plain', 'No message');
}

/**
 * Why a transaction was rolled back or its message waits, with a link to the message that blocks it.
 * @param {any} error
 */
export const reason = (error) => (error ? [sentence(error.message), error.blocked_by && ' Blocked by ', error.blocked_by && linkTo(error.blocked_by)] : []);

/** @type {[string, Record<string, string>][]} */
const views = [['All', {}], ['Waiting', { delivery: 'pending' }], ['Parked', { parked: 'true' }], ['Scheduled', { scheduled: 'true' }], ['Prepared', { state: 'prepared' }], ['Rolled back', { state: 'rolled_back' }]];

/** The filters that stay when the view changes. A redelivery takes the same ones. */
const narrowing = ['kind', 'topic', 'shard_key', 'created_after', 'created_before'];

/** @param {URLSearchParams} query @param {boolean} narrow */
const part = (query, narrow) => Object.fromEntries([...query].filter(([name]) => narrowing.includes(name) === narrow));

/**
 * The list, newest first, with the filters of the API.
 * @param {HTMLElement} main @param {AbortSignal} _ @param {URLSearchParams} query
 */
export async function transactions(main, _, query) {
  const kinds = await get('/v1/kinds');
  const view = JSON.stringify(part(query, false));
  const [action, results] = [h('div'), h('section', { class: 'card', 'aria-label': 'List' })];
  main.append(
    heading('Transactions', search()),
    tabs('Views', views.map(([name, filter]) => [name, `#/transactions?${new URLSearchParams({ ...filter, ...part(query, true) })}`, JSON.stringify(filter) === view])),
    filters(query, kinds.items.map((/** @type {any} */ k) => k.name)), action, results);
  const refresh = async () => {
    const n = await list(results, query);
    update(action, n > 0 && query.get('parked') === 'true' && !query.has('key') && notice('plain', 'The broker has refused these messages for good. Remove the reason, then redeliver them.',
      h('button', { type: 'button', class: 'primary', onclick: () => redeliverAll(part(query, true)).then(refresh, (error) => say(sentence(error.message))) }, 'Redeliver all…')));
  };
  await refresh();
}

function search() {
  const input = /** @type {HTMLInputElement} */ (h('input', { type: 'search', required: true, placeholder: 'Id or key', 'aria-label': 'Transaction id or message key', autocapitalize: 'off' }));
  const findKey = () => { if (input.reportValidity()) location.hash = `#/transactions?${new URLSearchParams({ key: input.value.trim() })}`; };
  return h('form', { class: 'search', role: 'search', onsubmit: (/** @type {Event} */ event) => { event.preventDefault(); location.hash = addressOf(input.value.trim()); } },
    input, h('button', { type: 'submit' }, 'Open'), h('button', { type: 'button', onclick: findKey }, 'Find key'));
}

/** @param {URLSearchParams} query @param {string[]} kinds */
function filters(query, kinds) {
  const value = (/** @type {string} */ name) => ({ value: query.get(name) });
  const form = /** @type {HTMLFormElement} */ (h('form', {
    class: 'fields',
    onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault();
      const chosen = filled(form);
      for (const name of ['created_after', 'created_before']) if (chosen[name]) chosen[name] = new Date(chosen[name]).toISOString();
      location.hash = `#/transactions?${new URLSearchParams(chosen)}`;
    },
  },
  field('Kind', 'kind', { options: ['', ...kinds, 'txsvc.publish'], ...value('kind') }),
  field('State', 'state', { options: ['', 'prepared', 'committed', 'rolled_back'], ...value('state') }),
  field('Message', 'delivery', { options: ['', 'none', 'pending', 'delivered'], ...value('delivery') }),
  field('Parked', 'parked', { options: ['', 'true', 'false'], ...value('parked') }),
  field('Scheduled', 'scheduled', { options: ['', 'true', 'false'], ...value('scheduled') }),
  field('Topic', 'topic', value('topic')), field('Shard key', 'shard_key', value('shard_key')), field('Key', 'key', value('key')),
  timeField('Later than', 'created_after', query.get('created_after')), timeField('Earlier than', 'created_before', query.get('created_before')),
  h('div', { class: 'buttons' }, h('button', { type: 'submit', class: 'primary' }, 'Show'), h('a', { class: 'button', href: '#/transactions' }, 'Clear'))));
  const chips = [...query].map(([name, text]) => h('span', { class: 'chip' }, `${name.replace('_', ' ')}: `, name.startsWith('created_') && Date.parse(text) ? when(text) : text));
  return h('details', { class: 'card' }, h('summary', {}, 'Filters', chips), form);
}

/**
 * Shows the first page, and a button for the next one. Returns the number of rows.
 * @param {HTMLElement} place @param {URLSearchParams} query
 */
async function list(place, query) {
  /** @type {any[]} */
  const items = [];
  const [shown, end] = [h('div'), h('div')];
  place.replaceChildren(shown, end);
  const byTime = query.get('scheduled') === 'true';
  /** @type {(cursor: string | null) => Promise<void>} */
  const more = async (cursor) => {
    end.replaceChildren(loading('Reading transactions…'));
    try {
      const page = await get(`/v1/transactions?${new URLSearchParams([...query, ['limit', '50'], ...(byTime ? [['order', 'deliver_at']] : []), ...(cursor ? [['cursor', cursor]] : [])])}`);
      if (query.has('key') && page.items.length === 0 && page.next_cursor && place.isConnected) return await more(page.next_cursor); // no index has the keys
      items.push(...page.items);
      update(shown, items.length > 0 && rows(items, byTime ? 'Scheduled messages, earliest first' : 'Transactions, newest first'));
      const next = page.next_cursor && h('button', { type: 'button', onclick: () => more(page.next_cursor) }, byTime ? 'Show later ones' : 'Show older ones');
      end.replaceChildren(h('div', { class: 'foot' }, faint(summary(page, items.length)), next));
    } catch (error) {
      end.replaceChildren(failure(error));
    }
  };
  await more(null);
  return items.length;
}

/** @param {any} page the last one that was read @param {number} shown the items of all pages so far */
function summary(page, shown) {
  if (page.remaining) {
    const total = shown - page.items.length + page.remaining.count;
    return `${page.remaining.exact ? '' : 'At least '}${counted(total, 'scheduled message')}, earliest first.`;
  }
  if (shown > 0) return `${counted(shown, 'transaction')}, newest first.`;
  return page.next_cursor ? 'None among the newest transactions.' : 'No transactions.';
}

/** @param {any[]} items @param {string} caption */
const rows = (items, caption) => table(caption, ['Id', 'Status', 'Kind', 'Topic', 'Tag', 'Shard key', 'Queue', 'Begun'], items.map((t) => [
  linkTo(t.id, t.tenant), [status(t), isScheduled(t) && h('span', { class: 'why' }, 'Due ', when(t.deliver_at)), t.error && h('span', { class: 'why' }, reason(t.error))], t.kind, t.topic, t.tag, t.shard_key, queueName(t.queue), when(t.created_at),
]), 'list');

/**
 * Shows what a redelivery of all parked messages would do, and then does it. It takes no more messages than the dry run has counted.
 * @param {Record<string, string>} filter
 */
async function redeliverAll(filter) {
  const tried = await post('/v1/redeliveries', { ...filter, dry_run: true, reason: 'dry run in the console', limit: 100000 });
  if (!tried.count) return say('No message is parked any more.');
  const named = tried.ids.slice(0, 5);
  const why = await confirmWithReason(`Redeliver ${counted(tried.count, 'parked message')}`, [
    h('p', {}, 'The dry run has changed nothing. Each of these messages would get one more attempt:'),
    h('ul', {}, named.map((/** @type {string} */ id) => h('li', { class: 'id' }, id)), tried.count > named.length && h('li', {}, `and ${count(tried.count - named.length)} more`)),
    tried.more && h('p', {}, 'More messages are parked than one redelivery takes. Repeat it afterwards.'),
  ], 'Redeliver');
  if (!why) return;
  const done = await post('/v1/redeliveries', { ...filter, dry_run: false, reason: why, limit: tried.count });
  say(`The service tries ${counted(done.count, 'message')} again.`);
}
