"use strict";
// How long a vendor's 429 asks callers to wait. The text comes from the vendor, so none of it throws. The Go client has the same rule.

const { wrongType } = require("./errors");

const DEFAULT_PAUSE = 1000; // ms, if no header is usable
const ABSURD_PAUSE = 366 * 24 * 3600e3; // ms; the shortest time that counts as a mistake, such as a Unix time in place of seconds
const NUMBER = /^\+?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i;
const HTTP_DATE = /^[A-Z][a-z]+,? .+ \d\d:\d\d:\d\d (GMT|\d{4})$/; // Date.parse alone would accept "-5"

/**
 * Returns the milliseconds in retry-after-ms, or else in Retry-After, as seconds or as a date.
 * @param {unknown} headers
 */
function retryAfter(headers, fallback = DEFAULT_PAUSE) {
  const get = getterOf(headers), text = (/** @type {string} */ name) => String([get(name)].flat()[0] ?? "").trim();
  const ms = delay(text("retry-after-ms"), 1) ?? delay(text("retry-after"), 1000);
  if (ms !== undefined) return ms;
  const now = date(text("date")); // the vendor's clock may differ from ours
  const left = date(text("retry-after")) - (Number.isNaN(now) ? Date.now() : now);
  return left > 0 && left < ABSURD_PAUSE ? left : fallback;
}

/**
 * Returns the milliseconds of the pause that a response calls for, or 0. A 503 without a time may come from a single failed server.
 * @param {Response} response
 */
function pauseAfter({ status, headers }) {
  if (status === 429) return retryAfter(headers);
  return status === 503 ? retryAfter(headers, 0) : 0;
}

/**
 * Returns a function that gives a header by its name in lower case.
 * @param {unknown} headers @returns {(name: string) => unknown}
 */
function getterOf(headers) {
  if (typeof headers === "object" && headers !== null) {
    const { get } = /** @type {{get?: unknown}} */ (headers), prototype = Object.getPrototypeOf(headers);
    if (typeof get === "function") return (name) => get.call(headers, name);
    const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null; // unlike the response itself
    if (isPlain) return (name) => Object.entries(headers).find(([other]) => other.toLowerCase() === name)?.[1];
  }
  throw wrongType("headers", "response.headers, as Headers or a plain object", headers);
}

/** @param {string} text @param {number} unit in ms */
function delay(text, unit) {
  const ms = NUMBER.test(text) ? Number(text) * unit : Infinity;
  return ms < ABSURD_PAUSE ? Number(ms.toFixed(6)) : undefined; // 2.007 * 1000 exceeds 2007
}

/**
 * Returns the time of an HTTP date, or NaN.
 * @param {string} text
 */
function date(text) {
  return HTTP_DATE.test(text) ? Date.parse(text.endsWith("GMT") ? text : `${text} GMT`) : NaN;
}

module.exports = { pauseAfter, retryAfter };
