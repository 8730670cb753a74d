"use strict";
// Paces wait() while a failure policy allows everything. A worker's loop would otherwise run at full speed.

/** @typedef {import("./check").Call} Call */

const MAX_BUCKETS = 4096;

class Bucket {
  constructor() {
    this.burst = 0; // 0 if the rate is unknown, -1 if nothing is denied
    this.fillTime = 0; // ms
    this.fullAt = -Infinity;
  }

  /**
   * Returns the milliseconds in which so many tokens come. An unknown rate allows one call per second.
   * @param {number} tokens
   */
  refill(tokens) {
    return this.burst > 0 && this.fillTime > 0 ? (this.fillTime / this.burst) * tokens : 1000;
  }

  /**
   * Returns when a cost is there.
   * @param {number} cost
   */
  start(cost) {
    return this.fullAt - this.refill(this.burst) + this.refill(cost);
  }

  /**
   * Leaves one token at the end of a pause, as a node does.
   * @param {number} pauseEnd
   */
  resume(pauseEnd) {
    this.fullAt = Math.max(this.fullAt, pauseEnd + this.refill(this.burst) - this.refill(1));
  }
}

class Pacer {
  constructor() {
    /** @type {Map<string, Bucket>} the least recently used comes first */
    this.buckets = new Map();
  }

  /** @param {Call} call @param {number} at */
  bucket(call, at) {
    const name = call.bucket(at), bucket = this.buckets.get(name) ?? new Bucket();
    this.buckets.delete(name);
    if (this.buckets.set(name, bucket).size > MAX_BUCKETS) this.buckets.delete(this.buckets.keys().next().value);
    return bucket;
  }

  /**
   * Remembers the rates and the levels in the response of a node.
   * @param {Call} call @param {import("./check").Decision} decision
   */
  learn(call, decision) {
    if (decision.node === undefined) return;
    (decision.results ?? [decision]).forEach((part, at) => {
      const bucket = this.bucket(call, at);
      bucket.burst = part.shadow_denied ? -1 : part.burst ?? 0;
      bucket.fillTime = decision.fill_times_ms?.[at] ?? (part.limit === decision.limit ? decision.fill_time_ms ?? 0 : 0);
      if (part.degraded) return;
      bucket.fullAt = performance.now() + Math.max(part.reset_after_ms ?? 0, 0);
    });
  }

  /**
   * Returns the position of a limit whose burst was last seen to be below the cost, or -1.
   * @param {Call} call
   */
  exceeded(call) {
    return call.costs.findIndex((cost, at) => {
      const { burst } = this.bucket(call, at);
      return burst > 0 && burst < cost;
    });
  }

  /**
   * Returns the milliseconds until all limits have the tokens. If that is more than left, it reserves nothing and returns a denial.
   * @param {Call} call @param {number} left @param {import("./pauses").Pauses} pauses
   */
  reserve(call, left, pauses) {
    const tooSmall = this.exceeded(call);
    if (tooSmall >= 0) return call.deniedBy(tooSmall, -1);
    const takes = call.costs.map((cost, at) => ({ at, cost, bucket: this.bucket(call, at) })).filter(({ cost, bucket }) => cost && bucket.burst >= 0);
    for (const { at, bucket } of takes) bucket.resume(pauses.end(call, at));
    const starts = takes.map(({ cost, bucket }) => bucket.start(cost));
    const now = performance.now(), start = Math.max(now, ...starts);
    if (start - now > left) return call.deniedBy(takes[starts.indexOf(start)].at, Math.ceil(start - now));
    for (const { cost, bucket } of takes) bucket.fullAt = Math.max(bucket.fullAt, start) + bucket.refill(cost);
    return start - now;
  }
}

module.exports = { Pacer };
