"use strict";
// The nodes of a client and their health. Each address of a URL's host is a node.

const { dns } = require("./builtins");
const { isIP } = require("./builtins").net;
const { Batches } = require("./batches");
const { Breaker } = require("./breaker");
const { endpointAt, endpointWith, hostOf } = require("./http");
const { Timer, sleep } = require("./timer");

/** @typedef {import("./settings").Settings} Settings */

const PROBE_EVERY = 1000; // ms between probes of a node that has failed while others respond
const PROBE_PAUSE = 200; // ms between rounds of probes while the breaker is open
const RESOLVE_EVERY = 30e3; // ms between lookups of a name; after a failure it is PROBE_EVERY
const TIMED_OUT = "timed out";

class Node {
  /** @param {string} name @param {import("./http").Endpoint} endpoint */
  constructor(name, endpoint) {
    this.name = name;
    this.endpoint = endpoint;
    this.batches = new Batches(endpoint);
    /** @type {boolean | undefined} whether its last request has succeeded */
    this.up = undefined;
    this.probeAt = 0;
    this.nextTurn = 0; // it counts only while up is undefined
    this.probedAt = 0; // the start of its last probe in the background
    /** @type {Promise<void> | undefined} */
    this.probing = undefined;
    this.reported = false; // its failure is logged
  }

  failed() {
    this.up = false;
    this.probeAt = performance.now() + PROBE_EVERY;
  }
}

/** The nodes of one URL. */
class Host {
  /** @param {string} base @param {Settings} settings */
  constructor(base, settings) {
    this.base = base;
    this.url = new URL(base);
    this.settings = settings;
    this.throughFetch = [new Node(base, endpointWith(base, () => settings.fetch ?? fetch))];
    /** @type {Map<string, Node>} */
    this.byAddress = new Map();
    this.trouble = ""; // of the last lookup
    /** @type {Promise<void> | undefined} */
    this.resolving = undefined;
    this.resolvedAt = -Infinity;
    const ip = hostOf(this.url);
    if (isIP(ip)) {
      this.byAddress.set(ip, new Node(base, endpointAt(this.url, ip, settings.ca)));
      this.resolvedAt = Infinity;
    }
  }

  get nodes() {
    return this.settings.fetch ? this.throughFetch : [...this.byAddress.values()];
  }

  /** @param {number} maxAge ms */
  refresh(maxAge) {
    const stale = performance.now() - this.resolvedAt > (this.byAddress.size > 0 ? maxAge : PROBE_PAUSE);
    if (stale && !this.resolving && !this.settings.fetch) this.resolving = this.resolve().finally(() => (this.resolving = undefined));
  }

  async resolve() {
    try {
      const found = await dns.promises.lookup(this.url.hostname, { all: true });
      this.replace(found.map(({ address }) => address));
    } catch (error) { // the known addresses stay
      const { message } = /** @type {Error} */ (error);
      if (!this.trouble) this.settings.log.warn(`the name of ${this.base} cannot be resolved: ${message}`);
      this.trouble = `cannot connect: ${message}`;
    }
    this.resolvedAt = performance.now();
  }

  /** @param {string[]} ips */
  replace(ips) {
    for (const [ip, node] of this.byAddress) {
      if (ips.includes(ip)) continue;
      this.byAddress.delete(ip);
      node.endpoint.close();
    }
    const dualStack = ips.some((ip) => isIP(ip) === 4);
    for (const ip of ips.filter((ip) => !this.byAddress.has(ip))) {
      const node = new Node(`${this.base} at ${ip}`, endpointAt(this.url, ip, this.settings.ca));
      node.reported = dualStack && isIP(ip) === 6; // as with localhost, where a node often listens only on IPv4
      this.byAddress.set(ip, node);
    }
    this.trouble = "";
  }
}

class Nodes {
  /** @param {Settings} settings @param {() => unknown} recovered is called when a node has responded */
  constructor(settings, recovered) {
    this.hosts = settings.urls.map((base) => new Host(base, settings));
    this.turn = Math.floor(Math.random() * 65536);
    this.timeout = settings.timeout;
    this.log = settings.log;
    this.recovered = recovered;
    this.closed = false;
    this.breaker = new Breaker(settings.timeout, settings.log);
  }

  all() {
    return this.hosts.length === 1 ? this.hosts[0].nodes : this.hosts.flatMap((host) => host.nodes);
  }

  /**
   * Gives the nodes that a call has not tried, and waits for the first lookups of names if there is none.
   * Those that are up take turns at the first place. So do those without a request yet, but for one call at a time, since they may stall.
   * @param {Timer} timer @param {Node[]} [tried]
   */
  async inTurn(timer, tried = []) {
    this.refresh(RESOLVE_EVERY);
    const untried = () => this.all().filter((node) => !tried.includes(node));
    let nodes = untried();
    while (nodes.length === 0) {
      const lookups = this.hosts.flatMap((host) => (host.nodes.length === 0 && host.resolving) || []);
      if (lookups.length === 0 || timer.left <= 0) return [];
      await timer.wait(Promise.race(lookups), timer.timeout);
      nodes = untried();
    }
    if (nodes.length === 1) return nodes;
    const now = performance.now(), due = nodes.filter((node) => node.up ?? now >= node.nextTurn);
    const usable = due.length > 0 ? due : nodes;
    const gathering = usable.findIndex((node) => node.batches.gathering.size > 0); // a batch has one turn
    const at = gathering >= 0 ? gathering : this.turn++ % usable.length;
    const [first, ...others] = usable.slice(at).concat(usable.slice(0, at), nodes.filter((node) => !usable.includes(node)));
    first.nextTurn = now + this.timeout;
    return [first, ...others.sort((a, b) => Number(!a.up) - Number(!b.up))];
  }

  unresolved() {
    return this.hosts.filter((host) => host.nodes.length === 0).map((host) => `${host.base}: ${host.trouble || `resolving its name ${TIMED_OUT}`}`);
  }

  /** @param {number} maxAge ms */
  refresh(maxAge) {
    for (const host of this.hosts) host.refresh(maxAge);
  }

  /**
   * Records a response, and probes the nodes that have failed in the background, so that no call waits for them.
   * Healthy nodes get no such probe: an exit could interrupt its TLS handshake.
   * @param {Node} node
   */
  responded(node) {
    node.up = true;
    node.reported = false;
    this.breaker.nodeResponded();
    this.recovered();
    this.probeEach((other) => other.up === false && performance.now() >= other.probeAt);
  }

  /**
   * Finds out whether any node responds, before the breaker would open. One lost request must not decide other calls.
   * @param {Node} [awaited]
   */
  overdue(awaited) {
    this.refresh(PROBE_EVERY);
    // A load balancer may have given the last probe to a stalled node too.
    if (awaited && performance.now() - awaited.probedAt > this.timeout / 5) awaited.probing = undefined;
    this.probeEach((node) => node === awaited || performance.now() >= node.probeAt);
  }

  /** @param {string} cause */
  callFailed(cause) {
    const wasOpen = this.breaker.isOpen;
    this.breaker.callFailed(cause);
    if (this.breaker.isOpen && !wasOpen) this.awaitRecovery();
  }

  /** Probes in rounds. A connection attempt keeps the process alive, so there has to be a moment without one. */
  async awaitRecovery() {
    while (this.breaker.isOpen && !this.closed) {
      this.refresh(PROBE_EVERY);
      this.probeEach(() => true);
      await Promise.all(this.all().map((node) => node.probing));
      await sleep(PROBE_PAUSE, { ref: false });
    }
  }

  /** @param {(node: Node) => boolean} isDue */
  probeEach(isDue) {
    for (const node of this.all()) {
      if (!node.probing && isDue(node)) node.probing = this.probeInBackground(node).finally(() => (node.probing = undefined));
    }
  }

  /** @param {Node} node */
  async probeInBackground(node) {
    node.probedAt = performance.now();
    const timer = new Timer(this.timeout, true);
    const { trouble } = await this.probe(node, timer, timer.timeout);
    const tooSlow = timer.spent > timer.timeout / 4; // a call would only have waited so long for the last node
    if (trouble || (tooSlow && !node.up)) {
      node.failed();
      if (this.all().length > 1) this.report(node, trouble || TIMED_OUT);
      this.refresh(PROBE_EVERY);
    } else {
      node.up = true;
    }
    this.recovered();
  }

  /** Probes one node after another, for one timeout in all. A response closes the breaker. */
  async anyResponds() {
    const timer = new Timer(this.timeout);
    const nodes = await this.inTurn(timer);
    for (const [at, node] of nodes.entries()) {
      const { responded } = await this.probe(node, timer, timer.timeout * (at + 1) / nodes.length);
      if (responded) return true;
    }
    return false;
  }

  /**
   * Gives why the node is not ready, or "", and whether it has responded.
   * @param {Node} node @param {Timer} timer @param {number} until
   */
  async probe(node, timer, until) {
    const exchange = node.endpoint.send({ method: "GET", path: "/readyz", headers: {} }, timer.background);
    await timer.wait(exchange.ended, until);
    const { reply } = exchange;
    if (!reply) {
      const trouble = describe(exchange);
      exchange.close();
      return { trouble, responded: false };
    }
    const responded = reply.status === 200 || "status" in reply.body; // a node that is not ready still answers checks
    if (responded) this.breaker.nodeResponded();
    return { trouble: reply.status === 200 ? "" : `not ready, or not a node's HTTP port: status ${reply.status}`, responded };
  }

  /**
   * Logs the first failure. Failover would hide a wrong URL.
   * @param {Node} node @param {string} trouble
   */
  report(node, trouble) {
    if (!node.reported) this.log.warn(`${node.name} is skipped until it responds: ${trouble}`);
    node.reported = true;
  }

  close() {
    this.closed = true;
    for (const host of this.hosts) host.byAddress.forEach((node) => node.endpoint.close());
  }
}

/**
 * Says why an exchange has no reply.
 * @param {import("./http").Exchange} exchange
 */
function describe({ error, sent }) {
  if (error === undefined) return TIMED_OUT;
  return `${sent ? "no valid HTTP response (check the port, and whether it needs https)" : "cannot connect"}: ${error}`;
}

module.exports = { Node, Nodes, TIMED_OUT, describe };
