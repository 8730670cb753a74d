// Shows how a limit is defined: its parameters, plans, overrides, bans and grants.
import { getLimit, isNotFound } from './api.js';
import { byId, detail, element, find, row, show, showRows, tile } from './dom.js';
import { clock, number } from './format.js';
import { keyLink } from './routes.js';
import { amount, overrideDetails, source, unnamedKind, until } from './rules.js';
import { fill } from './section.js';

/** @typedef {import('./api.js').Limit} Limit */

const mostOpen = 5; // a table with more rows starts closed, since it would push the traffic far down

/** @param {Limit} l */
function parameterTiles(l) {
  return Object.entries({
    Rule: amount(l),
    Mode: l.shadow && 'shadow mode: denies nothing',
    Hold: l.hold,
    'Waits up to': l.max_wait,
    Lockout: l.lockout,
    'Pauses up to': l.max_pause,
    'Colocated with': l.colocate_with,
    Thresholds: l.notify_at?.map((percent) => percent + '%').join(', '),
    'Default billing day': l.anchor_day,
    'Usage kept for': l.keep_usage,
    'Key from': l.identify,
    'Plan from': l.plan_from,
    Secret: l.secret && 'keys are shown as digests',
    'On failure': l.on_failure,
    Source: source(l),
  }).flatMap(([name, value]) => value ? [tile(name, String(value))] : []);
}

/**
 * Fills a table, or hides it if it has no rows.
 * @param {string} id
 * @param {HTMLTableRowElement[]} rows
 */
function showPart(id, rows, omitted = 0) {
  const part = find(document, `#${id}-part`, HTMLDetailsElement);
  if (part.hidden) part.open = rows.length <= mostOpen; // later it is the reader's choice
  part.hidden = !rows.length;
  byId('exceptions').hidden = !byId('exceptions').querySelector('details:not([hidden])');
  show(`${id}-count`, number(rows.length + omitted));
  showRows(byId(id), rows);
  show(`${id}-omitted`, ...omitted ? [`${number(omitted)} more are not shown. Look up a key to see what applies to it.`] : []);
}

/** @param {Limit} l */
function showDefinition(l) {
  /**
   * @param {import('./api.js').Layer | import('./api.js').Override} entry
   * @param {import('./dom.js').Content[]} cells
   */
  const keyRow = (entry, ...cells) => row(keyLink(l.name, entry.key), ...cells, until(entry), element('td', 'soft', source(entry)));
  show('parameters', ...parameterTiles(l));
  show('definition-time', `as of ${clock(Date.now())}`);
  showPart('plans', Object.entries(l.plans ?? {}).map(([name, plan]) => row(name, amount(plan))));
  showPart('overrides', (l.overrides ?? []).map((o) => keyRow(o, element('td', '', amount(o), ...overrideDetails(o).map(detail)))),
    l.omitted.overrides);
  showPart('bans', (l.bans ?? []).map((ban) => keyRow(ban)), l.omitted.bans);
  showPart('grants', (l.grants ?? []).map((grant) => keyRow(grant, number(grant.amount ?? 0))), l.omitted.grants);
}

/**
 * @param {string} name
 * @param {(isQuota: boolean) => void} onKind is called when the kind of the limit is known
 */
export function loadDefinition(name, onKind) {
  const kind = unnamedKind(name);
  if (kind) {
    byId('definition').classList.remove('loading');
    byId('definition-reload').hidden = true;
    show('parameters', tile('Rule', kind));
    onKind(false);
    return;
  }
  const render = (/** @type {Limit} */ l) => {
    showDefinition(l);
    onKind(!!l.quota);
  };
  fill('definition', getLimit(name), render, (error) => {
    onKind(false); // a deleted limit still has its traffic
    if (!isNotFound(error)) return;
    show('parameters'); // it may have been deleted since the last response
    for (const id of ['plans', 'overrides', 'bans', 'grants']) showPart(id, []);
  });
}
