// Run this with: node express_app.cjs
const express = require("express");
const { Client, rateLimit } = require("tokenring");

const customers = new Map([["pro-key", { name: "acme", plan: "pro", billingDay: 17 }]]); // by API key; look them up in your database

/** @param {import("express").Request} req */
function choose(req) {
  const customer = customers.get(req.get("X-Api-Key"));
  if (!customer) return { limit: "per-second" }; // by IP address, and without the quota, since there is nobody to bill
  return { limit: ["per-second", "monthly"], key: customer.name, plan: customer.plan, anchorDay: customer.billingDay };
}

const client = new Client({ urls: ["http://127.0.0.1:8080"], onFailure: "deny" }); // without a node, a request could not be billed
const app = express();
app.get("/health", (req, res) => res.send("OK")); // above the limit, so it is not checked
app.use(rateLimit({ client, choose, counts: (status) => status < 500 && status !== 429 })); // errors and denials are not billed
app.use((req, res, next) => (customers.has(req.get("X-Api-Key")) ? next() : res.status(401).send("Unknown API key")));
app.get("/hello", (req, res) => res.send("Hello"));
app.listen(3000, "127.0.0.1");
