// @ts-check
// Says what is wrong now, and what to do about it.
import { deadLettersOf, isAbandoned, isBehind, late } from './consumers.js';
import { counted, duration, sentence, sum } from './words.js';

/** @typedef {{tone: 'bad' | 'warn', what: string, advice: string, link?: [text: string, address: string]}} Problem */

const recent = 5; // minutes in which a failure is a problem
const day = 86400; // seconds in which even a dead letter of an abandoned group is a problem

/** @type {[string, string]} */
const waitingList = ['Show waiting messages', '#/transactions?delivery=pending'];

/** @type {[string, string]} */
const groupList = ['Show consumer groups', '#/consumers'];

/**
 * @param {any} check a failed check of /readyz
 * @param {any} backlog of /v1/activity, if it is known
 * @returns {Problem}
 */
function ofCheck({ name, detail }, backlog) {
  const [part, which] = name.split(/:(.*)/);
  /** @param {string} subject */
  const about = (subject) => (/^(does|is|has) /.test(detail) ? `${subject} ${detail}.` : `${subject}: ${detail}.`);
  switch (part) {
    case 'database':
      return { tone: 'bad', what: about('The database'), advice: 'No transaction can commit, so check PostgreSQL first.' };
    case 'broker':
      return { tone: 'bad', what: about(which ? `Broker ${which}` : 'The broker'), advice: 'Check the broker; committed messages wait for it.', link: ['Show queues', '#/queues'] };
    case 'topic':
      if (detail.startsWith('it is unknown whether')) { // name servers forget the topics of a broker that is down
        return { tone: 'bad', what: sentence(detail), advice: 'Check the brokers first.', link: ['Show queues', '#/queues'] };
      }
      return { tone: 'bad', what: about(`Topic ${which}`), advice: 'Check its queues at the brokers.', link: ['Show queues', '#/queues'] };
    case 'parked':
      return {
        tone: 'bad', what: backlog?.parked ? `${counted(backlog.parked, 'message')} ${backlog.parked === 1 ? 'is' : 'are'} parked.` : 'Messages are parked.',
        advice: 'Remove the reason for the refusal, then redeliver.', link: ['Show parked messages', '#/transactions?parked=true'],
      };
    case 'repair':
      return { tone: 'warn', what: sentence(detail), advice: '', link: ['Show repairs', '#/repairs'] };
    case 'stranded': case 'delivery': case 'published':
      return { tone: 'warn', what: about(part === 'published' ? `Topic ${which}` : `Deliveries to ${which}`), advice: '', link: waitingList };
    default:
      return { tone: 'warn', what: about(`The check “${name}”`), advice: 'Run txsvc doctor for advice.' };
  }
}

/**
 * @param {any} g a consumer group; see joined
 * @returns {Problem[]}
 */
function ofGroup(g) {
  /** @type {Problem[]} */
  const found = [];
  const behind = () => `${counted(g.lag, 'message')} behind, and the oldest has waited for ${duration(g.oldest_seconds)}.`;
  if (g.state === 'stuck') {
    found.push({ tone: 'bad', what: `Consumer group ${g.group} is stuck. It is ${behind()}`, advice: 'Check that its consumers run, and read their log.', link: groupList });
  }
  if (isBehind(g)) found.push({ tone: 'warn', what: `Consumer group ${g.group} is ${behind()}`, advice: 'Check whether it catches up.', link: groupList });
  const age = Math.max(0, (Date.now() - Date.parse(g.newest_open_at)) / 1000);
  if (g.open > 0 && (age < day || !isAbandoned(g))) {
    found.push({
      tone: 'bad', what: `Consumer group ${g.group} has ${counted(g.open, 'dead letter')}. It gave the newest one up ${duration(age)} ago.`,
      advice: 'Fix the cause, then replay.', link: ['Show dead letters', deadLettersOf(g.group)],
    });
  }
  return found;
}

/** @param {any} hour the answer of /v1/activity, or null @returns {number} */
export const failedLately = (hour) => (hour?.steps ?? []).slice(-recent).reduce((/** @type {number} */ all, /** @type {any} */ step) => all + sum(step.failed), 0);

/**
 * Returns the problems, the most urgent one first. A cause comes before its effects.
 * @param {any} ready the answer of /readyz
 * @param {any} hour the answer of /v1/activity, or null
 * @param {any[]} losses
 * @param {{groups: any[], unseen: string}} consumers see joined
 * @returns {Problem[]}
 */
export function problems(ready, hour, losses, consumers) {
  const found = ready.checks.filter((/** @type {any} */ c) => !c.ok).map((/** @type {any} */ c) => ofCheck(c, hour?.backlog));
  const urgent = found.filter((/** @type {Problem} */ p) => p.tone === 'bad').length;
  found.sort((/** @type {Problem} */ a, /** @type {Problem} */ b) => Number(b.tone === 'bad') - Number(a.tone === 'bad'));
  const waits = new Set(losses.filter((loss) => loss.state === 'waiting').map((loss) => loss.broker));
  found.splice(urgent, 0, ...[...waits].map((broker) => ({
    tone: 'bad', what: `Broker ${broker} has lost messages.`, advice: 'Choose the time from which they are sent again.', link: ['Show repairs', '#/repairs'],
  })));
  const backlog = hour?.backlog;
  if (backlog?.oldest_seconds > late && !backlog.parked) { // otherwise the oldest one may be a parked one
    found.push({ tone: 'warn', what: `A message has waited for ${duration(backlog.oldest_seconds)}.`, advice: 'The list gives the reason.', link: waitingList });
  }
  found.push(...consumers.groups.flatMap(ofGroup));
  const failed = failedLately(hour);
  if (failed) {
    found.push({ tone: 'warn', what: `${counted(failed, 'request')} failed in the last ${recent} minutes.`, advice: 'Look at the reasons.', link: ['Show reasons', '#/overview/failed'] });
  }
  if (consumers.unseen) {
    found.push({ tone: 'warn', what: `txsvc cannot see whether consumers keep up: ${consumers.unseen}.`, advice: '', link: groupList });
  }
  return found;
}
