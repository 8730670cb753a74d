"use strict";
// Sends the checks of one turn of the event loop in one request. Each keeps an exchange of its own, and so its timeout and its failover.

const { setImmediate } = require("./builtins").timers;
const { objectOf } = require("./http");

/** @typedef {import("./http").Endpoint} Endpoint */
/** @typedef {import("./http").Exchange} Exchange */
/** @typedef {import("./attempts").Request} Request */

const MAX_MEMBERS = 16; // half of the checks in flight, so that the process serves one half while the node decides the other
const MAX_BODY = 1024; // characters of a check that shares a request
const MIN_TIMEOUT = 1000; // ms. A batch waits for its latest owner, which must not use up the time of the other checks
const RETRY_AFTER = 60e3; // ms without batches after one has failed, as at an older node behind a load balancer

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
    this.proven = false; // an empty batch has passed, and no batch has failed since
    this.nextProbeAt = 0;
    /** @type {Exchange | undefined} */
    this.probe = undefined;
    this.inFlight = 0; // requests
  }

  /** @param {Request} request @param {number} timeout of its call @returns {Exchange} */
  send(request, timeout) {
    if (!request.body) return this.endpoint.send(request, false);
    const member = new Member(this, request), { prefer } = request.headers;
    const mayShare = this.supported && timeout >= MIN_TIMEOUT && request.body.length <= MAX_BODY;
    const hasCompany = mayShare && this.inFlight > 0;
    if (!hasCompany || !this.proven) {
      this.dispatch([member]);
      if (hasCompany) this.prove(request);
      return member;
    }
    if (this.gathering.size === 0) setImmediate().then(() => this.flush());
    const members = this.gathering.get(prefer) ?? [];
    this.gathering.set(prefer, members);
    members.push(member);
    if (members.length === MAX_MEMBERS) this.flush();
    return member;
  }

  /**
   * Sends an empty batch, which costs no check if a gateway passes only lone ones.
   * @param {Request} like
   */
  prove(like) {
    if (performance.now() < this.nextProbeAt) return;
    this.suspend();
    this.probe?.close();
    const probe = (this.probe = this.endpoint.send(batchOf(like, []), true));
    probe.ended.then(() => {
      if (this.probe === probe) this.probe = undefined;
      this.proven = Array.isArray(probe.reply?.body.results);
    });
  }

  flush() {
    for (const members of this.gathering.values()) this.dispatch(members);
    this.gathering.clear();
  }

  /** @param {Member[]} gathered */
  dispatch(gathered) {
    const members = gathered.filter((member) => member.state === "waiting");
    if (members.length === 0) return;
    const [{ request }] = members;
    const carrier = this.endpoint.send(members.length === 1 ? request : batchOf(request, members), false);
    const batch = { carrier, members };
    for (const member of members) member.batch = batch;
    this.inFlight++;
    carrier.ended.then(() => {
      this.inFlight--;
      if (members.length === 1) this.endLone(carrier, members[0]);
      else this.endBatch(carrier, members);
      if (this.inFlight === 0) this.flush(); // under the fake timers of a test, the turn never ends
    });
  }

  /** @param {Exchange} carrier @param {Member} member */
  endLone({ reply, error, instrumented }, member) {
    const isDecided = reply && "allowed" in reply.body;
    if (isDecided) this.supported = "headers" in reply.body && !instrumented;
    member.end(reply, error);
  }

  /** @param {Exchange} carrier @param {Member[]} members */
  endBatch({ reply, error, sent, instrumented }, members) {
    if (instrumented) this.supported = false;
    const results = reply?.status === 200 && reply.body.results;
    if (Array.isArray(results) && results.length === members.length) {
      members.forEach((member, at) => member.end(replyOf(objectOf(results[at]))));
      return;
    }
    const tookNothing = reply !== undefined && reply.status >= 300 && reply.status < 500;
    if (sent) this.suspend();
    for (const member of members) {
      if (tookNothing && member.state === "waiting") this.dispatch([member]);
      else member.end(reply, error);
    }
  }

  suspend() {
    this.proven = false;
    this.nextProbeAt = performance.now() + RETRY_AFTER;
  }
}

/** @param {Request} request gives the headers @param {Member[]} members */
function batchOf(request, members) {
  return { ...request, path: "/v1/checks?prefer=each", body: `{"checks":[${members.map((member) => member.request.body).join(",")}]}` };
}

/** @param {Record<string, unknown>} body one result of a batch @returns {import("./http").Reply} */
function replyOf(body) {
  const failure = objectOf(body.error).code === "internal" ? 500 : 400;
  return { status: body.error ? failure : 200, body, header: () => null };
}

module.exports = { Batches };
