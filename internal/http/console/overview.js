// @ts-check
import { get, text } from './api.js';
import { duration, h, table } from './dom.js';
import { losses } from './losses.js';
import { quantile, rates, Reading } from './metrics.js';

const every = 2000; // milliseconds between two readings
const kept = 60; // points of a line

/** @param {number} n */
const count = (n) => (n >= 100 || Number.isInteger(n) ? Math.round(n).toLocaleString() : n.toFixed(1));

/**
 * A line over the last readings. The number beside it says the same to those who cannot see it.
 * @param {number[]} points
 */
function line(points) {
  const most = Math.max(...points, 1e-9);
  const path = points.map((p, i) => `${i ? 'L' : 'M'}${(i / (kept - 1)) * 100} ${31 - (p / most) * 29}`).join('');
  const svg = document.createElementNS('http://www.w3.org/2000/svg', 'svg');
  svg.setAttribute('class', 'line');
  svg.setAttribute('viewBox', '0 0 100 32');
  svg.setAttribute('preserveAspectRatio', 'none');
  svg.setAttribute('aria-hidden', 'true');
  const element = document.createElementNS('http://www.w3.org/2000/svg', 'path');
  element.setAttribute('d', path);
  svg.append(element);
  return svg;
}

/** @param {any} ready the answer of /readyz */
function state(ready) {
  const words = { ready: ['Ready', 'good'], degraded: ['Works with limits', 'warn'], not_ready: ['Not ready', 'bad'] }[/** @type {string} */ (ready.status)] ?? [ready.status, ''];
  return h('h2', {}, 'State: ', h('span', { class: words[1] }, words[0]));
}

/**
 * @param {string} caption
 * @param {any[]} checks
 */
const dependencies = (caption, checks) => table(caption, ['Part', 'State', 'Detail'],
  checks.map((c) => [c.name, c.ok ? h('span', { class: 'good' }, 'ok') : h('span', { class: 'bad' }, 'fails'), c.detail]));

/** @param {[string, Node | string, (Node | string)?][]} facts */
const cards = (facts) => h('dl', { class: 'cards' }, facts.map(([name, value, more]) => h('div', {}, h('dt', {}, name), h('dd', {}, value, more ? ' ' : '', more))));

/**
 * What the service does now. Each replica counts for itself, so two readings are compared only when the same process has given them.
 * @param {HTMLElement} main @param {AbortSignal} left
 */
export async function overview(main, left) {
  /** @type {Map<number, Reading>} */
  const last = new Map();
  /** @type {number[]} */
  const throughput = [];
  const numbers = h('div', {}, h('p', { class: 'faint' }, 'Reading…'));
  const top = h('div');
  const parts = h('div');
  const lost = h('div');
  let lostShown = '';
  let proxied = false;
  main.append(h('h1', {}, 'Overview'), top, lost, numbers, h('h2', {}, 'Dependencies'), parts);
  while (!left.aborted) {
    const [page, ready] = await Promise.all([text('/metrics'), get('/readyz')]);
    // The overview does not wait for the losses, because it must also work behind a proxy and without the database.
    if (!proxied) get('/v1/losses').then(({ items }) => {
      if (JSON.stringify(items) !== lostShown) lost.replaceChildren(...losses(items)); // only after a change, so that the command can be selected
      lostShown = JSON.stringify(items);
    }, (error) => { proxied = error.status === 409; });
    const now = new Reading(page);
    const before = last.get(now.process);
    last.set(now.process, now);
    const failing = ready.checks.filter((/** @type {any} */ c) => !c.ok);
    top.replaceChildren(state(ready), failing.length ? dependencies('Checks that fail', failing) : '');
    parts.replaceChildren(dependencies('Parts that the service depends on', ready.checks));
    if (before) {
      const outcomes = rates(before, now, 'txsvc_transactions_total', 'outcome');
      throughput.push([...outcomes.values()].reduce((sum, n) => sum + n, 0));
      throughput.splice(0, throughput.length - kept);
      numbers.replaceChildren(...work(before, now, outcomes, throughput));
    }
    await new Promise((resolve) => { setTimeout(resolve, every); left.addEventListener('abort', resolve, { once: true }); });
  }
}

/**
 * @param {Reading} before @param {Reading} now @param {Map<string, number>} outcomes @param {number[]} throughput
 */
function work(before, now, outcomes, throughput) {
  const oldest = now.sum('txsvc_delivery_oldest_pending_seconds');
  const parked = now.sum('txsvc_delivery_parked');
  const duplicates = now.sum('txsvc_duplicates_suspected_total');
  const time = (/** @type {string} */ stage, /** @type {number} */ q) => {
    const seconds = quantile(before, now, 'txsvc_stage_seconds', { stage }, q);
    return seconds === null ? '–' : duration(seconds);
  };
  const stages = { route: 'Queue chosen', half: 'Half message stored', local: 'Local transaction', end: 'Message made visible', total: 'Whole request' };
  return [
    cards([
      ['Transactions a second', count(throughput.at(-1) ?? 0), line(throughput)],
      ['In flight', count(now.sum('txsvc_in_flight')), h('small', {}, `of ${count(now.sum('txsvc_in_flight_limit'))}`)],
      ['Messages that wait', h('a', { href: '#/transactions?delivery=pending' }, count(now.sum('txsvc_delivery_pending')))],
      ['Oldest of them', h('span', { class: oldest > 60 ? 'bad' : null }, oldest ? duration(oldest) : '–')],
      ['Parked messages', h('span', { class: parked ? 'bad' : null }, count(parked))],
      ['Suspected duplicates', h('span', { class: duplicates ? 'bad' : null }, count(duplicates)), h('small', {}, 'since the start')],
    ]),
    h('h2', {}, 'Outcomes'),
    table('Transactions a second, by outcome', ['Outcome', 'A second#'], [...outcomes].map(([name, n]) => [name.replace('_', ' '), count(n)])),
    h('h2', {}, 'Time'),
    table('Time of each stage in the last seconds', ['Stage', 'Median#', 'p99#'], Object.entries(stages).map(([stage, words]) => [words, time(stage, 0.5), time(stage, 0.99)])),
  ];
}
