// @ts-check
import { h, table, when } from './dom.js';

/** @type {Record<string, [string, string]>} */
const states = {
  repairing: ['being sent again', 'warn'], repaired: ['sent again', 'good'], waiting: ['waits for an operator', 'bad'], handled: ['an operator has decided', 'good'],
};

/**
 * The command that repairs a loss. It begins a minute early, because a comparison costs little and a missed message much.
 * @param {any} loss
 */
function command(loss) {
  const since = new Date(Date.parse(loss.from ?? loss.noticed_at) - 60000).toISOString().replace(/\.\d+Z$/, 'Z');
  return `txsvc reconcile --since ${since} --repair --reason "…"`;
}

/** @param {any} loss */
const decision = (loss) => [
  h('p', {}, `${loss.broker} ${loss.empty_store ? 'came back with an empty store' : 'has lost more than the service repairs by itself'}. `,
    'Consumers have probably read most of these messages, and older ones may be missing, too. Choose the time from which they are sent again; with --since 0s none is.'),
  h('pre', { tabindex: 0 }, command(loss)),
];

/**
 * Messages that brokers have confirmed and lost, and what there is to do. Without a loss, it shows nothing.
 * @param {any[]} items the answer of /v1/losses
 * @returns {HTMLElement[]}
 */
export function losses(items) {
  if (!items.length) return [];
  const groups = items.flatMap((loss) => loss.groups.map((/** @type {any} */ g) => [when(loss.noticed_at), g.group, g.topic, `${g.queue.broker}:${g.queue.id}`, g.offset, g.cut]));
  return [
    h('h2', {}, 'Messages that brokers have lost'),
    table('Losses of the last 30 days', ['Noticed', 'Broker', 'State', 'Delivered from', 'Until', 'Missing#', 'Without a body#'], items.map((loss) => {
      const [words, colour] = states[loss.state] ?? [loss.state, null];
      const exact = loss.state === 'repairing' || loss.state === 'repaired';
      return [when(loss.noticed_at), loss.broker, h('span', { class: colour }, words), when(loss.from), when(loss.until), exact ? loss.missing : `at least ${loss.missing}`,
        h('span', { class: loss.without_body ? 'bad' : null }, loss.without_body)];
    })),
    ...items.filter((loss) => loss.state === 'waiting').flatMap(decision),
    ...(groups.length ? [
      table('Consumer groups that were ahead of a cut', ['Noticed', 'Group', 'Topic', 'Queue', 'Offset#', 'Cut#'], groups),
      h('p', {}, 'Such a group can skip messages. Reset its offset to the cut; consumers drop the repeats by TX_ID.'),
    ] : []),
  ];
}
