// The driver of libraries_current_test.go for ioredis and node-redis.
const readline = require("node:readline");

const [library, host, port, mode] = process.argv.slice(2);
const standalone = mode === "standalone";
const password = process.env.TOKEN;
const log = (error) => console.error(error.message);

function ioredis() {
  const Redis = require("ioredis");
  const options = mode === "reloading" ? { slotsRefreshInterval: 1000 } : {};
  const client = standalone ? new Redis({ host, port, password }) : new Redis.Cluster([{ host, port }], options);
  client.on("error", log);
  const callOwner = ([name, key, ...args]) => {
    const command = new Redis.Command(name, [key, ...args]);
    command.getKeys = () => [key];
    return client.sendCommand(command);
  };
  const run = async (batch, commands) => {
    commands.forEach((words) => batch.call(...words));
    const results = await batch.exec();
    return results.map(([error, reply]) => error?.message ?? reply);
  };
  return {
    call: mode === "reloading" ? callOwner : (words) => client.call(...words),
    pipeline: (commands) => run(client.pipeline(), commands),
    transaction: (commands) => run(client.multi(), commands),
  };
}

async function nodeRedis() {
  const redis = require("redis");
  const url = `redis://${host}:${port}`;
  const client = standalone ? redis.createClient({ url, password }) : redis.createCluster({ rootNodes: [{ url }] });
  client.on("error", log);
  await client.connect();
  const call = (words) => (standalone ? client.sendCommand(words) : client.sendCommand(words[1], false, words));
  return {
    call,
    pipeline: (commands) => Promise.all(commands.map(call)), // it sends the commands of one tick together
    transaction: (commands) => commands.reduce((multi, words) => multi.addCommand(words), client.multi()).exec(),
  };
}

async function send(client, how, commands) {
  if (how !== "call") return client[how](commands);
  const replies = [];
  for (const words of commands) replies.push(await client.call(words));
  return replies;
}

async function main() {
  const client = await { ioredis, nodeRedis }[library]();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [how, ...commands] = line.split(",");
    try {
      const replies = await send(client, how, commands.map((command) => command.split(" ")));
      console.log(JSON.stringify(replies));
    } catch (error) {
      console.log("error", error.message);
    }
  }
}

main();
