"use strict";
/* global globalThis */
// The options of a client, and its log.

const { X509Certificate } = require("./builtins").crypto;
const { readFileSync } = require("./builtins").fs;
const { Refused, duration, expectFields } = require("./errors");

const LOG_EVERY = 10e3; // ms between equal complaints
const builtInFetch = globalThis.fetch;

class Settings {
  /** @param {import("../index").ClientOptions} options */
  constructor(options) {
    expectFields("Client", options, ["urls", "token", "timeout", "onFailure", "logger", "fetch"]);
    const { urls, token, timeout = 1000, onFailure = "allow", logger = console } = options;
    if (duration("timeout", timeout) < 10 || timeout > 3600e3) throw new TypeError(`timeout: is ${timeout}: expected 10 to 3600000 milliseconds`);
    if (!["allow", "deny", "throw"].includes(onFailure)) throw new TypeError(`onFailure: is ${onFailure}: expected "allow", "deny" or "throw"`);
    if (typeof logger?.warn !== "function" || typeof logger.error !== "function") throw new TypeError("logger: expected the methods warn and error");
    if (options.fetch !== undefined && typeof options.fetch !== "function") throw new TypeError("fetch: expected a function");
    const listed = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(listed) || listed.length === 0) {
      throw new TypeError('urls: expected an array of at least one URL, such as ["http://127.0.0.1:8080"]');
    }
    /** @type {string[]} without a slash at the end */
    this.urls = listed.map((url) => baseOf(String(url).trim()));
    this.timeout = timeout;
    this.onFailure = onFailure;
    this.log = new Log(logger);
    this.ownFetch = options.fetch;
    this.ca = !options.fetch && this.urls.some((url) => url.startsWith("https:")) ? readCA() : undefined;
    /** @type {Record<string, string>} */
    this.headers = { "content-type": "application/json" };
    if (token) {
      if (typeof token !== "string" || !/^[ -~]+$/.test(token.trim())) throw new TypeError("token: expected printable ASCII characters");
      this.headers.authorization = `Bearer ${token.trim()}`;
    }
  }

  /** The function that sends requests in place of node:http: the option, or a replacement of the global fetch, as in tests. */
  get fetch() {
    return this.ownFetch ?? (globalThis.fetch === builtInFetch || this.ca ? undefined : globalThis.fetch);
  }

  /**
   * Whether the client itself calls this URL. A gateway may serve the nodes and other APIs under one name.
   * @param {string} url
   */
  isNodeURL(url) {
    return this.urls.some((base) => url.startsWith(base) && /^\/(readyz|v1\/checks?|v1\/leases\/.*)$/.test(url.slice(base.length)));
  }
}

class Log {
  /** @param {import("../index").Logger} logger */
  constructor(logger) {
    this.logger = logger;
    /** @type {Map<string, number>} */
    this.logged = new Map();
  }

  /** @param {string} message */
  warn(message) {
    this.logger.warn(`tokenring: ${message}`);
  }

  /** @param {string} message */
  error(message) {
    this.logger.error(`tokenring: ${message}`);
  }

  /**
   * Logs an error that the caller does not see. An outage would give thousands per second.
   * @param {string} what @param {Error} error
   */
  complain(what, error) {
    const kind = what + (error instanceof Refused ? error.code : "");
    const now = performance.now();
    if (now < (this.logged.get(kind) ?? -Infinity) + LOG_EVERY) return;
    this.logged.set(kind, now);
    this.error(`${what}: ${error.message}`);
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

/** Returns the CA that TOKENRING_CA names, or nothing for those of the system. */
function readCA() {
  const path = process.env.TOKENRING_CA;
  if (!path) return undefined;
  let problem = "there is no certificate in it";
  try {
    const pem = readFileSync(path, "utf8");
    // Node.js itself would ignore a damaged certificate, and then fail each handshake.
    if (pem.includes("-----BEGIN CERTIFICATE-----") && new X509Certificate(pem)) return pem;
  } catch (error) {
    problem = /** @type {Error} */ (error).message;
  }
  throw new TypeError(`TOKENRING_CA: ${path}: ${problem}: expected a file with a CA certificate in PEM`);
}

module.exports = { Log, Settings };
