// @ts-check
import { get, post } from './api.js';
import { badge, card, failure, faint, field, filled, h, heading, loading, notice, table, update } from './dom.js';
import { poll } from './poll.js';
import { when } from './time.js';
import { count, counted, queueName, sentence } from './words.js';

const every = 10000; // milliseconds between two readings of a topic

/**
 * The queues of each topic, with their shares of the keys, and the lag of the consumer groups.
 * @param {HTMLElement} main @param {AbortSignal} left
 */
export async function queues(main, left) {
  const [kinds, topics] = await Promise.all(['/v1/kinds', '/v1/topics'].map(async (path) => (await get(path)).items.map((/** @type {any} */ item) => item.name)));
  main.append(heading('Queues'), preview(kinds, topics), ...topics.map((/** @type {string} */ name) => topic(name, left)));
}

/**
 * Resolves when the element is on the screen or near it.
 * @param {HTMLElement} element
 */
const near = (element) => new Promise((resolve) => {
  new IntersectionObserver((entries, observer) => {
    if (!entries.some((entry) => entry.isIntersecting)) return;
    observer.disconnect();
    resolve(null);
  }, { rootMargin: '100% 0px' }).observe(element);
});

/**
 * The card of a topic. It is read only while it is near the screen, because each reading asks the brokers.
 * @param {string} name @param {AbortSignal} left
 */
function topic(name, left) {
  const place = h('div', { class: 'topic' }, loading('Reading the queues…'));
  const path = `/v1/topics/${encodeURIComponent(name)}`;
  /** @type {Record<string, any>} */
  const known = {}; // by name: an answer, or the error in its place
  void poll(left, every, async () => {
    await near(place);
    await Promise.all(['queues', 'usage'].map(async (part) => {
      known[part] = await get(`${path}/${part}`).catch((error) => error);
      if (known.queues) update(place, known.queues instanceof Error ? failure(known.queues) : picture(known.queues, known.usage));
    }));
  });
  return card(name, place);
}

/** @param {any} q */
const usable = (q) => q.writable && q.readable;

/** @param {any} q */
function health(q) {
  if (!q.answers) return badge('bad', 'No answer');
  return usable(q) ? badge('good', 'OK') : badge('warn', q.writable ? 'Not read' : 'Not writable');
}

/** @param {any} state the answer of /queues @param {any} usage the answer of /usage, its error, or undefined */
function picture(state, usage) {
  const used = usage instanceof Error ? undefined : usage;
  const kinds = state.kinds.map((/** @type {any} */ k) => k.kind).join(', ');
  return [
    faint([`${counted(state.queues.length, 'queue')} · selector ${state.selector} · ${kinds || 'no kinds'}`, ...(state.changed_at ? [' · changed ', when(state.changed_at)] : [])]),
    ...warnings(state.queues, used),
    h('div', { class: 'columns' },
      h('div', {}, state.queues.length > 0 && shares(state, used), used && faint(used.sample.messages
        ? [`${counted(used.sample.keys, 'key')} in ${counted(used.sample.messages, 'message')} since `, when(used.sample.since), '.'] : 'No recent messages.')),
      h('div', {}, used ? groups(used) : usage ? failure(usage) : loading('Asking the brokers for consumer groups…'))),
  ];
}

/** @param {any[]} all the queues @param {any} usage */
function warnings(all, usage) {
  const silent = new Set(all.filter((q) => !q.answers).map((q) => q.broker));
  const missing = all.filter((q) => q.accepted && !usable(q));
  const total = usage?.sample.messages ?? 0;
  const skewed = total > 100 && all.length > 4 && usage.queues.some((/** @type {any} */ q) => q.messages / total > 4 / all.length);
  return [
    all.length === 0 && notice('bad', 'The topic has no queue. Check that its brokers run, and that the topic exists.'),
    ...[...silent].map((broker) => notice('bad', [h('strong', {}, `Broker ${broker} does not answer.`), ' Its queues take no messages. Check whether it is down or frozen.'])),
    missing.length > 0 && notice('bad', `Missing: ${missing.map(queueName).join(', ')}. Bring the broker back, or accept the other queues with txsvc route accept.`),
    skewed && notice('warn', 'One queue gets more than four times its share of the messages. Look for a busy shard key.'),
  ];
}

/** @param {any} state @param {any} usage */
function shares(state, usage) {
  const byName = new Map((usage?.queues ?? []).map((/** @type {any} */ q) => [queueName(q), q]));
  const most = Math.max(...[...byName.values()].map((q) => q.key_share), 0.001);
  return table(`Queues of ${state.topic}`, ['Queue', 'State', 'Share of keys', 'Messages#'], state.queues.map((/** @type {any} */ q) => {
    const { key_share: share = 0, messages = 0 } = byName.get(queueName(q)) ?? {};
    const bar = h('span');
    bar.style.width = `${(share / most) * 100}%`;
    return [h('span', { class: 'whole' }, queueName(q)), health(q),
      usage ? h('span', { class: 'share' }, `${(share * 100).toFixed(0)}%`, h('span', { class: 'bar' }, bar)) : '–', usage ? count(messages) : '–'];
  }), 'grid');
}

/** @param {any} usage */
function groups(usage) {
  const lag = (/** @type {any} */ g) => (g.lag === null ? '–' : `${usage.complete ? '' : '≥ '}${count(g.lag)}`);
  const worst = (/** @type {any} */ g) => (g.lag > 0 ? queueName(g.queues.reduce((/** @type {any} */ a, /** @type {any} */ b) => (b.lag > a.lag ? b : a))) : '–');
  return [
    usage.groups.length > 0 && table(`Consumer groups of ${usage.topic}`, ['Consumer group', 'Most behind in', 'Lag#'], usage.groups.map((/** @type {any} */ g) => [
      [g.group, g.detail && h('span', { class: 'why' }, sentence(g.detail))], h('span', { class: 'whole' }, worst(g)), lag(g)]), 'grid'),
    usage.detail && faint(`The lag of consumer groups is not fully known: ${usage.detail}.`),
    usage.complete && usage.groups.length === 0 && faint('The topic has no consumer group.'),
  ];
}

/**
 * A form that shows where a key would go. It sends nothing.
 * @param {string[]} kinds @param {string[]} topics
 */
function preview(kinds, topics) {
  const answer = h('p', { role: 'status' });
  const form = /** @type {HTMLFormElement} */ (h('form', {
    class: 'fields',
    onsubmit: async (/** @type {Event} */ event) => {
      event.preventDefault();
      try {
        const { of, shard_key } = filled(form);
        const [sort, name] = of.split(/ (.*)/);
        const route = await post('/v1/routes/preview', { [sort]: name, shard_key });
        answer.replaceChildren(`${shard_key} goes to `, h('strong', {}, queueName(route.queue) ?? 'any queue'), ` of ${route.topic}`, route.lane ? `, lane ${route.lane}` : '', `: ${route.reason}`);
      } catch (error) {
        answer.textContent = sentence(/** @type {Error} */ (error).message);
      }
    },
  }, field('Kind or topic', 'of', { options: [...kinds.map((name) => `kind ${name}`), ...topics.map((name) => `topic ${name}`)] }),
  field('Shard key', 'shard_key', { required: true }), h('div', { class: 'buttons' }, h('button', { type: 'submit' }, 'Show the queue'))));
  return h('details', { class: 'card' }, h('summary', {}, 'Where does a shard key go?'), form, answer);
}
