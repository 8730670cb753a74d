"use strict";
// Sends the checks of one turn of the event loop in one request. Each keeps an exchange of its own, and so its timeout and its failover.

const { setImmediate } = require("./builtins").timers;
const { objectOf } = require("./http");

/** @typedef {import("./http").Endpoint} Endpoint */
/** @typedef {import("./http").Exchange} Exchange */
/** @typedef {import("./attempts").Request} Request */

const MAX_MEMBERS = 16; // half of the checks in flight, so that the process serves one half while the node decides the other
const MAX_BODY = 1024; // characters of a check that shares a request
const RETRY_AFTER = 60e3; // ms without batches after one was not understood, as by an older node behind a load balancer

/** The exchange of one check. */
class Member {
  /** @param {Batches} batches @param {Request} request */
  constructor(batches, request) {
    this.batches = batches;
    this.request = request;
    /** @type {"waiting" | "late" | "closed"} late: its caller has given up, but still reads the reply */
    this.state = "waiting";
    /** @type {{carrier: Exchange, members: Member[]} | undefined} */
    this.batch = undefined;
    /** @type {Exchange["reply"]} */
    this.reply = undefined;
    /** @type {Exchange["error"]} */
    this.error = undefined;
    this.resolve = () => {};
    /** @type {Promise<void>} */
    this.ended = new Promise((resolve) => (this.resolve = resolve));
  }

  get sent() {
    return this.batch?.carrier.sent ?? false;
  }

  close() {
    this.giveUp("closed");
    this.resolve();
  }

  stopSending() {
    this.giveUp("late");
  }

  /**
   * The node drops a whole batch or nothing, so it is told only when all callers have given up.
   * @param {"late" | "closed"} state
   */
  giveUp(state) {
    this.state = state;
    if (!this.batch || this.reply || this.error !== undefined) return;
    const { carrier, members } = this.batch;
    if (!carrier.sent) { // its caller may send the check to another node, so the others go without it
      carrier.close();
      this.batches.dispatch(members.splice(0));
    } else if (members.every((member) => member.state === "closed")) {
      carrier.close();
    } else if (members.every((member) => member.state !== "waiting")) {
      carrier.stopSending();
    }
  }

  /** @param {Exchange["reply"]} reply @param {Exchange["error"]} [error] */
  end(reply, error) {
    this.reply = reply;
    this.error = error;
    this.resolve();
    if (reply && this.state === "closed") this.request.ifLate?.(this); // the others have kept the connection open
  }
}

/** The checks for one endpoint. */
class Batches {
  /** @param {Endpoint} endpoint */
  constructor(endpoint) {
    this.endpoint = endpoint;
    /** @type {Map<string, Member[]>} by their header Prefer */
    this.gathering = new Map();
    this.supported = false; // as the last lone check has shown
    this.notBefore = 0;
  }

  /** @param {Request} request @returns {Exchange} */
  send(request) {
    if (!request.body) return this.endpoint.send(request, false);
    const member = new Member(this, request), { prefer } = request.headers;
    if (!this.supported || request.body.length > MAX_BODY) {
      this.dispatch([member]);
      return member;
    }
    if (this.gathering.size === 0) setImmediate().then(() => this.flush());
    const members = this.gathering.get(prefer) ?? [];
    this.gathering.set(prefer, members);
    members.push(member);
    if (members.length === MAX_MEMBERS) this.flush();
    return member;
  }

  flush() {
    for (const members of this.gathering.values()) this.dispatch(members);
    this.gathering.clear();
  }

  /** @param {Member[]} gathered */
  dispatch(gathered) {
    const members = gathered.filter((member) => member.state === "waiting");
    if (members.length === 0) return;
    const carrier = this.endpoint.send(requestOf(members), false);
    const batch = { carrier, members };
    for (const member of members) member.batch = batch;
    carrier.ended.then(() => (members.length === 1 ? this.endLone(carrier, members[0]) : this.endBatch(carrier, members)));
  }

  /** @param {Exchange} carrier @param {Member} member */
  endLone({ reply, error, instrumented }, member) {
    const isDecided = reply && "allowed" in reply.body;
    if (isDecided) this.supported = "headers" in reply.body && !instrumented && performance.now() >= this.notBefore;
    member.end(reply, error);
  }

  /** @param {Exchange} carrier @param {Member[]} members */
  endBatch({ reply, error, instrumented }, members) {
    if (instrumented) this.supported = false;
    if (!reply) return members.forEach((member) => member.end(reply, error));
    const { results } = reply.body;
    const isComplete = reply.status === 200 && Array.isArray(results) && results.length === members.length;
    if (isComplete) return members.forEach((member, at) => member.end(replyOf(objectOf(results[at]))));
    if (members.some((member) => member.state === "waiting")) { // otherwise the node has dropped it
      this.supported = false;
      this.notBefore = performance.now() + RETRY_AFTER;
    }
    const tookNothing = reply.status >= 300 && reply.status < 500;
    for (const member of members) {
      if (tookNothing && member.state === "waiting") this.dispatch([member]);
      else member.end(reply);
    }
  }
}

/** @param {Member[]} members */
function requestOf(members) {
  const [{ request }] = members;
  if (members.length === 1) return request;
  return { ...request, path: "/v1/checks?prefer=each", body: `{"checks":[${members.map((member) => member.request.body).join(",")}]}` };
}

/** @param {Record<string, unknown>} body one result of a batch @returns {import("./http").Reply} */
function replyOf(body) {
  const failure = objectOf(body.error).code === "internal" ? 500 : 400;
  return { status: body.error ? failure : 200, body, header: () => null };
}

module.exports = { Batches };
