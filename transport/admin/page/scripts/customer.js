// The view of one key under all limits.
import { getEvents, getLookup } from './api.js';
import { ruleTiles, stateTiles, usageMeter } from './bucket.js';
import { byId, element, hint, instantiate, show, warning } from './dom.js';
import { eventList, showList } from './events.js';
import { clock, counted, isDigest, printable, shortKey } from './format.js';
import { customerAddress, keyAddress, link } from './routes.js';
import { fill, poll } from './section.js';
import { pill, remedy, showVerdict } from './verdict.js';

/** @typedef {import('./api.js').Lookup} Lookup */

const mostNames = 10;
const mostEvents = 20;

/** @param {string[]} limits */
function names(limits) {
  const more = limits.length - mostNames;
  return limits.slice(0, mostNames).map(printable).join(', ') + (more > 0 ? ` and ${more} more` : '');
}

/**
 * @param {import('./api.js').KeyState} state
 * @param {Lookup} lookup
 */
function card(state, lookup) {
  // Only a quota remembers its plan, so the view of another limit has to be told.
  const plan = state.rule?.plan_from === 'override' ? '' : state.plan;
  const title = element('h3', '', link(keyAddress(state.limit, state.key, plan), printable(state.limit)));
  const repeatsHeadline = state.verdict.commands?.join('\n') === lookup.verdict.commands?.join('\n');
  const section = element('section', '',
    element('div', 'heading', title, pill(state.verdict)),
    ...usageMeter(state),
    element('dl', 'facts', ...stateTiles(state), ...ruleTiles(state, '')),
    ...state.key === lookup.key ? [] : [hint('Counted as ', element('bdi', 'key', shortKey(state.key)), '.')],
    ...repeatsHeadline ? [] : remedy(state.verdict));
  section.dataset.limit = state.limit;
  return section;
}

/** @param {Lookup} lookup */
function showLookup(lookup) {
  const { verdict, denied_by: deniedBy, limits, unknown, searched } = lookup;
  showVerdict(verdict, ...deniedBy.length > 1 ? [element('p', '', `Also denied by ${names(deniedBy.slice(1))}.`)] : []);
  show('state-time', `as of ${clock(Date.now())}`);
  const silent = document.body.classList.contains('redis') ? 'Redis' : "the key's owner";
  show('unanswered', ...unknown.length ? [warning(`The usage in ${names(unknown)} is unknown, since ${silent} did not respond in time.`)] : []);
  byId('states').replaceChildren(...limits.map((state) => card(state, lookup)));
  const others = searched - new Set([...unknown, ...limits.map((state) => state.limit)]).size;
  const unused = `Nothing found in ${counted(others, limits.length || unknown.length ? 'other limit' : 'limit')}.`;
  show('searched', ...others ? [`${unused} A rate or a window forgets its usage when it has refilled.`] : []);
}

/**
 * The key may be the credential of a secret limit, and only the node knows whether it is. So it stays out of the address and
 * the page until the node has returned it, or its digest.
 * @param {import('./routes.js').CustomerRoute} route
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openCustomer({ key, plan }, setTitle) {
  let revealed = '';

  /** @param {string | undefined} safe a key that is no credential */
  function reveal(safe) {
    if (!safe || revealed === key) return;
    revealed = safe;
    history.replaceState({ revealed: true }, '', customerAddress(safe, plan));
    setTitle(shortKey(safe));
    show('key-name', printable(safe));
  }

  /** @param {import('./api.js').EventPage} page */
  function showEvents(page) {
    const keys = page.events.map((e) => e.key);
    reveal(keys.includes(key) ? key : revealed || keys.find(isDigest));
    showList('key-events', ...eventList(page, { subject: 'denials, lockouts, pauses or thresholds', key: revealed, most: mostEvents }));
  }

  function load() {
    const render = (/** @type {Lookup} */ lookup) => {
      reveal(lookup.key);
      if (!revealed) show('key-name', element('small', '', 'not shown, since it may be a credential'));
      showLookup(lookup);
    };
    fill('customer', getLookup(key, plan), render, () => {});
  }

  setTitle('Key');
  if (!key) {
    instantiate('no-key-view');
    return {};
  }
  instantiate('customer-view');
  if (isDigest(key) || history.state?.revealed) reveal(key);
  else history.replaceState({}, '', customerAddress(''));
  byId('state-reload').addEventListener('click', load);
  load();
  return { refresh: () => poll('key-events', () => getEvents({ key }), showEvents) };
}
