// Prints the microseconds of a bare request with fetch and of a check, as medians of alternating rounds.
import { Client } from "tokenring";

const [url, rounds] = process.argv.slice(3), calls = 200, body = { limit: "large", key: "user:1" };
const limiter = new Client({ urls: [url], timeout: 60000, onFailure: "throw" });
const bare = async () =>
  (await fetch(`${url}/v1/check`, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) })).json();
const times = new Map([[bare, []], [() => limiter.check(body), []]]);

async function main() {
  for (let round = 0; round < Number(rounds); round++) {
    for (const [call, took] of times) {
      const begin = performance.now();
      for (let i = 0; i < calls; i++) if (!(await call()).allowed) throw new Error("denied");
      took.push(((performance.now() - begin) / calls) * 1000);
    }
  }
  console.log([...times.values()].map((took) => took.sort((a, b) => a - b)[took.length >> 1]).join(" "));
}
main();
