"use strict";
// What aborted calls of wait() leave behind: the ages at which callers give up, and start times that a node cannot take back.

/** @typedef {import("./turns").Ticket} Ticket */
/** @typedef {{start: number, call: import("./check").Call}} Reservation */

const MEMORY = 60e3; // ms for which the age of an aborted call counts
const MAX_AGES = 16, MAX_VACANCIES = 2000; // of a line
const MAX_LINES = 256;
const PATTERN = 3; // fewer aborts are no reason to risk a deadline

/**
 * Returns the age at which a call is clearly more patient than one that was aborted at this age.
 * @param {number} age
 */
function outlived(age) {
  return age * 1.1 + 25;
}

class Cancellations {
  constructor() {
    /** @type {Map<string, {ages: {age: number, expiry: number}[], vacant: Reservation[]}>} the least recently used comes first */
    this.lines = new Map();
  }

  /** @param {Ticket} ticket @param {number} age @param {Reservation | undefined} unused */
  add({ name }, age, unused) {
    const line = this.lines.get(name) ?? { ages: [], vacant: [] }, now = performance.now();
    this.lines.delete(name);
    if (this.lines.set(name, line).size > MAX_LINES) this.lines.delete(this.lines.keys().next().value);
    line.ages = [...line.ages, { age, expiry: now + MEMORY }].slice(-MAX_AGES);
    if (!unused) return;
    const ahead = [...line.vacant, unused].filter(({ start }) => start > now);
    line.vacant = ahead.sort((a, b) => a.start - b.start).slice(0, MAX_VACANCIES);
  }

  /**
   * Returns the next age at which a call is likely to be aborted, or Infinity.
   * @param {Ticket} ticket @param {number} age @param {number} timeout
   */
  patience({ name }, age, timeout) {
    const recent = this.lines.get(name)?.ages.filter((other) => other.age < outlived(timeout) && performance.now() < other.expiry) ?? [];
    if (timeout < Infinity && recent.length < PATTERN) return Infinity;
    return Math.min(...recent.map((other) => other.age).filter((other) => age < outlived(other)));
  }

  /**
   * Removes the earliest unused reservation that covers the costs of a call, and starts within so many milliseconds.
   * @param {Ticket} ticket @param {number} within
   */
  take({ name, call }, within) {
    const vacant = this.lines.get(name)?.vacant ?? [], now = performance.now();
    /** @param {Reservation} unused */
    const covers = ({ call: { limits, costs } }) => call.limits.every((limit, at) => call.costs[at] <= costs[limits.indexOf(limit)]);
    const found = vacant.findIndex((unused) => unused.start > now && unused.start <= now + within && covers(unused));
    return found < 0 ? undefined : vacant.splice(found, 1)[0];
  }
}

module.exports = { Cancellations, outlived };
