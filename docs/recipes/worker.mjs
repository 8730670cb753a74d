// Sends prompts to a vendor that limits requests and tokens: node worker.mjs FILE...
//
// Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, RateLimited, Refused } from "tokenring";

const MAX_TOKENS = 1000; // of a response
const BACKOFF = [1, 2, 4, 8, 16, 32, 60, 0]; // seconds after each refusal; it ends, since a 429 can also mean that the credit has run out
const USAGE_PARTS = ["prompt_tokens", "completion_tokens", "input_tokens", "output_tokens", "cache_creation_input_tokens"]; // if there is no total

const limiter = new Client({ urls: ["http://127.0.0.1:8080"] }); // real workers list all nodes

/**
 * Returns the tokens that a response reports, or else the estimate.
 * @param {string} text @param {number} estimate @returns {number}
 */
function usage(text, estimate) {
  try {
    const counts = JSON.parse(text).usage;
    const used = counts.total_tokens || USAGE_PARTS.reduce((sum, part) => sum + (counts[part] ?? 0), 0);
    return Number.isInteger(used) && used > 0 ? used : estimate;
  } catch {
    return estimate;
  }
}

/**
 * Makes the daily limit optional.
 * @param {unknown} error
 */
function ignoreUndefined(error) {
  if (error instanceof Refused && error.code === "unknown_limit") return null;
  throw error;
}

/**
 * Polls, since other workers may return a part of their estimates before the day ends.
 * @param {number} estimate
 */
async function takeDaily(estimate) {
  for (let delay = 1000; ; delay = Math.min(2 * delay, 600000)) {
    const day = await limiter.check({ limit: "daily", key: "vendor", cost: estimate });
    if (day.allowed) return day;
    if (day.retryAfterMs === null) throw new RateLimited(day);
    console.error(`waiting for the daily limit, at most ${Math.round(day.retryAfterMs / 1000)} s`);
    await sleep(Math.min(delay, day.retryAfterMs));
  }
}

/** @param {string} prompt @returns {Promise<string>} */
async function complete(prompt) {
  const estimate = Math.floor(Buffer.byteLength(prompt) / 4) + MAX_TOKENS;
  const day = await takeDaily(estimate).catch(ignoreUndefined); // before the rates, or all workers would start at midnight together
  let used = 0;
  try {
    for (const backoff of BACKOFF) {
      const turn = await limiter.wait({ limit: ["requests", "tokens"], key: "vendor", cost: [1, estimate] });
      used = estimate; // a call whose response is lost may have used it all
      const request = { method: "POST", body: prompt, signal: AbortSignal.timeout(60000) };
      const response = await fetch(`https://vendor.example/complete?max_tokens=${MAX_TOKENS}`, request);
      const text = await response.text();
      if (response.ok) {
        used = usage(text, estimate);
        await limiter.settle(turn, used, { limit: "tokens" });
        return text;
      }
      used = 0;
      const namesTime = response.headers.get("Retry-After") || response.headers.get("Retry-After-Ms");
      const asksToWait = response.status === 429 || (response.status >= 500 && namesTime);
      if (!asksToWait) throw new Error(`the vendor responded with ${response.status}`);
      await limiter.pause({ limit: "tokens", key: "vendor", headers: response.headers });
      await limiter.pause({ limit: "tokens", key: "vendor", duration: 1000 * backoff }); // the longer pause applies
    }
    throw new Error(`the vendor refused ${BACKOFF.length} attempts`);
  } finally {
    if (day) await limiter.settle(day, used).catch(ignoreUndefined);
  }
}

/** @param {string} path */
async function work(path) {
  let line = 1;
  try {
    for (const prompt of (await readFile(path, "utf8")).split(/\r?\n/)) {
      if (prompt) console.log(await complete(prompt));
      line++;
    }
  } catch (error) {
    console.error(`${path}:${line}: stopped at this prompt: ${error}`);
    process.exitCode = 1;
  }
}

const paths = process.argv.slice(2);
if (paths.length === 0) {
  console.error("usage: node worker.mjs FILE...");
  process.exit(1);
}
Promise.all(paths.map(work)).then(() => limiter.close());
