"use strict";
// The nodes of a client, their health, and one request with failover.

const { fits } = require("./check");
const { Refused, Unavailable, invalid } = require("./errors");

/** @typedef {{url: string, up: boolean, probeAt: number, reported: boolean}} Node up: it has responded, and has not failed since */
/** @typedef {{status: number, headers: Headers, text: string}} Reply */
/** @typedef {{trouble: string, lost: boolean}} Failure lost: the node may have applied the request */
/** @typedef {{body: Record<string, unknown>, headers: Headers}} Answer */

const PROBE_EVERY = 1000; // ms between probes of a node that has failed
const GRACE = 50; // ms to read a response that may have arrived while the event loop was blocked
const MAX_BODY = 64 << 10; // bytes that a node reads
const TIMED_OUT = "timed out";

class Nodes {
  /** @param {import("../index").ClientOptions} options @param {number} timeout @param {import("../index").Logger} logger */
  constructor({ urls, token, fetch: custom }, timeout, logger) {
    const listed = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(listed) || listed.length === 0) {
      throw new TypeError('urls: expected an array of at least one URL, such as ["http://127.0.0.1:8080"]');
    }
    /** @type {Node[]} */
    this.all = listed.map((url) => ({ url: baseOf(String(url).trim()), up: false, probeAt: 0, reported: false }));
    this.turn = Math.floor(Math.random() * listed.length);
    this.timeout = timeout;
    this.logger = logger;
    this.fetch = custom;
    this.outages = 0; // calls that have timed out on all nodes
    /** @type {Record<string, string>} */
    this.headers = { "content-type": "application/json" };
    if (token) {
      if (typeof token !== "string" || !/^[ -~]+$/.test(token.trim())) throw new TypeError("token: expected printable ASCII characters");
      this.headers.authorization = `Bearer ${token.trim()}`;
    }
  }

  /** Returns all nodes. Those that are up come first, and take turns. */
  inTurn() {
    const up = this.all.filter((node) => node.up);
    const first = up.length > 0 ? up : this.all;
    const at = this.turn++ % first.length;
    return first.slice(at).concat(first.slice(0, at), this.all.filter((node) => !first.includes(node)));
  }

  /** Probes the nodes that are down in the background, so that no call waits for them. */
  revive() {
    for (const node of this.all) {
      if (node.up || performance.now() < node.probeAt) continue;
      node.probeAt = Infinity;
      this.probe(node, this.timeout / 4).then((trouble) => {
        node.probeAt = performance.now() + PROBE_EVERY;
        if (trouble) this.report(node, trouble);
      });
    }
  }

  /**
   * Gives why the node is not ready, or "".
   * @param {Node} node @param {number} ms
   */
  async probe(node, ms) {
    const outcome = await this.exchange(`${node.url}/readyz`, "GET", {}, undefined, ms);
    if ("trouble" in outcome) return outcome.trouble;
    node.up = outcome.status === 200;
    return node.up ? "" : `not ready, or no HTTP port of a node: status ${outcome.status}`;
  }

  /**
   * Logs the first failure. Failover would hide a wrong URL.
   * @param {Node} node @param {string} trouble
   */
  report(node, trouble) {
    if (!node.reported) this.logger.warn(`tokenring: ${node.url} is left out until it responds: ${trouble}`);
    node.reported = true;
  }

  /**
   * @param {string} url @param {string} method @param {Record<string, string>} headers @param {string | undefined} body @param {number} ms
   * @returns {Promise<Reply | Failure>}
   */
  async exchange(url, method, headers, body, ms) {
    const control = new AbortController(), end = performance.now() + ms;
    let timer = setTimeout(() => {
      if (performance.now() > end + GRACE) timer = setTimeout(() => control.abort(), GRACE);
      else control.abort();
    }, ms);
    try {
      // With these values of redirect and window, fetch does not copy the request.
      const response = await (this.fetch ?? fetch)(url, { method, headers, body, signal: control.signal, redirect: "error", window: null });
      return { status: response.status, headers: response.headers, text: await response.text() };
    } catch (error) {
      return control.signal.aborted ? { trouble: TIMED_OUT, lost: true } : failureOf(error);
    } finally {
      clearTimeout(timer);
    }
  }
}

/** The requests of one call, which share one timeout. */
class Attempts {
  /** @param {Nodes} nodes */
  constructor(nodes) {
    this.nodes = nodes;
    this.left = nodes.inTurn();
    this.end = performance.now() + nodes.timeout;
    /** @type {string[]} */
    this.troubles = [];
    this.timedOut = this.secondChance = false;
    this.lost = 0; // requests that a node may have applied
  }

  exhausted() {
    return this.left.length === 0 || performance.now() >= this.end;
  }

  failure() {
    if (this.exhausted() && this.timedOut) this.nodes.outages++;
    return new Unavailable(this.troubles.join("; ") || TIMED_OUT, this.lost > 0);
  }

  patience() {
    const left = Math.max(this.end - performance.now(), 1);
    return this.left.length > 1 ? Math.min(left, this.nodes.timeout / 4) : left;
  }

  /**
   * Sends a request to the next node. It gives null if that node has failed, and then moves on.
   * @param {string} method @param {string} path @param {string} [json] @param {string} [prefer] @returns {Promise<Answer | null>}
   */
  async send(method, path, json, prefer) {
    if (json && !fits(json, MAX_BODY)) throw invalid(`the check has ${json.length} characters: expected at most ${MAX_BODY} bytes`);
    const { nodes } = this, node = this.left[0];
    // A probe cannot be in doubt, so it goes first to a node that may have stalled.
    const trouble = !node.up && this.left.length > 1 && (await nodes.probe(node, this.patience()));
    if (trouble) return this.fail({ trouble, lost: false });
    const outcome = await nodes.exchange(node.url + path, method, prefer ? { ...nodes.headers, prefer } : nodes.headers, json, this.patience());
    if ("trouble" in outcome) return this.fail(outcome);
    const { status } = outcome, body = parse(outcome.text), refusal = objectOf(body.error);
    if (status >= 400 && status < 500 && refusal.code && !(json && refusal.code === "not_found")) { // as from the admin port
      if (refusal.code !== "not_found") node.up = true;
      throw new Refused(String(refusal.code), String(refusal.message));
    }
    if ((status !== 200 && status !== 429) || !(json ? typeof body.allowed === "boolean" : "status" in body)) {
      const message = refusal.message ? `: ${String(refusal.message).slice(0, 200)}` : "";
      return this.fail({ trouble: `status ${status}, and no response of a node's HTTP port${message}`, lost: status < 300 || status >= 500 });
    }
    node.up = true;
    node.reported = false;
    nodes.revive();
    return { body, headers: outcome.headers };
  }

  /** @param {Failure} failure */
  fail({ trouble, lost }) {
    const [node] = this.left.splice(0, 1);
    node.up = false;
    node.probeAt = performance.now() + PROBE_EVERY;
    this.troubles.push(`${node.url}: ${trouble}`);
    this.lost += Number(lost);
    if (trouble === TIMED_OUT) this.timedOut = true;
    if (this.left.length > 0) {
      this.nodes.report(node, trouble);
    } else if (lost && !this.timedOut && !this.secondChance) { // a load balancer has other nodes
      this.left = [node];
      this.secondChance = true;
    }
    return null;
  }

  /**
   * Sends a request that is harmless to repeat, until a node responds.
   * @param {string} method @param {string} path @param {string} [json] @param {string} [prefer]
   */
  async repeat(method, path, json, prefer) {
    while (!this.exhausted()) {
      const answer = await this.send(method, path, json, prefer);
      if (answer) return answer;
    }
    throw this.failure();
  }
}

/** @param {string} text */
function baseOf(text) {
  const expected = "expected the HTTP port of a node, such as http://127.0.0.1:8080";
  // The message must not repeat a secret.
  if (/[@?]/.test(text)) throw new TypeError("urls: a URL has a user or a query: expected a token in the option token");
  let url;
  try {
    url = new URL(text);
  } catch {
    throw new TypeError(`urls: ${JSON.stringify(text)} is not valid: ${expected}`);
  }
  if (!/^https?:$/.test(url.protocol) || url.hash) throw new TypeError(`urls: ${JSON.stringify(text)} is not valid: ${expected}`);
  const base = url.origin + url.pathname.replace(/\/+$/, "");
  if (base.endsWith("/v1/check")) throw new TypeError(`urls: ${JSON.stringify(text)} has the path of the API: ${expected}`);
  return base;
}

/** @param {unknown} value @returns {Record<string, unknown>} */
function objectOf(value) {
  return typeof value === "object" && value !== null ? /** @type {Record<string, unknown>} */ (value) : {};
}

/** @param {string} text */
function parse(text) {
  try {
    return objectOf(JSON.parse(text));
  } catch {
    return {};
  }
}

/** @param {unknown} error of fetch @returns {Failure} */
function failureOf(error) {
  let cause = objectOf(objectOf(error).cause ?? error);
  if (Array.isArray(cause.errors)) cause = objectOf(cause.errors[0]); // a name with several addresses
  const unsent = cause.syscall === "connect" || cause.syscall === "getaddrinfo" ||
    /CERT|_SIGNATURE|WRONG_VERSION_NUMBER|CONNECT_TIMEOUT|unexpected redirect|bad port/.test(String(cause.code ?? cause.message));
  return { trouble: `${unsent ? "cannot connect" : "no response of a node's HTTP port, or one with TLS"}: ${cause.message}`, lost: !unsent };
}

module.exports = { Attempts, Nodes };
