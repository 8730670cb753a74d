// Runs the commands of the conformance suite.
import dns from "node:dns";
import { createInterface } from "node:readline";
import { Client, RateLimited, Refused, Unavailable } from "tokenring";
import address from "./node_modules/tokenring/lib/address.js";

const clients = new Map(), results = new Map(), slots = new Map();

const { lookup } = dns.promises;
dns.promises.lookup = async (host, options) => (host === "nodes.test" ? [1, 2, 3].map((i) => ({ address: `127.0.0.${i}` })) : lookup(host, options));

function start(c) {
  if (c.op === "new") {
    clients.set(c.client, new Client({ urls: c.urls, token: c.token, timeout: c.timeout_ms, onFailure: c.policy.replace("raise", "throw") }));
    return undefined;
  }
  if (c.op === "address") return { key: new address.Proxies(c.proxies, c.header).key(c.peer, c.forwarded ?? "") };
  const client = clients.get(c.client), sent = c.check ?? {};
  if (c.op === "release") return client.release(results.get(c.of).lease);
  if (c.op === "exit") return void setImmediate(process.exit);
  if (c.op === "kill") return void setImmediate(() => process.kill(process.pid, "SIGKILL"));
  if (c.op === "close") return client.close();
  if (c.busy_ms) setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, c.busy_ms));
  const fields = {
    limit: sent.limits ?? sent.limit, key: sent.keys ?? sent.key, cost: sent.costs ?? sent.cost, plan: sent.plan, anchorDay: sent.anchor_day,
    dryRun: sent.dry_run, timeout: sent.max_wait_ms,
  };
  const check = JSON.parse(JSON.stringify(fields)); // without those that are undefined
  if (c.op === "enter") {
    return new Promise((entered, failed) => {
      const ended = client.slot(check, (result) => new Promise((leave) => {
        slots.set(c.id, () => (leave(), ended));
        entered(result);
      })).catch(failed);
    });
  }
  if (c.op === "leave") return slots.get(c.of)();
  if (c.op === "settle") return client.settle(results.get(c.of), c.used ?? 0, { limit: sent.limit });
  if (c.op === "pause") return client.pause({ ...check, duration: c.pause_ms });
  if (c.cancel_ms) check.signal = AbortSignal.timeout(c.cancel_ms);
  return client[c.op](check);
}

const describe = (r) => ({
  ...r, retry_after_ms: r.retryAfterMs === null ? -1 : r.retryAfterMs, paused_for_ms: r.pausedForMs, results: r.results?.map(describe),
});

createInterface({ input: process.stdin }).on("line", async (line) => {
  const c = JSON.parse(line);
  let reply;
  try {
    results.set(c.id, await start(c));
    reply = describe(results.get(c.id) ?? {});
  } catch (error) {
    if (error instanceof RateLimited) reply = { ...describe(error.result), failure: "limited" };
    else if (error instanceof Unavailable) reply = { failure: error.inDoubt ? "in doubt" : "unavailable" };
    else if (["AbortError", "TimeoutError"].includes(error.name)) reply = { failure: "cancelled" };
    else reply = { failure: error instanceof Refused ? error.code : String(error.stack) };
  }
  console.log(JSON.stringify({ ...reply, id: c.id }));
});
