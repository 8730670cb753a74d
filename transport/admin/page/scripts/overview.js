// The view of the whole cluster. Its lists are bounded, so that it fits two screens of a desktop.
import { Chart } from './chart.js';
import { drawChecks, rateTiles, whole } from './checks.js';
import { byId, instantiate, row, show, showRows, tile } from './dom.js';
import { pollEvents } from './events.js';
import { counted, duration, number } from './format.js';
import { briefRow } from './limits.js';
import { keyLink, limitLink } from './routes.js';

/** @typedef {import('./api.js').Overview} Overview */

const mostLimits = 6;
const mostKeys = 8; // denied and shadow denied together
const mostShadowKeys = 3;
const mostEvents = 6;

/** @param {number[]} history */
function latency(history) {
  return duration(whole(history).filter((s) => s > 0).pop());
}

/**
 * @param {string} id
 * @param {import('./api.js').TopKey[]} keys
 */
function showTop(id, keys) {
  showRows(byId(id), keys.map((k) => row(keyLink(k.limit, k.key), limitLink(k.limit), number(k.denied ?? 0))));
}

/**
 * @param {Chart} chart
 * @param {Overview} o
 */
function showOverview(chart, o) {
  drawChecks(chart, o.total, o.step_s);
  show('now', ...rateTiles(o.total, o.step_s), tile('Latency p50', latency(o.median_s)), tile('Latency p99', latency(o.percentile_99_s)));
  showRows(byId('busiest-limits'), o.limits.slice(0, mostLimits).map((l) => briefRow(l, o.step_s)));
  const limits = o.limits.length + o.more_limits;
  show('all-limits', limits > mostLimits ? `All ${counted(limits, 'limit')}` : 'Details');
  const shadowKeys = o.shadow_denied.slice(0, mostShadowKeys);
  showTop('denied', o.denied.slice(0, mostKeys - shadowKeys.length));
  showTop('shadow', shadowKeys);
  byId('shadow-section').hidden = !shadowKeys.length;
}

/**
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openOverview(setTitle) {
  instantiate('overview-view');
  setTitle('');
  const chart = new Chart(byId('chart'));
  return {
    show: (overview) => showOverview(chart, overview),
    refresh: () => pollEvents('recent-notices', { type: 'locked,paused,threshold' },
      { subject: 'lockouts, pauses or thresholds', most: mostEvents }),
  };
}
