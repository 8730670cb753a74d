"use strict";
// The modules of Node.js. A bundle in ESM format has no require. Elsewhere require comes first, since tracers and mocks hook into it.

/** @template T @param {string} name @param {() => T} required names the module as a literal, for bundlers @returns {T} */
function load(name, required) {
  try {
    return required();
  } catch {
    return /** @type {T} */ (process.getBuiltinModule(name));
  }
}

module.exports = {
  asyncHooks: load("node:async_hooks", () => require("node:async_hooks")),
  crypto: load("node:crypto", () => require("node:crypto")),
  dns: load("node:dns", () => require("node:dns")),
  fs: load("node:fs", () => require("node:fs")),
  http: load("node:http", () => require("node:http")),
  https: load("node:https", () => require("node:https")),
  net: load("node:net", () => require("node:net")),
  timers: load("node:timers/promises", () => require("node:timers/promises")),
};
