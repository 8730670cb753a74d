const redis = require("redis");

const url = `redis://${process.argv[2]}:${process.argv[3]}`;
const throttle = (key) => ["CL.THROTTLE", `node-${key}`, "15", "30", "60"];

(async () => {
  const plain = redis.createClient({ url });
  const cluster = redis.createCluster({ rootNodes: [{ url }] });
  await plain.connect();
  await cluster.connect();
  console.log(String(await plain.sendCommand(throttle("plain"))));
  console.log(String(await plain.multi().addCommand(throttle("multi")).exec()));
  for (let i = 0; i < 10; i++) {
    console.log(String(await cluster.sendCommand(`node-${i}`, false, throttle(i))));
  }
  await plain.quit();
  await cluster.disconnect();
})();
