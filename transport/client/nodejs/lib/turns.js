"use strict";
// Bounds the calls in flight. More would only queue in the node or the event loop until they time out, and a flood would fail open.

const MAX_IN_FLIGHT = 32;

class Turns {
  constructor() {
    this.inFlight = 0;
    /** @type {((turn: void) => void)[]} */
    this.queued = [];
    /** @type {((turn: void) => void)[]} the head of the queue, reversed, since shift is slow on a long array */
    this.next = [];
  }

  /** @returns {Promise<void> | void} */
  take() {
    if (this.inFlight === MAX_IN_FLIGHT) return new Promise((resolve) => this.queued.push(resolve));
    this.inFlight++;
  }

  end() {
    if (this.next.length === 0 && this.queued.length > 0) [this.next, this.queued] = [this.queued.reverse(), []];
    const wake = this.next.pop();
    if (wake) wake();
    else this.inFlight--;
  }
}

module.exports = { Turns };
