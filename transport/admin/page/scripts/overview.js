// The view of the whole cluster.
import { Chart } from './chart.js';
import { drawChecks, minuteRates, rateTiles, sparkline, whole } from './checks.js';
import { byId, detail, element, row, show, showRows, tile } from './dom.js';
import { pollRecentEvents } from './events.js';
import { counted, duration, moment, none, number } from './format.js';
import { showLog, showNodes } from './nodes.js';
import { keyLink, limitLink } from './routes.js';
import { amount, source, unnamedKind } from './rules.js';

/** @typedef {import('./api.js').Overview} Overview */
/** @typedef {import('./api.js').LimitFigures} LimitFigures */

const mostPlans = 6; // that are shown of one limit
const chart = new Chart(byId('chart'));

/** @param {number[]} history */
function latency(history) {
  return duration(whole(history).filter((s) => s > 0).pop());
}

/** @param {LimitFigures} limit */
function rule(limit) {
  const kind = unnamedKind(limit.name);
  if (kind) return kind + (limit.deleted ? ', no longer loaded' : '');
  return limit.terms ? amount(limit.terms) + (limit.overridden ? ', with overrides' : '') : 'deleted';
}

/**
 * Returns the lines below a rule: its options, plans and billing, and the expiry of its overrides.
 * @param {LimitFigures} limit
 */
function details(limit) {
  const plans = Object.entries(limit.plans ?? {});
  return [
    limit.max_wait && `waits up to ${limit.max_wait}`,
    limit.lockout && `lockout ${limit.lockout}`,
    ...plans.slice(0, mostPlans).map(([name, plan]) => `plan ${name}: ${amount(plan)}`),
    plans.length > mostPlans && counted(plans.length - mostPlans, 'more plan'),
    limit.plan_from && `plan from ${limit.plan_from}`,
    limit.terms?.anchor_day && `default billing day ${limit.terms.anchor_day}`,
    limit.keep_usage && `usage kept for ${limit.keep_usage}`,
    limit.expiring && limit.next_expiry && `${counted(limit.expiring, 'override')} expiring, next at ${moment(limit.next_expiry)}`,
    limit.expired && `${counted(limit.expired, 'override')} expired`,
  ].flatMap((text) => text ? [detail(text)] : []);
}

/** @param {Overview} o */
function showLimits(o) {
  showRows(byId('limits'), o.limits.map((l) => {
    const terms = element('td', '', rule(l), ...l.shadow ? [' ', element('span', 'badge', 'shadow mode')] : [], ...details(l));
    const trend = l.allowed ? sparkline(l, o.step_s) : element('span', 'soft', 'No checks');
    return row(limitLink(l.name), terms, ...minuteRates(l, o.step_s), trend, element('td', 'soft', l.terms ? source(l.terms) : none));
  }));
  show('more', ...o.more_limits ? [`${o.more_limits} limits with fewer checks are not shown: see tokenring limits get.`] : []);
}

/**
 * @param {string} id
 * @param {import('./api.js').TopKey[]} keys
 */
function showTop(id, keys) {
  showRows(byId(id), keys.slice(0, 10).map((k) => row(keyLink(k.limit, k.key), limitLink(k.limit), number(k.denied ?? 0))));
}

/** @param {Overview} o */
function showOverview(o) {
  drawChecks(chart, o.total, o.step_s);
  show('now', ...rateTiles(o.total, o.step_s), tile('Latency p50', latency(o.median_s)), tile('Latency p99', latency(o.percentile_99_s)));
  showLimits(o);
  showTop('denied', o.denied);
  showTop('shadow', o.shadow_denied);
  byId('shadow-section').hidden = !o.shadow_denied.length && !o.limits.some((l) => l.shadow);
  showNodes(o);
  showLog(o.events);
}

/**
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openOverview(setTitle) {
  setTitle('');
  return { show: showOverview, refresh: () => pollRecentEvents('recent') };
}
