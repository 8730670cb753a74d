// Prints the microseconds of a check, as the median of some rounds.
import { Client } from "tokenring";

const [url, rounds] = process.argv.slice(3), calls = 200;
const limiter = new Client({ urls: [url], timeout: 60000, onFailure: "throw" });

async function main() {
  const took = [];
  for (let round = 0; round < Number(rounds); round++) {
    const begin = performance.now();
    for (let i = 0; i < calls; i++) if (!(await limiter.check({ limit: "large", key: "user:1" })).allowed) throw new Error("denied");
    took.push(((performance.now() - begin) / calls) * 1000);
  }
  console.log(took.sort((a, b) => a - b)[took.length >> 1]);
}
main();
