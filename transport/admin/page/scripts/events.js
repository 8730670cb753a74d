// Lists denials, lockouts, pauses and crossed thresholds, in the words of tokenring events.
import { getEvents } from './api.js';
import { byId, element, find, hint, show, timeOf, warning } from './dom.js';
import { grouped, lasting, moment, number, printable } from './format.js';
import { keyLink, limitLink } from './routes.js';
import { poll } from './section.js';

/** @typedef {import('./api.js').Denial} Denial */
/** @typedef {import('./api.js').KeyEvent} KeyEvent */

const pauseMs = 60000;

/**
 * Joins equal denials that different nodes have counted, or that follow each other closely.
 * @param {KeyEvent[]} events the newest first
 */
function foldDenials(events) {
  /** @type {KeyEvent[]} */
  const all = [];
  /** @type {Map<string, Denial>} */
  const earliest = new Map();
  for (const e of events) {
    if (e.type !== 'denied') {
      all.push(e);
      continue;
    }
    const common = JSON.stringify([e.limit, e.key, e.plan, e.reason, e.parameters, e.shadow]);
    const later = earliest.get(common);
    if (later && Date.parse(later.time) - Date.parse(e.last_time) < pauseMs) {
      later.count += e.count;
      if (Date.parse(e.time) < Date.parse(later.time)) later.time = e.time;
    } else {
      const copy = { ...e };
      earliest.set(common, copy);
      all.push(copy);
    }
  }
  return all;
}

/** @param {Denial} e */
function describeDenials(e) {
  const seconds = Math.round((Date.parse(e.last_time) - Date.parse(e.time)) / 1000);
  const times = (e.count > 1 ? ` ${number(e.count)} times` : '') + (seconds > 0 ? ` in ${lasting(1000 * seconds)}` : '');
  const cause = e.reason === 'too_large' ? `, the cost ${number(e.cost ?? 0)} exceeds the limit`
    : e.reason === 'degraded' ? ', by the replica or the failure policy' : '';
  return `${e.shadow ? 'Shadow denied' : 'Denied'}${times}: ${e.reason}${cause}`;
}

/** @param {KeyEvent} e */
function describe(e) {
  const plan = e.plan && `plan ${printable(e.plan)}`;
  switch (e.type) {
    case 'denied':
      return `${describeDenials(e)} (${[grouped(e.parameters ?? ''), plan].filter(Boolean).join(', ')})`;
    case 'locked':
      return `Locked out until ${moment(e.until)}${plan && ', ' + plan}`;
    case 'paused':
      return `Paused until at least ${moment(e.until)}${plan && ', ' + plan}`;
    case 'threshold': {
      const isBelow = 100 * e.used < e.percent * e.quota; // a denial counts as 100%, even if tokens are left
      const what = isBelow ? `Denied below the ${e.percent}% threshold` : `Reached ${e.percent}% of its quota`;
      return `${what}, ${number(e.used)} of ${number(e.quota)} used${plan && ', ' + plan}`;
    }
    default: // from a newer node
      return printable(/** @type {{type: string}} */ (e).type);
  }
}

/**
 * @typedef {object} Listing
 * @property {string} subject what the list is of, such as "denials"
 * @property {string} [limit] the limit of the view, which needs no link
 * @property {string} [key] the key of the view, which needs no link
 * @property {number} [most]
 */

/**
 * @param {KeyEvent} e
 * @param {Listing} listing
 */
function item(e, listing) {
  const at = timeOf(e.type === 'denied' ? e.last_time : e.time); // by which the list is sorted
  const whose = [
    ...e.key === listing.key ? [] : [keyLink(e.limit, e.key, e.plan)],
    ...listing.limit ? [] : [e.key === listing.key ? '' : ' in ', limitLink(e.limit)],
  ];
  const kind = e.type === 'denied' && e.shadow ? 'shadow_denied' : e.type;
  return element('li', 'event ' + kind, at, element('div', 'whose', ...whose), element('div', 'what', describe(e)));
}

/**
 * Returns a list of events, and says what it lacks.
 * @param {import('./api.js').EventPage} page
 * @param {Listing} listing
 */
export function eventList(page, listing) {
  const all = foldDenials(page.events);
  const shown = all.slice(0, listing.most);
  const gaps = page.complete ? [] : page.gaps.map((gap) => warning(`Incomplete: ${gap.message}.`));
  if (!all.length) return [...gaps, hint(`No ${listing.subject} since ${moment(page.begins)}.`)];
  const rest = page.more || shown.length < all.length
    ? hint('Older events are not shown', page.more ? ', and counts may be too low' : '', ': see ', element('code', '', 'tokenring events'), '.')
    : hint(`Events are available since ${moment(page.begins)}.`);
  return [...gaps, element('ol', 'feed', ...shown.map((e) => item(e, listing))), rest];
}

/**
 * Fills the element of the class "list" in a section.
 * @param {string} id of the section
 * @param {import('./dom.js').Content[]} content
 */
export function showList(id, ...content) {
  show(find(byId(id), '.list', HTMLElement), ...content);
}

/**
 * @param {string} id of the section
 * @param {import('./api.js').EventFilter} filter
 * @param {Listing} listing
 */
export function pollEvents(id, filter, listing) {
  poll(id, () => getEvents(filter), (page) => showList(id, ...eventList(page, listing)));
}
