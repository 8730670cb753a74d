// Describes the state of a key, and the rule that applies to it.
import { detail, element, markedTile, meter, tile } from './dom.js';
import { grouped, lasting, moment, number, percentUsed, printable, shortKey } from './format.js';
import { amount, overrideDetails, source, unnamedKind, until } from './rules.js';
import { keyLink, limitLink } from './routes.js';
import { toneOf } from './verdict.js';

/** @typedef {import('./api.js').KeyState} KeyState */

const resetNames = { quota: 'Resets', rate: 'Full again', window: 'Newest hit expires', concurrent: 'Newest lease expires' };
const planSources = { override: 'assigned by the override', request: 'named in this lookup', last_check: 'named by the last check that counted' };

/**
 * Returns how much is used, in numbers and as a meter. That is nothing if the usage or a bound is not known.
 * @param {KeyState} b
 */
export function usageMeter(b) {
  const hidden = (b.locked_for_ms || b.paused_for_ms) && b.used === undefined; // both hide what a rate or a window has left
  if (b.degraded || b.burst <= 0 || hidden) return [];
  const used = b.used ?? b.burst - b.remaining;
  const numbers = element('span', '', element('b', '', number(used)), ` of ${number(b.burst)} used`);
  const tone = b.verdict.state === 'banned' && used < b.burst ? 'calm' : toneOf(b.verdict);
  return [element('p', 'usage', numbers, element('span', 'soft', percentUsed(used, b.burst))), meter(used, b.burst, tone)];
}

/**
 * Returns what only the key's owner knows.
 * @param {KeyState} b
 */
function usageTiles(b) {
  const tiles = [];
  if (b.locked_for_ms) {
    tiles.push(markedTile('bad', 'Locked out', `for ${lasting(b.locked_for_ms)}`));
  }
  if (b.paused_for_ms) {
    const left = `for ${lasting(b.paused_for_ms)}`;
    tiles.push(b.rule?.shadow ? tile('Pause', left, detail('ignored in shadow mode')) : markedTile('bad', 'Paused', left));
  }
  // A banned key cannot use what is left.
  if (!b.ban) tiles.push(tile('Remaining', b.burst < 0 ? 'unlimited' : `${number(b.remaining)} of ${number(b.burst)}`));
  if (b.burst <= 0 && b.used !== undefined) tiles.push(tile('Used', number(b.used)));
  if (b.burst < 0) return tiles;
  if (b.window_ms) tiles.push(tile('Window', lasting(b.window_ms)));
  if (b.reserved_for_ms) tiles.push(tile('Reserved', `for the next ${lasting(b.reserved_for_ms)}`));
  const reset = b.resets_at ? moment(b.resets_at) : b.reset_after_ms < 0 && 'never';
  if (reset) tiles.push(tile(resetNames[b.kind], reset));
  return tiles;
}

/** @param {KeyState} b */
export function ownerTiles(b) {
  const owner = tile('Owner', b.node);
  owner.className = 'with-owners';
  return b.degraded || b.burst <= 0 ? [] : [owner];
}

/** @param {KeyState} b */
export function stateTiles(b) {
  const tiles = [];
  if (b.ban) {
    const network = b.ban.key === b.key ? '' : `with ${shortKey(b.ban.key)}, `;
    tiles.push(markedTile('bad', 'Banned', network + until(b.ban), detail(source(b.ban))));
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
 * Returns what applies to the key, without the origin of the limit.
 * @param {KeyState} b
 * @param {string} named the plan of the lookup, or empty
 */
export function ruleTiles(b, named) {
  const r = b.rule;
  if (!r) return [];
  const tiles = [tile('Applies', grouped(r.parameters), ...r.shadow ? [' ', element('span', 'badge', 'shadow mode')] : [])];
  if (r.lockout) tiles.push(tile('Lockout', r.lockout));
  if (r.max_pause) tiles.push(tile('Pauses up to', r.max_pause));
  if (r.colocate_with) tiles.push(tile('Colocated with', limitLink(r.colocate_with)));
  tiles.push(...planTiles(b, named));
  if (b.anchor_day) tiles.push(tile('Billing day', number(b.anchor_day)));
  if (r.override) {
    const o = r.override;
    tiles.push(tile('Override', keyLink(b.limit, o.key), ...[`${amount(o)}, ${until(o)}`, ...overrideDetails(o), source(o)].map(detail)));
  }
  return tiles;
}

/** @param {KeyState} b */
export function limitTile(b) {
  const details = b.rule ? [amount(b.rule.limit), source(b.rule.limit)] : [unnamedKind(b.limit)];
  return tile('Limit', limitLink(b.limit), ...details.map(detail));
}
