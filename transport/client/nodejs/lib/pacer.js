"use strict";
// Paces wait() while a failure policy allows everything. A worker's loop would otherwise run at full speed.

/** @typedef {import("./check").Call} Call */
/** @typedef {{burst: number, fillTime: number, fullAt: number}} Bucket burst: 0 if the rate is unknown, -1 if nothing is denied */

const MAX_BUCKETS = 4096;

class Pacer {
  constructor() {
    /** @type {Map<string, Bucket>} the least recently used comes first */
    this.buckets = new Map();
  }

  /** @param {Call} call */
  bucket(call) {
    const name = JSON.stringify([call.limits, call.keys, call.plan]);
    const bucket = this.buckets.get(name) ?? { burst: 0, fillTime: 0, fullAt: 0 };
    this.buckets.delete(name);
    if (this.buckets.set(name, bucket).size > MAX_BUCKETS) this.buckets.delete(this.buckets.keys().next().value);
    return bucket;
  }

  /**
   * Remembers the rate and the level in the response of a node.
   * @param {Call} call @param {import("./check").Decision} decision
   */
  learn(call, decision) {
    if (decision.node === undefined) return;
    const bucket = this.bucket(call);
    bucket.burst = decision.shadow_denied ? -1 : decision.burst ?? 0;
    bucket.fillTime = decision.fill_time_ms ?? 0;
    if (!decision.degraded) bucket.fullAt = performance.now() + Math.max(decision.reset_after_ms ?? 0, 0);
  }

  /**
   * Returns the wait in ms. One that is longer than left is not reserved.
   * @param {Call} call @param {number} left
   */
  reserve(call, left) {
    const bucket = this.bucket(call), now = performance.now();
    if (bucket.burst < 0) return 0;
    const known = bucket.burst > 0 && bucket.fillTime > 0; // or else one call per second
    const untilFull = Math.max(bucket.fullAt - now, 0) + (known ? (bucket.fillTime / bucket.burst) * call.costs[0] : 1000);
    const wait = Math.max(untilFull - (known ? bucket.fillTime : 1000), 0);
    if (wait <= left) bucket.fullAt = now + untilFull;
    return wait;
  }
}

module.exports = { Pacer };
