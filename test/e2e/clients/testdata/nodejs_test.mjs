// What only the Node.js package has to get right. NODE is the URL of a node.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { Readable } from "node:stream";
import { test } from "node:test";
import { inspect } from "node:util";
import * as imported from "tokenring";
import { FakeClient } from "tokenring/testing";
import backlogs from "./node_modules/tokenring/lib/backlog.js";
import cores from "./node_modules/tokenring/lib/core.js";

const { Client, pacedFetch, rateLimit } = imported, urls = [process.env.NODE], logged = [];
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
    [{ client, limit: "5/minute" }, /name of a limit/], [{ client, counts: 401 }, /counts/],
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

/** Serves a handler behind some middleware while a function runs, which gets the URL. */
async function serving(options, handler, use) {
  const limit = rateLimit(options);
  const server = createServer((req, res) => limit(req, res, () => handler(req, res))).listen(0, "127.0.0.1");
  await once(server, "listening");
  try {
    return await use(`http://127.0.0.1:${server.address().port}`);
  } finally {
    server.close().closeAllConnections();
  }
}

test("trusting everybody", async () => {
  logged.length = 0;
  rateLimit({ client, trustedProxies: ["::/0"] });
  const app = createRequire(`${process.cwd()}/`)("express")();
  for (const setting of [1, "loopback", true]) {
    app.set("trust proxy", setting);
    const limit = rateLimit({ client: new FakeClient({ logger }) });
    await new Promise((next) => limit({ app, headers: {}, socket: { remoteAddress: "192.0.2.1" } }, { getHeader() {}, setHeader() {} }, next));
  }
  assert.deepEqual(logged.map((line) => /(\w+)"? (of Express )?trusts everybody/.exec(line)[1]), ["trustedProxies", "proxy"]);
});

test("counts", async () => {
  const limit = ["one", "tokens", "monthly", "window"], choose = () => ({ limit, key: "js-counts", cost: [1, 10, 5, 1] });
  for (const [counts, left] of [[() => false, [1, 1000, 1000, 20]], [() => undefined, [1, 990, 995, 19]]]) {
    await serving({ client, choose, counts }, (req, res) => res.end(), fetch);
    await client.close();
    assert.deepEqual((await client.check({ limit, key: "js-counts", cost: 0 })).results.map((part) => part.remaining), left);
  }
  assert.match(logged.join(), /counts function has failed/);
});

test("close releases the slot of a handler whose client has left", async () => {
  const fake = new FakeClient({ slots: { one: 1 } }), control = new AbortController();
  let left;
  await serving({ client: fake, limit: "one" }, (req, res) => {
    left = once(res, "close");
    control.abort();
  }, (url) => fetch(url, { signal: control.signal }).catch(() => left));
  const free = async () => (await fake.check({ limit: "one", key: "127.0.0.1", cost: 0 })).remaining;
  assert.equal(await free(), 0);
  await fake.close();
  assert.equal(await free(), 1);
});

test("a handler that sends a file after its client has left releases its slot", async () => {
  const fake = new FakeClient({ slots: { one: 1 } }), control = new AbortController();
  let piped;
  await serving({ client: fake, limit: "one" }, (req, res) => {
    piped = once(res, "close").then(() => Readable.from(["report"]).pipe(res));
    control.abort();
  }, (url) => fetch(url, { signal: control.signal }).catch(() => piped));
  assert.equal((await fake.check({ limit: "one", key: "127.0.0.1", cost: 0 })).remaining, 1);
});

test("the result of an unchecked request can be settled", async () => {
  const lenient = new Client({ urls, timeout: 60000, logger });
  const settle = async (req, res) => res.end(`${req.tokenring.key} ${await lenient.settle(req.tokenring, 340)}`);
  assert.equal(await serving({ client: lenient, limit: "apo" }, settle, async (url) => (await fetch(url)).text()), "127.0.0.1 null");
  assert.match(logged.join(), /340 tokens of apo were not counted/);
});

test("a fetch of the application, as an option or in place of the global one", async (t) => {
  const own = async (url) => new Response(JSON.stringify({ allowed: true, node: url }));
  const check = { limit: "a", key: "k" }, unresolvable = { urls: "http://limiter.invalid/prefix/", onFailure: "throw" };
  assert.equal((await new Client({ ...unresolvable, fetch: own }).check(check)).node, "http://limiter.invalid/prefix/v1/check");
  t.mock.method(global, "fetch", own);
  assert.equal((await new Client(unresolvable).check(check)).node, "http://limiter.invalid/prefix/v1/check");
});

test("a full queue does not fail open", async () => {
  let respond;
  const responded = new Promise((resolve) => (respond = resolve)), check = { limit: "a", key: "k" };
  const stalled = new Client({ urls, timeout: 3600e3, logger, fetch: () => responded.then(() => new Response('{"allowed":true}')) });
  const checks = Array.from({ length: 10000 }, () => stalled.check(check));
  const { allowed, degraded } = await stalled.check(check);
  respond();
  assert.deepEqual([allowed, degraded, (await Promise.all(checks)).some((result) => result.degraded)], [false, true, false]);
});

test("a process that ends without close sends its backlog", async () => {
  execFileSync(process.execPath, ["--input-type=module", "-e", `
    import { Client } from "tokenring";
    import cores from "./node_modules/tokenring/lib/core.js";
    import errors from "./node_modules/tokenring/lib/errors.js";
    const client = new Client({ urls: [process.env.NODE], timeout: 60000 });
    Object.assign(cores.coreOf(client).sender.nodes.breaker, { openUntil: Infinity, outage: new errors.Unavailable("down", false) });
    await client.charge({ limit: "tokens", key: "js-ended", cost: 7 });
  `]);
  assert.equal((await client.check({ limit: "tokens", key: "js-ended", cost: 0 })).used, 7);
});

test("the backlog keeps its order after a failure", async () => {
  const backlog = new backlogs.Backlog(logger), attempts = [];
  for (const name of ["charge", "refund"]) backlog.add(async () => attempts.push(name) > 1, name);
  await backlog.deliver({ isOpen: false });
  await backlog.deliver({ isOpen: false });
  assert.deepEqual(attempts, ["charge", "charge", "refund"]);
});

test("the fake client", async () => {
  const fake = new FakeClient({ limits: { login: 2 }, onFailure: "deny", logger }), check = { limit: ["api", "login"], key: "a" };
  const allowed = async (one) => (await fake.check(one)).allowed;
  assert.deepEqual([await allowed(check), await allowed(check), await allowed(check)], [true, true, false]);
  await fake.refund(check);
  fake.deny("api", "b", { retryAfterMs: 5000 });
  assert.deepEqual([await allowed(check), (await fake.check({ limit: "api", key: "b" })).retryAfterMs], [true, 5000]);
  fake.fail();
  assert.equal(await allowed({ limit: "api", key: "c" }), false);
  fake.reset();
  await fake.settle(await fake.check({ limit: "api", key: "b", cost: 100 }), 30);
  assert.deepEqual(fake.calls.map((call) => [call.operation, call.costs]), [["check", [100]], ["refund", [70]]]);
});

test("a wait of the fake client without tokens", async () => {
  const fake = new FakeClient({ limits: { vendor: 1 } }), both = { limit: ["api", "vendor"], key: "a" };
  await fake.wait(both);
  await assert.rejects(fake.wait({ ...both, timeout: 30e3 }), /waiting would not help/);
  assert.equal((await fake.check(both)).headers["Retry-After"], "60");
});

test("with a fetch of the application, close waits for work, but not for ever", async (t) => {
  const own = new Client({ urls, timeout: 60000, logger, fetch }), one = { limit: "one", key: "js-fetch" };
  const free = async () => (await client.check({ ...one, cost: 0 })).remaining;
  let now = performance.now();
  t.mock.method(performance, "now", () => now);
  await own.slot(one, async ({ lease }) => {
    const closed = own.close();
    await Promise.race([closed, new Promise((resolve) => setTimeout(resolve, 200))]);
    assert.deepEqual([await free(), await own.renew(lease)], [0, true]);
    now += 5001;
    await closed;
    assert.equal(await free(), 1);
  });
});

test("the durations of a pause", async () => {
  const fake = new FakeClient(), sent = async (time) => (await fake.pause({ limit: "api", key: "k", ...time }), fake.calls.at(-1));
  const date = "Sun, 06 Nov 1994 08:49:37 GMT";
  const odd = ["", "-1", "NaN", "2s", "2, 2", "1790000000", "9".repeat(5000), date, date.replace("06", "99"), date.replace("1994", "100000")];
  for (const [time, ms] of [
    [{ duration: 30 }, 30], [{ duration: 0.1 }, 1], [{ duration: 0 }, 0], [{ duration: Infinity }, 86400e3], [{ retryAfter: " 30 " }, 30e3],
    [{ retryAfter: "2.007" }, 2007], [{ headers: new Headers() }, 1000], [{ headers: { "Retry-After": "0" } }, 0],
    [{ headers: { "RETRY-AFTER": ["3", "4"] } }, 3000], [{ headers: new Headers({ "Retry-After": "3", "Retry-After-Ms": "2500" }) }, 2500],
    [{ headers: { "retry-after": "3", "retry-after-ms": "-1" } }, 3000], [{ headers: { date, "retry-after": "Sun Nov  6 08:49:44 1994" } }, 7000],
    ...odd.flatMap((text) => [[{ retryAfter: text }, 1000], [{ headers: { "retry-after": text, date: text } }, 1000]]),
  ]) {
    const { operation, costs, duration } = await sent(time);
    assert.deepEqual([operation, costs, duration], ["pause", [0], ms]);
  }
  const { duration } = await sent({ retryAfter: new Date(Date.now() + 3600e3).toUTCString() });
  assert.ok(duration > 3000e3 && duration <= 3600e3, `${duration}`);
  for (const wrong of [undefined, null, -1, NaN, "30"]) await assert.rejects(sent({ duration: wrong }), /duration: expected milliseconds/);
  for (const wrong of [undefined, null, 30]) await assert.rejects(sent({ retryAfter: wrong }), /retryAfter: expected .*duration/);
  for (const wrong of [undefined, null, "30", [], new Response()]) await assert.rejects(sent({ headers: wrong }), /headers: expected/);
  await assert.rejects(sent({ duration: 1, retryAfter: "1" }), /excludes/);
  await assert.rejects(sent({ duration: 1, cost: 1 }), /unknown field cost/);
});

test("a pause of the fake client", async () => {
  const fake = new FakeClient({ limits: { tokens: 10 }, logger }), both = { limit: ["requests", "tokens"], key: "a" };
  assert.equal((await fake.wait({ ...both, cost: [1, 7] })).results[1].remaining, 3);
  await fake.pause({ limit: "tokens", key: "a", duration: 3600e3 });
  assert.ok((await fake.pause({ limit: "tokens", key: "a", duration: 1 })).pausedForMs > 3000e3);
  await assert.rejects(fake.wait({ ...both, timeout: 60e3 }), /denied by limit "tokens"/);
  assert.ok((await fake.check({ ...both, key: "b" })).allowed);
  fake.fail();
  assert.ok((await fake.pause({ ...both, key: "b", duration: 3600e3 })).degraded);
  assert.ok(!(await fake.check({ ...both, key: "b" })).allowed);
  fake.reset();
  assert.ok((await fake.check(both)).allowed);
});

test("an aborted wait passes its turn on", async () => {
  const fake = new FakeClient(), controls = [new AbortController(), new AbortController()];
  const wait = (cost) => fake.wait({ limit: "api", key: "k", cost, signal: controls[cost - 1]?.signal });
  fake.deny("api", "k", { retryAfterMs: 3600e3 });
  const first = wait(1);
  await new Promise(setImmediate);
  const second = wait(2), third = wait(3);
  fake.reset();
  for (const [at, waiting] of [[1, second], [0, first]]) {
    controls[at].abort();
    await assert.rejects(waiting, { name: "AbortError" });
  }
  assert.deepEqual([(await third).allowed, fake.calls.map((call) => call.costs)], [true, [[3]]]);
});

test("a lone wait notices the end of a pause", async (t) => {
  const fake = new FakeClient(), one = { limit: "api", key: "k" }, now = performance.now.bind(performance);
  await fake.pause({ ...one, duration: 3600e3 });
  const lone = fake.wait({ ...one, signal: AbortSignal.timeout(60e3) });
  await new Promise(setImmediate);
  assert.equal(fake.calls.length, 2);
  fake.reset();
  t.mock.method(performance, "now", () => now() + 5000);
  assert.ok((await lone).allowed);
});

test("a wait peeks before its start", async () => {
  const reserved = { wait_ms: 251, can_pause: true }, paused = { paused_for_ms: 3600e3 };
  await Promise.all([
    [[reserved, paused, {}], [1, 0, 1]], [[reserved, {}], [1, 0]], [[reserved, { paused_for_ms: 1 }], [1, 0]],
    [[reserved, { ...paused, degraded: true }], [1, 0]], [[reserved, new imported.Unavailable("down", false)], [1, 0]],
    [[{ ...reserved, wait_ms: 250 }], [1]], [[{ wait_ms: 251 }], [1]], [[{ ...reserved, ...paused }], [1]], // the last is in shadow mode
  ].map(async ([responses, expected]) => {
    const waiter = new Client({ urls, logger }), costs = [];
    cores.coreOf(waiter).sender.send = async (call) => {
      costs.push(...call.costs);
      const response = responses.shift();
      if (response instanceof Error) throw response;
      return { decision: { allowed: true, ...response }, headers: {} };
    };
    await waiter.wait({ limit: "api", key: "k" });
    assert.deepEqual(costs, expected);
  }));
});

test("a long wait does not hold up the line once its pause has ended", async () => {
  const fake = new FakeClient(), one = { limit: "api", key: "k" }, signal = AbortSignal.timeout(60e3);
  await fake.pause({ ...one, duration: 3600e3 });
  const first = fake.wait({ ...one, signal });
  await new Promise(setImmediate);
  fake.reset();
  await Promise.all([first, fake.wait({ ...one, cost: 2, signal })]);
  assert.deepEqual(fake.calls.map((call) => call.costs), [[1], [2]]);
});

test("pacedFetch waits before each request, and pauses as the response says", async () => {
  for (const [status, headers, pauses] of [
    [200, { "retry-after": "9" }, []], [429, {}, [1000]], [429, { "retry-after-ms": "70" }, [70]], [429, { "retry-after": "0" }, []],
    [503, {}, []], [503, { "retry-after": "9" }, [9000]],
  ]) {
    const fake = new FakeClient();
    const paced = pacedFetch({ client: fake, limit: "api", choose: () => ({ cost: 5 }), fetch: async () => new Response("", { status, headers }) });
    await paced("data:,");
    const response = await paced(new Request("https://vendor.example:8443/a"));
    assert.deepEqual([response.status, response.tokenring.key, fake.calls[0].costs], [status, "vendor.example:8443", [5]]);
    assert.deepEqual(fake.calls.slice(1).map((call) => call.duration), pauses);
  }
});

test("pacedFetch sends nothing if its wait fails", async () => {
  const send = (options, init) => pacedFetch({ client, fetch: async () => "sent", ...options })("https://vendor.example", init);
  await assert.rejects(send({ limit: "missing" }), /unknown_limit/);
  await assert.rejects(send({ choose() {} }), /choose/);
  await assert.rejects(send({}, { signal: AbortSignal.abort() }), /abort/);
  assert.equal(await send({ limit: "missing", choose: () => imported.SKIP }), "sent");
});

const { withRateLimit } = imported, remoteAddress = () => "192.0.2.1", request = (init) => new Request("http://shop.example", init);

test("withRateLimit serves no request without a key or an address", async () => {
  assert.throws(() => withRateLimit({ client }, assert.fail), /remoteAddress/);
  assert.throws(() => withRateLimit({ client, choose() {}, trustedProxies: "10.0.0.1" }, assert.fail), /remoteAddress/);
  for (const options of [{ remoteAddress() {} }, { choose: () => ({ key: "" }) }, { choose: () => ({ limit: ["a", "b"], key: ["k", null] }) }]) {
    await assert.rejects(withRateLimit({ client, ...options }, assert.fail)(request()), /no key and no address/);
  }
});

test("withRateLimit refunds what does not count, and the quota of a request that a later check denies", async () => {
  const used = async () => (await client.check({ limit: "quota", key: "192.0.2.1", cost: 0 })).used ?? 0;
  const billed = (handler) => withRateLimit({ client, limit: "quota", remoteAddress, counts: (status) => status < 500 }, handler)(request());
  await assert.rejects(billed(() => Promise.reject(new Error("of the handler"))), /of the handler/);
  const later = withRateLimit({ client, choose: () => ({ limit: "twenty", key: "web", cost: 21 }) }, assert.fail);
  const denial = await billed((original) => later(new Request(original)));
  assert.deepEqual([denial.status, await used()], [429, 0]);
  assert.match(denial.headers.get("RateLimit"), /twenty.*quota/);
  const redirect = await billed(() => Response.redirect("http://shop.example/a"));
  assert.deepEqual([redirect.status, redirect.headers.has("RateLimit"), await used()], [302, true, 1]);
});

test("withRateLimit holds a slot until the body ends or the client leaves", async () => {
  const limited = withRateLimit({ client, limit: "one", remoteAddress }, () => new Response("text"));
  for (const end of [(response) => response.text(), (response) => response.body.cancel(), (_, visitor) => visitor.abort()]) {
    const visitor = new AbortController(), first = request({ signal: visitor.signal }), response = await limited(first);
    assert.deepEqual([response.status, (await limited(request())).status], [200, 429]);
    await end(response, visitor, first);
  }
  for (const method of ["HEAD", "HEAD"]) assert.equal((await limited(request({ method }))).status, 200);
});

test("the checks of one turn share a request and keep their headers, unless they are traced", async (t) => {
  const http = createRequire(`${process.cwd()}/`)("node:http"), send = http.request;
  for (const [added, requests] of [[{}, 2], [{ traceparent: "00" }, 3]]) {
    const { mock } = t.mock.method(http, "request", (options) => send({ ...options, headers: { ...options.headers, ...added } }));
    const own = new Client({ urls, timeout: 60000 }), check = (cost) => own.check({ limit: "twenty", key: `turn-${requests}-${cost}`, cost });
    const batches = () => mock.calls.filter((call) => call.arguments[0].path.startsWith("/v1/checks")).length;
    do await Promise.all([0, 0, 0].map(check));
    while (!added.traceparent && batches() < 2); // the first batch is empty, and proves the route
    mock.resetCalls();
    const results = await Promise.all([1, 2, 3].map(check));
    assert.deepEqual(results.map((result) => result.headers["X-RateLimit-Remaining"]), ["19", "18", "17"]);
    assert.equal(mock.calls.filter((call) => call.arguments[0].method === "POST").length, requests);
    mock.restore();
  }
  assert.equal((await client.check({ limit: "one", key: "js-lease" })).headers["X-RateLimit-Lease"], undefined);
});

test("a check that gives up leaves its batch: unsent it is left out, and sent it is undone", async () => {
  const { Batches } = createRequire(`${process.cwd()}/`)("./node_modules/tokenring/lib/batches.js");
  const carriers = [], undone = [];
  const batches = new Batches({
    send({ body }) {
      const carrier = { body, close: () => carrier.end() };
      carrier.ended = new Promise((resolve) => (carrier.end = resolve));
      carriers.push(carrier);
      return carrier;
    },
  });
  Object.assign(batches, { supported: true, proven: true, inFlight: 1 });
  const ifLate = (late) => undone.push(late.reply.body);
  const [first, second, third] = ["1", "2", "3"].map((body) => batches.send({ body, headers: {}, ifLate }, 1000));
  batches.flush();
  first.close();
  assert.deepEqual(carriers.map(({ body }) => body), ['{"checks":[1,2,3]}', '{"checks":[2,3]}']);
  carriers[1].sent = true;
  second.close();
  Object.assign(carriers[1], { reply: { status: 200, body: { results: [{ key: "2" }, { key: "3" }] } } }).end();
  await third.ended;
  assert.deepEqual([undone, third.reply.body], [[{ key: "2" }], { key: "3" }]);
});

test("checks end under fake timers that were installed before the import", () => {
  const script = `require("node:timers/promises").setImmediate = () => new Promise(() => {});
    const client = new (require("tokenring").Client)({ urls: process.env.NODE, timeout: 60000, onFailure: "throw" });
    const check = () => client.check({ limit: "large", key: "k" });
    check().then(() => Promise.all([check(), check(), check()])).then((results) => console.log(results.length));`;
  assert.equal(String(execFileSync(process.execPath, ["-e", script])), "3\n");
});
