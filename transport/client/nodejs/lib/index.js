"use strict";
// One CommonJS module serves `import` too, so that a program with both has one copy of each class.

const { Client } = require("./client");
const { RateLimited, Refused, TokenringError, Unavailable } = require("./errors");
const { SKIP } = require("./guard");
const { rateLimit } = require("./middleware");
const { pacedFetch } = require("./paced-fetch");
const { withRateLimit } = require("./web");

module.exports = { Client, RateLimited, Refused, SKIP, TokenringError, Unavailable, pacedFetch, rateLimit, withRateLimit };
