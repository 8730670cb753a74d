"use strict";
// Limits a handler that takes a Request and returns a Response, as in Hono and Next.js.

const { AsyncLocalStorage } = require("./builtins").asyncHooks;
const { RateLimited, expectFields, wrongType } = require("./errors");
const { Guard, OPTIONS, Refusal, SKIP, denialOf, hasQuota, refusals } = require("./guard");
const { unref } = require("./timer");

/** @typedef {import("../index").Result} Result */

const UNREAD = 5000; // ms for which a body that nobody has begun to read keeps its slot. Other middleware may have dropped the response

/** @type {import("node:async_hooks").AsyncLocalStorage<Request>} the request that a quota has counted. Middleware may pass on a copy */
const billed = new AsyncLocalStorage();

/**
 * @template {Request} Req
 * @template {unknown[]} Rest
 * @param {import("../index").HandlerOptions<Req, Rest>} options @param {import("../index").Handler<Req, Rest>} handler
 * @returns {(request: Req, ...rest: Rest) => Promise<Response>}
 */
function withRateLimit(options, handler) {
  expectFields("withRateLimit", options, [...OPTIONS, "remoteAddress"]);
  const guard = new Guard(options);
  const { limit, choose, denied, remoteAddress } = options;
  if (typeof handler !== "function") throw wrongType("withRateLimit", "a handler after the options", handler);
  const usesAddress = !choose || remoteAddress || options.trustedProxies || options.clientIpHeader;
  if (usesAddress && typeof remoteAddress !== "function") {
    throw new TypeError("remoteAddress: expected a function that returns the address of the connection, since a Request has none. " +
      "Without it, choose must return a key, and trustedProxies and clientIpHeader do not apply");
  }

  /** @param {Req} request @param {Rest} rest */
  function clientAddress(request, rest) {
    if (typeof request?.headers?.get !== "function") throw wrongType("withRateLimit", "a Request as the handler's first argument", request);
    const peer = remoteAddress?.(request, ...rest);
    if (!peer) return undefined;
    if (typeof peer !== "string") throw wrongType("remoteAddress", "an IP address as its result", peer);
    return guard.address(peer, request.headers.get(guard.proxies.header) ?? "");
  }

  /** @param {Req} request @param {Rest} rest */
  async function serve(request, rest) {
    try {
      return await handler(request, ...rest);
    } catch (error) {
      if (error instanceof RateLimited) return described(responseOf(denialOf(error.result)), error.result);
      throw error;
    }
  }

  return async (request, ...rest) => {
    const address = clientAddress(request, rest);
    const choice = /** @type {unknown} */ (choose ? await choose(request, address, ...rest) : { limit });
    if (choice === SKIP) return serve(request, rest);
    const original = billed.getStore() ?? request;
    const admission = await guard.admit(choice, address);
    if (admission instanceof Refusal) {
      refusals.set(original, { status: admission.status, time: performance.now() });
      return responseOf(admission);
    }
    const { call, result, hold } = admission;
    Object.assign(request, { tokenring: result });
    if (!result.allowed) {
      refusals.set(original, { status: 429, time: performance.now() });
      return described(denied ? await denied(request, ...rest) : responseOf(denialOf(result)), result);
    }
    try {
      const serving = hasQuota(result) ? billed.run(original, () => serve(request, rest)) : serve(request, rest);
      const response = described(await serving, result);
      await guard.refund(original, response.status, result);
      return hold.lease ? followBody(request, response, () => guard.core.returning(call, hold.release())) : response;
    } catch (error) {
      await Promise.all([hold.release(), guard.refund(original, 500, result)]);
      throw error;
    }
  };
}

/** @param {Refusal} refusal */
function responseOf({ body, status, headers }) {
  return new Response(body, { status, headers });
}

/**
 * Returns the response with the rate limit headers. Those of an inner check stay, and the lists among them grow.
 * @param {Response} response @param {Result} result
 */
function described(response, result) {
  if (typeof response?.headers?.append !== "function") throw wrongType("withRateLimit", "a Response from the handler and from denied", response);
  /** @param {Response} target */
  const addTo = (target) => {
    for (const [name, value] of Object.entries(result.headers)) {
      if (name.startsWith("RateLimit") || !target.headers.has(name)) target.headers.append(name, value);
    }
    return target;
  };
  try {
    return addTo(response.body ? response : withBody(response, null)); // a program may return one empty response many times
  } catch { // the headers from fetch and Response.redirect are immutable
    return addTo(withBody(response, response.body));
  }
}

/** @param {Response} response @param {ReadableStream | null} body */
function withBody({ status, statusText, headers }, body) {
  return new Response(body, { status, statusText, headers: new Headers(headers) });
}

/**
 * Returns a response that calls ended once, when its body is sent or has failed, or when the client has left.
 * @param {Request} request @param {Response} response @param {() => void} ended
 */
function followBody({ method, signal }, response, ended) {
  if (!response.body || method === "HEAD" || signal.aborted) {
    ended();
    return response;
  }
  const reader = response.body.getReader();
  let running = true;
  const finish = () => {
    if (running) ended();
    running = false;
  };
  const unread = setTimeout(finish, UNREAD);
  unref(unread);
  signal.addEventListener("abort", finish, { once: true });
  reader.closed.then(finish, finish);
  return withBody(response, new ReadableStream({
    async pull(controller) {
      clearTimeout(unread);
      const { done, value } = await reader.read();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: (reason) => reader.cancel(reason),
  }, { highWaterMark: 0 }));
}

module.exports = { withRateLimit };
