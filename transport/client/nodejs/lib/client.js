"use strict";
// The operations of the client. index.d.ts documents them.

const { Call } = require("./check");
const { Core, coreOf, cores } = require("./core");
const { RateLimited, expectFields, wrongType } = require("./errors");
const { pauseCall } = require("./pauses");
const { Sender } = require("./sender");
const { Settings } = require("./settings");
const { Waiter } = require("./wait");

/** @typedef {import("../index").Result} Result */

const FIELDS = ["limit", "key", "cost", "plan", "anchorDay"];
const CHECK_FIELDS = [...FIELDS, "dryRun"];

class Client {
  /** @param {import("../index").ClientOptions} options */
  constructor(options) {
    cores.set(this, new Core(new Sender(new Settings(options))));
  }

  /** @param {import("../index").Check} check */
  async check(check) {
    expectFields("check", check, CHECK_FIELDS);
    return (await coreOf(this).check(new Call(check))).result;
  }

  /** @param {import("../index").Charge} charge */
  async charge(charge) {
    expectFields("charge", charge, FIELDS);
    if (charge.cost === undefined) throw wrongType("cost", "a whole number", undefined);
    return coreOf(this).track(coreOf(this).settlements.send(new Call(charge, { charge: true })));
  }

  /** @param {import("../index").Refund} refund */
  async refund(refund) {
    expectFields("refund", refund, [...FIELDS, "period"]);
    return coreOf(this).track(coreOf(this).settlements.refund(new Call(refund, { period: refund.period }, true)));
  }

  /** @param {Result} estimate @param {number} used @param {{limit?: string}} [options] */
  async settle(estimate, used, options = {}) {
    expectFields("settle", options, ["limit"]);
    return coreOf(this).track(coreOf(this).settlements.settle(estimate, used, options.limit));
  }

  /** @param {import("../index").Wait} wait */
  async wait(wait) {
    return (await new Waiter(coreOf(this), wait).wait()).result;
  }

  /** @param {import("../index").Pause} pause */
  async pause(pause) {
    return coreOf(this).track(coreOf(this).pause(pauseCall(pause)));
  }

  /**
   * @template T
   * @param {import("../index").Check} check @param {(result: Result) => T | PromiseLike<T>} work @returns {Promise<T>}
   */
  async slot(check, work) {
    expectFields("slot", check, FIELDS);
    if (typeof work !== "function") throw wrongType("slot", "a function to run", work);
    const call = new Call(check);
    const { decision, result } = await coreOf(this).check(call, true);
    if (!result.allowed) throw new RateLimited(result);
    const { release } = coreOf(this).leases.hold(call, decision);
    try {
      return await work(result);
    } finally {
      await release();
    }
  }

  /** @param {string | undefined} lease */
  renew(lease) {
    return coreOf(this).leases.send("PUT", lease);
  }

  /** @param {string | undefined} lease */
  release(lease) {
    return coreOf(this).track(coreOf(this).leases.send("DELETE", lease));
  }

  close() {
    return coreOf(this).close();
  }
}

module.exports = { Client };
