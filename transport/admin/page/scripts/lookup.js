// The form that finds a key. What is typed there may be a credential, so only keys that the node returns go anywhere else.
import { getEvents, getKey, isNotFound, reasonOf } from './api.js';
import { byId, hint, input, show, warning } from './dom.js';
import { eventList } from './events.js';
import { isDigest } from './format.js';
import { customerAddress, keyAddress, parseAddress, publicKey } from './routes.js';

/** @typedef {{address: string} | {page: import('./api.js').EventPage}} Found */
/** @typedef {(route: import('./routes.js').Route | undefined) => void} OpenView */

const [limitInput, keyInput, planInput] = ['lookup-limit', 'lookup-key', 'lookup-plan'].map(input);

let lookups = 0;

/**
 * Finds the view of a key in a limit. If that has no buckets to show, it finds the key's events.
 * @param {string} limit
 * @param {string} key
 * @param {string} plan
 * @returns {Promise<Found>}
 */
async function search(limit, key, plan) {
  try {
    return { address: keyAddress(limit, publicKey(key, await getKey(limit, key, plan)), plan) };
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
    hint('The node has no parameters under this name, so it can only show the events of the key.'),
    ...eventList(page, { subject: 'denials, lockouts, pauses or thresholds of this key' }));
}

/** @param {OpenView} openView */
async function lookUp(openView) {
  const [turn, typed] = [++lookups, keyInput.value];
  const [limit, plan] = [limitInput.value.trim(), planInput.value.trim()];
  if (!limit) {
    history.pushState(null, '', customerAddress('')); // the view adds the key when the node has returned it
    openView({ view: 'customer', key: typed, plan });
    return;
  }
  const [outcome] = await Promise.allSettled([search(limit, typed, plan)]);
  if (turn !== lookups) return; // a later lookup or another view has overtaken this one
  if (outcome.status === 'rejected') {
    byId('found').replaceChildren(warning(`Lookup failed: ${reasonOf(outcome.reason)}.`));
  } else if ('page' in outcome.value) {
    showEvents(outcome.value.page, typed);
  } else {
    if (outcome.value.address !== location.hash) history.pushState(null, '', outcome.value.address);
    openView(parseAddress(location.hash));
  }
}

/** @param {OpenView} openView */
export function startLookup(openView) {
  byId('lookup').addEventListener('submit', (event) => {
    event.preventDefault();
    lookUp(openView);
  });
}

/** Empties the form. A limit that stayed in it would hide that another one denies the key. */
export function resetLookup() {
  lookups++;
  keyInput.value = '';
  limitInput.value = '';
  planInput.value = '';
  byId('found').replaceChildren();
}

/** @param {import('./api.js').LimitFigures[]} limits */
export function suggestNames(limits) {
  const options = (/** @type {string[]} */ names) => [...new Set(names)].sort().map((name) => new Option(name));
  show('limit-names', ...options(limits.filter((l) => !l.deleted).map((l) => l.name)));
  show('plan-names', ...options(limits.flatMap((l) => Object.keys(l.plans ?? {}))));
}
