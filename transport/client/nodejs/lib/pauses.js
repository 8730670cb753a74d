"use strict";
// The request for a pause, and the pauses that a client knows of.

const { Call } = require("./check");
const { duration, expectFields, wrongType } = require("./errors");
const { LONGEST_WAIT } = require("./timer");

/** @typedef {import("./check").Decision} Decision */

const MAX_PAUSES = 4096;
const SECONDS = /^\d+(\.\d+)?$/; // some vendors send fractions
const HTTP_DATE = /^[A-Z][a-z]+,? .+ \d\d:\d\d:\d\d (GMT|\d{4})$/; // Date.parse alone would accept "-5"

/**
 * Returns the request for a pause. Its cost is 0, so that it cannot take a token at any node.
 * @param {import("../index").Pause} pause
 */
function pauseCall(pause) {
  expectFields("pause", pause, ["limit", "key", "duration", "retryAfter", "plan", "anchorDay"]);
  if (pause.duration !== undefined && pause.retryAfter !== undefined) throw new TypeError("duration: excludes retryAfter: expected one of them");
  const isHeader = pause.duration === undefined && "retryAfter" in pause;
  const ms = isHeader ? retryAfter(pause.retryAfter) : duration("duration", pause.duration);
  return new Call({ ...pause, cost: 0 }, { pause_ms: Math.ceil(Math.min(ms, LONGEST_WAIT)) });
}

/**
 * Returns the milliseconds that a Retry-After header asks for.
 * @param {unknown} header
 */
function retryAfter(header) {
  if (typeof header !== "string") throw wrongType("retryAfter", 'a header with a default, as in headers.get("Retry-After") ?? "1"', header);
  const text = header.trim();
  if (SECONDS.test(text)) return Number(`${text}e3`);
  const date = HTTP_DATE.test(text) ? Date.parse(text.endsWith("GMT") ? text : `${text} GMT`) : NaN;
  if (Number.isNaN(date)) throw new TypeError(`retryAfter: is ${JSON.stringify(text.slice(0, 64))}: expected seconds from 0 on, or an HTTP date`);
  return Math.max(date - Date.now(), 0);
}

/** Has the pauses that responses have shown, by limit and key: a pause holds for all plans. */
class Pauses {
  constructor() {
    /** @type {Map<string, {seen: number, end: number}>} the oldest comes first */
    this.known = new Map();
  }

  /**
   * Takes the response to a request that was sent at that time.
   * @param {Call} call @param {Decision} decision @param {number} sent
   */
  learn(call, decision, sent) {
    if (!decision.paused_for_ms && this.known.size === 0) return;
    const granted = decision.allowed && !decision.degraded && !call.settles();
    (decision.results ?? [decision]).forEach((part, at) => {
      const name = nameOf(call, at), known = this.known.get(name);
      const isNewer = !part.degraded && (!known || sent > known.seen); // responses can overtake each other
      const startsInside = granted && call.costs[at] > 0 && (decision.wait_ms ?? 0) < (part.paused_for_ms ?? 0); // as in shadow mode
      if (part.paused_for_ms && !startsInside) {
        // The earliest possible end, since a node has rounded up. A reservation for the true end must not fall inside.
        const end = sent + part.paused_for_ms - 1;
        this.known.set(name, { seen: performance.now(), end: known && !isNewer ? Math.max(end, known.end) : end });
      } else if (isNewer) {
        this.known.delete(name);
      }
      if (this.known.size > MAX_PAUSES) this.known.delete(this.known.keys().next().value);
    });
  }

  /**
   * Returns when the pause of one limit ends or has ended, or -Infinity.
   * @param {Call} call @param {number} at
   */
  end(call, at) {
    return this.known.get(nameOf(call, at))?.end ?? -Infinity;
  }

  /**
   * Returns the denial of a call that would start inside a pause, after so many milliseconds.
   * @param {Call} call
   */
  denial(call, delay = 0) {
    const ends = call.costs.map((cost, at) => (cost > 0 ? this.end(call, at) : -Infinity));
    const end = Math.max(...ends), left = Math.ceil(end - performance.now());
    return left > delay ? call.deniedBy(ends.indexOf(end), left, left) : undefined;
  }
}

/** @param {Call} call @param {number} at */
function nameOf(call, at) {
  return `${call.limits[at]} ${call.keys[at]}`;
}

module.exports = { Pauses, pauseCall };
