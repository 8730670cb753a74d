"use strict";
// The circuit breaker. While it is open, calls do not wait for the nodes, so an outage costs the application almost nothing.

const { Unavailable } = require("./errors");

const IDLE_AFTER = 600e3; // ms without a call after which it lapses and probes stop, since the application may have dropped the client

/** It opens when a call fails and no node has responded for a whole timeout. Any response closes it, also one to a probe. */
class Breaker {
  /** @param {number} timeout @param {import("./settings").Log} log */
  constructor(timeout, log) {
    this.timeout = timeout;
    this.log = log;
    this.silentSince = Infinity; // the start of the first call since the last response
    this.openUntil = 0;
    /** @type {Unavailable | undefined} shared by the calls, since its stack trace would cost more than all else */
    this.outage = undefined;
    this.skipped = 0; // calls
  }

  get isOpen() {
    return this.openUntil > 0 && performance.now() < this.openUntil;
  }

  /** Throws Unavailable if the breaker is open. */
  admit() {
    if (!this.isOpen) return;
    this.skipped++;
    this.openUntil = performance.now() + IDLE_AFTER;
    throw this.outage;
  }

  callBegan() {
    this.silentSince = Math.min(this.silentSince, performance.now());
  }

  /** @param {string} cause */
  callFailed(cause) {
    if (performance.now() - this.silentSince < this.timeout) return;
    this.outage = new Unavailable(`no node has responded for a whole timeout: ${cause}`, false);
    this.openUntil = performance.now() + IDLE_AFTER;
  }

  nodeResponded() {
    this.silentSince = Infinity;
    if (this.openUntil === 0) return;
    this.log.warn(`a node responds again; ${this.skipped} calls were not sent during the outage`);
    this.openUntil = 0;
    this.skipped = 0;
  }
}

module.exports = { Breaker };
