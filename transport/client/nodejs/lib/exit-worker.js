"use strict";
// The thread that exit.js starts.

const { workerData } = require("node:worker_threads");
const { Sender } = require("./sender");
const { Settings } = require("./settings");

/** @param {import("./exit").Job} job */
async function run({ urls, timeout, headers, ca, leases, left }) {
  const sender = new Sender(Object.assign(new Settings({ urls, timeout }), { headers, ca }));
  const outcomes = await Promise.allSettled(leases.map((lease) => sender.lease("DELETE", lease)));
  Atomics.store(left, 0, outcomes.filter(({ status }) => status === "rejected").length);
  Atomics.notify(left, 0);
}

if (workerData) run(/** @type {import("./exit").Job} */ (workerData));
