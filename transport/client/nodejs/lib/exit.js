"use strict";
// Releases the slots of the work that ends with the process. A listener for "exit" cannot await, so it blocks while a thread sends them.

const { existsSync } = require("node:fs");
const { Worker } = require("node:worker_threads");

/** @typedef {import("./settings").Settings} Settings */
/** @typedef {Pick<Settings, "urls" | "timeout" | "headers" | "ca"> & {leases: string[], left: Int32Array}} Job left counts the unreleased */

const SCRIPT = typeof __dirname === "string" ? `${__dirname}/exit-worker.js` : "";
const STARTUP = 5000; // ms that the thread may need beyond the timeout

/** @type {Map<Set<string>, Settings>} by the leases that a client holds */
const clients = new Map();

/**
 * Releases the leases that are still in a set when the process exits, and returns whether it can. A thread cannot call the
 * application's fetch, and a bundle lacks the script.
 * @param {Settings} settings @param {Set<string>} held
 */
function releaseAtExit(settings, held) {
  if (settings.fetch || !existsSync(SCRIPT)) return false;
  if (clients.size === 0) process.on("exit", () => clients.forEach(release));
  for (const other of clients.keys()) if (other.size === 0) clients.delete(other);
  clients.set(held, settings);
  return true;
}

/** @param {Settings} settings @param {Set<string>} held */
function release({ urls, timeout, headers, ca, log }, held) {
  if (held.size === 0) return;
  const left = new Int32Array(new SharedArrayBuffer(4)).fill(-1);
  /** @type {Job} */
  const workerData = { urls, timeout, headers, ca, leases: [...held], left };
  const loss = "slots could not be released at the exit, so they stay taken until their leases expire";
  try {
    new Worker(SCRIPT, { workerData, execArgv: [], env: {} });
  } catch (error) { // as without the permission for threads
    return log.complain(loss, /** @type {Error} */ (error));
  }
  Atomics.wait(left, 0, -1, timeout + STARTUP);
  if (Atomics.load(left, 0) !== 0) log.error(loss);
}

module.exports = { releaseAtExit };
