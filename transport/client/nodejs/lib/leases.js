"use strict";
// The leases of concurrency limits, and those that the client looks after while a function or a handler runs.

const { TokenringError, Unavailable } = require("./errors");
const { LONGEST_WAIT, sleep, unref } = require("./timer");

/** @typedef {import("./check").Decision} Decision */
/**
 * Its functions may be called twice. They log failures, which must not replace the result of the work.
 * @typedef {{lease: string, release: () => Promise<void>, lapse: () => void}} Hold lapse renews the lease for the last time
 */

const LOSS = "a slot could not be released, so it stays taken until its lease expires";
const CLOSE_WAIT = 5000; // ms for which close waits for work whose slots no node has bound to the process

/** @type {Hold} */
const NOTHING_HELD = { lease: "", release: async () => {}, lapse() {} };

class Leases {
  /** @param {import("./sender").Sender} sender @param {<T>(work: Promise<T>) => Promise<T>} track lets close wait for work */
  constructor(sender, track) {
    this.sender = sender;
    this.track = track;
    /** @type {Set<Hold>} */
    this.held = new Set();
    /** @type {WeakSet<Hold>} those that a node releases when this process ends */
    this.bound = new WeakSet();
    /** @type {WeakSet<Hold>} */
    this.lapsed = new WeakSet();
  }

  /**
   * Renews (PUT) or releases (DELETE) a lease of the application, and gives whether it was still valid.
   * @param {"PUT" | "DELETE"} method @param {string | undefined} lease
   */
  async send(method, lease) {
    if (lease === undefined) return false; // of a denied or degraded result
    if (typeof lease !== "string" || lease === "") throw new TypeError("lease: expected the lease of an allowed check of a concurrency limit");
    return this.sender.lease(method, lease).catch((error) => {
      if (method === "DELETE" && error instanceof Unavailable) this.keep(lease);
      throw error;
    });
  }

  /**
   * Renews the lease of a decision until it is released.
   * @param {import("./check").Call} call @param {Decision} decision @returns {Hold}
   */
  hold(call, decision) {
    const { lease } = decision;
    if (!lease) return NOTHING_HELD;
    const lifetime = Math.min(Math.max(holdOf(decision), 100), LONGEST_WAIT);
    const renew = async () => {
      if (!(await this.renew(lease))) clearInterval(timer);
    };
    let timer = setInterval(renew, lifetime / 3); // one renewal may fail
    unref(timer);
    /** @type {Hold} */
    const hold = {
      lease,
      release: async () => {
        if (!this.held.delete(hold)) return;
        clearInterval(timer);
        this.sender.denials.slotsReleased(call, decision);
        if (await this.track(this.release(lease))) return;
        this.sender.log.complain("a slot was lost before its work ended", new TokenringError("its lease has expired or was released"));
      },
      lapse: () => {
        if (!this.held.has(hold)) return;
        clearInterval(timer);
        this.lapsed.add(hold);
        this.renew(lease);
        timer = setTimeout(() => {
          this.held.delete(hold);
          this.sender.log.complain("a slot has expired", new TokenringError("its client has left, and its handler has not called res.end()"));
        }, lifetime);
        unref(timer);
      },
    };
    this.held.add(hold);
    return hold;
  }

  /**
   * Gives whether to go on renewing.
   * @param {string} lease
   */
  renew(lease) {
    return this.sender.lease("PUT", lease).catch((error) => {
      this.sender.log.complain("a slot could not be renewed, so others may take it", error);
      return true;
    });
  }

  /**
   * Releases a lease now or after an outage, and gives false if it was no longer valid.
   * @param {string} lease @returns {Promise<boolean>}
   */
  release(lease) {
    return this.sender.lease("DELETE", lease).catch((error) => {
      if (error instanceof Unavailable) this.keep(lease);
      else this.sender.log.complain(LOSS, error);
      return true;
    });
  }

  /**
   * Keeps a release even if it is in doubt, since it is harmless to repeat.
   * @param {string} lease
   */
  keep(lease) {
    this.sender.keep(() => this.deliver(lease), LOSS);
  }

  /**
   * Drops a release that keeps failing although a node responds, since it would hold up the whole backlog.
   * @param {string} lease @returns {Promise<boolean>}
   */
  async deliver(lease, attempts = 3) {
    try {
      await this.sender.lease("DELETE", lease);
    } catch (error) {
      if (error instanceof Unavailable) {
        if (!(await this.sender.reachable())) return false;
        if (attempts > 1) return this.deliver(lease, attempts - 1);
      }
      this.sender.log.complain(LOSS, /** @type {Error} */ (error));
    }
    return true;
  }

  /** Leaves running work its slots, until it ends or the process exits. The end of a lapsed one may never show, so that is released. */
  async close() {
    await Promise.all([...this.held].map((hold) => (this.lapsed.has(hold) ? hold.release() : this.bind(hold))));
    const unbound = () => [...this.held].filter((hold) => !this.bound.has(hold)), end = performance.now() + CLOSE_WAIT;
    while (unbound().length > 0 && performance.now() < end) await sleep(10);
    await Promise.all(unbound().map((hold) => hold.release()));
  }

  /**
   * Has a node release a slot when this process ends. No listener runs after a signal, and one for "exit" cannot send.
   * @param {Hold} hold
   */
  async bind(hold) {
    if (!this.bound.has(hold) && await this.sender.bind(hold.lease, () => this.held.has(hold))) this.bound.add(hold);
  }
}

/**
 * Returns the milliseconds until the first slot of a lease expires.
 * @param {Decision} decision
 */
function holdOf(decision) {
  // Older nodes send no hold_ms. There, a bucket is full again when its newest lease expires.
  return decision.hold_ms ?? Math.min(...(decision.results ?? [decision]).map((one) => (one.lease ? one.reset_after_ms ?? 0 : Infinity)));
}

module.exports = { Leases };
