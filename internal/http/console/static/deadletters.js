// @ts-check
import { get, stream } from './api.js';
import { card, confirmWithReason, failure, faint, filled, h, heading, loading, notice, table, tabs, update } from './dom.js';
import { timeField, when } from './time.js';
import { linkTo } from './transactions.js';
import { count, counted, sentence } from './words.js';

const pageSize = 50;

/** @param {Record<string, any>} values @returns {Record<string, string>} those that are set */
const given = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));

/** @param {Record<string, any>} filter @returns {Promise<any>} a page of dead letters */
export const listDeadLetters = (filter) => get(`/v1/dead-letters/messages?${new URLSearchParams(given(filter))}`);

/**
 * The dead letters of one group, with buttons that replay one, those of a time range, or all.
 * @param {HTMLElement} main @param {AbortSignal} left @param {URLSearchParams} query @param {string} group
 */
export async function deadLetters(main, left, query, group) {
  const state = query.get('state') === 'replayed' ? 'replayed' : 'open';
  const range = given({ since: query.get('since'), until: query.get('until') });
  const address = (/** @type {Record<string, any>} */ values) => `#/consumers/${encodeURIComponent(group)}?${new URLSearchParams(given(values))}`;
  const [progress, list] = [h('div'), h('div', {}, loading('Reading the dead letters…'))];

  /** @param {string} label @param {Record<string, any>} selection @param {string} [kind] */
  const button = (label, selection, kind) => replayButton(label, { group, ...selection }, progress, left, () => read([], null), kind);

  /** @param {any[]} earlier the items that are shown already @param {string | null} cursor @returns {Promise<void>} */
  const read = async (earlier, cursor) => {
    const page = await listDeadLetters({ group, state, ...range, limit: pageSize, cursor }).catch((error) => error);
    if (page.status === 401) throw page;
    if (page instanceof Error) return update(list, failure(page));
    const items = [...earlier, ...page.items];
    const isRange = Object.keys(range).length > 0;
    // Not update: rows that look the same can have buttons for other messages.
    return list.replaceChildren(...h('div', {},
      page.detail && notice('warn', [h('strong', {}, 'txsvc cannot see all dead letters.'), ` ${sentence(page.detail)}`]),
      items.length > 0 && h('div', { class: 'foot' }, faint(`${page.next_cursor ? 'The first ' : ''}${counted(items.length, `${state} dead letter`)}, oldest first.`),
        state === 'open' && button(isRange ? 'Replay this range…' : 'Replay all…', range, 'primary')),
      items.length > 0 && rows(items, state, (m) => button(m.replayed_at ? 'Replay again…' : 'Replay…', only(m))),
      items.length === 0 && page.complete && faint(`The group has no ${state} dead letters${isRange ? ' in this range' : ''}.`),
      page.next_cursor && h('button', { type: 'button', onclick: () => read(items, page.next_cursor) }, 'Show more')).childNodes);
  };

  main.append(
    heading(h('span', { class: 'id' }, `Dead letters of ${group}`),
      tabs('State', [['Open', address(range), state === 'open'], ['Replayed', address({ ...range, state: 'replayed' }), state === 'replayed']])),
    rangeForm(range, (chosen) => { location.hash = address({ ...chosen, state }); }), progress, card('Messages that the group has given up', list));
  await read([], null);
}

/** @param {any} m a dead letter @returns the selection that replays it alone */
export const only = (m) => ({ group: m.group, topic: m.topic, message_id: m.message_id, again: m.replayed_at !== null });

/** @param {any[]} items @param {string} state @param {(m: any) => HTMLElement} action */
const rows = (items, state, action) => table('Dead letters', ['Transaction', 'Topic', 'Keys', 'Given up', 'Tries#', ...(state === 'open' ? [] : ['Replayed']), 'Action'], items.map((m) => [
  m.transaction ? linkTo(m.transaction) : [h('code', {}, m.message_id), h('span', { class: 'why' }, 'It has no transaction.')],
  m.topic, h('span', { class: 'keys' }, m.keys?.join(' ') || '–'), when(m.dead_at), count(m.tries), ...(state === 'open' ? [] : [when(m.replayed_at)]), action(m)]), 'blocks actions');

/** @param {Record<string, string>} range @param {(range: Record<string, string>) => void} choose */
function rangeForm(range, choose) {
  const form = /** @type {HTMLFormElement} */ (h('form', {
    class: 'fields',
    onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault();
      choose(Object.fromEntries(Object.entries(filled(form)).map(([name, value]) => [name, new Date(value).toISOString()])));
    },
  }, timeField('Given up from', 'since', range.since), timeField('Until', 'until', range.until), h('div', { class: 'buttons' }, h('button', { type: 'submit' }, 'Show this range'))));
  return h('details', { class: 'card', open: Object.keys(range).length > 0 }, h('summary', {}, 'Choose a time range'), form);
}

/**
 * A button that makes a dry run, asks for a reason, and replays. Leaving the page stops the replay.
 * @param {string} label @param {Record<string, any>} selection the group, and what narrows its dead letters
 * @param {HTMLElement} place shows the progress and the result @param {AbortSignal} left
 * @param {() => Promise<void>} refresh is called after a replay @param {string} [kind] the button's class
 */
export function replayButton(label, selection, place, left, refresh, kind) {
  const onclick = async () => {
    if (place.ariaBusy === 'true') return;
    place.ariaBusy = 'true';
    const isSent = await replay(given(selection), place, left).catch((error) => {
      update(place, failure(error));
      return true;
    });
    place.ariaBusy = null;
    if (isSent && !left.aborted) await refresh();
    place.scrollIntoView({ block: 'nearest' });
  };
  return h('button', { type: 'button', class: kind, onclick }, label);
}

/**
 * @param {Record<string, any>} selection @param {HTMLElement} place @param {AbortSignal} left
 * @returns {Promise<boolean>} false if the user has cancelled
 */
async function replay(selection, place, left) {
  update(place, loading('Making a dry run…'));
  const tried = await run({ ...selection, dry_run: true, reason: 'dry run in the console' }, left, () => {});
  if (tried.replayed === 0) {
    update(place, tried.complete ? h('div', { role: 'status' }, notice('plain', 'None of these dead letters is open any more.')) : failure(`Nothing can be replayed: ${tried.detail}`));
    return true;
  }

  update(place);
  const reason = await confirmWithReason(`Replay ${counted(tried.replayed, 'dead letter')}`, [
    h('p', {}, 'The dry run has changed nothing. A replay hands each message to the group ', h('strong', {}, selection.group),
      ' alone, with its id. It arrives after newer messages of its key. First fix the cause, or the group gives it up again.'),
    tried.repeats > 0 && h('p', {}, `This group is moved back in its queues, so it also reads ${counted(tried.repeats, 'other message')} again. The inbox skips them.`),
    tried.detail && h('p', {}, `Not all can be replayed: ${tried.detail}.`),
  ], 'Replay');
  if (!reason) return false;

  const show = (/** @type {any} */ r) => update(place, loading(`${count(r.replayed)} of ${counted(tried.replayed, 'dead letter')} replayed. Leaving the page stops the replay.`));
  show({ replayed: 0 });
  place.scrollIntoView({ block: 'nearest' });
  const done = await run({ ...selection, dry_run: false, reason }, left, show);
  update(place, h('div', { role: 'status' }, notice(done.complete ? 'good' : 'bad', [
    h('strong', {}, `${counted(done.replayed, 'dead letter')} replayed to ${selection.group}.`),
    done.failed > 0 && ` ${count(done.failed)} failed.`, done.detail && ` ${sentence(done.detail)}`, !done.complete && ' It is safe to repeat the replay.'])));
  return true;
}

/**
 * @param {object} request @param {AbortSignal} left @param {(progress: any) => void} show
 * @returns {Promise<any>} the result
 */
async function run(request, left, show) {
  /** @type {any} */
  let last = {};
  await stream('/v1/dead-letters/replays', request, left, (line) => {
    last = line;
    if (line.progress) show(line.progress);
  });
  if (!last.result) throw new Error(last.error?.detail ?? 'The answer ended early. It is safe to repeat the replay.');
  return last.result;
}
