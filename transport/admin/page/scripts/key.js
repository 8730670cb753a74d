// The view of one key in one limit.
import { getKey, isNotFound } from './api.js';
import { limitTile, ownerTiles, ruleTiles, stateTiles, usageMeter } from './bucket.js';
import { byId, find, hint, instantiate, show } from './dom.js';
import { pollEvents } from './events.js';
import { clock, isDigest, printable, shortKey } from './format.js';
import { customerAddress, keyAddress, limitAddress, limitLink, link, publicKey } from './routes.js';
import { unnamedKind } from './rules.js';
import { fill } from './section.js';
import { showVerdict } from './verdict.js';

/**
 * A link may have the credential of a secret limit in it, and only the node knows whether it has. So the key leaves the address
 * at once, and appears there and in the page when the node has returned it or its digest.
 * @param {import('./routes.js').KeyRoute} route
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openKey({ limit, key, plan }, setTitle) {
  let eventsKey = ''; // as the node stores it; empty until the node has been asked

  /** @param {string} safe a key that is no credential */
  function reveal(safe) {
    key = safe;
    history.replaceState({ revealed: true }, '', keyAddress(limit, key, plan));
    setTitle(`${shortKey(key)} · ${printable(limit)}`);
    show('key-name', printable(key));
    show('key-everywhere', '· ', link(customerAddress(key), 'Show under all limits'));
  }

  function refresh() {
    if (eventsKey) pollEvents('key-events', { limit, key: eventsKey }, { subject: 'denials, lockouts, pauses or thresholds', limit, key });
  }

  /** @param {import('./api.js').KeyState} state */
  function showState(state) {
    reveal(publicKey(key, state));
    const isNetwork = state.key !== key && state.key.endsWith('/64');
    eventsKey = isNetwork ? key : state.key;
    show('state-time', `as of ${clock(Date.now())}`);
    show('state-bucket', ...state.key === key ? [] : [`The bucket is that of ${printable(state.key)}.`]);
    showVerdict(state.verdict);
    show('state-meter', ...usageMeter(state));
    show('state', ...stateTiles(state), ...ownerTiles(state));
    show('rule', ...ruleTiles(state, plan), limitTile(state));
    byId('degraded').hidden = !state.degraded;
    byId('rule-section').hidden = false;
    refresh();
  }

  /** @param {unknown} error */
  function showEventsOnly(error) {
    if (isNotFound(error) && unnamedKind(limit)) {
      show(find(byId('state-section'), '.failure', HTMLElement), hint('The node has no parameters under this name, so it cannot show the bucket.'));
    }
    eventsKey = eventsKey || key;
    refresh();
  }

  function load() {
    fill('state-section', getKey(limit, key, plan), showState, showEventsOnly);
  }

  instantiate('key-view');
  show('key-limit', limitLink(limit));
  if (isDigest(key) || unnamedKind(limit) || history.state?.revealed) {
    reveal(key);
  } else {
    history.replaceState({}, '', limitAddress(limit));
    setTitle(`Key · ${printable(limit)}`);
  }
  byId('state-reload').addEventListener('click', load);
  load();
  return { refresh };
}
