// The form that finds a key. What is typed there may be a credential, so only keys that the node returns go anywhere else.
import { getEvents, getKey, isNotFound, reasonOf } from './api.js';
import { byId, hint, input, show, warning } from './dom.js';
import { eventList } from './events.js';
import { isDigest } from './format.js';
import { keyAddress, publicKey } from './routes.js';

/** @typedef {{address: string} | {page: import('./api.js').EventPage}} Found */

const [limitInput, keyInput, planInput] = ['lookup-limit', 'lookup-key', 'lookup-plan'].map(input);

let lookups = 0;

/**
 * Finds the view of a key. Without a limit, or with one that has no buckets to show, it finds the key's events.
 * @param {string} limit
 * @param {string} key
 * @param {string} plan
 * @returns {Promise<Found>}
 */
async function search(limit, key, plan) {
  try {
    if (limit) return { address: keyAddress(limit, publicKey(key, await getKey(limit, key, plan)), plan) };
  } catch (error) {
    if (!isNotFound(error)) throw error;
  }
  return { page: await getEvents({ limit, key }) };
}

/**
 * @param {import('./api.js').EventPage} page
 * @param {string} typed
 */
function showEvents(page, typed) {
  const keys = page.events.map((e) => e.key);
  // Without an event, nothing says that the key is no credential. A digest finds the same events.
  if (keyInput.value === typed && !isDigest(typed)) keyInput.value = keys.find(isDigest) ?? (keys.length ? typed : '');
  byId('found').replaceChildren(
    hint(keys.length ? 'Events of this key. Follow its link for its state and its rule.' : 'Name a limit to see the state of a key.'),
    ...eventList(page, { subject: 'denials, lockouts or thresholds of this key' }));
}

/** @param {() => void} openView opens the view of the current address */
async function lookUp(openView) {
  const [turn, typed] = [++lookups, keyInput.value];
  const [outcome] = await Promise.allSettled([search(limitInput.value.trim(), typed, planInput.value.trim())]);
  if (turn !== lookups) return; // a later lookup or another view has overtaken this one
  if (outcome.status === 'rejected') {
    byId('found').replaceChildren(warning(`Lookup failed: ${reasonOf(outcome.reason)}.`));
  } else if ('page' in outcome.value) {
    showEvents(outcome.value.page, typed);
  } else {
    if (outcome.value.address !== location.hash) history.pushState(null, '', outcome.value.address);
    openView();
  }
}

/** @param {() => void} openView opens the view of the current address */
export function startLookup(openView) {
  byId('lookup').addEventListener('submit', (event) => {
    event.preventDefault();
    lookUp(openView);
  });
}

/**
 * Prepares the form for a view, so that another key of the same limit needs only its name.
 * @param {import('./routes.js').Route | undefined} route
 */
export function resetLookup(route) {
  lookups++;
  keyInput.value = '';
  limitInput.value = route && route.view !== 'overview' ? route.limit : '';
  planInput.value = '';
  byId('found').replaceChildren();
}

/** @param {import('./api.js').LimitFigures[]} limits */
export function suggestNames(limits) {
  const options = (/** @type {string[]} */ names) => [...new Set(names)].sort().map((name) => new Option(name));
  show('limit-names', ...options(limits.filter((l) => !l.deleted).map((l) => l.name)));
  show('plan-names', ...options(limits.flatMap((l) => Object.keys(l.plans ?? {}))));
}
