// Has the addresses of the views, and links to them:
//
//   #/                                   the overview
//   #/limits/NAME                        a limit
//   #/limits/NAME/keys/KEY[?plan=PLAN]   a key
//
// They are fragments, which browsers do not send, so keys do not reach the logs of proxies through links.
import { element } from './dom.js';
import { isDigest, printable, shortKey } from './format.js';

/**
 * @typedef {{view: 'key', limit: string, key: string, plan: string}} KeyRoute
 * @typedef {{view: 'overview'} | {view: 'limit', limit: string} | KeyRoute} Route
 * @typedef {(title: string) => void} SetTitle
 */

/**
 * @typedef {object} View an open view
 * @property {(overview: import('./api.js').Overview) => void} [show] gets each new overview
 * @property {() => void} [refresh] reloads what is cheap enough for the timer
 */

export const invalidAddress = '#/invalid';

/**
 * @param {string} hash
 * @returns {Route | undefined} undefined if the address is malformed
 */
export function parseAddress(hash) {
  if (['', '#', '#/'].includes(hash)) return { view: 'overview' };
  const match = /^#\/limits\/([^/?]+)(?:\/keys\/([^?]+)(?:\?plan=([^&]*))?|\/?)$/.exec(hash);
  if (!match) return undefined;
  try {
    const [limit, key, plan] = match.slice(1).map((part) => decodeURIComponent(part ?? ''));
    if (limit === '.' || limit === '..') return undefined; // they would change the path of a request
    return key ? { view: 'key', limit, key, plan } : { view: 'limit', limit };
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}

/**
 * Keeps colons, so that the addresses of digests stay readable.
 * @param {string} part
 */
function encode(part) {
  return encodeURIComponent(part).replace(/%3A/g, ':');
}

/** @param {string} limit */
export function limitAddress(limit) {
  return `#/limits/${encode(limit)}`;
}

/**
 * @param {string} limit
 * @param {string} key
 */
export function keyAddress(limit, key, plan = '') {
  return `${limitAddress(limit)}/keys/${encode(key)}${plan && `?plan=${encode(plan)}`}`;
}

/**
 * Returns the key for an address: the digest if the node has made one, or else the key as it was given. The node may also
 * answer with the network of an IPv6 address, and only the address finds the events of both.
 * @param {string} given
 * @param {import('./api.js').KeyState} state
 */
export function publicKey(given, state) {
  return isDigest(state.key) ? state.key : given;
}

/** @param {string} limit */
export function limitLink(limit) {
  const a = element('a', '', printable(limit));
  a.href = limitAddress(limit);
  return a;
}

/**
 * @param {string} limit
 * @param {string} key as the node has returned it
 */
export function keyLink(limit, key, plan = '') {
  const a = element('a', 'key', element('bdi', '', shortKey(key)));
  a.href = keyAddress(limit, key, plan);
  if (a.textContent !== printable(key)) a.title = printable(key);
  return a;
}
