"use strict";
// The modules of Node.js. A bundle in ESM format has no require, and Node.js before 20.16 has no getBuiltinModule.

module.exports = {
  crypto: process.getBuiltinModule?.("node:crypto") ?? require("node:crypto"),
  dns: process.getBuiltinModule?.("node:dns") ?? require("node:dns"),
  fs: process.getBuiltinModule?.("node:fs") ?? require("node:fs"),
  http: process.getBuiltinModule?.("node:http") ?? require("node:http"),
  https: process.getBuiltinModule?.("node:https") ?? require("node:https"),
  net: process.getBuiltinModule?.("node:net") ?? require("node:net"),
  timers: process.getBuiltinModule?.("node:timers/promises") ?? require("node:timers/promises"),
};
