"use strict";
// The errors of the package, and the checks of options.

class TokenringError extends Error {
  /** @param {string} message */
  constructor(message) {
    super(message);
    this.name = this.constructor.name;
  }
}

class Refused extends TokenringError {
  /** @param {string} code @param {string} detail */
  constructor(code, detail) {
    super(`${code}: ${detail}`);
    this.code = code;
  }
}

class Unavailable extends TokenringError {
  /** @param {string} message @param {boolean} inDoubt */
  constructor(message, inDoubt) {
    super(message);
    this.name = "Unavailable"; // also of the kinds that the package tells apart
    this.inDoubt = inDoubt;
  }
}

class RateLimited extends TokenringError {
  /** @param {import("../index").Result} result */
  constructor(result) {
    super(`denied by limit "${result.limit}": ` + (result.retryAfterMs === null ? "waiting would not help" : `retry in ${result.retryAfterMs} ms`));
    this.result = result;
    Object.defineProperty(this, "result", { enumerable: false }); // keeps a secret key out of logs
    // Express responds with these to an error that no handler has caught.
    this.status = 429;
    this.headers = result.headers;
  }
}

// A minifier renames classes, and errors take their name from their class.
for (const [value, kind] of Object.entries({ RateLimited, Refused, TokenringError })) Object.defineProperty(kind, "name", { value });

/** @param {string} message */
function invalid(message) {
  return new Refused("invalid_argument", message);
}

/** @param {string} name @param {string} expected @param {unknown} value */
function wrongType(name, expected, value) {
  const got = value === null || typeof value === "number" ? String(value) : Array.isArray(value) ? "an array" : typeof value;
  return new TypeError(`${name}: expected ${expected}, not ${got}`);
}

/**
 * Throws unless all fields are known. A misspelt `plan` would silently give a customer the free rate.
 * @param {string} name @param {unknown} options @param {readonly string[]} known
 */
function expectFields(name, options, known) {
  if (typeof options !== "object" || options === null || Array.isArray(options)) {
    throw wrongType(name, `an object with ${known.join(", ")}`, options);
  }
  for (const field in options) {
    if (!known.includes(field)) throw new TypeError(`${name}: unknown field ${field}: expected ${known.join(", ")}`);
  }
}

/** @param {string} name @param {unknown} value */
function duration(name, value) {
  if (typeof value !== "number" || !(value >= 0)) throw wrongType(name, "milliseconds, 0 or more", value);
  return value;
}

module.exports = { RateLimited, Refused, TokenringError, Unavailable, duration, expectFields, invalid, wrongType };
