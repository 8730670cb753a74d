"use strict";
// What the client and the middleware share: the rules for deciding a check and for holding its slots.

const { Refused, TokenringError, Unavailable, duration, expectFields } = require("./errors");
const { resultOf } = require("./check");
const { Attempts, Nodes } = require("./nodes");
const { Turns } = require("./turns");

/** @typedef {import("./check").Call} Call */
/** @typedef {import("./check").Decision} Decision */
/** @typedef {import("../index").Result} Result */
/** @typedef {{call: Call, decision: Decision, result: Result, delivered: boolean}} Outcome delivered: a node may have received the call */

const LOG_EVERY = 10e3; // ms between equal complaints
const LONGEST_WAIT = 24 * 3600e3; // ms that one check asks to wait, or one timer sleeps
// Not X-RateLimit-Lease, with which a client could release its own slot.
const HEADERS = ["RateLimit", "RateLimit-Policy", "Retry-After", "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Reset",
  "X-RateLimit-Degraded", "X-RateLimit-Shadow-Denied"];

class Core {
  /** @param {import("../index").ClientOptions} options */
  constructor(options) {
    expectFields("Client", options, ["urls", "token", "timeout", "onFailure", "logger", "fetch"]);
    const { timeout = 1000, onFailure = "allow", logger = console } = options;
    if (duration("timeout", timeout) < 10 || timeout > 3600e3) throw new TypeError(`timeout: is ${timeout}: expected 10 to 3600000 milliseconds`);
    if (!["allow", "deny", "throw"].includes(onFailure)) throw new TypeError(`onFailure: is ${onFailure}: expected "allow", "deny" or "throw"`);
    if (typeof logger?.warn !== "function" || typeof logger.error !== "function") throw new TypeError("logger: expected the methods warn and error");
    if (options.fetch !== undefined && typeof options.fetch !== "function") throw new TypeError("fetch: expected a function");
    this.nodes = new Nodes(options, timeout, logger);
    this.onFailure = onFailure;
    this.logger = logger;
    /** @type {Map<string, number>} */
    this.logged = new Map();
    this.checks = new Turns();
    this.settlements = new Turns(); // an outage does not cut their queue short
  }

  /**
   * Logs an error that the caller does not see. An outage would give thousands per second.
   * @param {string} what @param {Error} error
   */
  complain(what, error) {
    const kind = what + (error instanceof Refused ? error.code : ""), now = performance.now();
    if (now < (this.logged.get(kind) ?? -Infinity) + LOG_EVERY) return;
    this.logged.set(kind, now);
    this.logger.error(`tokenring: ${what}: ${error.message}`);
  }

  /**
   * Runs a call. With held, the client looks after the lease.
   * @param {Call} call @returns {Promise<Outcome>}
   */
  async decide(call, held = false) {
    const outages = this.nodes.outages, turns = call.settles() ? this.settlements : this.checks;
    await turns.take();
    try {
      if (outages !== this.nodes.outages && !call.settles()) { // or each queued check would wait for its own timeout
        throw new Unavailable("no node has responded to the checks before this one", false);
      }
      const answer = await this.send(call, held ? "details, release-on-close" : "details");
      return this.outcome(call, /** @type {Decision} */ (answer.body), headersOf(answer.headers), true);
    } catch (error) {
      if (error instanceof Unavailable && !error.inDoubt) call.ifUnsent?.();
      if (!(error instanceof Unavailable) || this.onFailure === "throw") throw error;
      return this.fail(call, error);
    } finally {
      turns.end();
    }
  }

  /** @param {Call} call @param {string} prefer */
  async send(call, prefer) {
    const attempts = new Attempts(this.nodes), json = call.json();
    if (!call.changes()) {
      return attempts.repeat("POST", "/v1/check", json, prefer).catch((error) => {
        throw error instanceof Unavailable ? new Unavailable(error.message, false) : error;
      });
    }
    while (!attempts.exhausted()) {
      const lost = attempts.lost, answer = await attempts.send("POST", "/v1/check", json, prefer);
      if (answer) return answer;
      if (attempts.lost === lost) continue;
      if (call.settles()) break;
      // The take is in doubt. A dry run finds out whether it would be denied, and whether its limits allow a repeat.
      const trial = await attempts.repeat("POST", "/v1/check", call.json({ dry_run: true }), prefer).catch((error) => {
        if (error instanceof Refused) return null; // by a node that is too old for dry runs
        throw error;
      });
      if (trial && !trial.body.allowed) {
        if (!trial.body.repeatable) trial.body.degraded = true; // the lost take may have got the last tokens, and counts then
        return trial;
      }
      if (!trial?.body.repeatable) break;
    }
    throw attempts.failure();
  }

  /** @param {Call} call @param {Unavailable} error */
  fail(call, error) {
    if (call.settles()) { // each one, since it is lost usage
      this.logger.error(`tokenring: a ${call.mode.charge ? "charge" : "refund"} of ${call.costs} for ${call.limits} ` +
        `${error.inDoubt ? "may not have been counted" : "was not counted"}: ${error.message}`);
    } else {
      this.complain(`rate limit check failed, so onFailure=${this.onFailure} decides`, error);
    }
    const allowed = this.onFailure === "allow";
    return this.outcome(call, call.undecided(allowed), { "X-RateLimit-Degraded": "true", ...(!allowed && { "Retry-After": "1" }) }, error.inDoubt);
  }

  /** @param {Call} call @param {Decision} decision @param {Record<string, string>} headers @param {boolean} delivered */
  outcome(call, decision, headers, delivered) {
    const outcome = { call, decision, result: resultOf(decision, headers), delivered };
    if (decision.allowed && !call.settles() && !call.mode.dry_run) estimates.set(outcome.result, outcome);
    return outcome;
  }

  /**
   * Renews (PUT) or releases (DELETE) a lease, and gives whether it was still valid.
   * @param {"PUT" | "DELETE"} method @param {string | undefined} lease
   */
  async lease(method, lease) {
    if (lease === undefined) return false; // of a denied or degraded result
    if (typeof lease !== "string" || lease === "") throw new TypeError("lease: expected the lease of an allowed check of a concurrency limit");
    const attempts = new Attempts(this.nodes);
    try {
      await attempts.repeat(method, `/v1/leases/${encodeURIComponent(lease)}`);
      return true;
    } catch (error) {
      if (!(error instanceof Refused) || error.code !== "not_found") throw error;
      return method === "DELETE" && attempts.lost > 0; // the lost request has released it
    }
  }

  /**
   * Renews the lease of a decision until the returned function is called, which may happen twice. Failures are logged, since they
   * must not replace the result of the work.
   * @param {Decision} decision @returns {() => Promise<void>}
   */
  hold(decision) {
    const { lease } = decision;
    if (!lease) return async () => {};
    // Older nodes send no hold_ms. There, a bucket is full again when its newest lease expires.
    const hold = decision.hold_ms ?? Math.min(...(decision.results ?? [decision]).map((one) => (one.lease ? one.reset_after_ms ?? 0 : Infinity)));
    /** @param {string} what @returns {(error: TokenringError) => boolean} */
    const logged = (what) => (error) => (this.complain(what, error), true);
    const timer = setInterval(async () => {
      if (!(await this.lease("PUT", lease).catch(logged("a slot could not be renewed, so others may take it")))) clearInterval(timer);
    }, Math.min(Math.max(hold, 100) / 3, LONGEST_WAIT)); // one renewal may fail
    /** @type {{unref?: () => void}} */ (timer).unref?.();
    let ended = false;
    return async () => {
      if (ended) return;
      ended = true;
      clearInterval(timer);
      if (!(await this.lease("DELETE", lease).catch(logged("a slot could not be released, so it stays taken until its lease expires")))) {
        this.complain("a slot was lost before its work ended", new TokenringError("its lease has expired or was released"));
      }
    };
  }
}

/** @param {Headers} all */
function headersOf(all) {
  /** @type {Record<string, string>} */
  const headers = {};
  for (const name of HEADERS) {
    const value = all.get(name);
    if (value !== null) headers[name] = value;
  }
  return headers;
}

/** @type {WeakMap<object, Core>} by client, which has no other way to show its core only to the middleware */
const cores = new WeakMap();

/** @type {WeakMap<Result, Outcome & {settled?: Set<number>}>} the results that can be settled */
const estimates = new WeakMap();

module.exports = { Core, LONGEST_WAIT, cores, estimates };
