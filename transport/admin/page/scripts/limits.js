// Lists limits: all of them in a view of their own, and the busiest for the overview.
import { minuteRates, sparkline } from './checks.js';
import { byId, detail, element, input, instantiate, row, show, showRows } from './dom.js';
import { counted, moment, none } from './format.js';
import { limitLink } from './routes.js';
import { amount, source, unnamedKind } from './rules.js';

/** @typedef {import('./api.js').Overview} Overview */
/** @typedef {import('./api.js').LimitFigures} LimitFigures */

const mostPlans = 6; // that are shown of one limit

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
    limit.max_pause && `pauses up to ${limit.max_pause}`,
    limit.colocate_with && `colocated with ${limit.colocate_with}`,
    ...plans.slice(0, mostPlans).map(([name, plan]) => `plan ${name}: ${amount(plan)}`),
    plans.length > mostPlans && counted(plans.length - mostPlans, 'more plan'),
    limit.plan_from && `plan from ${limit.plan_from}`,
    limit.terms?.anchor_day && `default billing day ${limit.terms.anchor_day}`,
    limit.keep_usage && `usage kept for ${limit.keep_usage}`,
    limit.expiring && limit.next_expiry && `${counted(limit.expiring, 'override')} expiring, next at ${moment(limit.next_expiry)}`,
    limit.expired && `${counted(limit.expired, 'override')} expired`,
  ].flatMap((text) => text ? [detail(text)] : []);
}

/**
 * @param {LimitFigures} limit
 * @param {HTMLElement[]} lines
 */
function ruleCell(limit, ...lines) {
  return element('td', '', rule(limit), ...limit.shadow ? [' ', element('span', 'badge', 'shadow mode')] : [], ...lines);
}

/**
 * @param {LimitFigures} limit
 * @param {number} stepS
 */
function trend(limit, stepS) {
  return limit.allowed ? sparkline(limit, stepS) : element('span', 'soft', 'No checks');
}

/**
 * Returns the row of a limit in the overview.
 * @param {LimitFigures} limit
 * @param {number} stepS
 */
export function briefRow(limit, stepS) {
  const [allowed, denied] = minuteRates(limit, stepS);
  return row(limitLink(limit.name), ruleCell(limit), allowed, denied, trend(limit, stepS));
}

/** @param {Overview} o */
function showLimits(o) {
  const wanted = input('limits-filter').value.trim().toLowerCase();
  showRows(byId('limits'), o.limits.filter((l) => l.name.toLowerCase().includes(wanted)).map((l) => {
    const origin = element('td', 'soft', l.terms ? source(l.terms) : none);
    return row(limitLink(l.name), ruleCell(l, ...details(l)), ...minuteRates(l, o.step_s), trend(l, o.step_s), origin);
  }));
  show('more', ...o.more_limits ? [`${o.more_limits} limits with fewer checks are not shown: see tokenring limits get.`] : []);
}

/**
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openLimits(setTitle) {
  /** @type {Overview | undefined} */
  let latest;
  instantiate('limits-view');
  setTitle('Limits');
  byId('limits-filter').addEventListener('input', () => latest && showLimits(latest));
  return {
    show: (overview) => {
      latest = overview;
      showLimits(overview);
    },
  };
}
