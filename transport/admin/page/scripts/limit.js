// The view of one limit.
import { getTop } from './api.js';
import { Chart } from './chart.js';
import { drawChecks, rateTiles } from './checks.js';
import { loadDefinition } from './definition.js';
import { loadDistribution } from './distribution.js';
import { byId, find, instantiate, row, show, showRows, warning } from './dom.js';
import { pollEvents } from './events.js';
import { number, printable } from './format.js';
import { openNearest } from './nearest.js';
import { feedAddress, keyLink } from './routes.js';
import { poll } from './section.js';

/** @typedef {import('./api.js').Top} Top */

const mostKeys = 10;
const mostEvents = 10;

/**
 * @param {string} id of a table
 * @param {import('./api.js').TopKey[]} keys
 * @param {import('./api.js').Missing[]} missing
 */
function showKeys(id, keys, missing = []) {
  showRows(byId(id), keys.slice(0, mostKeys).map((k) => row(keyLink(k.limit, k.key), number(k.checks ?? k.denied ?? 0))));
  show(`${id}-missing`, ...missing.map((m) => warning(`The counts of ${m.node} are missing: ${m.why}.`)));
}

/** @param {Top} top */
function showDenied({ keys, missing, shadow_keys: shadowKeys = [], shadow_missing: tooOld = [] }) {
  showKeys('limit-denied', keys, missing);
  showKeys('limit-shadow', shadowKeys, tooOld.map((node) => ({ node, why: 'its version is too old' })));
  byId('limit-shadow-part').hidden = !shadowKeys.length && !tooOld.length;
}

/**
 * @param {Chart} chart
 * @param {string} name
 * @param {import('./api.js').Overview} o
 */
function showChecks(chart, name, o) {
  const checks = o.limits.find((l) => l.name === name && l.allowed);
  const absent = o.more_limits ? 'This limit is not among the busiest, so it has no chart.' : 'No checks in the last 15 minutes.';
  byId('limit-chart').hidden = !checks;
  show('limit-quiet', ...checks ? [] : [absent]);
  show('limit-now', ...checks ? rateTiles(checks, o.step_s) : []);
  if (checks) drawChecks(chart, checks, o.step_s);
}

/**
 * @param {string} name
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openLimit(name, setTitle) {
  instantiate('limit-view');
  setTitle(printable(name));
  show('limit-name', printable(name));
  byId('limit-events').setAttribute('href', feedAddress({ limit: name }));
  const distribution = find(document, '#distribution-part', HTMLDetailsElement);
  // The event comes later than the change, perhaps after the view has been closed.
  distribution.addEventListener('toggle', () => distribution.isConnected && loadDistribution(name), { once: true });
  byId('analyse').addEventListener('submit', (event) => {
    event.preventDefault();
    loadDistribution(name);
  });
  let kindIsKnown = false;
  // Peaks help to choose a rate. Of a quota, people first want to know who is near it.
  const onKind = (/** @type {boolean} */ isQuota) => {
    if (kindIsKnown) return;
    kindIsKnown = true;
    if (isQuota) openNearest(name);
    else distribution.open = true;
  };
  byId('definition-reload').addEventListener('click', () => loadDefinition(name, onKind));
  loadDefinition(name, onKind);
  const chart = new Chart(byId('limit-chart'));
  return {
    show: (overview) => showChecks(chart, name, overview),
    refresh: () => {
      poll('busiest-section', () => getTop(name, 'checks'), (top) => showKeys('busiest', top.keys, top.missing));
      poll('limit-denied-section', () => getTop(name, 'denied'), showDenied);
      // In one list, the denials would crowd out the rarer events.
      pollEvents('limit-notices', { limit: name, type: 'locked,paused,threshold' },
        { subject: 'lockouts, pauses or thresholds', limit: name, most: mostEvents });
      pollEvents('limit-denials', { limit: name, type: 'denied' }, { subject: 'denials', limit: name, most: mostEvents });
    },
  };
}
