import { AdminApi, ClientApi, Configuration, KeyOverride, ResponseError } from "./client";

const client = new ClientApi(new Configuration({ basePath: process.env.CLIENT_URL }));
const admin = new AdminApi(new Configuration({ basePath: process.env.ADMIN_URL }));

async function main() {
  const decision = await client.check({ check: { limit: "api", key: "ann" } });
  console.log("remaining", decision.remaining);
  try {
    await client.check({ check: { limit: "api", key: "ann", cost: 2 } });
  } catch (error) {
    console.log("denied", (error as ResponseError).response.status);
  }
  const batch = await client.checkBatch({ batch: { checks: [{ limits: ["daily"], key: "ann" }] } });
  console.log("batch", batch.results[0].remaining);
  const limit = await admin.putLimit({ name: "new", limitSpec: { rate: "3/h" } });
  console.log("limit", limit.burst);
  const override = await admin.patchOverride({ name: "api", key: "bob", overridePatch: { rate: "7/h" } });
  console.log("override", (override as KeyOverride).burst);
  const state = await admin.resetKey({ limit: "api", key: "ann" });
  console.log("reset", state.remaining);
  console.log("reset all", (await admin.resetKey({ limit: "daily", all: true })).count);
  console.log("most denied", (await admin.getTop({ limit: "api" })).keys[0].denied);
  console.log("busiest", (await admin.getTop({ limit: "api", by: "checks" })).keys[0].checks);
  console.log("cluster", (await admin.getOverview()).cluster);
}

main();
