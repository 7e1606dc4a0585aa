// @ts-check
import { get, key, Refused, setKey } from './api.js';
import { consumers } from './consumers.js';
import { deadLetters } from './deadletters.js';
import { failure, faint, field, h, loading, say } from './dom.js';
import { errors } from './errors.js';
import { halves } from './halves.js';
import { overview } from './overview.js';
import { queues } from './queues.js';
import { repairs } from './repairs.js';
import { transaction } from './transaction.js';
import { transactions } from './transactions.js';

/** @typedef {(main: HTMLElement, left: AbortSignal, query: URLSearchParams, rest: string) => Promise<void>} Page */

/** @type {[path: string, title: string, page: Page, below?: Page][]} */
const pages = [
  ['overview', 'Overview', overview, errors], ['transactions', 'Transactions', transactions, transaction], ['queues', 'Queues', queues],
  ['consumers', 'Consumers', consumers, deadLetters], ['half-messages', 'Half messages', halves], ['repairs', 'Repairs', repairs],
];

const main = /** @type {HTMLElement} */ (document.getElementById('main'));
const nav = /** @type {HTMLElement} */ (document.getElementById('pages'));
const leave = /** @type {HTMLButtonElement} */ (document.getElementById('leave'));
let shown = new AbortController();

/** Shows the page that the address names. */
async function show() {
  shown.abort();
  shown = new AbortController();
  const { signal } = shown;
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?');
  const [name, ...rest] = path.split('/');
  const [id, title, page, below] = pages.find(([id]) => id === name) ?? pages[0];
  nav.replaceChildren(...pages.map(([other, text]) => h('a', { href: `#/${other}`, 'aria-current': other === id ? 'page' : null }, text)));
  leave.hidden = !key();
  say(''); // the last message was about another page
  document.title = `${title} – txsvc`;
  const place = h('div', { class: 'page' });
  main.replaceChildren(place, loading('Loading…')); // the style sheet hides it when the page has content
  try {
    await get('/v1/kinds'); // says whether a key is needed, and known
    await (below && rest.length > 0 ? below : page)(place, signal, new URLSearchParams(query), decodeURIComponent(rest.join('/')));
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof Refused && error.status === 401) login(error.message);
    else place.append(failure(error));
  }
}

/** @param {string} why */
function login(why) {
  const had = key();
  setKey(null);
  const form = h('form', {
    class: 'login card',
    onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault();
      setKey(/** @type {HTMLInputElement} */ (form.querySelector('input')).value.trim());
      void show();
    },
  }, h('h1', {}, 'Log in'), had && failure(why),
  field('API key or token', 'key', { type: 'password', required: true, autocomplete: 'current-password' }),
  faint('The key stays in this tab until you close it or log out. The scope read shows everything but payloads.'),
  h('button', { type: 'submit', class: 'primary' }, 'Log in'));
  main.replaceChildren(form);
  leave.hidden = true;
  form.querySelector('input')?.focus();
}

leave.addEventListener('click', () => { setKey(null); void show(); });
addEventListener('hashchange', () => { scrollTo(0, 0); void show(); });
nav.addEventListener('click', () => main.focus({ preventScroll: true }));
document.getElementById('skip')?.addEventListener('click', (event) => { event.preventDefault(); main.focus(); }); // #main names no page
void show();
