"use strict";
// What the client and the middleware share: their state, and the decision about a check.
//
//   Client, rateLimit ──> Core ──> Settlements, Leases ──> Sender ──> Attempts ──> Nodes ──> Batches
//                         policy                           queue      failover     health, breaker
//
// wait() runs a Waiter, which checks through Core. Turns orders the waiters after a denial, and Pacer delays them in an outage.

const { Cancellations } = require("./cancellations");
const { degradedResult, resultOf } = require("./check");
const { Unavailable, wrongType } = require("./errors");
const { Leases } = require("./leases");
const { Pacer } = require("./pacer");
const { QueueFull, QueueSlow } = require("./queue");
const { Settlements, noteTakes } = require("./settlements");
const { Timer } = require("./timer");
const { Turns } = require("./turns");

/** @typedef {import("./check").Call} Call */
/** @typedef {import("./check").Decision} Decision */
/** @typedef {import("./http").Exchange} Exchange */
/** @typedef {{decision: Decision, result: import("../index").Result}} Outcome */

const LATE_WAIT = 60e3; // ms for which a late response is still read
const MAX_LATE = 256; // late responses that are awaited at once

class Core {
  /** @param {import("./sender").Sender} sender */
  constructor(sender) {
    this.sender = sender;
    this.log = sender.log;
    this.onFailure = sender.settings.onFailure;
    this.settlements = new Settlements(sender);
    this.leases = new Leases(sender, (work) => this.track(work));
    this.pacer = new Pacer();
    this.cancellations = new Cancellations();
    this.turns = new Turns();
    /** @type {Set<Promise<unknown>>} */
    this.unfinished = new Set();
    /** @type {Map<Exchange, Promise<void>>} with the end of undoing each */
    this.late = new Map();
    /** @type {Map<string, Promise<unknown>>} by bucket */
    this.returns = new Map();
  }

  get pauses() {
    return this.sender.denials.pauses;
  }

  /**
   * Lets close wait for some work.
   * @template T @param {Promise<T>} work
   */
  track(work) {
    const forget = () => this.unfinished.delete(work);
    this.unfinished.add(work);
    work.then(forget, forget);
    return work;
  }

  /**
   * Lets the next check of a bucket wait for a release or a refund. A handler cannot await these before it responds, and the next request of
   * its client would overtake them.
   * @param {Call} call @param {Promise<unknown>} work which never rejects
   */
  returning(call, work) {
    const buckets = call.limits.map((_, at) => call.bucket(at));
    for (const bucket of buckets) this.returns.set(bucket, work);
    work.then(() => buckets.forEach((bucket) => this.returns.get(bucket) === work && this.returns.delete(bucket)));
  }

  /**
   * With held, the caller passes the decision to leases.hold.
   * @param {Call} call @returns {Promise<Outcome>}
   */
  async check(call, held = false) {
    const paused = this.pauses.holding(call) && (await this.staysHeld(call)) && this.pauses.denial(call);
    if (paused) return { decision: paused, result: degradedResult(paused) };
    const retracts = (held || this.onFailure !== "allow") && call.changes();
    const timer = new Timer(this.sender.settings.timeout);
    const returns = this.returns.size > 0 ? call.limits.flatMap((_, at) => this.returns.get(call.bucket(at)) ?? []) : [];
    if (returns.length > 0 && !this.sender.nodes.breaker.isOpen) await timer.wait(Promise.all(returns), timer.timeout / 10);
    try {
      const { decision, headers } = await this.sender.inTurn(call, timer, held, retracts ? (exchange) => this.undoIfLate(call, exchange) : undefined);
      const result = resultOf(decision, headers);
      noteTakes(call, decision, result, "yes");
      return { decision, result };
    } catch (error) {
      if (!(error instanceof Unavailable)) throw error;
      const decision = this.fallBack(call, error);
      const result = degradedResult(decision);
      noteTakes(call, decision, result, error.inDoubt ? "unknown" : "no");
      return { decision, result };
    }
  }

  /**
   * Decides a check that no node has decided.
   * @param {Call} call @param {Unavailable} error
   */
  fallBack(call, error) {
    // A client can cause a queue by flooding, so a short retry time must not let it through.
    const denial = this.sender.denials.recall(call, error instanceof QueueSlow ? this.sender.settings.timeout : 0);
    if (denial) {
      this.log.complain("rate limit check failed, so keys that were denied stay denied", error);
      return denial;
    }
    if (this.onFailure === "throw") throw error;
    if (error instanceof QueueFull) {
      this.log.complain("too many checks are pending, so new ones are denied instead of failing open", error);
      return call.undecided(false);
    }
    this.log.complain(`rate limit check failed, so onFailure=${this.onFailure} decides`, error);
    return call.undecided(this.onFailure === "allow");
  }

  /**
   * If the owner does not respond, the client pauses itself.
   * @param {Call} call
   */
  async pause(call) {
    const began = performance.now();
    let result;
    try {
      const { decision, headers } = await this.sender.inTurn(call);
      result = resultOf(decision, headers);
    } catch (error) {
      if (!(error instanceof Unavailable)) throw error;
      if (this.onFailure === "throw") {
        this.pauses.hold(call, began);
        throw error;
      }
      this.log.complain("only this client is paused until a node responds", error);
      result = degradedResult(call.undecided(this.onFailure === "allow"));
    }
    if (result.degraded) result.pausedForMs = this.pauses.hold(call, began, result.pausedForMs) || undefined;
    return result;
  }

  /**
   * Sends what is left of the pauses that hold up a check. Those that an owner confirms, or a node refuses, are no longer held.
   * @param {Call} call
   */
  async staysHeld(call) {
    for (let held = this.pauses.holding(call); held; held = this.pauses.holding(call)) {
      held.call.mode.pause_ms = Math.max(Math.ceil(held.end - performance.now()), 0);
      try {
        if ((await this.sender.inTurn(held.call)).decision.degraded) return true;
      } catch (error) {
        if (error instanceof Unavailable) return true;
        this.log.complain("a pause was refused after an outage", /** @type {Error} */ (error));
      }
      this.pauses.release(held);
    }
    return false;
  }

  /**
   * Undoes a take that the node had applied before it could see that its caller has given up.
   * @param {Call} call @param {Exchange} exchange
   */
  undoIfLate(call, exchange) {
    if (this.late.size >= MAX_LATE) return exchange.close();
    this.late.set(exchange, this.undo(call, exchange).finally(() => this.late.delete(exchange)));
  }

  /** @param {Call} call @param {Exchange} exchange */
  async undo(call, exchange) {
    await new Timer(LATE_WAIT, true).wait(exchange.ended, LATE_WAIT);
    exchange.close();
    const decision = /** @type {Decision} */ (exchange.reply?.body ?? {});
    if (decision.allowed !== true || decision.wait_ms) return; // others already wait behind a reservation
    if (this.onFailure === "allow" && !decision.lease) return; // its request was served
    this.sender.nodes.breaker.nodeResponded();
    const result = resultOf(decision, {});
    noteTakes(call, decision, result, "yes");
    await this.track(Promise.all([decision.lease && this.leases.release(decision.lease), this.settlements.refundTakes(result)]));
  }

  async close() {
    const lastChance = new Timer(this.sender.settings.timeout);
    await lastChance.wait(Promise.all(this.late.values()), lastChance.timeout);
    do {
      await Promise.allSettled(this.unfinished);
      await this.leases.close();
    } while (this.unfinished.size > 0);
    await this.sender.backlog.flush(this.sender.nodes);
    this.sender.backlog.giveUp();
    for (const exchange of this.late.keys()) exchange.close();
    this.sender.disconnect();
  }
}

/** @type {WeakMap<object, Core>} by client, which has no other way to show its core only to the middleware */
const cores = new WeakMap();

/** @param {object} client */
function coreOf(client) {
  const core = cores.get(client);
  if (!core) throw wrongType("client", "a Client", client);
  return core;
}

module.exports = { Core, coreOf, cores };
