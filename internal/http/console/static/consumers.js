// @ts-check
import { get } from './api.js';
import { badge, card, failure, faint, h, heading, loading, notice, table, update } from './dom.js';
import { poll } from './poll.js';
import { count, duration, queueName, sentence } from './words.js';

const every = 10000; // milliseconds between two readings

/** Seconds after which a message that waits for a broker or a consumer is a problem. */
export const late = 60;

/** @param {string} group */
export const deadLettersOf = (group) => `#/consumers/${encodeURIComponent(group)}`;

/**
 * Joins the answers of /v1/consumer-groups and /v1/dead-letters. Each may be an error instead.
 * @param {any} survey @param {any} dead
 * @returns {{groups: any[], unseen: string}} the groups with the fields open and newest_open_at, and why they may not be all
 */
export function joined(survey, dead) {
  const none = { open: dead.complete ? 0 : null, newest_open_at: null };
  const byName = new Map((survey.groups ?? []).map((/** @type {any} */ g) => [g.group, { ...g, ...none }]));
  for (const { group, topics, open, newest_open_at } of dead.groups ?? []) {
    const unlisted = { group, topics, state: survey.complete ? 'gone' : 'unknown', lag: null, oldest_seconds: null };
    byName.set(group, { ...(byName.get(group) ?? unlisted), open, newest_open_at });
  }
  const reasons = [survey, dead].map((answer) => (answer instanceof Error ? answer.message.replace(/\.$/, '') : answer.detail));
  const groups = [...byName.values()].sort((a, b) => urgency(b) - urgency(a) || a.group.localeCompare(b.group));
  return { groups, unseen: [...new Set(reasons.filter(Boolean))].join('; ') };
}

/** @param {any} g */
export const isBehind = (g) => g.state === 'ok' && g.oldest_seconds > late;

/** @param {any} g */
export const isAbandoned = (g) => ['abandoned', 'gone'].includes(g.state);

/** @param {any} g */
const urgency = (g) => (isAbandoned(g) ? -1 : [g.state === 'unknown', isBehind(g), g.open > 0, g.state === 'stuck'].lastIndexOf(true) + 1);

/** @param {any} g */
function state(g) {
  const why = (/** @type {string} */ text) => h('span', { class: 'why' }, sentence(text));
  switch (g.state) {
    case 'stuck':
      return [badge('bad', 'Stuck'), why(`For ${duration(g.stall.seconds)} at offset ${count(g.stall.offset)} in ${queueName(g.stall.queue)} of ${g.stall.topic}`)];
    case 'abandoned':
      return [badge('plain', 'Abandoned'), why('It has no consumers, and reads no more')];
    case 'gone':
      return [badge('plain', 'Not listed'), why('No broker has listed it among the groups of these topics')];
    case 'broadcasting':
      return [badge('plain', 'Cannot see'), why('It broadcasts, so only its consumers know their offsets')];
    case 'unknown':
      return [badge('warn', 'Cannot see'), g.detail && why(g.detail)];
    default:
      return isBehind(g) ? badge('warn', 'Behind') : badge('good', 'OK');
  }
}

/** @param {any[]} groups of joined */
export const groupTable = (groups) => table('Consumer groups', ['Group', 'State', 'Behind#', 'Oldest unread#', 'Dead letters#'], groups.map((g) => [
  [h('a', { href: deadLettersOf(g.group), class: 'id' }, g.group), h('span', { class: 'why' }, `Reads ${some(g.topics)}`)],
  state(g), g.lag === null ? '–' : count(g.lag), g.lag ? duration(g.oldest_seconds) : '–', g.open ? badge('bad', count(g.open)) : g.open ?? '–']), 'blocks groups');

/** @param {string[]} names */
const some = (names) => names.slice(0, 3).join(', ') + (names.length > 3 ? ` and ${count(names.length - 3)} more` : '');

/**
 * The consumer groups of the service's topics: how far each is behind, and its open dead letters.
 * @param {HTMLElement} main @param {AbortSignal} left
 */
export async function consumers(main, left) {
  const [warning, place] = [h('div', { role: 'status' }), h('div', {}, loading('Reading the consumer groups…'))];
  main.append(heading('Consumers'), warning, card('Consumer groups', place));
  await poll(left, every, async () => {
    const [survey, dead] = await Promise.all(['/v1/consumer-groups', '/v1/dead-letters'].map((path) => get(path).catch((error) => error)));
    if (survey instanceof Error) return update(place, failure(survey));
    const { groups, unseen } = joined(survey, dead);
    update(warning, unseen && notice('warn', [h('strong', {}, 'txsvc cannot see all consumers.'), ` ${sentence(unseen)}`]));
    return update(place, groups.length > 0 && groupTable(groups),
      faint(groups.length > 0 ? 'The brokers are asked every 15 s. Open a group to list and replay its dead letters.' : unseen ? 'No group is known.' : 'The topics have no consumer group.'));
  });
}
