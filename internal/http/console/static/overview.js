// @ts-check
import { get, Refused } from './api.js';
import { Chart, timeTicks, wholeTicks } from './chart.js';
import { groupTable, joined } from './consumers.js';
import { badge, card, failure, faint, h, heading, loading, notice, table, tabs, update } from './dom.js';
import { poll } from './poll.js';
import { failedLately, problems } from './problems.js';
import { when, zone } from './time.js';
import { count, counted, duration, sentence, sum } from './words.js';

const every = 5000; // milliseconds between two readings
const dayEvery = 30000; // the counts of a day and of dead letters cost more, and change slowly
const mostGroups = 5; // consumer groups on this page, the most urgent ones first

/** @type {import('./chart.js').Look[]} */
const looks = [
  {
    title: 'Committed', shape: 'bars', format: count, ticks: wholeTicks, empty: 'Nothing was committed',
    series: [{ name: 'transactions', colour: 'blue', of: (s) => s.committed }],
  },
  {
    title: 'Refused and failed', shape: 'bars', format: count, ticks: wholeTicks, empty: 'Nothing was refused, and nothing failed',
    series: [{ name: 'refused', colour: 'grey', of: (s) => sum(s.refused) }, { name: 'failed', colour: 'red', of: (s) => sum(s.failed) }],
  },
  {
    title: 'Waiting messages', shape: 'area', format: count, ticks: wholeTicks, empty: 'No message waited',
    series: [{ name: 'peak', colour: 'amber', of: (s) => s.waiting }],
  },
  {
    title: 'Age of the oldest waiting message', shape: 'area', format: duration, ticks: timeTicks, empty: 'No message waited',
    series: [{ name: 'peak', colour: 'amber', of: (s) => s.oldest_seconds }],
  },
  {
    title: 'Time from commit to visible', shape: 'lines', format: duration, ticks: timeTicks, empty: 'No message became visible',
    series: [{ name: 'p99', colour: 'violet', of: (s) => s.p99_seconds }, { name: 'median', colour: 'blue', of: (s) => s.median_seconds }],
  },
];

/** @param {URLSearchParams} query */
export const spanOf = (query) => (query.get('span') === 'day' ? 'day' : 'hour');

/** @param {string} page @param {string} span */
export const spanTabs = (page, span) => tabs('Span', [['Last hour', `#/${page}`, span === 'hour'], ['Last day', `#/${page}?span=day`, span === 'day']]);

/**
 * What is wrong now, and what all replicas have done in the last hour and day. Each part is read by itself, so that the page also works
 * without the database or the brokers.
 * @param {HTMLElement} main @param {AbortSignal} left @param {URLSearchParams} query
 */
export async function overview(main, left, query) {
  const span = spanOf(query);
  /** @type {Record<string, any>} */
  const known = {}; // by name: an answer, or the error in its place
  const charts = looks.map((look) => new Chart(look, left));
  const [state, more, numbers, groups, parts, note] = [h('div', { role: 'status' }), h('div'), h('div'), h('div'), h('div'), h('div')];
  const drawn = h('div', { class: 'charts', hidden: true }, charts.map((chart) => chart.element));
  main.append(heading('Overview', spanTabs('overview', span)), state, more, numbers, groups, drawn, note, h('details', { class: 'card' }, h('summary', {}, 'Dependencies'), parts));
  const answer = (/** @type {string} */ name) => (known[name] instanceof Error ? null : known[name]);

  const show = (/** @type {string} */ changed) => {
    const consumers = known.groups && known.dead && joined(known.groups, known.dead);
    const [first, ...others] = known.ready && known.hour && consumers ? stateOf(known.ready, answer('hour'), answer('losses')?.items ?? [], consumers) : [loading('Checking the database and the brokers…')];
    update(state, first);
    update(more, others.length > 0 && h('ul', { class: 'more', 'aria-label': 'Further problems' }, others));
    if (answer('ready')) update(parts, dependencies(known.ready.checks));
    const shown = answer(span);
    update(numbers, shown ? tiles(span, answer('hour'), answer('day')) : withoutCounts(known[span]));
    update(groups, consumers?.groups.length > 0 && groupCard(consumers.groups));
    update(note, shown && footnote(shown));
    drawn.hidden = !shown;
    if (shown && changed === span) for (const chart of charts) chart.show(shown.steps);
  };
  const follow = (/** @type {string} */ name, /** @type {string} */ path, /** @type {number} */ pause) => poll(left, pause, async () => {
    if (known[name]?.status === 403) return; // the key does not allow it
    known[name] = await get(path).catch((error) => error);
    if (known[name].status === 401) throw known[name];
    if (!left.aborted) show(name);
  });
  show('');
  await Promise.all([
    follow('ready', '/readyz', every), follow('hour', '/v1/activity', every), follow('losses', '/v1/losses', every), follow('groups', '/v1/consumer-groups', every),
    follow('day', '/v1/activity?span=day', dayEvery), follow('dead', '/v1/dead-letters', dayEvery),
  ]);
}

/**
 * Returns the sentence at the top, and a list item for each further problem.
 * @param {any} ready @param {any} hour @param {any[]} losses @param {{groups: any[], unseen: string}} consumers
 */
function stateOf(ready, hour, losses, consumers) {
  if (ready instanceof Error) return [notice('bad', [h('strong', {}, sentence(ready.message)), ' Check that a replica runs, and that you can reach it.'])];
  const [first, ...others] = problems(ready, hour, losses, consumers);
  const broadcasting = consumers.groups.filter((g) => g.state === 'broadcasting').map((g) => g.group).join(', ');
  if (!first && broadcasting) return [notice('plain', [h('strong', {}, 'No problem is known.'), ` txsvc cannot see how far broadcasting groups are: ${broadcasting}.`])];
  if (!first) return [notice('good', [h('strong', {}, 'All is well.'), ' The database and the brokers answer', hour ? ', and no message is late.' : '.'])];
  return [
    notice(first.tone, [h('strong', {}, first.what), ` ${first.advice}`], first.link && h('a', { class: 'button', href: first.link[1] }, first.link[0])),
    ...others.map((p) => h('li', { class: p.tone }, `${p.what} `, p.link && h('a', { href: p.link[1] }, p.link[0]))),
  ];
}

/** @param {any[]} all */
const groupCard = (all) => card('Consumer groups', groupTable(all.slice(0, mostGroups)),
  all.length > mostGroups && h('p', {}, h('a', { href: '#/consumers' }, `Show all ${count(all.length)} groups`)));

/** @param {Error | undefined} error */
function withoutCounts(error) {
  if (!error) return loading('Reading the counts…');
  if (error instanceof Refused && error.status === 403) return notice('plain', sentence(error.message), h('a', { class: 'button', href: '#/transactions' }, 'Show transactions'));
  return failure(`The counts cannot be read: ${error.message}`);
}

/**
 * The numbers. Each one is a link to its list.
 * @param {string} span @param {any} hour @param {any} day the counts; those of the other span may be missing
 */
function tiles(span, hour, day) {
  const [{ total }, other] = span === 'hour' ? [hour, day] : [day, hour];
  const { backlog } = hour ?? day;
  /** @param {string} name @param {string} value @param {string} below @param {string} href @param {string | false} [tone] */
  const tile = (name, value, below, href, tone) => h('li', {}, h('a', { href },
    h('span', {}, name), h('strong', { class: tone }, value), h('small', {}, below)));
  /** The day is read less often, and must not show less than the hour. @param {(period: any) => number} of */
  const beside = (of) => (!other ? '' : span === 'hour' ? `${count(Math.max(of(other.total), of(total)))} in the last day` : `${count(of(other.total))} in the last hour`);
  const list = (/** @type {Record<string, string>} */ filter) => `#/transactions?${new URLSearchParams({ ...filter, created_after: total.from })}`;
  const reasons = (/** @type {string} */ outcome) => `#/overview/${outcome}${span === 'day' ? '?span=day' : ''}`;
  return h('ul', { class: 'tiles' },
    tile('Committed', count(total.committed), beside((p) => p.committed), list({ state: 'committed' })),
    tile('Refused', count(sum(total.refused)), beside((p) => sum(p.refused)), reasons('refused')),
    tile('Failed', count(sum(total.failed)), beside((p) => sum(p.failed)), reasons('failed'), failedLately(hour) > 0 && 'bad'),
    tile('Waiting now', backlog ? count(backlog.waiting) : '–', backlog?.waiting ? `the oldest for ${duration(backlog.oldest_seconds)}` : 'committed, not yet visible',
      '#/transactions?delivery=pending', backlog?.oldest_seconds > 60 && 'warn'),
    tile('Parked now', backlog ? count(backlog.parked) : '–', 'need an operator', '#/transactions?parked=true', backlog?.parked > 0 && 'bad'),
    tile('Commit to visible', total.visible ? duration(total.median_seconds) : '–', total.visible ? `median; p99 is ${duration(total.p99_seconds)}` : 'no messages',
      list({ delivery: 'delivered' })));
}

/** @param {any} shown */
const footnote = (shown) => faint([
  `All replicas, in steps of ${duration(shown.step_seconds).replace('60\u00a0s', 'one minute')}. Times are in ${zone()}. `,
  shown.total.sent > 0 && `Not included: ${counted(shown.total.sent, 'message')} without a transaction. `, 'Read at ', when(shown.at), '.',
]);

/** @param {any[]} checks */
const dependencies = (checks) => table('Parts that the service depends on', ['Part', 'State', 'Detail'],
  checks.map((c) => [c.name, c.ok ? badge('good', 'OK') : badge('bad', 'Fails'), c.detail]));
