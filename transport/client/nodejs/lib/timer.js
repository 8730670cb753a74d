"use strict";
// The time of a call, and sleeping.

const { setTimeout: timeout } = require("./builtins").timers;

const SLICES = 100; // of a timeout
const SHORTEST_SLICE = 2; // ms; timers are not more precise
const LONGEST_WAIT = 24 * 3600e3; // ms that one check asks to wait, or one timer sleeps

/**
 * Counts the milliseconds that a call has waited for nodes.
 *
 * A call waits in short slices. One that lasts much longer than it should was held up by this process: by a handler that blocks the
 * event loop, or by a pause. The node is not to blame for that, so the excess does not count.
 */
class Timer {
  /** @param {number} ms @param {boolean} [background] its waits do not keep the process alive */
  constructor(ms, background = false) {
    this.timeout = ms;
    this.background = background;
    this.slice = Math.max(ms / SLICES, SHORTEST_SLICE);
    this.spent = 0;
  }

  get left() {
    return this.timeout - this.spent;
  }

  /**
   * Resolves when a promise has, or when the timer has reached a value.
   * @param {Promise<unknown>} promise which never rejects @param {number} until @returns {Promise<void>}
   */
  wait(promise, until) {
    return new Promise((resolve) => {
      let began = performance.now();
      let waiting = true;
      /** @type {ReturnType<typeof setTimeout> | undefined} */
      let handle;
      /** @param {boolean} settled */
      const endSlice = (settled) => {
        if (!waiting) return;
        const now = performance.now();
        this.spent += Math.min(now - began, 2 * this.slice);
        began = now;
        clearTimeout(handle);
        waiting = !settled && this.spent < until;
        if (!waiting) return resolve();
        handle = setTimeout(endSlice, Math.ceil(Math.min(until - this.spent, this.slice)), false);
        if (this.background) unref(handle);
      };
      endSlice(false);
      promise.then(() => endSlice(true));
    });
  }
}

/** @param {unknown} handle of a timer */
function unref(handle) {
  /** @type {{unref?: () => void}} */ (handle).unref?.();
}

/**
 * Sleeps for at least this long. A timer can fire early, and overflows after 24 days.
 * @param {number} ms @param {{signal?: AbortSignal, ref?: boolean}} [options]
 */
async function sleep(ms, options = {}) {
  for (const end = performance.now() + ms; ms > 0; ms = end - performance.now()) {
    await timeout(Math.min(Math.ceil(ms), LONGEST_WAIT), undefined, options);
  }
}

module.exports = { LONGEST_WAIT, Timer, sleep, unref };
