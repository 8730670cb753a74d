"use strict";
// A client for the tests of an application, which needs no node. testing.d.ts documents it.

const { Client } = require("./client");
const { Core, coreOf, cores } = require("./core");
const { Denials } = require("./denials");
const { Unavailable, expectFields } = require("./errors");
const { Sender } = require("./sender");
const { Settings } = require("./settings");

/** @typedef {import("./check").Call} Call */
/** @typedef {import("./check").Decision & {burst: number, remaining: number, retry_after_ms: number}} Part */

const URLS = ["http://127.0.0.1"]; // nothing is sent there
const PLENTY = 1e9; // tokens of a limit that the test has not named
const RETRY_AFTER = 60e3; // ms
const NEVER = -1; // the retry time that ends a wait. A plain check gets RETRY_AFTER, like the real limit that the test stands for

class FakeClient extends Client {
  /** @param {import("../testing").FakeOptions} [options] */
  constructor(options = {}) {
    expectFields("FakeClient", options, ["limits", "slots", "onFailure", "logger"]);
    super({ urls: URLS });
    const { limits = {}, slots = {}, ...rest } = options;
    cores.set(this, new Core(new FakeNode(new Settings({ urls: URLS, ...rest }), limits, slots)));
  }

  get calls() {
    return nodeOf(this).calls;
  }

  /** @param {string} limit @param {import("../index").Key} [key] @param {{retryAfterMs?: number}} [options] */
  deny(limit, key, options = {}) {
    const { retryAfterMs = RETRY_AFTER } = options;
    nodeOf(this).denied.set(key === undefined ? limit : bucketOf(limit, String(key)), retryAfterMs);
  }

  fail() {
    nodeOf(this).failing = true;
  }

  reset() {
    nodeOf(this).reset();
  }
}

/** @param {FakeClient} client */
function nodeOf(client) {
  return /** @type {FakeNode} */ (coreOf(client).sender);
}

/** @param {string} limit @param {string} key */
function bucketOf(limit, key) {
  return `${limit} ${key}`;
}

/** Responds in place of the nodes. */
class FakeNode extends Sender {
  /** @param {Settings} settings @param {Record<string, number>} limits @param {Record<string, number>} slots */
  constructor(settings, limits, slots) {
    super(settings);
    this.bursts = new Map(Object.entries({ ...limits, ...slots }));
    this.slots = new Set(Object.keys(slots));
    /** @type {import("../testing").RecordedCall[]} */
    this.calls = [];
    /** @type {Map<string, number>} retry times, by limit or by bucket */
    this.denied = new Map();
    /** @type {Map<string, number>} */
    this.used = new Map();
    /** @type {Map<string, string[]>} the buckets of each lease */
    this.leases = new Map();
    /** @type {Map<string, number>} the end of each pause, by bucket */
    this.paused = new Map();
    this.lastLease = 0;
    this.failing = false;
  }

  async reachable() {
    return !this.failing;
  }

  reset() {
    this.calls = [];
    this.failing = false;
    this.denials = new Denials();
    for (const map of [this.denied, this.used, this.leases, this.paused]) map.clear();
  }

  /** @param {Call} call */
  async send(call) {
    const { limits, keys, costs, plan, anchorDay } = call;
    this.calls.push({ operation: operationOf(call), limits, keys, costs, plan, anchorDay, ...(call.pauses() && { duration: call.mode.pause_ms }) });
    this.reach();
    if (call.mode.pause_ms) this.pause(call, performance.now() + call.mode.pause_ms);
    const parts = this.apply(call);
    const denial = parts.find((part) => part.retry_after_ms === NEVER) ?? parts.find((part) => !part.allowed);
    const decisive = denial ?? parts.reduce((a, b) => (b.remaining < a.remaining ? b : a));
    const lease = parts.find((part) => part.lease)?.lease;
    const pausedFor = Math.max(...parts.map((part) => part.paused_for_ms ?? 0)) || undefined;
    const decision = { ...decisive, lease, hold_ms: 60e3, can_pause: true, paused_for_ms: pausedFor, results: call.several ? parts : undefined };
    return { decision, headers: headersOf(decisive) };
  }

  /** @param {Call} call @param {number} end */
  pause(call, end) {
    const buckets = call.limits.map((limit, at) => bucketOf(limit, call.keys[at]));
    for (const bucket of buckets) this.paused.set(bucket, Math.max(this.paused.get(bucket) ?? 0, end));
  }

  /** @param {"PUT" | "DELETE"} method @param {string} lease */
  async lease(method, lease) {
    this.reach();
    const buckets = this.leases.get(lease);
    if (buckets && method === "DELETE") {
      this.leases.delete(lease);
      for (const bucket of buckets) this.add(bucket, -1);
    }
    return buckets !== undefined;
  }

  /**
   * Keeps nothing: only reset ends the outage, and it forgets all usage.
   * @param {() => Promise<boolean>} _send @param {string} loss
   */
  keep(_send, loss) {
    this.log.error(`${loss}: the test has called fail()`);
  }

  async bind() {
    return true; // its slots end with the process
  }

  reach() {
    if (this.failing) throw new Unavailable("the test has called fail()", false);
  }

  /** @param {Call} call */
  apply(call) {
    const waits = Boolean(call.mode.max_wait_ms);
    const parts = call.limits.map((limit, at) => this.verdict(limit, call.keys[at], call.refunds ? 0 : call.costs[at], waits));
    const applies = call.settles() || (call.changes() && parts.every((part) => part.allowed));
    const lease = `lease-${++this.lastLease}`;
    parts.forEach((part, at) => {
      const bucket = bucketOf(call.limits[at], call.keys[at]);
      const cost = applies ? call.costs[at] : 0;
      const used = this.add(bucket, call.refunds ? -cost : cost);
      if (cost > 0 && !call.settles() && this.slots.has(call.limits[at])) {
        part.lease = lease;
        this.leases.set(lease, [...(this.leases.get(lease) ?? []), bucket]);
      }
      if (part.allowed) part.remaining = Math.max(part.burst - used, 0);
    });
    return parts;
  }

  /** @param {string} bucket @param {number} tokens */
  add(bucket, tokens) {
    const used = Math.max((this.used.get(bucket) ?? 0) + tokens, 0);
    this.used.set(bucket, used);
    return used;
  }

  /** @param {string} limit @param {string} key @param {number} cost @param {boolean} waits @returns {Part} */
  verdict(limit, key, cost, waits) {
    const bucket = bucketOf(limit, key);
    const burst = this.bursts.get(limit) ?? PLENTY;
    const exhausted = (this.used.get(bucket) ?? 0) + cost > burst;
    const retry = cost === 0 ? undefined : this.denied.get(bucket) ?? this.denied.get(limit) ?? (exhausted ? RETRY_AFTER : undefined);
    const part = { allowed: retry === undefined, limit, key, burst, remaining: 0, retry_after_ms: retry ?? 0, node: "fake" };
    if (exhausted && waits && cost > 0) return { ...part, retry_after_ms: NEVER };
    const pausedFor = Math.ceil((this.paused.get(bucket) ?? 0) - performance.now());
    if (pausedFor <= 0) return part;
    const denial = cost > 0 && { allowed: false, retry_after_ms: Math.max(part.retry_after_ms, pausedFor) };
    return { ...part, ...denial, paused_for_ms: pausedFor };
  }
}

/** @param {Call} call */
function operationOf(call) {
  if (call.settles()) return call.refunds ? "refund" : "charge";
  if (call.pauses()) return "pause";
  return call.mode.dry_run ? "dryRun" : "check";
}

/** @param {Part} part @returns {Record<string, string>} */
function headersOf({ allowed, limit, burst, remaining, retry_after_ms: retry }) {
  return {
    "X-RateLimit-Limit": String(burst), "X-RateLimit-Remaining": String(remaining),
    "RateLimit-Policy": `"${limit}";q=${burst}`, RateLimit: `"${limit}";r=${remaining}`,
    ...(!allowed && { "Retry-After": String(Math.max(Math.ceil(retry / 1000), 1)) }),
  };
}

module.exports = { FakeClient };
