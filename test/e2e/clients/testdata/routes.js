"use strict";
// The routes of routes.py, in Express.
const { existsSync, writeFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const express = require("express");
const { Client, rateLimit } = require("tokenring");

const client = new Client({ urls: process.env.NODE, timeout: 1000 * process.env.TIMEOUT, onFailure: process.env.POLICY });
const byUser = (limit, counts) => rateLimit({ client, choose: (req) => ({ limit, key: req.get("X-User") }), counts });

async function work() {
  writeFileSync("working", "");
  while (!existsSync("end")) await sleep(20);
}

const app = express();
app.get("/export", byUser("default"), (req, res) => res.end());
app.get("/work", byUser("one"), (req, res) => work().then(() => res.send("done")));
app.get("/login", byUser("locking", (status) => status === 401), async (req, res) => {
  if (req.get("X-Password") === "slow") await work();
  res.sendStatus(req.get("X-Password") === "right" ? 200 : 401);
});
app.get("/fail", byUser("quota", (status) => status < 500), () => {
  throw new Error("the handler has failed");
});
app.get("/uncaught", (req, res, next) => client.slot({ limit: "twenty", key: "uncaught", cost: 21 }, () => res.end()).catch(next));
const inner = (req) => ({ limit: req.get("X-Inner"), key: req.get("X-User"), cost: Number(req.get("X-Cost")) });
const respond = (req, res) => res.sendStatus(Number(req.get("X-Status")));
app.use(["/stacked/soft", "/stacked/plain"], (req, res, next) => {
  const { socket } = req;
  req.socket = { remoteAddress: socket.remoteAddress }; // without events, as in adapters for serverless platforms
  res.prependListener("finish", () => (req.socket = socket));
  next();
});
app.use("/stacked", byUser("quota,window"));
app.get("/stacked/plain", byUser("tokens", (status) => status !== 429), rateLimit({ client, choose: inner }), respond);
app.get("/stacked/custom", rateLimit({ client, choose: inner, denied: (req, res) => res.sendStatus(402) }), respond);
app.get("/stacked/fallback", rateLimit({ client, choose: inner, denied: respond }));
app.get("/stacked/soft", rateLimit({ client, choose: inner, denied: (req, res, next) => next() }), respond);
app.get("/stacked/begun", (req, res, next) => client.slot(inner(req), () => res.end()).catch(next));
app.get("/stacked/refunding", (req, res, next) => {
  res.on("finish", () => client.refund({ limit: "quota", key: req.get("X-User") }));
  next();
}, rateLimit({ client, choose: inner }));
app.get("/download", byUser("slots,quota"), byUser("one"), (req, res) => work().then(() => res.sendFile(__filename)));
app.get("/", rateLimit({ client, limit: "large" }), (req, res) => res.end());
const server = app.listen(Number(process.argv[2]), "127.0.0.1");
process.on("SIGTERM", () => {
  server.close(() => client.close().then(() => process.exit()));
  server.closeIdleConnections();
});
