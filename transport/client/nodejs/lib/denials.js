"use strict";
// Remembers denials, so that failing open does not free the keys that the nodes have already stopped.

const { Pauses } = require("./pauses");

/** @typedef {import("./check").Call} Call */
/** @typedef {import("./check").Decision} Decision */
/** @typedef {{part: Decision, minCost: number, seen: number, until: number}} Denial */

const GENERATION = 10e3; // denials; it keeps at least the latest so many, and at most twice as many

/** It is only asked about calls that no node has decided. */
class Denials {
  constructor() {
    /** @type {Map<string, Denial>} */
    this.recent = new Map();
    /** @type {Map<string, Denial>} */
    this.older = new Map();
    this.pauses = new Pauses();
  }

  /**
   * Takes the response of a node to a request that was sent at that time.
   * @param {Call} call @param {Decision} decision @param {number} sent
   */
  learn(call, decision, sent) {
    this.pauses.learn(call, decision, sent);
    if (decision.allowed && this.recent.size + this.older.size === 0) return;
    if (call.limits.length > 1 && !decision.results) return; // an older node does not say which key it means
    (decision.results ?? [decision]).forEach((part, at) => {
      const bucket = call.bucket(at);
      const known = this.find(bucket);
      const remaining = part.remaining ?? 0;
      if (!part.allowed) this.remember(bucket, denialOf(part, call.costs[at]), known);
      else if (known && !part.degraded && (remaining < 0 || remaining >= known.minCost)) this.forget(bucket);
    });
  }

  /** @param {string} bucket @param {Denial} denial @param {Denial | undefined} known */
  remember(bucket, denial, known) {
    if (known && denial.part.degraded && known.until > denial.until) return; // a degraded denial does not know the retry time
    if (this.recent.size >= GENERATION) [this.older, this.recent] = [this.recent, new Map()];
    this.recent.set(bucket, denial);
  }

  /** @param {Call} call @param {Decision} decision */
  slotsReleased(call, decision) {
    (decision.results ?? [decision]).forEach((part, at) => {
      if (part.lease) this.forget(call.bucket(at));
    });
  }

  /**
   * Returns the denial of a check until its retry time, and for at least so many milliseconds after it was seen.
   * @param {Call} call @param {number} atLeast
   */
  recall(call, atLeast) {
    const paused = this.pauses.denial(call);
    if (paused) return paused;
    const now = performance.now();
    for (const [at, cost] of call.costs.entries()) {
      const known = this.find(call.bucket(at));
      if (!known || cost < known.minCost || now >= Math.max(known.until, known.seen + atLeast)) continue;
      const retry = known.until === Infinity ? -1 : Math.max(Math.ceil(known.until - now), 1);
      return call.denied(at, { ...known.part, retry_after_ms: retry, paused_for_ms: undefined, degraded: true, node: undefined, results: undefined });
    }
    return undefined;
  }

  /** @param {string} bucket */
  find(bucket) {
    return this.recent.get(bucket) ?? this.older.get(bucket);
  }

  /** @param {string} bucket */
  forget(bucket) {
    this.recent.delete(bucket);
    this.older.delete(bucket);
  }
}

/** @param {Decision} part @param {number} cost @returns {Denial} */
function denialOf(part, cost) {
  const { burst = 0, remaining = 0, retry_after_ms: retry = 0 } = part;
  let minCost = Math.min(remaining + 1, cost);
  if (part.locked || part.banned) minCost = 1;
  else if (part.degraded || cost > burst) minCost = cost; // which says nothing about smaller costs
  const seen = performance.now();
  return { part, minCost: Math.max(minCost, 1), seen, until: retry < 0 ? Infinity : seen + retry };
}

module.exports = { Denials };
