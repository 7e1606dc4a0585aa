// @ts-check
import { get, post, Refused } from './api.js';
import { confirmWithReason, h, say, table, when } from './dom.js';
import { delivery } from './transactions.js';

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
 * @returns {Promise<{path: string, t: any}>} the transaction, and its path in the API
 */
export async function find(id, tenant) {
  for (const name of tenant ? [`${tenant}/${id}`, id] : [id]) {
    const path = `/v1/transactions/${encodeURIComponent(name)}`;
    try {
      const t = await get(path);
      if (!tenant || (t.id === id && t.tenant === tenant)) return { path, t };
    } catch (error) {
      if (!(error instanceof Refused) || error.status !== 404) throw error;
    }
  }
  throw new Refused(404, 'No transaction has this id.');
}

/**
 * One transaction as a timeline, with the actions that it allows.
 * @param {HTMLElement} main @param {AbortSignal} _ @param {URLSearchParams} query @param {string} id
 */
export async function transaction(main, _, query, id) {
  const { path, t } = await find(id, query.get('tenant'));
  const act = async (/** @type {string} */ what, /** @type {string} */ title, /** @type {string} */ explanation, /** @type {string} */ action) => {
    const reason = await confirmWithReason(title, explanation, action);
    if (!reason) return;
    try {
      const { verdict } = await post(`${path}/${what}`, undefined, reason);
      say(verdicts[verdict] ?? `${action}: done.`);
      main.replaceChildren();
      await transaction(main, _, query, id);
    } catch (error) {
      say(/** @type {Error} */ (error).message);
    }
  };
  /** @param {string} text @param {() => void} onclick @param {string} [kind] */
  const button = (text, onclick, kind) => h('button', { type: 'button', class: kind, onclick }, text);
  const facts = [
    ['Kind', t.kind], ['State', t.state], ['Message', delivery(t)], ['Shard key', t.shard_key], ['Topic', t.topic], ['Tag', t.tag],
    ['Queue', t.queue && `${t.queue.broker}:${t.queue.id}`], ['Why this queue', t.route && [t.route.selector, t.route.lane, t.route.reason].filter(Boolean).join(', ')],
    ['Message id', t.message_id], ['Tenant', t.tenant],
  ].filter(([, value]) => value !== null && value !== undefined);
  main.append(
    h('h1', {}, t.id),
    t.error && h('p', { class: 'bad' }, `${t.error.code}: ${t.error.detail ?? t.error.message ?? ''}`) || '',
    h('dl', { class: 'facts' }, facts.flatMap(([name, value]) => [h('dt', {}, name), h('dd', {}, value)])),
    h('div', { class: 'buttons' },
      t.delivery === 'pending' && button('Redeliver', () => act('redeliver', 'Redeliver the message',
        'A message that the broker refused for good is tried once more. First remove the reason for the refusal.', 'Redeliver')),
      t.delivery === 'delivered' && button('Redeliver', () => act('redeliver', 'Redeliver the message',
        'The service looks for the message in its queue, and sends it again only if the broker has lost it.', 'Redeliver')),
      t.state === 'prepared' && button('Commit', () => act('commit', 'Commit in the participant’s place',
        'The message becomes visible. Do this only when the participant’s own database says that it has committed.', 'Commit'), 'danger'),
      t.state === 'prepared' && button('Roll back', () => act('rollback', 'Roll back in the participant’s place',
        'The message is dropped, and this transaction can never commit. Do this only when the participant has not committed.', 'Roll back'), 'danger')),
    h('h2', {}, 'What happened'), timeline(t),
  );
  if (t.messages?.length) {
    main.append(h('h2', {}, 'Messages'), table('Messages of this transaction', ['Id', 'Topic', 'Queue', 'Message'],
      t.messages.map((/** @type {any} */ m) => [m.id, m.topic, m.queue && `${m.queue.broker}:${m.queue.id}`, m.delivery])));
  }
  for (const [name, value] of [['Result', t.result], ['Payload', t.payload]]) {
    if (value !== null && value !== undefined) main.append(h('h2', {}, name), h('pre', { tabindex: 0 }, JSON.stringify(value, null, 2)));
  }
}

/** @param {any} t */
function timeline(t) {
  /** @type {[string, string][]} */
  const events = [
    [t.created_at, 'the service began to work on the request'],
    [t.decided_at, t.state === 'rolled_back' ? 'the local transaction was rolled back' : 'the local transaction committed'],
    [t.delivered_at, 'the broker confirmed that the message is visible'],
    [t.expires_at, 'it is rolled back, unless it is decided before'],
    ...(t.history ?? []).map((/** @type {any} */ e) => [e.at, [words[/** @type {keyof typeof words} */ (e.event)] ?? e.event, e.detail, e.by && `(${e.by})`].filter(Boolean).join(' · ')]),
  ];
  return h('ol', { class: 'times' }, events.filter(([at]) => at).sort(([a], [b]) => a.localeCompare(b)).map(([at, what]) => h('li', {}, when(at), what)));
}
