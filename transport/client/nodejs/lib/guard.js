"use strict";
// The rules that rateLimit and withRateLimit share: their options, the check of a request, and its refund.

const { Proxies } = require("./address");
const { Call, degradedResult, keyFor } = require("./check");
const { coreOf } = require("./core");
const { Refused, TokenringError, duration, expectFields, wrongType } = require("./errors");
const { noteTakes } = require("./settlements");
const { LONGEST_WAIT, sleep } = require("./timer");

/** @typedef {import("../index").Result} Result */
/** @typedef {Omit<import("../index").RateLimitOptions<never, never>, "choose" | "denied"> & {choose?: unknown, denied?: unknown}} Options */
/** @typedef {{call: Call, result: Result, hold: import("./leases").Hold}} Admission a request that is allowed or denied */

const SKIP = Symbol.for("tokenring.skip");
const OPTIONS = ["client", "limit", "choose", "counts", "trustedProxies", "clientIpHeader", "denied"];
const CHOICE_FIELDS = ["limit", "key", "cost", "plan", "anchorDay", "dryRun", "maxWait"];
const LIMIT_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const FORGEABLE = "trusts everybody, so a client can choose its own address: name only your proxies";

/** @type {WeakMap<object, {status: number, time: number}>} by an object that all checks of a request see, so that earlier ones refund their quotas */
const refusals = new WeakMap();

/** A response in the form in which nodes send errors. */
class Refusal {
  /** @param {number} status @param {string} code @param {string} message */
  constructor(status, code, message) {
    this.status = status;
    this.headers = { "Content-Type": "application/json", "Cache-Control": "no-store" };
    this.body = `${JSON.stringify({ error: { code, message } })}\n`;
  }
}

/** @param {Result} result */
function denialOf(result) {
  const retry = result.retryAfterMs === null ? "" : `: try again in ${Math.max(Math.ceil(result.retryAfterMs / 1000), 1)} s`;
  return new Refusal(429, "rate_limited", `too many requests${retry}`);
}

/** @param {Result} result */
function hasQuota(result) {
  return result.period !== undefined || result.results.some((part) => part.period);
}

class Guard {
  /** @param {Options} options */
  constructor(options) {
    validate(options);
    const { trustedProxies = [], clientIpHeader = "X-Forwarded-For" } = options;
    this.core = coreOf(options.client);
    this.counts = options.counts;
    this.proxies = new Proxies(trustedProxies, clientIpHeader);
    this.advised = false;
    if (this.proxies.networks.some((network) => network.prefix === 0)) this.advise(`trustedProxies ${FORGEABLE}`);
  }

  /**
   * Warns once of a setting that makes addresses wrong.
   * @param {string} advice
   */
  advise(advice) {
    if (!this.advised) this.core.log.warn(advice);
    this.advised = true;
  }

  /**
   * Returns the client's address as a key.
   * @param {string} peer the other end of the connection @param {string} forwarded the value of clientIpHeader
   */
  address(peer, forwarded) {
    if (forwarded && this.proxies.networks.length === 0) {
      this.advise(`a request from ${peer} has the header ${this.proxies.header}, which is ignored: ` +
        "if that is your proxy, name it in trustedProxies, or all its clients share one bucket");
    }
    return this.proxies.key(peer, forwarded);
  }

  /**
   * Checks a request, and delays it if it has to wait for a rate.
   * @param {unknown} choice @param {string | undefined} address @returns {Promise<Admission | Refusal>}
   */
  async admit(choice, address) {
    let call;
    try {
      call = callOf(choice, address);
      const { decision, result } = await this.core.check(call, true);
      const hold = this.core.leases.hold(call, decision);
      if (decision.wait_ms && !call.mode.dry_run) await sleep(decision.wait_ms);
      return { call, result, hold };
    } catch (error) {
      if (error instanceof TokenringError) return this.unchecked(call, error);
      throw error;
    }
  }

  /**
   * Decides a request whose check has failed.
   * @param {Call | undefined} call @param {TokenringError} error @returns {Admission | Refusal}
   */
  unchecked(call, error) {
    const { core } = this;
    if (error instanceof Refused && error.code === "invalid_argument") { // which a client may have provoked
      core.log.complain("requests get a 400, since their check is not valid", error);
      return new Refusal(400, error.code, error.message.slice(error.code.length + 2));
    }
    const passes = call && core.onFailure === "allow";
    core.log.complain(`rate limit check failed, so requests ${passes ? "pass without a limit" : "get a 503"}`, error);
    if (!passes) return new Refusal(503, "unavailable", "the rate limit could not be checked");
    const decision = call.undecided(true);
    const result = degradedResult(decision);
    noteTakes(call, decision, result, "refused");
    return { call, result, hold: core.leases.hold(call, decision) };
  }

  /**
   * Refunds what does not count.
   * @param {object} request its key in refusals @param {number | undefined} status @param {Result} result
   */
  async refund(request, status, result) {
    const { core } = this, refusal = refusals.get(request);
    // A program may send a refusal in its own form. With any other status, such as a redirect, it may have served the request.
    const isRefused = refusal && status && [refusal.status, 402, 403, 503].includes(status);
    if (!this.isCounted(status)) await core.track(core.settlements.refundTakes(result));
    else if (isRefused) await core.track(core.settlements.refundQuotas(result, refusal.time));
  }

  /** @param {number | undefined} status */
  isCounted(status) {
    const { counts } = this;
    if (!counts || !status) return true;
    try {
      const counted = /** @type {unknown} */ (counts(status));
      // A function that returns nothing would turn the limit off.
      if (typeof counted !== "boolean") throw wrongType("counts", "true or false as its result", counted);
      return counted;
    } catch (error) { // it would replace the response
      const cause = error instanceof Error ? error : new Error(String(error));
      this.core.log.complain("the counts function has failed, so the request counts and is not refunded", cause);
      return true;
    }
  }
}

/**
 * Throws for wrong options, so at startup.
 * @param {Options} options
 */
function validate(options) {
  const { limit, choose, counts, denied } = options;
  for (const [name, value] of Object.entries({ choose, counts, denied })) {
    if (value !== undefined && typeof value !== "function") throw wrongType(name, "a function", value);
  }
  if (counts?.constructor.name === "AsyncFunction") throw new TypeError("counts: expected a function that is not async");
  if (limit !== undefined && choose) throw new TypeError("limit excludes choose: expected the limit in what choose returns");
  const wrong = callOf({ limit }, "key").limits.find((name) => !LIMIT_NAME.test(name));
  if (wrong !== undefined) {
    throw new TypeError(`limit: ${JSON.stringify(wrong)} is not the name of a limit: expected one such as "api", ` +
      "whose rate is defined on the nodes, in the limits file or with `tokenring limits set`");
  }
}

/** @param {unknown} returned by choose @param {string | undefined} address */
function callOf(returned, address) {
  if (typeof returned !== "object" || returned === null) throw wrongType("choose", "a check or SKIP as its result", returned);
  expectFields("choose", returned, CHOICE_FIELDS);
  const choice = /** @type {import("../index").Choice} */ (returned);
  /**
   * A client must not get past the limit with a key that is missing or too long.
   * @param {import("../index").Key | null | undefined} chosen
   */
  const keyOf = (chosen) => {
    const key = chosen === "" ? address : chosen ?? address;
    if (key === undefined) throw new TypeError("the request has no key and no address: expected a key from choose, or an address from remoteAddress");
    return typeof key === "string" ? keyFor(key) : key;
  };
  const { limit = "default", key, maxWait = 0 } = choice, waitMs = Math.floor(Math.min(duration("maxWait", maxWait), LONGEST_WAIT));
  const keys = Array.isArray(key) ? key.map(keyOf) : keyOf(/** @type {import("../index").Key | null | undefined} */ (key));
  const { cost, plan, anchorDay, dryRun } = choice;
  return new Call({ limit, key: keys, cost, plan, anchorDay, dryRun }, waitMs > 0 ? { max_wait_ms: waitMs } : {});
}

module.exports = { FORGEABLE, Guard, OPTIONS, Refusal, SKIP, denialOf, hasQuota, refusals };
