// Describes the state of a key, and the rule that applies to it.
import { detail, element, markedTile, tile } from './dom.js';
import { lasting, moment, number, printable, shortKey } from './format.js';
import { amount, overrideDetails, source, unnamedKind, until } from './rules.js';
import { keyLink, limitLink } from './routes.js';

/** @typedef {import('./api.js').KeyState} KeyState */

const planSources = { override: 'assigned by the override', request: 'named in this lookup', last_check: 'named by the last check that counted' };

/**
 * Returns what only the key's owner knows.
 * @param {KeyState} b
 */
function usageTiles(b) {
  const tiles = [];
  if (b.locked_for_ms) {
    tiles.push(markedTile('denied', 'Locked out', `for ${lasting(b.locked_for_ms)}, until ${moment(Date.now() + b.locked_for_ms)}`));
  }
  tiles.push(tile('Remaining', b.burst < 0 ? 'unlimited' : `${number(b.remaining)} of ${number(b.burst)}`));
  if (b.used !== undefined) tiles.push(tile('Used', number(b.used)));
  if (b.burst < 0) return tiles;
  if (b.window_ms) tiles.push(tile('Window', lasting(b.window_ms)));
  if (b.reserved_for_ms) tiles.push(tile('Reserved', `for the next ${lasting(b.reserved_for_ms)}`));
  if (b.reset_after_ms) tiles.push(tile('Resets', b.reset_after_ms < 0 ? 'never' : moment(Date.now() + b.reset_after_ms)));
  const owner = tile('Owner', b.node);
  owner.className = 'with-owners';
  return [...tiles, owner];
}

/** @param {KeyState} b */
export function stateTiles(b) {
  const tiles = [];
  if (b.ban) {
    const network = b.ban.key === b.key ? '' : `with ${shortKey(b.ban.key)}, `;
    tiles.push(markedTile('denied', 'Banned', network + until(b.ban), detail(source(b.ban))));
  }
  if (b.grant) tiles.push(tile('Grant', `${number(b.grant.amount ?? 0)} ${until(b.grant)}`, detail(source(b.grant))));
  return b.degraded ? tiles : [...tiles, ...usageTiles(b)];
}

/**
 * @param {KeyState} b
 * @param {string} named the plan of the lookup, or empty
 */
function planTiles(b, named) {
  const ignored = named && named !== b.plan ? [detail(`plan ${printable(named)} is not defined, or an override takes precedence`)] : [];
  if (b.plan) return [tile('Plan', b.plan, ...b.rule?.plan_from ? [detail(planSources[b.rule.plan_from])] : [], ...ignored)];
  if (named) return [tile('Plan', 'none', ...ignored)];
  return b.plan_unknown ? [tile('Plan', "not known, so these are the limit's own numbers", detail('name a plan in the lookup to see its numbers'))] : [];
}

/**
 * @param {KeyState} b
 * @param {string} named the plan of the lookup, or empty
 */
export function ruleTiles(b, named) {
  const r = b.rule;
  if (!r) return [tile('Limit', limitLink(b.limit), detail(unnamedKind(b.limit)))];
  const tiles = [tile('Applies', r.parameters, ...r.shadow ? [' ', element('span', 'badge', 'shadow mode')] : [])];
  if (r.lockout) tiles.push(tile('Lockout', r.lockout));
  tiles.push(...planTiles(b, named));
  if (b.anchor_day) tiles.push(tile('Billing day', number(b.anchor_day)));
  if (r.override) {
    const o = r.override;
    tiles.push(tile('Override', keyLink(b.limit, o.key), ...[`${amount(o)}, ${until(o)}`, ...overrideDetails(o), source(o)].map(detail)));
  }
  return [...tiles, tile('Limit', limitLink(b.limit), detail(amount(r.limit)), detail(source(r.limit)))];
}
