"use strict";
// Gets the response of a node to a call, or throws Unavailable. It knows which requests may be repeated.

const { Attempts } = require("./attempts");
const { Backlog } = require("./backlog");
const { Denials } = require("./denials");
const { Refused, Unavailable } = require("./errors");
const { Nodes } = require("./nodes");
const { MAX_CHECKS, MAX_SETTLEMENTS, Queue } = require("./queue");
const { Timer, sleep } = require("./timer");

/** @typedef {import("./check").Call} Call */
/** @typedef {import("./check").Decision} Decision */
/** @typedef {import("./attempts").Request} Request */
/** @typedef {{decision: Decision, headers: Record<string, string>}} Verdict */

// Not X-RateLimit-Lease, with which a client could release its own slot.
const HEADERS = ["RateLimit", "RateLimit-Policy", "Retry-After", "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Reset",
  "X-RateLimit-Degraded", "X-RateLimit-Shadow-Denied"];
const BIND_WAIT = 250; // ms in which a renewal is sent, and a node that cannot leave it open has responded

class Sender {
  /** @param {import("./settings").Settings} settings */
  constructor(settings) {
    this.settings = settings;
    this.log = settings.log;
    this.nodes = this.newNodes();
    this.checks = new Queue(MAX_CHECKS);
    this.settlements = new Queue(MAX_SETTLEMENTS);
    this.leaseCalls = new Queue(Infinity);
    this.backlog = new Backlog(settings.log);
    this.denials = new Denials();
    this.checkHeaders = ["", ", release-on-close"].map((release) =>
      ["", ", drop-on-close"].map((drop) => ({ ...settings.headers, prefer: `details, inline-headers${release}${drop}` })));
  }

  /** @returns {Nodes} */
  newNodes() {
    return new Nodes(this.settings, () => this.backlog.deliver(this.nodes.breaker));
  }

  /**
   * Sends a charge, a refund or a release as soon as a node responds.
   * @param {() => Promise<boolean>} send @param {string} loss @param {string[]} [charged]
   */
  keep(send, loss, charged) {
    this.backlog.add(send, loss, charged);
    this.backlog.watch(() => this.backlog.deliver(this.nodes.breaker));
    this.backlog.beforeExit = () => this.backlog.flush(this.nodes);
  }

  async reachable() {
    return !this.nodes.breaker.isOpen && this.nodes.anyResponds();
  }

  /**
   * Sends each node a renewal that it leaves open for a while. If that connection ends meanwhile, the node releases the lease.
   * It gives false if the nodes are too old for that, or if the application's fetch would keep the process alive.
   * @param {string} lease @param {() => boolean} isHeld
   */
  async bind(lease, isHeld) {
    if (this.settings.fetch) return false;
    const request = { method: "PUT", path: pathOf(lease), headers: { ...this.settings.headers, Prefer: "release-on-close" } };
    /** @param {import("./nodes").Node} node */
    const renew = (node) => {
      const exchange = node.endpoint.send(request, true);
      Promise.all([exchange.ended, sleep(1000, { ref: false })]).then(() => void (isHeld() && renew(node)));
      return exchange;
    };
    const timer = new Timer(BIND_WAIT), renewals = (await this.nodes.inTurn(timer)).map(renew);
    await timer.wait(Promise.all(renewals.map(({ ended }) => ended)), timer.timeout);
    return !renewals.some(({ reply }) => reply) || renewals.some(({ reply, error }) => !reply && error === undefined);
  }

  /** Ends the probes and closes the idle connections. A later call starts anew. */
  disconnect() {
    this.nodes.close();
    this.nodes = this.newNodes();
  }

  /**
   * Sends a call when its turn has come. With held, a node releases the slot if the client has given up. ifLate undoes
   * what the node has applied nevertheless. Without learnsDegraded, a degraded response is not remembered.
   * @param {Call} call @param {Timer} [timer] @param {boolean} [held] @param {Request["ifLate"]} [ifLate] @param {boolean} [learnsDegraded]
   */
  async inTurn(call, timer = new Timer(this.settings.timeout), held = false, ifLate = undefined, learnsDegraded = true) {
    this.nodes.breaker.admit();
    // A client that fails closed refuses the request if its check is late, so that check must not count.
    const drops = ifLate !== undefined && this.settings.onFailure !== "allow";
    const headers = this.checkHeaders[Number(held)][Number(drops)];
    const request = { method: "POST", path: "/v1/check", headers, body: call.json(), drops, ifLate };
    return (call.settles() ? this.settlements : this.checks).run(timer, async () => {
      const sent = performance.now();
      const verdict = await this.send(call, request, timer);
      if (learnsDegraded || !verdict.decision.degraded) this.denials.learn(call, verdict.decision, sent);
      return verdict;
    });
  }

  /**
   * Repeats a request only if that cannot count twice, or if refill makes up for it.
   * @param {Call} call @param {Request} request @param {Timer} timer @returns {Promise<Verdict>}
   */
  async send(call, request, timer) {
    const attempts = new Attempts(this.nodes, timer);
    await attempts.begin();
    if (!call.changes()) {
      return attempts.repeat(request).then(verdictOf, (error) => {
        throw error instanceof Unavailable ? new Unavailable(error.message, error.inDoubt && call.pauses()) : error;
      });
    }
    while (!attempts.exhausted()) {
      const { lost } = attempts;
      const answer = await attempts.send(request);
      if (answer) return verdictOf(answer);
      if (attempts.lost === lost) continue;
      if (call.settles()) break;
      // The take is in doubt. A dry run finds out whether it would be denied, and whether its limits allow a repeat.
      const trial = await attempts.repeat({ ...request, body: call.json({ dry_run: true }), drops: false, ifLate: undefined }).catch((error) => {
        if (error instanceof Refused) return null; // by a node that is too old for dry runs
        throw error;
      });
      if (trial && !trial.body.allowed) {
        if (!trial.body.repeatable) trial.body.degraded = true; // the lost take may have got the last tokens, and counts then
        return verdictOf(trial);
      }
      if (!trial?.body.repeatable) break;
    }
    throw attempts.failure();
  }

  /**
   * Renews (PUT) or releases (DELETE) a lease, and gives whether it was still valid. The wait for its turn does not count against the
   * timeout, since a renewal that is turned away could cost a running job its slot.
   * @param {"PUT" | "DELETE"} method @param {string} lease
   */
  async lease(method, lease) {
    this.nodes.breaker.admit();
    return this.leaseCalls.run(new Timer(Infinity), () => this.sendLease(method, lease));
  }

  /** @param {"PUT" | "DELETE"} method @param {string} lease */
  async sendLease(method, lease) {
    const attempts = new Attempts(this.nodes, new Timer(this.settings.timeout));
    await attempts.begin();
    try {
      await attempts.repeat({ method, path: pathOf(lease), headers: this.settings.headers });
      return true;
    } catch (error) {
      if (!(error instanceof Refused) || error.code !== "not_found") throw error;
      return method === "DELETE" && attempts.lost > 0; // the lost request has released it
    }
  }
}

/** @param {string} lease */
function pathOf(lease) {
  return `/v1/leases/${encodeURIComponent(lease)}`;
}

/** @param {import("./http").Reply} reply @returns {Verdict} */
function verdictOf(reply) {
  const decision = /** @type {Decision} */ (reply.body);
  return { decision, headers: decision.headers ?? headersOfAnOlderNode(reply) };
}

/** @param {import("./http").Reply} reply */
function headersOfAnOlderNode(reply) {
  /** @type {Record<string, string>} */
  const headers = {};
  for (const name of HEADERS) {
    const value = reply.header(name);
    if (value !== null) headers[name] = value;
  }
  return headers;
}

module.exports = { Sender };
