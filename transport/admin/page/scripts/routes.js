// Has the addresses of the views, and links to them:
//
//   #/                                       the overview
//   #/limits, #/nodes                        all limits, and all nodes
//   #/events[?type=TYPE&since=1h&limit=NAME] events
//   #/limits/NAME                            a limit
//   #/limits/NAME/keys/KEY[?plan=PLAN]       a key in one limit
//   #/keys/KEY[?plan=PLAN]                   a key under all limits; #/keys if it may be a credential
//
// They are fragments, which browsers do not send, so keys do not reach the logs of proxies through links.
import { element } from './dom.js';
import { isDigest, printable, shortKey } from './format.js';

/**
 * @typedef {{view: 'key', limit: string, key: string, plan: string}} KeyRoute
 * @typedef {{view: 'customer', key: string, plan: string}} CustomerRoute
 * @typedef {{type: string, since: string, limit: string}} FeedFilter
 * @typedef {{view: 'overview' | 'limits' | 'nodes'} | {view: 'events', filter: FeedFilter} | {view: 'limit', limit: string}} ListRoute
 * @typedef {ListRoute | KeyRoute | CustomerRoute} Route
 * @typedef {(title: string) => void} SetTitle
 */

/**
 * @typedef {object} View an open view
 * @property {(overview: import('./api.js').Overview) => void} [show] gets each new overview
 * @property {() => void} [refresh] reloads what is cheap enough for the timer
 */

export const invalidAddress = '#/invalid';

/**
 * @param {RegExp} pattern
 * @param {string} hash
 * @returns {string[] | undefined} the decoded groups, or undefined if the address does not match or is malformed
 */
function partsOf(pattern, hash) {
  try {
    return pattern.exec(hash)?.slice(1).map((part) => decodeURIComponent(part ?? ''));
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}

/**
 * @param {string} hash
 * @returns {Route | undefined} undefined if the address is malformed
 */
export function parseAddress(hash) {
  if (['', '#', '#/'].includes(hash)) return { view: 'overview' };
  if (hash === '#/limits') return { view: 'limits' };
  if (hash === '#/nodes') return { view: 'nodes' };
  if (/^#\/events(\?|$)/.test(hash)) {
    const query = new URLSearchParams(hash.slice('#/events'.length));
    return { view: 'events', filter: { type: query.get('type') ?? '', since: query.get('since') ?? '', limit: query.get('limit') ?? '' } };
  }
  const customer = partsOf(/^#\/keys(?:\/([^?]+)(?:\?plan=([^&]*))?)?$/, hash);
  if (customer) return { view: 'customer', key: customer[0], plan: customer[1] };
  const [limit, key, plan] = partsOf(/^#\/limits\/([^/?]+)(?:\/keys\/([^?]+)(?:\?plan=([^&]*))?|\/?)$/, hash) ?? [];
  if (!limit || limit === '.' || limit === '..') return undefined; // dots would change the path of a request
  return key ? { view: 'key', limit, key, plan } : { view: 'limit', limit };
}

/**
 * Returns the address of the tab that a view belongs to, or an empty text.
 * @param {Route} route
 */
export function tabOf({ view }) {
  return { overview: '#/', limits: '#/limits', limit: '#/limits', key: '#/limits', events: '#/events', nodes: '#/nodes', customer: '' }[view];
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
  return limitAddress(limit) + customerAddress(key, plan).slice('#'.length);
}

/** @param {string} key empty if it may be a credential */
export function customerAddress(key, plan = '') {
  return key ? `#/keys/${encode(key)}${plan && `?plan=${encode(plan)}`}` : '#/keys';
}

/** @param {Partial<FeedFilter>} filter */
export function feedAddress(filter) {
  const query = String(new URLSearchParams(Object.entries(filter).filter(([, value]) => value)));
  return '#/events' + (query && '?' + query);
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

/**
 * @param {string} address
 * @param {string} text
 */
export function link(address, text) {
  const a = element('a', '', text);
  a.href = address;
  return a;
}

/** @param {string} limit */
export function limitLink(limit) {
  return link(limitAddress(limit), printable(limit));
}

/**
 * @param {string} limit
 * @param {string} key as the node has returned it
 */
export function keyLink(limit, key, plan = '') {
  const a = element('a', 'key', element('bdi', isDigest(key) ? 'digest' : '', shortKey(key)));
  a.href = keyAddress(limit, key, plan);
  if (a.textContent !== printable(key)) a.title = printable(key);
  return a;
}
