// @ts-check
import { get, post, Refused, text } from './api.js';
import { listDeadLetters, only, replayButton } from './deadletters.js';
import { badge, card, confirmWithReason, failure, faint, h, heading, loading, notice, say, table, update } from './dom.js';
import { member } from './json.js';
import { when } from './time.js';
import { isScheduled, linkTo, reason, status } from './transactions.js';
import { count, queueName, sentence } from './words.js';

const words = {
  checkback: 'a broker asked about the half message', fenced: 'an attempt can never become visible any more', delivery_failed: 'an attempt to deliver failed',
  delivery_unconfirmed: 'the broker did not confirm a delivery', delivered: 'the message became visible', rerouted: 'the message got another queue',
  parked: 'the broker refuses the message for good', redelivered: 'somebody asked for one more attempt, or the broker had lost the message',
  asked: 'the participant was asked', decided: 'it was decided',
};

/** @type {Record<string, string>} */
const verdicts = {
  there: 'The message is in its queue, so nothing was sent.', resent: 'The broker has lost the message, so it is sent again.',
  without_body: 'The broker has lost the message, and its body is no longer kept.', expired: 'The broker has deleted the message because of its age.',
  unchecked: 'The queue cannot be read, so it is not known whether the message is there.',
};

/**
 * Reads a transaction. An operator's key finds that of a tenant by tenant/id, and the tenant's own keys find it by the id alone. The page does not
 * know which sort of key it has, so it tries both, and compares the answer with what it wants.
 * @param {string} id @param {string | null} tenant
 * @returns {Promise<{path: string, t: any, source: string}>} the transaction, its path in the API, and the answer as text
 */
export async function find(id, tenant) {
  for (const name of tenant ? [`${tenant}/${id}`, id] : [id]) {
    const path = `/v1/transactions/${encodeURIComponent(name)}`;
    try {
      const source = await text(path);
      const t = JSON.parse(source);
      if (!tenant || (t.id === id && t.tenant === tenant)) return { path, t, source };
    } catch (error) {
      if (!(error instanceof Refused) || error.status !== 404) throw error;
    }
  }
  throw new Refused(404, 'No transaction has this id.');
}

/**
 * One transaction: what became of it and why, who has consumed its message, and the actions that it allows.
 * @param {HTMLElement} main @param {AbortSignal} left @param {URLSearchParams} query @param {string} id
 * @param {HTMLElement} [progress] of a replay; it outlasts a refresh of the page
 */
export async function transaction(main, left, query, id, progress = h('div')) {
  const { path, t, source } = await find(id, query.get('tenant'));
  const stored = [t.payload_base64 ? otherPayload(t.payload_base64) : ['Payload', member(source, 'payload')], ['Properties', member(source, 'properties')], ['Result', member(source, 'result')]];
  const tone = t.error?.code === 'undeliverable' ? 'bad' : t.state === 'rolled_back' ? 'plain' : 'warn';
  const refresh = () => transaction(main, left, query, id, progress);
  const [buttons, givenUp] = [h('div', { class: 'buttons' }, actions(t, path, refresh)), h('div')];
  const dead = deadLettersOf(t);
  void dead.then((all) => {
    const open = all.filter((m) => !m.replayed_at);
    if (open.length === 0) return;
    // The broker still has the message, so Redeliver would send nothing.
    update(buttons, open.map((m) => replayButton(`Replay to ${m.group}…`, only(m), progress, left, refresh, 'primary')));
    update(givenUp, notice('bad', open.flatMap((m) => [h('strong', {}, `Group ${m.group} has given this message up`), ` after ${count(m.tries)} ${m.tries === 1 ? 'try' : 'tries'}, at `, when(m.dead_at), '. '])));
  });
  main.replaceChildren(
    heading(h('span', { class: 'id' }, t.id), status(t), buttons),
    t.error ? notice(tone, reason(t.error)) : '', givenUp, progress,
    h('div', { class: 'columns' },
      h('div', {},
        t.state === 'committed' && t.message_id && consumers(path, dead),
        card('What happened', timeline(t)),
        t.messages?.length > 0 && card('Messages', table('Messages of this transaction', ['Id', 'Status', 'Topic', 'Tag', 'Queue'], t.messages.map((/** @type {any} */ m) => [
          linkTo(m.id, t.tenant), [status(m), m.error && h('span', { class: 'why' }, reason(m.error))], m.topic, m.tag, queueName(m.queue)]))),
        stored.map(([name, json]) => json && card(String(name), h('pre', { tabindex: 0 }, json)))),
      card('Details', facts(t))));
}

/**
 * Returns the newest dead letter that each group has of a transaction's message. The card of consumers says if they cannot be read.
 * @param {any} t @returns {Promise<any[]>}
 */
async function deadLettersOf(t) {
  if (t.delivery !== 'delivered' || !t.message_id) return [];
  const { items } = await listDeadLetters({ message_id: t.message_id, topic: t.topic, state: 'all' }).catch(() => ({ items: [] }));
  return [...new Map(items.map((/** @type {any} */ m) => [m.group, m])).values()];
}

/**
 * The title and the text for a body that is not JSON.
 * @param {string} base64
 */
function otherPayload(base64) {
  const decoded = new TextDecoder().decode(Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)));
  const isBinary = /[^\P{Cc}\t\n\r]|\ufffd/u.test(decoded);
  return isBinary ? ['Payload in Base64', base64] : ['Payload', decoded];
}

/** @param {any} t @param {string} path @param {() => Promise<void>} refresh */
function actions(t, path, refresh) {
  /** @param {string} what @param {string} label @param {string} title @param {string} explanation @param {string} [kind] */
  const button = (what, label, title, explanation, kind) => h('button', {
    type: 'button',
    class: kind,
    onclick: async () => {
      const why = await confirmWithReason(title, explanation, label);
      if (!why) return;
      try {
        const { verdict } = await post(`${path}/${what}`, undefined, why);
        say(verdicts[verdict] ?? `${label}: done.`);
        await refresh();
      } catch (error) {
        say(sentence(/** @type {Error} */ (error).message));
      }
    },
  }, label);
  return [
    t.delivery === 'pending' && !isScheduled(t) && !t.error?.blocked_by && button('redeliver', 'Redeliver', 'Redeliver the message',
      'A message that the broker refused for good is tried once more. First remove the reason for the refusal.'),
    t.delivery === 'delivered' && button('redeliver', 'Redeliver', 'Redeliver the message',
      'The service looks for the message in its queue, and sends it again only if the broker has lost it.'),
    isScheduled(t) && button('cancel', 'Cancel message', 'Cancel the scheduled message', 'The message is never sent. Only its application can schedule it again.', 'danger'),
    // The error of a parent can be that of a further message, which is given up on its own page.
    t.error?.code === 'undeliverable' && (t.messages?.[0] ?? t).error?.code === 'undeliverable' && button('cancel', 'Give up', 'Give up the parked message',
      'The transaction stays committed, and its message is never sent. Later messages of its key go on. This cannot be undone.', 'danger'),
    t.state === 'prepared' && button('commit', 'Commit', 'Commit in the participant’s place',
      'The message becomes visible. Do this only when the participant’s own database says that it has committed.', 'danger'),
    t.state === 'prepared' && button('rollback', 'Roll back', 'Roll back in the participant’s place',
      'The message is dropped, and this transaction can never commit. Do this only when the participant has not committed.', 'danger'),
  ];
}

/**
 * The consumer groups of the message's topic. The page does not wait for them, because the broker may be slow.
 * @param {string} path @param {Promise<any[]>} deadLetters
 */
function consumers(path, deadLetters) {
  const place = h('div', {}, loading('Asking the broker…'));
  /** @param {any} group @param {any} dead its dead letter, if it has one */
  const passed = (group, dead) => {
    const why = (/** @type {string} */ text) => h('span', { class: 'why' }, sentence(text));
    if (dead?.replayed_at) return [badge('info', 'Replayed'), h('span', { class: 'why' }, 'The group had given the message up. It was replayed at ', when(dead.replayed_at), '.')];
    if (dead || group.gave_up) return [badge('bad', 'Given up'), why(`the message is a dead letter in %DLQ%${group.group}`)];
    if (group.passed === null) return [badge('plain', 'Unknown'), group.detail && why(group.detail)];
    if (!group.passed) return badge('warn', 'Not yet');
    return [badge('good', 'Passed'), group.gave_up === null && why('its dead letters cannot be read')];
  };
  Promise.all([get(`${path}/consumers`), deadLetters]).then(([{ groups, complete, detail, offset, queue }, dead]) => update(place,
    groups.length > 0 && table('Consumer groups', ['Group', 'Message', 'Offset#'], groups.map((/** @type {any} */ g) => [
      g.group, passed(g, dead.find((m) => m.group === g.group)), g.offset === null ? '–' : count(g.offset)]), 'grid'),
    detail && faint(sentence(detail)),
    complete && groups.length === 0 && faint('The topic has no consumer group.'),
    groups.length > 0 && offset !== null && faint(`The message has offset ${count(offset)} in ${queueName(queue)}. A group that has passed it has consumed or skipped it, or will retry it.`),
  ), (error) => update(place, failure(error)));
  return card('Did the consumers get it?', place);
}

/** @param {any} t */
function facts(t) {
  const key = t.shard_key && h('a', { href: `#/transactions?${new URLSearchParams({ topic: t.topic, shard_key: t.shard_key })}` }, t.shard_key);
  const all = [
    ['Kind', t.kind], ['State', t.state], ['Reason', t.error?.rejection?.reason], ['Message', t.delivery], ['Tenant', t.tenant], ['Topic', t.topic], ['Tag', t.tag], ['Shard key', key],
    ['Keys', t.keys?.flatMap((/** @type {string} */ k) => [h('a', { href: `#/transactions?${new URLSearchParams({ key: k })}` }, k), ' '])],
    ['Queue', queueName(t.queue)], ['Why this queue', t.route && [t.route.selector, t.route.lane, t.route.reason].filter(Boolean).join(', ')],
    ['Message id', t.message_id && h('code', {}, t.message_id)],
  ];
  return h('dl', { class: 'facts' }, all.filter(([, value]) => value).flatMap(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]));
}

/** What has happened at decided_at. @param {any} t */
function decision(t) {
  if (t.state === 'rolled_back') return 'the local transaction was rolled back';
  if (t.deliver_at && t.delivery === 'none') return 'the message was cancelled';
  return t.deliver_at && !isScheduled(t) ? 'the message was published' : 'the local transaction committed';
}

/** @param {any} t */
function timeline(t) {
  // The history has an operator's cancellation too, with the reason.
  const isCancellation = (/** @type {any} */ e) => e.event === 'decided' && e.detail?.startsWith('the message was cancelled');
  const isInHistory = t.history?.some((/** @type {any} */ e) => isCancellation(e) && e.at >= t.decided_at);
  const title = (/** @type {any} */ e) => !isCancellation(e) && (words[/** @type {keyof typeof words} */ (e.event)] ?? e.event);
  /** @type {[string, string][]} */
  const events = [
    [t.created_at, 'the service began to work on the request'],
    [isInHistory ? '' : t.decided_at, decision(t)],
    [t.deliver_at, 'the time for which the message was scheduled'],
    [t.delivered_at, 'the broker confirmed that the message is visible'],
    [t.expires_at, 'it expires; with a check_url, only an answer of the participant ends it'],
    ...(t.history ?? []).map((/** @type {any} */ e) => [e.at, [title(e), e.detail, e.by && `(${e.by})`].filter(Boolean).join(' · ')]),
  ];
  const sorted = events.filter(([at]) => at).sort(([a], [b]) => a.localeCompare(b));
  let repeats = 0; // events in a row that say the same share one line
  return h('ol', { class: 'times' }, sorted.flatMap(([at, what], i) => {
    repeats = sorted[i - 1]?.[1] === what ? repeats + 1 : 1;
    if (sorted[i + 1]?.[1] === what) return [];
    return h('li', {}, h('span', {}, what, repeats > 1 && ` · ${repeats} times, last at`), when(at, 'millisecond'));
  }));
}
