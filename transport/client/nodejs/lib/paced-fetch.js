"use strict";
/* global globalThis */
// A fetch for a vendor's SDK. It is below the SDK's retries, so each attempt waits.

const { coreOf } = require("./core");
const { expectFields, wrongType } = require("./errors");
const { SKIP } = require("./guard");
const { pauseCall } = require("./pauses");
const { pauseAfter } = require("./retry-after");
const { Waiter } = require("./wait");

/** @param {import("../index").PacedFetchOptions} options @returns {import("../index").PacedFetch} */
function pacedFetch(options) {
  expectFields("pacedFetch", options, ["client", "limit", "key", "choose", "timeout", "fetch"]);
  const core = coreOf(options.client);
  const { choose, timeout, fetch = globalThis.fetch } = options;
  if (choose !== undefined && typeof choose !== "function") throw wrongType("choose", "a function", choose);
  if (typeof fetch !== "function") throw wrongType("fetch", "a function", fetch);

  return async (input, init) => {
    const request = typeof input === "object" && "url" in input ? input : undefined;
    const url = new URL(request?.url ?? String(input));
    // SDKs test their fetch with a data URL. If this function replaces the global fetch, it also gets the client's own requests.
    const isForVendor = url.host !== "" && !core.sender.settings.isNodeURL(url.href);
    if (!isForVendor) return fetch(input, init);
    const choice = /** @type {unknown} */ (choose ? await choose(url, init ?? {}) : {});
    if (choice === SKIP) return fetch(input, init);
    expectFields("choose", choice, ["limit", "key", "cost", "plan"]);
    const { limit = options.limit ?? "default", key = options.key ?? url.host, cost, plan } = /** @type {import("../index").Pace} */ (choice);
    const { decision, result } = await new Waiter(core, { limit, key, cost, plan, timeout, signal: init?.signal ?? request?.signal }).wait();
    const response = await fetch(input, init);
    const duration = pauseAfter(response);
    const mayPause = decision.can_pause || !decision.node; // only a node knows whether a limit has max_pause
    if (duration > 0 && mayPause) {
      const pausing = core.track(core.pause(pauseCall({ limit, key, plan, duration })));
      await pausing.catch((error) => core.log.complain("the key was not paused after a 429 or 503", error));
    }
    return Object.assign(response, { tokenring: result });
  };
}

module.exports = { pacedFetch };
