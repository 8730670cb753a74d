// Sends prompts to a vendor that limits requests and tokens: node worker.mjs FILE...
//
// Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
import { readFile } from "node:fs/promises";
import { Client } from "tokenring";

const MAX_TOKENS = 100; // of a response
const ATTEMPTS = 5; // a 429 can also mean that the account has run out of credit

const limiter = new Client({ urls: ["http://127.0.0.1:8080"] }); // real workers list all nodes

/**
 * @param {string} prompt
 * @returns {Promise<string>}
 */
async function complete(prompt) {
  const tokens = Math.floor(Buffer.byteLength(prompt) / 4) + MAX_TOKENS; // must not be below the vendor's count
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    await limiter.wait({ limit: ["requests", "tokens"], key: "vendor", cost: [1, tokens] });
    const request = { method: "POST", body: prompt, signal: AbortSignal.timeout(60000) };
    const response = await fetch(`https://vendor.example/complete?max_tokens=${MAX_TOKENS}`, request);
    const text = await response.text();
    if (response.ok) return text;
    const asksToWait = response.status === 429 || (response.status === 503 && response.headers.has("Retry-After"));
    if (!asksToWait) throw new Error(`the vendor responded with ${response.status}`);
    await limiter.pause({ limit: "tokens", key: "vendor", headers: response.headers });
  }
  throw new Error(`the vendor refused ${ATTEMPTS} attempts`);
}

/** @param {string} path */
async function work(path) {
  for (const prompt of (await readFile(path, "utf8")).split(/\r?\n/).filter(Boolean)) {
    console.log(await complete(prompt));
  }
}

const paths = process.argv.slice(2);
if (paths.length === 0) {
  console.error("usage: node worker.mjs FILE...");
  process.exit(1);
}
Promise.all(paths.map(work)).then(() => limiter.close()); // a worker's error ends the process
