"use strict";
// The operations of the client. index.d.ts documents them.

const { setTimeout: timer } = require("node:timers/promises");
const { Call, whole } = require("./check");
const { Core, LONGEST_WAIT, cores, estimates } = require("./core");
const { RateLimited, duration, expectFields, invalid, wrongType } = require("./errors");
const { Pacer } = require("./pacer");

/** @typedef {import("../index").Result} Result */

const FIELDS = ["limit", "key", "cost", "plan", "anchorDay"];
const CHECK_FIELDS = [...FIELDS, "dryRun"];
const MAX_COST = 1e9;

/** @type {WeakMap<object, Pacer>} */
const pacers = new WeakMap();

class Client {
  /** @param {import("../index").ClientOptions} options */
  constructor(options) {
    cores.set(this, new Core(options));
    pacers.set(this, new Pacer());
  }

  /** @param {import("../index").Check} check */
  async check(check) {
    expectFields("check", check, CHECK_FIELDS);
    return (await coreOf(this).decide(new Call(check))).result;
  }

  /** @param {import("../index").Charge} charge */
  async charge(charge) {
    expectFields("charge", charge, FIELDS);
    if (charge.cost === undefined) throw wrongType("cost", "a whole number", undefined);
    return (await coreOf(this).decide(new Call(charge, { charge: true }))).result;
  }

  /** @param {import("../index").Refund} refund */
  async refund(refund) {
    expectFields("refund", refund, [...FIELDS, "period"]);
    return (await coreOf(this).decide(new Call(refund, { period: refund.period }, true))).result;
  }

  /** @param {Result} estimate @param {number} used @param {{limit?: string}} [options] */
  async settle(estimate, used, options = {}) {
    expectFields("settle", options, ["limit"]);
    if (whole("used", used) < 0 || used > MAX_COST) throw invalid(`used: is ${used}: expected the tokens that were used, 0 to ${MAX_COST}`);
    const outcome = estimates.get(estimate), limits = outcome?.call.limits ?? [];
    const { limit } = options, at = limit === undefined ? 0 : limits.indexOf(limit);
    if (limit === undefined && limits.length > 1) throw invalid(`limit: is missing: expected the one to settle, of ${limits.join(", ")}`);
    if (!outcome || at < 0 || outcome.settled?.has(at)) {
      throw invalid("nothing to settle: expected the result of an allowed check of this limit, and only once");
    }
    if (at !== limits.lastIndexOf(limits[at])) throw invalid(`limit: the check has several keys for "${limit}": expected charge or refund for each`);
    const settled = (outcome.settled = (outcome.settled ?? new Set()).add(at)), part = outcome.decision.results?.[at] ?? outcome.decision;
    const estimated = outcome.call.costs[at], unknown = outcome.delivered && part.degraded && !part.period;
    if (unknown && used + estimated > 0) {
      coreOf(this).logger.error(`tokenring: the usage of ${limits[at]} may be wrong: ${used} were used, ` +
        `and its estimate of ${estimated} is degraded, so it may or may not have been counted`);
    }
    const due = outcome.delivered ? used - estimated : used;
    if (due === 0 || (due < 0 && unknown)) return null; // a refund of tokens that were never taken would exceed the limit
    const call = outcome.call.settlement(at, due, part.period);
    call.ifUnsent = () => settled.delete(at);
    return (await coreOf(this).decide(call)).result;
  }

  /** @param {import("../index").Wait} wait */
  async wait(wait) {
    expectFields("wait", wait, ["limit", "key", "cost", "plan", "timeout", "signal"]);
    const { timeout = Infinity, signal } = wait, call = new Call(wait), pacer = /** @type {Pacer} */ (pacers.get(this));
    if (!call.changes()) throw invalid(`cost: is ${call.costs[0]}: expected at least 1 to wait for`);
    const end = performance.now() + duration("timeout", timeout), left = () => Math.max(end - performance.now(), 0);
    for (let denials = 1; ; denials++) {
      if (signal?.aborted) throw signal.reason;
      call.mode.max_wait_ms = Math.max(Math.floor(Math.min(left(), LONGEST_WAIT)), 1); // even 1 makes a node refuse a limit that is no rate
      const { decision, result } = await coreOf(this).decide(call);
      if (signal?.aborted) throw signal.reason;
      pacer.learn(call, decision);
      if (result.allowed) {
        const most = left(), paced = result.degraded && !decision.wait_ms;
        const pause = paced ? pacer.reserve(call, most) : decision.wait_ms ?? 0;
        if (paced && pause > most) throw new RateLimited({ ...result, allowed: false, retryAfterMs: Math.ceil(pause) });
        await sleep(pause, signal);
        return result;
      }
      const retry = result.retryAfterMs;
      if (retry === null || retry > left()) throw new RateLimited(result);
      // All denied callers get the same retry time, and most would be denied again.
      const spread = Math.min(retry / 20, 1000) + 2 ** Math.min(denials, 8);
      await sleep(retry + Math.random() * Math.min(spread, (left() - retry) / 2), signal);
    }
  }

  /**
   * @template T
   * @param {import("../index").Check} check @param {(result: Result) => T | PromiseLike<T>} work @returns {Promise<T>}
   */
  async slot(check, work) {
    expectFields("slot", check, FIELDS);
    if (typeof work !== "function") throw wrongType("slot", "a function to run", work);
    const { decision, result } = await coreOf(this).decide(new Call(check), true);
    if (!result.allowed) throw new RateLimited(result);
    const release = coreOf(this).hold(decision);
    try {
      return await work(result);
    } finally {
      await release();
    }
  }

  /** @param {string | undefined} lease */
  renew(lease) {
    return coreOf(this).lease("PUT", lease);
  }

  /** @param {string | undefined} lease */
  release(lease) {
    return coreOf(this).lease("DELETE", lease);
  }
}

/** @param {object} client */
function coreOf(client) {
  const core = cores.get(client);
  if (!core) throw wrongType("client", "a Client", client);
  return core;
}

/**
 * Sleeps for at least this long. A timer can fire early, and overflows after 24 days.
 * @param {number} ms @param {AbortSignal} [signal]
 */
async function sleep(ms, signal) {
  for (const end = performance.now() + ms; ms > 0; ms = end - performance.now()) {
    await timer(Math.min(Math.ceil(ms), LONGEST_WAIT), undefined, { signal });
  }
}

module.exports = { Client, coreOf, sleep };
