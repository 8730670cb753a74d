"use strict";
// An Express service. The headers of a request choose its check.
const { existsSync } = require("node:fs");
const express = require("express");
const { Client, SKIP, rateLimit } = require("tokenring");

async function choose(req) {
  if (req.path === "/health") return SKIP;
  if (req.path === "/forgotten") return undefined;
  return { limit: req.get("X-Limit"), key: req.get("X-Api-Key"), plan: req.get("X-Plan"), maxWait: 1000 * (req.get("X-Wait") ?? 0) };
}

const client = new Client({ urls: process.env.NODE, timeout: 1000 * process.env.TIMEOUT, onFailure: process.env.POLICY.replace("raise", "throw") });
const app = express();
app.use(rateLimit({ client, choose, trustedProxies: ["127.0.0.9"] }));
app.get("/stream", (req, res) => {
  const timer = setInterval(() => (existsSync("end") ? res.end() : res.write("chunk\n")), 20);
  res.on("close", () => clearInterval(timer));
});
app.get("/fail", () => {
  throw new Error("the handler has failed");
});
app.post("/echo", (req, res) => req.pipe(res));
app.get("/health", (req, res) => res.end("healthy"));
app.get("/", (req, res) => res.end(req.tokenring.key));
app.listen(Number(process.argv[2]), "127.0.0.1");
