"use strict";
// One HTTP request to one address, with node:http or with the application's fetch.

const { http, https } = require("./builtins");
const { isIP } = require("./builtins").net;

/** @typedef {{status: number, header: (name: string) => string | null, body: Record<string, unknown>}} Reply */
/** @typedef {{method: string, path: string, headers: Record<string, string>, body?: string}} Request */
/** @typedef {(url: string, init: RequestInit) => Promise<Response>} Fetch */
/**
 * A request that is under way.
 * @typedef {object} Exchange
 * @property {Promise<void>} ended resolves when there is a reply or an error
 * @property {Reply} [reply]
 * @property {string} [error]
 * @property {boolean} sent the node may have received the request
 * @property {boolean} [instrumented] a tracer or the application's fetch has handled the request, and may tie it to its caller
 * @property {() => void} close ends the request
 * @property {() => void} stopSending tells the node that the caller has given up. A response that is on its way can still be read
 */
/** @typedef {{send: (request: Request, background: boolean) => Exchange, close: () => void}} Endpoint */

const KEEP_ALIVE = 30e3; // ms; a node closes idle connections later
const MAX_RESPONSE = 1 << 20; // characters; far more than a node sends

/**
 * Returns the endpoint for one address of a URL's host.
 * @param {URL} url @param {string} ip @param {string | undefined} ca in PEM @returns {Endpoint}
 */
function endpointAt(url, ip, ca) {
  const secure = url.protocol === "https:";
  const library = secure ? https : http;
  const servername = isIP(hostOf(url)) ? "" : url.hostname;
  const agent = new library.Agent({ keepAlive: true, timeout: KEEP_ALIVE, ...(secure && { ca, servername }) });
  const prefix = url.pathname.replace(/\/+$/, "");
  return {
    close() {
      agent.maxFreeSockets = 0; // for the requests that are under way
      for (const socket of Object.values(agent.freeSockets).flat()) socket.destroy();
    },
    send({ method, path, headers, body }, background) {
      const options = { agent, host: ip, port: url.port, method, path: prefix + path, headers: { host: url.host, ...headers } };
      return exchangeOf(library.request(options), body, secure, background);
    },
  };
}

/** @param {import("node:http").ClientRequest} request @param {string | undefined} body @param {boolean} secure @param {boolean} background */
function exchangeOf(request, body, secure, background) {
  /** @type {Exchange} */
  const exchange = {
    sent: false,
    instrumented: request.hasHeader("traceparent"),
    close: () => request.destroy(),
    stopSending() {
      request.socket?.end();
      request.socket?.unref();
    },
    ended: new Promise((resolve) => {
      /** @param {Error} error */
      const fail = (error) => {
        exchange.error = exchange.error ?? error.message;
        resolve();
      };
      request.on("error", fail);
      request.on("response", (response) => {
        let text = "";
        response.setEncoding("utf8");
        response.on("error", fail);
        response.on("data", (chunk) => {
          text += chunk;
          if (text.length > MAX_RESPONSE) request.destroy(new Error("the response is too long"));
        });
        response.on("end", () => {
          exchange.reply = { status: response.statusCode, body: parse(text), header: (name) => response.headers[name.toLowerCase()] ?? null };
          resolve();
        });
      });
    }),
  };
  request.on("socket", (socket) => {
    if (background) socket.unref();
    if (request.reusedSocket) exchange.sent = true;
    else socket.once(secure ? "secureConnect" : "connect", () => (exchange.sent = true));
  });
  request.end(body);
  return exchange;
}

/**
 * Returns an endpoint that leaves connections and names to a function like fetch.
 * @param {string} base @param {() => Fetch} current @returns {Endpoint}
 */
function endpointWith(base, current) {
  return {
    close() {},
    send({ method, path, headers, body }) {
      const control = new AbortController();
      const abort = () => control.abort();
      async function run() {
        try {
          // With these values of redirect and window, fetch does not copy the request. The fetch of Next.js can cache even a POST.
          /** @type {RequestInit} */
          const init = { method, headers, body, signal: control.signal, redirect: "error", window: null, cache: "no-store" };
          const response = await current()(base + path, init);
          exchange.reply = { status: response.status, body: parse(await response.text()), header: (name) => response.headers.get(name) };
        } catch (error) {
          const cause = causeOf(error);
          exchange.error = String(cause.message);
          exchange.sent = !isUnsent(cause);
        }
      }
      /** @type {Exchange} */
      const exchange = { sent: true, instrumented: true, close: abort, stopSending: abort, ended: Promise.resolve().then(run) };
      return exchange;
    },
  };
}

/** @param {unknown} error of fetch */
function causeOf(error) {
  const cause = objectOf(objectOf(error).cause ?? error);
  return Array.isArray(cause.errors) ? objectOf(cause.errors[0]) : cause; // of a name with several addresses
}

/** @param {Record<string, unknown>} cause */
function isUnsent(cause) {
  if (cause.syscall === "connect" || cause.syscall === "getaddrinfo") return true;
  return /CERT|_SIGNATURE|WRONG_VERSION_NUMBER|CONNECT_TIMEOUT|unexpected redirect|bad port/.test(String(cause.code ?? cause.message));
}

/** @param {URL} url */
function hostOf(url) {
  return url.hostname.replace(/^\[|\]$/g, "");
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

module.exports = { endpointAt, endpointWith, hostOf, objectOf };
