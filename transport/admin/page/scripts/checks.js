// Shows the checks of the last 15 minutes as rates and charts.
import { columns, highest } from './chart.js';
import { markedTile } from './dom.js';
import { clock, none, number } from './format.js';

/** @typedef {import('./api.js').Checks} Checks */
/** @typedef {import('./api.js').Result} Result */

const minuteSteps = 12;
const tickMs = 3 * 60000; // a phone shows every second clock time

/** @type {Record<Result, string>} */
const labels = {
  allowed: 'Allowed', denied: 'Denied', denied_by_other: 'Denied by another limit', shadow_denied: 'Shadow denied', degraded: 'Degraded',
};
const results = /** @type {Result[]} */ (Object.keys(labels));

/**
 * Leaves out the newest step, which has only begun.
 * @param {number[] | null | undefined} history
 */
export function whole(history) {
  return (history ?? []).slice(0, -1);
}

/**
 * Returns the checks per second in the last steps.
 * @param {number[] | null | undefined} history
 * @param {number} steps
 * @param {number} stepS
 */
function rate(history, steps, stepS) {
  const last = whole(history).slice(-steps);
  return last.length ? last.reduce((a, b) => a + b) / last.length / stepS : 0;
}

/**
 * The total counts a check that another limit has denied as denied, so it lacks that result.
 * @param {Checks} checks
 */
function resultsOf(checks) {
  return results.filter((r) => r !== 'denied_by_other' || checks[r]);
}

/**
 * Returns the rate of each result in the last minute.
 * @param {Checks} checks
 * @param {number} stepS
 */
export function minuteRates(checks, stepS) {
  return results.map((r) => checks[r] ? number(rate(checks[r], minuteSteps, stepS)) : none);
}

/**
 * Returns the current rates, which are also the legend of the chart.
 * @param {Checks} checks
 * @param {number} stepS
 */
export function rateTiles(checks, stepS) {
  return resultsOf(checks).map((r) => markedTile(r, labels[r], number(rate(checks[r], 1, stepS))));
}

/**
 * Stacks allowed checks, denied ones and those that another limit denied. In front of them are the shadow denials and the
 * degraded checks, which are part of those.
 * @param {Checks} checks
 * @param {number} stepS
 * @returns {import('./chart.js').Plot}
 */
function plotOf(checks, stepS) {
  const [allowed, denied, byOther, shadowDenied, degraded] = results.map((r) => whole(checks[r]).map((n) => n / stepS));
  const decided = allowed.map((n, i) => n + denied[i]);
  const rates = resultsOf(checks).map((r) => `${number(rate(checks[r], minuteSteps, stepS))} ${labels[r].toLowerCase()}`);
  return {
    label: `Checks of the last 15 minutes: ${rates.join(', ')} per second in the last minute`,
    series: [
      { className: 'denied_by_other', values: byOther.map((n, i) => n + decided[i]) },
      { className: 'denied', values: decided },
      { className: 'allowed', values: allowed },
      { className: 'shadow_denied', values: shadowDenied },
      { className: 'degraded', values: degraded, least: 4 },
    ],
  };
}

/**
 * @param {Checks} checks
 * @param {number} stepS
 */
export function sparkline(checks, stepS) {
  return columns(plotOf(checks, stepS));
}

/**
 * Nodes match their steps by age and send no times, so the clock times are the browser's, and exact to one step.
 * @param {import('./chart.js').Chart} chart
 * @param {Checks} checks
 * @param {number} stepS
 */
export function drawChecks(chart, checks, stepS) {
  const plot = plotOf(checks, stepS);
  const [stepMs, steps] = [1000 * stepS, whole(checks.allowed).length];
  const end = Math.floor(Date.now() / stepMs) * stepMs;
  const start = end - steps * stepMs;
  const ticks = [];
  for (let time = Math.ceil(start / tickMs) * tickMs; time < end; time += tickMs) {
    ticks.push({ at: (time - start) / (end - start), text: clock(time, 'short') });
  }
  const most = highest(plot);
  const positions = Array.from({ length: steps }, (_, i) => start + i * stepMs);
  chart.draw(plot, {
    top: most ? `Peak: ${number(most)} per second` : 'No checks',
    positions,
    ticks: ticks.filter(({ at }) => at > 0.02 && at < 0.88), // on a phone, the others would leave the chart
    describe: (i) => [
      { text: clock(positions[i], 'long') },
      ...results.filter((r) => r === 'allowed' || r === 'denied' || checks[r]?.[i])
        .map((r) => ({ text: `${labels[r]}: ${number((checks[r]?.[i] ?? 0) / stepS)}/s`, className: 'marked ' + r })),
    ],
  });
}
