// A trivial Express route behind one limiter, as that limiter's manual sets it up: node app.cjs PORT
const { LIMITER, NODES, REDIS, CLIENTS } = process.env, PLENTY = 30e6;
const Redis = require("ioredis");

/** @param {import("express").Request} req */
const keyOf = (req) => req.get("X-Api-Key");

const limiters = {
  none: () => [],
  tokenring() {
    const { Client, rateLimit } = require(`${CLIENTS}/nodejs`);
    return rateLimit({ client: new Client({ urls: NODES }), choose: (req) => ({ key: keyOf(req) }) });
  },
  "express-rate-limit"() {
    const redis = new Redis(REDIS), { RedisStore } = require("rate-limit-redis");
    const store = new RedisStore({ sendCommand: (...command) => redis.call(...command) });
    return require("express-rate-limit").rateLimit({ limit: PLENTY, store, keyGenerator: keyOf });
  },
  "rate-limiter-flexible"() {
    const { RateLimiterRedis } = require("rate-limiter-flexible");
    const limiter = new RateLimiterRedis({ storeClient: new Redis(REDIS), points: PLENTY, duration: 60 });
    return (req, res, next) => limiter.consume(keyOf(req)).then(({ remainingPoints, msBeforeNext }) => {
      res.set({ "X-RateLimit-Limit": PLENTY, "X-RateLimit-Remaining": remainingPoints, "X-RateLimit-Reset": Math.ceil(msBeforeNext / 1000) });
      next();
    }, () => res.sendStatus(429));
  },
};

require("express")().get("/", limiters[LIMITER](), (req, res) => res.send("ok")).listen(process.argv[2], "127.0.0.1");
