"use strict";
// The requests of one call, with failover.

const { fits } = require("./check");
const { Refused, Unavailable, invalid } = require("./errors");
const { objectOf } = require("./http");
const { TIMED_OUT, describe } = require("./nodes");

/** @typedef {import("./nodes").Node} Node */
/** @typedef {import("./http").Exchange} Exchange */
/**
 * ifLate gets an exchange whose caller has given up: with drops at once, and otherwise if its batch gets a reply all the same.
 * @typedef {import("./http").Request & {drops?: boolean, ifLate?: (exchange: Exchange) => unknown}} Request
 */

const MAX_BODY = 64 << 10; // bytes that a node reads

/** Sends requests to one node after another. They share one timeout. */
class Attempts {
  /** @param {import("./nodes").Nodes} nodes @param {import("./timer").Timer} timer */
  constructor(nodes, timer) {
    this.nodes = nodes;
    this.timer = timer;
    /** @type {Node[]} */
    this.left = [];
    /** @type {Node[]} those that are not ready, and are the last resort */
    this.postponed = [];
    /** @type {Node[]} */
    this.tried = [];
    /** @type {string[]} */
    this.troubles = [];
    this.mayRetry = true;
    this.lost = 0; // requests that a node may have applied
  }

  async begin() {
    this.nodes.breaker.admit();
    this.nodes.breaker.callBegan();
    this.left = await this.nodes.inTurn(this.timer);
  }

  exhausted() {
    return this.left.length === 0 || this.timer.left <= 0;
  }

  failure() {
    const cause = [...this.troubles, ...this.nodes.unresolved()].join("; ") || TIMED_OUT;
    this.nodes.callFailed(cause);
    return new Unavailable(cause, this.lost > 0);
  }

  /**
   * Sends a request that is harmless to repeat, until a node responds.
   * @param {Request} request
   */
  async repeat(request) {
    while (!this.exhausted()) {
      const answer = await this.send(request);
      if (answer) return answer;
    }
    throw this.failure();
  }

  /**
   * Sends a request to the next node. It gives null if that node has failed, and then moves on.
   * @param {Request} request @returns {Promise<import("./http").Reply | null>}
   */
  async send(request) {
    const { body } = request;
    if (body && !fits(body, MAX_BODY)) throw invalid(`the check has ${body.length} characters: expected at most ${MAX_BODY} bytes`);
    const [node] = this.left;
    const needsProbe = !node.up && this.left.length > 1 && !this.postponed.includes(node);
    if (needsProbe && !(await this.probe(node))) return null;
    const exchange = node.batches.send(request, this.timer.timeout);
    await this.wait(node, exchange);
    if (exchange.reply) return this.read(node, request, exchange.reply);
    const trouble = describe(exchange), { sent } = exchange;
    if (exchange.error === undefined && exchange.sent && request.drops) {
      exchange.stopSending();
      request.ifLate?.(exchange);
    } else {
      exchange.close();
    }
    return this.fail(trouble, sent);
  }

  /**
   * Gives whether a node that may have stalled is ready. Unlike a check, a probe cannot be in doubt.
   * @param {Node} node
   */
  async probe(node) {
    const { trouble, responded } = await this.nodes.probe(node, this.timer, this.quarter());
    if (!trouble) {
      node.up = true;
      return true;
    }
    await this.fail(trouble, false);
    if (responded) {
      this.postponed.push(node);
      this.left.push(node);
    }
    return false;
  }

  /** Returns the value of the timer at which a request that begins now is overdue. */
  quarter() {
    return Math.min(this.timer.spent + this.timer.timeout / 4, this.timer.timeout);
  }

  /**
   * Waits for a quarter of the timeout, or for all of it if no other node is likely to respond.
   * @param {Node} node @param {Exchange} exchange
   */
  async wait(node, exchange) {
    await this.timer.wait(exchange.ended, this.quarter());
    if (exchange.reply || this.left.slice(1).some((other) => other.up !== false)) return;
    while (!exchange.reply && exchange.error === undefined && this.timer.left > 0) {
      this.nodes.overdue(node);
      await this.timer.wait(exchange.ended, this.quarter());
    }
  }

  /** @param {Node} node @param {Request} request @param {import("./http").Reply} reply */
  read(node, request, reply) {
    const { status, body } = reply;
    if (status === 408) { // the node or this process has stalled, so the request is not to blame
      return this.fail("it gave up reading the request", false);
    }
    const refusal = objectOf(body.error);
    const wrongPort = request.body && refusal.code === "not_found";
    if (status >= 400 && status < 500 && refusal.code && !wrongPort) {
      if (refusal.code === "not_found") this.nodes.breaker.nodeResponded(); // which the admin port says of a lease too
      else this.nodes.responded(node);
      throw new Refused(String(refusal.code), String(refusal.message));
    }
    const wellFormed = request.body ? typeof body.allowed === "boolean" : "status" in body;
    if ((status !== 200 && status !== 429) || !wellFormed) {
      const detail = refusal.message ? `: ${String(refusal.message).slice(0, 200)}` : "";
      return this.fail(`status ${status}, and the response is not from a node's HTTP port${detail}`, status < 300 || status >= 500);
    }
    this.nodes.responded(node);
    return reply;
  }

  /** @param {string} trouble @param {boolean} lost */
  async fail(trouble, lost) {
    const [node] = this.left.splice(0, 1);
    node.failed();
    this.tried.push(node);
    if (this.left.length === 0) this.left = await this.nodes.inTurn(this.timer, this.tried); // other names may have resolved later
    this.troubles.push(`${node.name}: ${trouble}`);
    this.lost += Number(lost);
    if (trouble === TIMED_OUT) this.mayRetry = false;
    if (this.left.length > 0) {
      this.nodes.report(node, trouble);
    } else if (lost && this.mayRetry) { // a load balancer has other nodes
      this.left = [node];
      this.mayRetry = false;
    }
    const triesOthersAtOnce = !lost && trouble !== TIMED_OUT && this.left.length > 0; // as after a refused connection
    if (!triesOthersAtOnce) this.nodes.overdue();
    return null;
  }
}

module.exports = { Attempts };
