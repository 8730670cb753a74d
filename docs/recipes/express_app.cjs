// Run this with: node express_app.cjs
const express = require("express");
const { Client, rateLimit } = require("tokenring");

const limit = ["per-second", "monthly"];
const customers = new Map([["secret-1", { name: "acme", plan: "pro", billingDay: 17 }]]); // look them up in your database

/** @param {import("express").Request} req */
function choose(req) {
  const customer = customers.get(req.get("X-Api-Key"));
  return customer ? { limit, key: customer.name, plan: customer.plan, anchorDay: customer.billingDay } : { limit };
}

const app = express();
app.use(rateLimit({ client: new Client({ urls: ["http://127.0.0.1:8080"] }), choose }));
app.get("/", (req, res) => res.send("Hello"));
app.listen(3000, "127.0.0.1");
