"use strict";
// Middleware for Express, Connect and node:http.

const { expectFields } = require("./errors");
const { FORGEABLE, Guard, OPTIONS, Refusal, SKIP, denialOf, hasQuota, refusals } = require("./guard");
const { followHandler } = require("./handler");

/** @typedef {import("../index").HttpRequest} Req */
/** @typedef {import("../index").HttpResponse} Res */

/**
 * @template {Req} In
 * @template {Res} Out
 * @param {import("../index").RateLimitOptions<In, Out>} options @returns {import("../index").Middleware<In, Out>}
 */
function rateLimit(options) {
  expectFields("rateLimit", options, OPTIONS);
  const guard = new Guard(options);
  const { limit, choose, counts, denied } = options;

  /**
   * Gives whether the next handler runs.
   * @param {In} req @param {Out} res @param {(error?: unknown) => void} next
   */
  async function admit(req, res, next) {
    const address = clientAddress(guard, req);
    const choice = /** @type {unknown} */ (choose ? await choose(req, address) : { limit });
    if (choice === SKIP) return true;
    const admission = await guard.admit(choice, address);
    if (admission instanceof Refusal) return refuse(res, admission);
    const { call, result, hold } = admission;
    const left = hold.lease && (res.destroyed || req.socket.destroyed);
    if (left || res.headersSent) { // the latter as after a timeout of other middleware
      hold.release();
      return false;
    }
    describe(req, res, result);
    if (result.allowed) {
      const ended = (/** @type {number | undefined} */ status) => {
        guard.core.returning(call, Promise.all([hold.release(), guard.refund(res, status, result)]));
      };
      if (hold.lease || counts || hasQuota(result)) followHandler(req, res, ended, hold.lapse);
      return true;
    }
    if (!denied) return refuse(res, denialOf(result));
    refusals.set(res, { status: 429, time: performance.now() });
    await denied(req, res, (error) => {
      const passes = !error || error === "route" || error === "router"; // a soft limit serves the request
      if (passes) refusals.delete(res);
      next(error);
    });
    return false;
  }

  // next() with anything false, "route" or "router" would let the request pass.
  return (req, res, next) => void admit(req, res, next).then(
    (passes) => passes && next(), (error) => next(error instanceof Error ? error : new Error(`choose or denied has thrown ${String(error)}`)));
}

/**
 * Without trustedProxies, it follows the setting "trust proxy" of Express.
 * @param {Guard} guard @param {Req} req
 */
function clientAddress(guard, req) {
  const { socket } = req;
  const forwarded = String(req.headers[guard.proxies.header] ?? "");
  // A client that resets its connection has no address either, and must not pass for a proxy on a Unix socket.
  const peer = socket.remoteAddress ?? (socket.destroyed || socket.localAddress ? "unknown" : "");
  if (guard.proxies.networks.length > 0) return guard.address(peer, forwarded);
  if (!guard.advised && trustsEverybody(req)) guard.advise(`the setting "trust proxy" of Express ${FORGEABLE}`);
  const client = req.ip || peer;
  return guard.address(client, client === peer ? forwarded : "");
}

/**
 * Whether Express believes a stranger who is far down the list of proxies.
 * @param {Req} req
 */
function trustsEverybody(req) {
  const trusts = /** @type {{app?: {get?: (name: string) => unknown}}} */ (req).app?.get?.("trust proxy fn");
  return typeof trusts === "function" && Boolean(trusts("203.0.113.1", 100));
}

/** @param {Req} req @param {Res} res @param {import("../index").Result} result */
function describe(req, res, result) {
  req.tokenring = result;
  for (const name in result.headers) {
    const earlier = name.startsWith("RateLimit") && res.getHeader(name); // each of several middlewares adds its limits to these lists
    res.setHeader(name, earlier ? `${result.headers[name]}, ${earlier}` : result.headers[name]);
  }
}

/** @param {Res} res @param {Refusal} refusal */
function refuse(res, { status, headers, body }) {
  res.statusCode = status;
  for (const [name, value] of Object.entries(headers)) res.setHeader(name, value);
  refusals.set(res, { status, time: performance.now() });
  res.end(body);
  return false;
}

module.exports = { rateLimit };
