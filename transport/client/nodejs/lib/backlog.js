"use strict";
// Keeps the charges, refunds and releases that were not sent during an outage, until a node responds again.

const { sleep } = require("./timer");

const CAPACITY = 10e3;
const RETRY_EVERY = 200; // ms

/** @type {Set<Backlog>} those with entries, which are logged if the process exits */
const unfinished = new Set();

function giveUpAll() {
  for (const backlog of unfinished) backlog.giveUp();
}

function flushAll() {
  for (const backlog of unfinished) {
    backlog.beforeExit?.();
    backlog.beforeExit = undefined; // or the process would outlast the outage
  }
}

class Backlog {
  /** @param {import("./settings").Log} log */
  constructor(log) {
    this.log = log;
    /** @type {{send: () => Promise<boolean>, loss: string, charged: string[]}[]} */
    this.entries = [];
    /** @type {Promise<void> | undefined} */
    this.delivering = undefined;
    /** @type {string[]} the keys of the charge that is being sent */
    this.sending = [];
    this.retrying = false;
    /** @type {(() => Promise<void>) | undefined} the last attempt of a process that has nothing else to do */
    this.beforeExit = undefined;
  }

  /**
   * @param {() => Promise<boolean>} send gives false if no node has received it, and logs any other failure
   * @param {string} loss what to log if it is never sent
   * @param {string[]} [charged] the keys of a charge
   */
  add(send, loss, charged = []) {
    if (this.entries.length >= CAPACITY) return this.log.error(`${loss}: ${CAPACITY} others are waiting for a node to respond`);
    this.entries.push({ send, loss, charged });
    if (unfinished.size === 0) process.on("beforeExit", flushAll).on("exit", giveUpAll);
    unfinished.add(this);
  }

  /** @param {string[]} keys */
  hasCharge(keys) {
    return keys.some((key) => this.sending.includes(key) || this.entries.some(({ charged }) => charged.includes(key)));
  }

  /**
   * Calls resume in the background until nothing is left, since the application may make no further call.
   * @param {() => Promise<void> | undefined} resume
   */
  async watch(resume) {
    if (this.retrying) return;
    this.retrying = true;
    while (this.entries.length > 0) {
      await sleep(RETRY_EVERY, { ref: false });
      await resume();
    }
    this.retrying = false;
  }

  /**
   * Sends the entries until none is left or no node can be reached.
   * @param {import("./breaker").Breaker} breaker
   */
  deliver(breaker) {
    if (this.entries.length > 0 && !this.delivering) this.delivering = this.sendAll(breaker).finally(() => (this.delivering = undefined));
    return this.delivering;
  }

  /** @param {import("./breaker").Breaker} breaker */
  async sendAll(breaker) {
    while (this.entries.length > 0 && !breaker.isOpen) {
      const [entry] = this.entries.splice(0, 1);
      this.sending = entry.charged;
      if (await entry.send()) continue;
      this.entries.unshift(entry); // a refund that overtook its charge would find nothing to refund
      break;
    }
    this.sending = [];
    if (this.entries.length === 0) this.unwatch();
  }

  /**
   * Makes a last attempt, also if the breaker is open: a node may have returned since the last probe.
   * @param {import("./nodes").Nodes} nodes
   */
  async flush(nodes) {
    await this.delivering;
    if (this.entries.length > 0 && nodes.breaker.isOpen) await nodes.anyResponds();
    await this.deliver(nodes.breaker);
  }

  giveUp() {
    for (const { loss } of this.entries.splice(0)) this.log.error(`${loss}: the client shut down before a node responded again`);
    this.unwatch();
  }

  unwatch() {
    if (unfinished.delete(this) && unfinished.size === 0) process.off("beforeExit", flushAll).off("exit", giveUpAll);
  }
}

module.exports = { Backlog };
