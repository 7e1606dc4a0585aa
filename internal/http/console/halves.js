// @ts-check
import { get } from './api.js';
import { duration, h, table } from './dom.js';
import { linkTo } from './transactions.js';

/**
 * What becomes of a half message, and what to do about it.
 * @param {any} half
 */
function next(half) {
  const open = (/** @type {string} */ words) => h('a', { href: `#/transactions/${encodeURIComponent(half.id)}` }, words);
  if (!half.id) return 'It is of another service, which uses the same producer group.';
  if (half.state === 'prepared') return open('Commit or roll back');
  if (half.delivery === 'pending') return ['The service delivers it. ', open('Redeliver')];
  if (half.delivery === 'delivered') return 'Nothing: the message is visible.';
  if (half.state === 'unknown') return open('Look at the transaction');
  return 'Nothing: it never becomes visible.';
}

/** @param {any} half */
const answer = (half) => (half.answer ? `${half.answer.said}, ${age(half.answer.at)} ago` : '–');

/** @param {string} at */
const age = (at) => duration(Math.max(0, (Date.now() - Date.parse(at)) / 1000));

/**
 * @param {string} caption
 * @param {any[]} items
 */
const list = (caption, items) => table(caption, ['Transaction', 'Topic', 'Shard key', 'Age#', 'Asked#', 'Latest answer', 'State', 'What to do'],
  items.map((half) => [half.id ? linkTo(half.id) : half.message_id, half.topic, half.shard_key, age(half.stored_at), half.checks, answer(half), half.state, h('span', {}, next(half))]));

/**
 * Half messages that brokers hold and that nobody has ended.
 * @param {HTMLElement} main
 */
export async function halves(main) {
  const held = await get('/v1/half-messages');
  const asked = held.items.filter((/** @type {any} */ half) => !half.given_up);
  const givenUp = held.items.filter((/** @type {any} */ half) => half.given_up);
  main.append(
    h('h1', {}, 'Half messages'),
    h('p', {}, 'A broker holds a half message until its transaction commits or rolls back, and asks the service about it now and then.'),
    h('button', { type: 'button', onclick: async () => { main.replaceChildren(); await halves(main); } }, 'Read again'),
    ...held.brokers.filter((/** @type {any} */ b) => !b.complete).map((/** @type {any} */ b) => h('p', { class: 'warn' }, `Not all of ${b.broker} is shown: ${b.detail ?? 'it holds too many for one look'}.`)),
    h('h2', {}, 'Undecided'),
    asked.length ? list('The brokers ask about these', asked) : h('p', {}, 'No half message waits.'),
    h('h2', {}, 'Given up'),
    givenUp.length ? list('The brokers ask no more about these', givenUp) : h('p', {}, 'The brokers have given up on none.'),
  );
}
