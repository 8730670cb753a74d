// Describes the parameters of limits, plans and overrides, and where they come from.
import { grouped, moment, printable, span } from './format.js';

/** @typedef {import('./api.js').Amount} Amount */

/**
 * Describes a name under which checks are counted although it is not a named limit. Such a name is never secret.
 * @param {string} name
 * @returns {string} empty for a named limit
 */
export function unnamedKind(name) {
  return name.startsWith('envoy:') ? 'Envoy rule' : name === 'inline' ? 'inline, sent with each check' : '';
}

/** @param {Amount} t */
export function amount(t) {
  if (t.plan) return `plan ${t.plan}`;
  return grouped(t.unlimited ? 'unlimited'
    : t.quota ? `quota ${t.quota}` + (t.timezone ? ` in ${t.timezone}` : '')
    : t.window ? `window ${t.window}`
    : t.concurrent ? `${t.concurrent} concurrent`
    : t.burst === undefined ? t.rate ?? "the limit's parameters"
    : t.rate && t.rate !== '0' ? `${t.rate}, burst ${t.burst}` : `burst ${t.burst}, never refills`);
}

/**
 * Says how long an override, a ban or a grant lasts.
 * @param {{expires?: string, expired?: boolean}} t
 */
export function until(t) {
  return t.expires ? `${t.expired ? 'expired at' : 'until'} ${moment(t.expires)}` : 'without an end';
}

/**
 * Returns a line for the billing day of an override, and one for each override that follows it.
 * @param {import('./api.js').Override} o
 */
export function overrideDetails(o) {
  return [
    ...o.anchor_day ? [`billing day ${o.anchor_day}`] : [],
    ...(o.resumes ?? []).map((later) => `then ${amount(later)} ${until(later)}`),
    ...o.then ? [`then ${amount(o.then)}`] : [],
  ];
}

/** @param {import('./api.js').Source} t */
export function source(t) {
  const origin = t.origin === 'file' ? 'limits file' : !t.origin || t.origin === 'command' ? 'admin API' : t.origin;
  if (!t.changed) return origin;
  const ago = span(Math.max(0, (Date.now() - Date.parse(t.changed)) / 1000));
  return `${origin}${t.by ? ` (${printable(t.by)})` : ''}${t.node ? ` on ${t.node}` : ''}, ${ago} ago`;
}
