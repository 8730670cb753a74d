// The declarations of the Node.js package describe its code, and accept and refuse what they should.
/// <reference path="express.d.ts" />
import * as app from "express";
import * as declared from "../../../../transport/client/nodejs";
import * as implemented from "../../../../transport/client/nodejs/lib/index.js";
import * as declaredFake from "../../../../transport/client/nodejs/testing";
import * as implementedFake from "../../../../transport/client/nodejs/lib/testing.js";

export const sameFake: typeof declaredFake = implementedFake;
export const same: Omit<typeof declared, "SKIP" | "rateLimit"> = implemented;
export const sameMiddleware: typeof declared.rateLimit<declared.HttpRequest, declared.HttpResponse> = implemented.rateLimit;

const client = new declared.Client({ urls: ["http://127.0.0.1:8080"], onFailure: "deny" });
export const text: Promise<string> = client.slot({ limit: ["a", "b"], key: 7, cost: [1, 5] }, async (result) => result.limit);
declared.rateLimit({ client, choose: async (req, address) => (req.url === "/" ? declared.SKIP : { limit: "a", key: [null, address] }) });
client.wait({ limit: ["a", "b"], key: "k", cost: [1, 5] });
client.pause({ limit: "a", key: "k", duration: 1000 });
client.pause({ limit: ["a", "b"], key: "k", retryAfter: new Headers().get("Retry-After") ?? "1" });
client.pause({ limit: "a", key: "k", headers: new Headers() });
client.pause({ limit: "a", key: "k", headers: { "retry-after": "1" } });
// @ts-expect-error: the header may be missing
client.pause({ limit: "a", key: "k", retryAfter: new Headers().get("Retry-After") });
// @ts-expect-error: a pause needs a time
client.pause({ limit: "a", key: "k" });
// @ts-expect-error: a check needs a key
client.check({ limit: "a" });
// @ts-expect-error: nothing is no choice
declared.rateLimit({ client, choose: () => undefined });

app.get("/", declared.rateLimit({ client, choose: (req) => ({ key: req.get("X-User") }), denied: (req, res) => res.send("Later") }));
// @ts-expect-error: the request has the type of Express, and not any
app.get("/", declared.rateLimit({ client, choose: (req) => ({ key: req.missing }) }));
// @ts-expect-error: without a route, the request may be one of node:http
declared.rateLimit({ client, choose: (req) => ({ key: req.get("X-User") }) });

export function wrap<Req extends declared.HttpRequest, Res extends declared.HttpResponse>(options: declared.RateLimitOptions<Req, Res>) {
  return declared.rateLimit(options);
}
