"use strict";
// Middleware for Express, Connect and node:http.

const { Proxies } = require("./address");
const { Call, keyFor, resultOf } = require("./check");
const { coreOf, sleep } = require("./client");
const { LONGEST_WAIT } = require("./core");
const { Refused, TokenringError, duration, expectFields, wrongType } = require("./errors");

/** @typedef {import("../index").HttpRequest} Req */
/** @typedef {import("../index").HttpResponse} Res */

const SKIP = Symbol.for("tokenring.skip");
const MAX_PENDING = 2000; // checks of one middleware; further requests get a 503
const CHOICE_FIELDS = ["limit", "key", "cost", "plan", "anchorDay", "dryRun", "maxWait"];

/**
 * @template {Req} In
 * @template {Res} Out
 * @param {import("../index").RateLimitOptions<In, Out>} options @returns {import("../index").Middleware<In, Out>}
 */
function rateLimit(options) {
  expectFields("rateLimit", options, ["client", "limit", "choose", "trustedProxies", "clientIpHeader", "denied"]);
  const { limit, choose, denied } = options, core = coreOf(options.client);
  for (const [name, value] of Object.entries({ choose, denied })) {
    if (value !== undefined && typeof value !== "function") throw wrongType(name, "a function", value);
  }
  if (limit !== undefined && choose) throw new TypeError("limit excludes choose: expected the limit in what choose returns");
  callOf({ limit }, "key"); // throws now for a wrong type
  const proxies = new Proxies(options.trustedProxies ?? [], options.clientIpHeader ?? "X-Forwarded-For");
  let pending = 0, advised = proxies.networks.length > 0;

  /** @param {In} req */
  function clientAddress(req) {
    const { socket } = req, forwarded = String(req.headers[proxies.header] ?? "");
    // A client that resets its connection has no address either, and must not pass for a proxy on a Unix socket.
    const peer = socket.remoteAddress ?? (socket.destroyed || socket.localAddress ? "unknown" : "");
    if (proxies.networks.length > 0) return proxies.key(peer, forwarded);
    if (forwarded && !advised && (req.ip || peer) === peer) {
      advised = true;
      core.logger.warn(`tokenring: a request from ${peer} has the header ${proxies.header}, which is ignored: ` +
        "if that is your proxy, name it in trustedProxies, or all its clients count as one");
    }
    return proxies.key(req.ip || peer, "");
  }

  /**
   * Responds to a request whose check has failed, or returns true if it may pass.
   * @param {In} req @param {Out} res @param {TokenringError} error
   */
  function unchecked(req, res, error) {
    if (error instanceof Refused && error.code === "invalid_argument") { // which a client may have provoked
      core.complain("requests get a 400, since their check is not valid", error);
      return refuse(res, 400, error.code, error.message.slice(error.code.length + 2));
    }
    const passes = core.onFailure === "allow";
    core.complain(`rate limit check failed, so requests ${passes ? "pass without a limit" : "get a 503"}`, error);
    if (!passes) return refuse(res, 503, "unavailable", "the rate limit could not be checked");
    describe(req, res, resultOf({ allowed: true, degraded: true }, { "X-RateLimit-Degraded": "true" }));
    return true;
  }

  /**
   * Gives whether the next handler runs.
   * @param {In} req @param {Out} res @param {(error?: unknown) => void} next
   */
  async function admit(req, res, next) {
    const address = clientAddress(req), choice = /** @type {unknown} */ (choose ? await choose(req, address) : { limit });
    if (choice === SKIP) return true;
    if (pending >= MAX_PENDING) {
      core.complain("requests get a 503", new TokenringError(`${MAX_PENDING} checks are pending`));
      return refuse(res, 503, "unavailable", "too many requests are waiting for their check", { "Retry-After": "1" });
    }
    let outcome;
    pending++;
    try {
      outcome = await core.decide(callOf(choice, address), true);
    } catch (error) {
      if (error instanceof TokenringError) return unchecked(req, res, error);
      throw error;
    } finally {
      pending--;
    }
    const { call, decision, result } = outcome;
    if (decision.lease && !untilClosed(req, res, core.hold(decision))) return false;
    if (decision.wait_ms && !call.mode.dry_run) await sleep(decision.wait_ms);
    if (res.headersSent) return false; // as after a timeout of other middleware
    describe(req, res, result);
    if (result.allowed) return true;
    if (denied) {
      await denied(req, res, next);
      return false;
    }
    const retry = result.retryAfterMs === null ? "" : `: try again in ${Math.max(Math.ceil(result.retryAfterMs / 1000), 1)} s`;
    return refuse(res, 429, "rate_limited", `too many requests${retry}`);
  }

  // next() with anything false, "route" or "router" would let the request pass.
  return (req, res, next) => void admit(req, res, next).then(
    (passes) => passes && next(), (error) => next(error instanceof Error ? error : new Error(`choose or denied has thrown ${String(error)}`)));
}

/** @param {unknown} returned by choose @param {string} address */
function callOf(returned, address) {
  if (typeof returned !== "object" || returned === null) throw wrongType("choose", "a check or SKIP as its result", returned);
  expectFields("choose", returned, CHOICE_FIELDS);
  const choice = /** @type {import("../index").Choice} */ (returned);
  /**
   * A client must not get past the limit with a key that is missing or too long.
   * @param {import("../index").Key | null | undefined} chosen
   */
  const keyOf = (chosen) => (typeof chosen === "string" ? keyFor(chosen || address) : chosen ?? keyFor(address));
  const { limit = "default", key, maxWait = 0 } = choice, waitMs = Math.floor(Math.min(duration("maxWait", maxWait), LONGEST_WAIT));
  const keys = Array.isArray(key) ? key.map(keyOf) : keyOf(/** @type {import("../index").Key | null | undefined} */ (key));
  return new Call({ ...choice, limit, key: keys }, waitMs > 0 ? { max_wait_ms: waitMs } : {});
}

/**
 * Calls release when the response has ended or the client has left, and returns false if that has happened already.
 * @param {Req} req @param {Res} res @param {() => Promise<void>} release
 */
function untilClosed({ socket }, res, release) {
  const closed = () => {
    socket.off("close", closed);
    release();
  };
  if (res.destroyed || socket.destroyed) {
    release();
    return false;
  }
  res.once("close", closed);
  socket.once("close", closed); // a pipelined response that waits for its turn does not notice
  return true;
}

/** @param {Req} req @param {Res} res @param {import("../index").Result} result */
function describe(req, res, result) {
  req.tokenring = result;
  for (const name in result.headers) {
    const earlier = name.startsWith("RateLimit") && res.getHeader(name); // each of several middlewares adds its limits to these lists
    res.setHeader(name, earlier ? `${result.headers[name]}, ${earlier}` : result.headers[name]);
  }
}

/**
 * Responds in the form in which nodes send errors.
 * @param {Res} res @param {number} status @param {string} code @param {string} message @param {Record<string, string>} [more]
 */
function refuse(res, status, code, message, more) {
  res.statusCode = status;
  for (const [name, value] of Object.entries({ "Content-Type": "application/json", "Cache-Control": "no-store", ...more })) res.setHeader(name, value);
  res.end(`${JSON.stringify({ error: { code, message } })}\n`);
  return false;
}

module.exports = { SKIP, rateLimit };
