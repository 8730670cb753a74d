"use strict";
// Middleware for Express, Connect and node:http.

const { Proxies } = require("./address");
const { Call, degradedResult, keyFor } = require("./check");
const { coreOf } = require("./core");
const { Refused, TokenringError, duration, expectFields, wrongType } = require("./errors");
const { followHandler } = require("./handler");
const { noteTakes } = require("./settlements");
const { LONGEST_WAIT, sleep } = require("./timer");

/** @typedef {import("../index").HttpRequest} Req */
/** @typedef {import("../index").HttpResponse} Res */
/** @typedef {import("../index").Result} Result */

const SKIP = Symbol.for("tokenring.skip");
const CHOICE_FIELDS = ["limit", "key", "cost", "plan", "anchorDay", "dryRun", "maxWait"];
const LIMIT_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;

/** @type {WeakMap<Res, {status: number, time: number}>} the refusals of requests, so that the earlier checks refund their quotas */
const refusals = new WeakMap();

/**
 * @template {Req} In
 * @template {Res} Out
 * @param {import("../index").RateLimitOptions<In, Out>} options @returns {import("../index").Middleware<In, Out>}
 */
function rateLimit(options) {
  validate(options);
  const { limit, choose, counts, denied } = options;
  const core = coreOf(options.client);
  const clientAddress = addressFinder(options, core.log);

  /**
   * Responds to a request whose check has failed, or returns true if it may pass.
   * @param {In} req @param {Out} res @param {Call | undefined} call @param {TokenringError} error
   */
  function unchecked(req, res, call, error) {
    if (error instanceof Refused && error.code === "invalid_argument") { // which a client may have provoked
      core.log.complain("requests get a 400, since their check is not valid", error);
      return refuse(res, 400, error.code, error.message.slice(error.code.length + 2));
    }
    const passes = call && core.onFailure === "allow";
    core.log.complain(`rate limit check failed, so requests ${passes ? "pass without a limit" : "get a 503"}`, error);
    if (!passes) return refuse(res, 503, "unavailable", "the rate limit could not be checked");
    const decision = call.undecided(true);
    const result = degradedResult(decision);
    noteTakes(call, decision, result, "refused");
    describe(req, res, result);
    return true;
  }

  /** @param {number | undefined} status */
  function isCounted(status) {
    if (!counts || !status) return true;
    try {
      const counted = /** @type {unknown} */ (counts(status));
      // A function that returns nothing would turn the limit off.
      if (typeof counted !== "boolean") throw wrongType("counts", "true or false as its result", counted);
      return counted;
    } catch (error) { // in res.end, where it would replace the response
      const cause = error instanceof Error ? error : new Error(String(error));
      core.log.complain("the counts function has failed, so the request counts and is not refunded", cause);
      return true;
    }
  }

  /**
   * Refunds what does not count.
   * @param {Out} res @param {number | undefined} status @param {Result} result
   */
  async function refund(res, status, result) {
    const refusal = refusals.get(res);
    // A program may send a refusal in its own form. With any other status, such as a redirect, it may have served the request.
    const isRefused = refusal && status && [refusal.status, 402, 403, 503].includes(status);
    if (!isCounted(status)) await core.track(core.settlements.refundTakes(result));
    else if (isRefused) await core.track(core.settlements.refundQuotas(result, refusal.time));
  }

  /**
   * Gives whether the next handler runs.
   * @param {In} req @param {Out} res @param {(error?: unknown) => void} next
   */
  async function admit(req, res, next) {
    const address = clientAddress(req);
    const choice = /** @type {unknown} */ (choose ? await choose(req, address) : { limit });
    if (choice === SKIP) return true;
    let call, outcome;
    try {
      call = callOf(choice, address);
      outcome = await core.check(call, true);
    } catch (error) {
      if (error instanceof TokenringError) return unchecked(req, res, call, error);
      throw error;
    }
    return proceed(req, res, next, call, outcome);
  }

  /**
   * @param {In} req @param {Out} res @param {(error?: unknown) => void} next
   * @param {Call} call @param {import("./core").Outcome} outcome
   */
  async function proceed(req, res, next, call, { decision, result }) {
    const hold = core.leases.hold(call, decision);
    if (decision.wait_ms && !call.mode.dry_run) await sleep(decision.wait_ms);
    const left = decision.lease && (res.destroyed || req.socket.destroyed);
    if (left || res.headersSent) { // the latter as after a timeout of other middleware
      hold.release();
      return false;
    }
    describe(req, res, result);
    if (result.allowed) {
      const ended = (/** @type {number | undefined} */ status) => {
        core.returning(call, Promise.all([hold.release(), refund(res, status, result)]));
      };
      const hasQuota = [result, ...result.results].some((part) => part.period);
      if (decision.lease || counts || hasQuota) followHandler(req, res, ended, hold.lapse);
      return true;
    }
    if (denied) {
      refusals.set(res, { status: 429, time: performance.now() });
      await denied(req, res, (error) => {
        const passes = !error || error === "route" || error === "router"; // a soft limit serves the request
        if (passes) refusals.delete(res);
        next(error);
      });
      return false;
    }
    const retry = result.retryAfterMs === null ? "" : `: try again in ${Math.max(Math.ceil(result.retryAfterMs / 1000), 1)} s`;
    return refuse(res, 429, "rate_limited", `too many requests${retry}`);
  }

  // next() with anything false, "route" or "router" would let the request pass.
  return (req, res, next) => void admit(req, res, next).then(
    (passes) => passes && next(), (error) => next(error instanceof Error ? error : new Error(`choose or denied has thrown ${String(error)}`)));
}

/**
 * Throws for wrong options, so at startup.
 * @param {import("../index").RateLimitOptions<never, never>} options
 */
function validate(options) {
  expectFields("rateLimit", options, ["client", "limit", "choose", "counts", "trustedProxies", "clientIpHeader", "denied"]);
  const { limit, choose, counts, denied } = options;
  for (const [name, value] of Object.entries({ choose, counts, denied })) {
    if (value !== undefined && typeof value !== "function") throw wrongType(name, "a function", value);
  }
  if (counts?.constructor.name === "AsyncFunction") throw new TypeError("counts: expected a function that is not async");
  if (limit !== undefined && choose) throw new TypeError("limit excludes choose: expected the limit in what choose returns");
  const wrong = callOf({ limit }, "key").limits.find((name) => !LIMIT_NAME.test(name));
  if (wrong !== undefined) {
    throw new TypeError(`limit: ${JSON.stringify(wrong)} is not the name of a limit: expected one such as "api", ` +
      "whose rate is defined on the nodes, in the limits file or with `tokenring limits set`");
  }
}

/**
 * Returns the function that finds the address of a request's client, and warns of settings that make it wrong.
 * @param {import("../index").RateLimitOptions<never, never>} options @param {import("./settings").Log} log
 */
function addressFinder({ trustedProxies = [], clientIpHeader = "X-Forwarded-For" }, log) {
  const proxies = new Proxies(trustedProxies, clientIpHeader);
  const forgeable = "trusts everybody, so a client can choose its own address: name only your proxies";
  if (proxies.networks.some((network) => network.prefix === 0)) log.warn(`trustedProxies ${forgeable}`);
  let advised = false;
  /** @param {string} advice */
  const advise = (advice) => {
    advised = true;
    log.warn(advice);
  };
  return (/** @type {Req} */ req) => {
    const { socket } = req;
    const forwarded = String(req.headers[proxies.header] ?? "");
    // A client that resets its connection has no address either, and must not pass for a proxy on a Unix socket.
    const peer = socket.remoteAddress ?? (socket.destroyed || socket.localAddress ? "unknown" : "");
    if (proxies.networks.length > 0) return proxies.key(peer, forwarded);
    if (!advised && trustsEverybody(req)) {
      advise(`the setting "trust proxy" of Express ${forgeable}`);
    } else if (!advised && forwarded && (req.ip || peer) === peer) {
      advise(`a request from ${peer} has the header ${proxies.header}, which is ignored: ` +
        "if that is your proxy, name it in trustedProxies, or all its clients share one bucket");
    }
    return proxies.key(req.ip || peer, "");
  };
}

/**
 * Whether Express believes a stranger who is far down the list of proxies.
 * @param {Req} req
 */
function trustsEverybody(req) {
  const trusts = /** @type {{app?: {get?: (name: string) => unknown}}} */ (req).app?.get?.("trust proxy fn");
  return typeof trusts === "function" && Boolean(trusts("203.0.113.1", 100));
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
 * @param {Res} res @param {number} status @param {string} code @param {string} message
 */
function refuse(res, status, code, message) {
  res.statusCode = status;
  res.setHeader("Content-Type", "application/json");
  res.setHeader("Cache-Control", "no-store");
  refusals.set(res, { status, time: performance.now() });
  res.end(`${JSON.stringify({ error: { code, message } })}\n`);
  return false;
}

module.exports = { SKIP, rateLimit };
