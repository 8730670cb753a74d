"use strict";
// The rules of wait(): one check reserves the tokens of all its limits, and the call sleeps. After a denial it checks again.

const { Call, degradedResult, resultOf } = require("./check");
const { RateLimited, duration, expectFields, invalid } = require("./errors");
const { startsInside } = require("./pauses");
const { noteTakes } = require("./settlements");
const { LONGEST_WAIT, sleep } = require("./timer");
const { Ticket } = require("./turns");

/** @typedef {import("./check").Decision} Decision */
/** @typedef {import("./core").Outcome} Outcome */

const LONGEST_TURN = 1000; // ms between the checks of a call that holds up others, since an unlock or an edit can end its wait early
const LONGEST_PAUSED = 5000; // ms between the checks of a call that a pause denies, for the same reason
const LONGEST_BLIND = 250; // ms that a call sleeps on a reservation without a peek for a pause
const PEEK_LEAD = 100; // ms by which that peek precedes the start, and by which it may delay the start

/** One call of wait(). */
class Waiter {
  /** @param {import("./core").Core} core @param {import("../index").Wait} wait */
  constructor(core, wait) {
    expectFields("wait", wait, ["limit", "key", "cost", "plan", "timeout", "signal"]);
    const { timeout = Infinity, signal } = wait;
    this.core = core;
    this.call = new Call(wait);
    if (!this.call.changes()) throw invalid("cost: is 0: expected at least 1 to wait for");
    this.end = performance.now() + duration("timeout", timeout);
    this.signal = signal;
    this.ticket = new Ticket(this.call);
    this.start = performance.now();
    /** @type {import("./cancellations").Reservation | undefined} of an owner */
    this.reservation = undefined;
  }

  get left() {
    return Math.max(this.end - performance.now(), 0);
  }

  async wait() {
    const { core, call, ticket } = this;
    try {
      let outcome;
      do {
        outcome = await this.reserve();
        core.turns.leave(ticket, outcome.decision);
        await this.awaitStart(outcome.decision);
        // A node does not recall the reservations that it has granted before a pause, and the vendor would refuse them.
      } while (this.core.pauses.denial(call));
      return outcome;
    } catch (error) {
      if (this.reservation && this.signal?.aborted) core.cancellations.add(ticket, this.reservation);
      throw error;
    } finally {
      core.turns.leave(ticket);
    }
  }

  /**
   * Sleeps until the start time. Only a peek can show that another process has paused the key meanwhile.
   * @param {Decision} allowed
   */
  async awaitStart(allowed) {
    const { signal, start } = this, delay = allowed.wait_ms ?? 0;
    if (delay > LONGEST_BLIND && allowed.can_pause) {
      await sleep(delay - PEEK_LEAD, { signal });
      await Promise.race([this.peek(allowed), sleep(Math.min(2 * PEEK_LEAD, this.left), { signal, ref: false })]);
    }
    await sleep(start - performance.now(), { signal });
  }

  /**
   * Lets the sender learn of a pause. It leaves out limits whose pause the reservation ignores, as each later one would.
   * @param {Decision} allowed
   */
  async peek(allowed) {
    const { limits, keys, plan } = this.call;
    const heeded = (allowed.results ?? [allowed]).flatMap((part, at) => (startsInside(allowed, part) ? [] : at));
    if (heeded.length === 0) return;
    const peek = new Call({ limit: heeded.map((at) => limits[at]), key: heeded.map((at) => keys[at]), cost: 0, plan });
    await this.core.sender.inTurn(peek, undefined, false, undefined, false).catch(() => {}); // the reservation stands
  }

  /** Repeats the check until it is allowed. */
  async reserve() {
    for (let denials = 1; ; denials++) {
      if (this.mustQueue()) await this.awaitTurn();
      const { decision, result } = await this.takeOver() ?? await this.check();
      if (this.signal?.aborted) throw this.signal.reason;
      if (result.allowed) return { decision, result };
      const retry = result.retryAfterMs;
      if (retry === null || retry > this.left) throw new RateLimited(result);
      await this.backOff(result, retry, denials);
    }
  }

  /** A call that cannot get its turn in time, or whose cost is too large, checks at once, so that it can also fail at once. */
  mustQueue() {
    const first = this.core.turns.first(this.ticket);
    return first !== undefined && first.due < this.end && this.core.pacer.exceeded(this.call) < 0;
  }

  async awaitTurn() {
    const { ticket, signal } = this;
    if (!this.core.turns.has(ticket)) this.core.turns.join(ticket);
    while (!ticket.hasTurn && this.left > 0 && !signal?.aborted) {
      const woken = new Promise((resolve) => (ticket.wake = () => resolve(undefined)));
      const timer = setTimeout(ticket.wake, Math.ceil(Math.min(this.left, LONGEST_WAIT)));
      signal?.addEventListener("abort", ticket.wake);
      await woken;
      signal?.removeEventListener("abort", ticket.wake);
      clearTimeout(timer);
    }
  }

  /** @returns {Promise<Outcome>} */
  async check() {
    const { core, call, signal } = this;
    if (signal?.aborted) throw signal.reason;
    call.mode.max_wait_ms = Math.max(Math.floor(Math.min(this.left, LONGEST_WAIT)), 1); // even 1 makes a node refuse a limit that is no rate
    const { decision, result } = await core.check(call);
    core.pacer.learn(call, decision);
    if (!result.allowed) return { decision, result };
    if (result.degraded) {
      // A node that cannot reach the owner may not know of the pause.
      const delay = core.pauses.denial(call, decision.wait_ms) ?? (decision.wait_ms || core.pacer.reserve(call, this.left, core.pauses));
      if (typeof delay !== "number") return { decision: delay, result: degradedResult(delay) };
      decision.wait_ms = delay;
    }
    this.start = performance.now() + (decision.wait_ms ?? 0);
    this.reservation = result.degraded ? undefined : { start: this.start, call };
    return { decision, result };
  }

  /** Takes the start time of an aborted call, unless a dry run shows that a new one would be earlier, as after a refund. */
  async takeOver() {
    const { core, call, ticket } = this;
    const vacant = this.reservation = core.cancellations.take(ticket, this.left);
    if (!vacant) return undefined;
    /** @type {import("./check").Mode} */
    const mode = { dry_run: true, max_wait_ms: Math.max(Math.floor(vacant.start - performance.now()), 1) };
    const trial = new Call({ limit: call.several ? call.limits : call.limits[0], key: call.keys, cost: call.costs, plan: call.plan }, mode);
    const { decision: denial, result: { headers } } = await core.check(trial);
    if (denial.allowed || denial.degraded || denial.locked || denial.banned || denial.paused_for_ms) {
      core.cancellations.add(ticket, vacant);
      this.reservation = undefined;
      return undefined;
    }
    this.start = vacant.start;
    const grant = { allowed: true, retry_after_ms: 0, wait_ms: Math.max(vacant.start - performance.now(), 0) };
    const decision = { ...denial, ...grant, results: denial.results?.map((part) => ({ ...part, ...grant })) };
    const result = resultOf(decision, Object.fromEntries(Object.entries(headers).filter(([name]) => name !== "Retry-After")));
    noteTakes(call, decision, result, "yes");
    return { decision, result };
  }

  /** @param {import("../index").Result} denial @param {number} retry @param {number} denials */
  async backOff(denial, retry, denials) {
    const { ticket, signal, left } = this, { turns } = this.core;
    // The denied callers of all clients get the same retry time, and most would be denied again.
    const spread = Math.min(retry / 20, 1000) + 2 ** Math.min(denials, 8);
    ticket.due = performance.now() + retry + Math.random() * Math.min(spread, (left - retry) / 2);
    if (denial.locked) turns.leave(ticket); // an early check could begin another lockout
    else turns.join(ticket);
    let wake = ticket.due;
    if (denial.pausedForMs && !denial.locked) wake = Math.min(wake, performance.now() + LONGEST_PAUSED * (1 - Math.random() / 2));
    do await sleep(Math.min(wake - performance.now(), LONGEST_TURN), { signal });
    while (performance.now() < wake && !turns.holdsUpOthers(ticket));
  }
}

module.exports = { Waiter };
