"use strict";
// The request for a pause, and the pauses that a client knows of.

const { Call } = require("./check");
const { duration, expectFields, wrongType } = require("./errors");
const { retryAfter } = require("./retry-after");
const { LONGEST_WAIT } = require("./timer");

/** @typedef {import("./check").Decision} Decision */
/** @typedef {{call: Call, end: number}} Held a pause of this client that no owner has confirmed, which denies checks in place of the nodes */

const LONGEST_HOLD = 600e3; // ms for which a client pauses itself, since it does not know max_pause
const MAX_PAUSES = 4096;
const LENGTHS = /** @type {const} */ (["duration", "headers", "retryAfter"]);

/**
 * Returns the request for a pause. Its cost is 0, so that it cannot take a token at any node.
 * @param {import("../index").Pause} pause
 */
function pauseCall(pause) {
  expectFields("pause", pause, ["limit", "key", ...LENGTHS, "plan", "anchorDay"]);
  return new Call({ ...pause, cost: 0 }, { pause_ms: Math.ceil(Math.min(lengthOf(pause), LONGEST_WAIT)) });
}

/**
 * Returns the milliseconds of a pause.
 * @param {import("../index").Pause} pause
 */
function lengthOf(pause) {
  const [given, second] = LENGTHS.filter((name) => pause[name] !== undefined);
  if (second) throw new TypeError(`${given}: excludes ${second}: expected one of them`);
  const field = given ?? LENGTHS.find((name) => name in pause) ?? "duration";
  if (field === "duration") return duration("duration", pause.duration);
  if (field === "headers") return retryAfter(pause.headers);
  if (typeof pause.retryAfter === "string") return retryAfter({ "retry-after": pause.retryAfter });
  throw wrongType("retryAfter", "the text of the header (use duration for milliseconds, or headers for response.headers)", pause.retryAfter);
}

/**
 * Returns whether a node has granted a start inside the pause of one limit, as it does in shadow mode.
 * @param {Decision} allowed @param {Decision} part
 */
function startsInside(allowed, part) {
  return (allowed.wait_ms ?? 0) < (part.paused_for_ms ?? 0);
}

/** Has the pauses that responses have shown, by limit and key: a pause holds for all plans. */
class Pauses {
  constructor() {
    /** @type {Map<string, {seen: number, end: number}>} the oldest comes first */
    this.known = new Map();
    /** @type {Map<string, Held>} */
    this.held = new Map();
  }

  /**
   * Returns the milliseconds that are left of the pause.
   * @param {Call} call @param {number} began @param {number} [capped] its length according to a node, if one has said
   */
  hold(call, began, capped = 0) {
    const held = { call, end: began + Math.min(capped || (call.mode.pause_ms ?? 0), LONGEST_HOLD) };
    for (const at of call.limits.keys()) {
      const name = nameOf(call, at);
      if ((this.held.get(name) ?? held).end <= held.end) this.held.set(name, held);
      if (this.held.size > MAX_PAUSES) this.held.delete(this.held.keys().next().value);
    }
    return Math.max(Math.ceil(held.end - performance.now()), capped);
  }

  /** @param {Held} held */
  release(held) {
    for (const [name, other] of this.held) if (other === held) this.held.delete(name);
  }

  /**
   * Returns a held pause that denies a check.
   * @param {Call} call
   */
  holding(call) {
    if (this.held.size === 0) return undefined;
    const found = call.costs.map((cost, at) => (cost > 0 ? this.held.get(nameOf(call, at)) : undefined));
    return found.find((held) => held && held.end > performance.now());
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
      const ignoresPause = granted && call.costs[at] > 0 && startsInside(decision, part);
      if (part.paused_for_ms && !ignoresPause) {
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
    return Math.max(this.known.get(nameOf(call, at))?.end ?? -Infinity, this.held.get(nameOf(call, at))?.end ?? -Infinity);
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

module.exports = { Pauses, pauseCall, startsInside };
