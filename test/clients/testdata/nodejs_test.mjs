// What only the Node.js package has to get right. NODE is the URL of a node.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { test } from "node:test";
import { inspect } from "node:util";
import * as imported from "tokenring";

const { Client, rateLimit } = imported, urls = [process.env.NODE], logged = [];
const logger = { warn: (line) => logged.push(line), error: (line) => logged.push(line) };
const client = new Client({ urls, timeout: 60000, onFailure: "throw", logger });

test("import and require give the same objects", () => {
  const required = createRequire(`${process.cwd()}/`)("tokenring");
  for (const name of ["Client", "RateLimited", "Refused", "SKIP", "TokenringError", "Unavailable", "rateLimit"]) {
    assert.ok(required[name] && imported[name] === required[name], name);
  }
});

test("wrong settings", () => {
  for (const [options, named] of [
    [undefined, /urls/], [{ url: urls[0] }, /unknown field url/], [{ urls: [] }, /urls/], [{ urls: ["127.0.0.1:8080"] }, /http:/],
    [{ urls: ["localhost:8080"] }, /http:/], [{ urls: ["http://a/v1/check"] }, /path/], [{ urls: ["http://me:secret@a"] }, /^(?!.*secret).*token/],
    [{ urls, timeout: 1 }, /milliseconds/], [{ urls, onFailure: "open" }, /"deny"/], [{ urls, token: "a\nb" }, /token/],
  ]) assert.throws(() => new Client(options), named);
  for (const [options, named] of [
    [{}, /client/], [{ client, limits: ["a"] }, /unknown field limits/], [{ client, limit: 100 }, /limit/],
    [{ client, trustedProxies: "10.0.0.0/33" }, /trustedProxies/], [{ client, limit: "a", choose() {} }, /excludes/],
  ]) assert.throws(() => rateLimit(options), named);
});

test("wrong calls", async () => {
  for (const [fields, named] of [
    [{ key: undefined }, /key/], [{ key: "" }, /key/], [{ key: {} }, /key/], [{ key: NaN }, /key/], [{ key: "\ud800" }, /key/], [{ cost: NaN }, /cost/],
    [{ limit: undefined }, /limit/], [{ cost: -1 }, /refund/],
    [{ cost: null }, /cost/], [{ cost: "1" }, /cost/], [{ plan: 1 }, /plan/], [{ anchor_day: 17 }, /anchorDay/], [{ dryRun: "false" }, /dryRun/],
  ]) await assert.rejects(client.check({ limit: "twenty", key: "k", ...fields }), named);
});

test("spellings", async () => {
  const { results } = await client.check({ limit: "twenty, quota", key: [8, 9n], plan: null });
  assert.deepEqual(results.map((r) => [r.limit, r.key]), [["twenty", "8"], ["quota", "9"]]);
});

test("work that fails releases its slot, and a lost slot is logged", async () => {
  await assert.rejects(client.slot({ limit: "one", key: "js" }, () => Promise.reject(new Error("of the work"))), /of the work/);
  const leases = await client.slot({ limit: "one", key: "js" }, async ({ lease }) =>
    [await client.renew(lease), await client.release(lease), await client.release(lease), await client.renew(lease)]);
  assert.deepEqual(leases, [true, true, false, false]);
  assert.match(logged.join(), /a slot was lost/);
});

test("a signal ends a wait", async () => {
  await client.check({ limit: "rps", key: "js", cost: 5 });
  await assert.rejects(client.wait({ limit: "rps", key: "js", signal: AbortSignal.timeout(50) }), { name: /AbortError|TimeoutError/ });
  const control = new AbortController(), waiting = client.wait({ limit: "rps", key: "aborted", signal: control.signal });
  control.abort();
  await assert.rejects(waiting, { name: "AbortError" });
});

test("node:http, with a response of its own and an unknown proxy", async () => {
  const limit = rateLimit({ client, denied: (req, res) => res.writeHead(402).end() });
  const server = createServer((req, res) => limit(req, res, () => res.end())).listen(0, "127.0.0.1");
  await once(server, "listening");
  const statuses = [];
  for (let i = 0; i < 4; i++) {
    statuses.push((await fetch(`http://127.0.0.1:${server.address().port}`, { headers: { "X-Forwarded-For": `192.0.2.${i}` } })).status);
  }
  server.close().closeAllConnections();
  assert.deepEqual(statuses, [200, 200, 200, 402]);
  assert.equal(logged.filter((line) => line.includes("trustedProxies")).length, 1);
});

test("stacked middleware lists all limits", async () => {
  const outer = rateLimit({ client, limit: "window" }), inner = rateLimit({ client, limit: "locking" });
  const server = createServer((req, res) => outer(req, res, () => inner(req, res, () => res.end()))).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { headers } = await fetch(`http://127.0.0.1:${server.address().port}`);
  server.close().closeAllConnections();
  assert.match(headers.get("RateLimit"), /^"locking";r=19.*, "window";r=19/);
});

test("a denial is a 429 for Express, and its log has no key", async () => {
  const error = await client.slot({ limit: "twenty", key: "hush", cost: 21 }, () => {}).catch((denial) => denial);
  assert.deepEqual([error.status, error.headers["X-RateLimit-Limit"], error.result.key], [429, "20", "hush"]);
  assert.doesNotMatch(inspect(error), /hush/);
});
