"use strict";
// The start times of aborted calls of wait(), which a node cannot take back. Later calls take them over.

/** @typedef {import("./turns").Ticket} Ticket */
/** @typedef {{start: number, call: import("./check").Call}} Reservation */

const MAX_VACANCIES = 2000; // of a line
const MAX_LINES = 256;

class Cancellations {
  constructor() {
    /** @type {Map<string, Reservation[]>} the least recently used line comes first, and its earliest start */
    this.lines = new Map();
  }

  /** @param {Ticket} ticket @param {Reservation} unused */
  add({ name }, unused) {
    const ahead = [...this.lines.get(name) ?? [], unused].filter(({ start }) => start > performance.now());
    this.lines.delete(name);
    this.lines.set(name, ahead.sort((a, b) => a.start - b.start).slice(0, MAX_VACANCIES));
    if (this.lines.size > MAX_LINES) this.lines.delete(this.lines.keys().next().value);
  }

  /**
   * Removes the earliest unused reservation that covers the costs of a call, and starts within so many milliseconds.
   * @param {Ticket} ticket @param {number} within
   */
  take({ name, call }, within) {
    const vacant = this.lines.get(name) ?? [], now = performance.now();
    /** @param {Reservation} unused */
    const covers = ({ call: { limits, costs } }) => call.limits.every((limit, at) => call.costs[at] <= costs[limits.indexOf(limit)]);
    const found = vacant.findIndex((unused) => unused.start > now && unused.start <= now + within && covers(unused));
    return found < 0 ? undefined : vacant.splice(found, 1)[0];
  }
}

module.exports = { Cancellations };
