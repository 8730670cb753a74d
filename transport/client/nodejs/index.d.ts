/** A client for Tokenring, a distributed rate limiter. All times are in milliseconds. */

export type Key = string | number | bigint;

/** One limit, or several that must all allow the check. `key` and `cost` are one for all, or an array with one for each. */
export interface Check {
  limit: string | readonly string[];
  key: Key | readonly Key[];
  /** The default is 1. A cost of 0 peeks. */
  cost?: number | readonly number[];
  plan?: string | null;
  /** The customer's billing day, 1 to 31. */
  anchorDay?: number | null;
  /** Returns the verdict, and takes nothing. */
  dryRun?: boolean;
}

export interface Charge extends Omit<Check, "dryRun" | "cost"> {
  cost: number | readonly number[];
}

export interface Refund extends Omit<Check, "dryRun"> {
  /** That of the result that took the tokens, so that a quota's next period is not credited. */
  period?: string;
}

/** Several rates need `colocate_with` and one key, and get one start time. */
export interface Wait extends Pick<Check, "limit" | "key" | "cost" | "plan"> {
  /** The longest wait for tokens. By default there is no bound. The client's timeout bounds each check. */
  timeout?: number;
  /** Ends the wait. Tokens that are reserved already are not refunded, but a later wait of this client may use them. */
  signal?: AbortSignal;
}

/** What a request to a vendor waits for. */
export type Pace = Partial<Pick<Check, "limit" | "key" | "cost" | "plan">>;

export interface PacedFetchOptions {
  client: Client;
  /** One rate, or several colocated ones. The default is the limit named `default`. */
  limit?: Check["limit"];
  /** The default is the host of the request's URL, with its port. */
  key?: Key;
  /** Returns what differs for a request, such as its cost, or SKIP to send it at once. `init` is the second argument of fetch. */
  choose?: (url: URL, init: RequestInit) => Pace | typeof SKIP | PromiseLike<Pace | typeof SKIP>;
  /** The longest wait of one request. By default, only the request's signal ends it. */
  timeout?: number;
  /** Sends the requests. The default is the global fetch. */
  fetch?: PacedFetch;
}

export type PacedFetch = (input: string | URL | Request, init?: RequestInit) => Promise<Response>;

/**
 * Returns a fetch that calls `wait` before each request. If a limit has `max_pause`, a 429 pauses the key, as does a 503 that names a time.
 * It retries nothing. `response.tokenring` is the result of the wait, for `settle`.
 */
export function pacedFetch(options: PacedFetchOptions): PacedFetch;

/** Of several limits, those that have `max_pause` are paused, and it caps the time. */
export type Pause = Pick<Check, "limit" | "key" | "plan" | "anchorDay"> & (
  | { duration: number; headers?: undefined; retryAfter?: undefined }
  | {
    /**
     * In place of `duration`, the headers of the vendor's response. retry-after-ms counts, or else Retry-After, as seconds or as a date.
     * If neither is usable, the pause lasts one second.
     */
    headers: { get(name: string): unknown } | Record<string, unknown>;
    duration?: undefined;
    retryAfter?: undefined;
  }
  | {
    /** In place of `headers`, the text of Retry-After alone. */
    retryAfter: string;
    duration?: undefined;
    headers?: undefined;
  }
);

/** With several limits, it describes the one that denied the check or is closest to that, and `results` has all. */
export interface Result {
  allowed: boolean;
  limit: string;
  key: string;
  /** -1 if the key is unlimited. */
  burst: number;
  /** -1 if the key is unlimited. */
  remaining: number;
  /** 0 if the check is allowed, and null if it never can be. */
  retryAfterMs: number | null;
  /** Until the bucket is full, or null for never. */
  resetAfterMs: number | null;
  /** A failure policy has decided, so only `allowed` and `retryAfterMs` count. */
  degraded: boolean;
  shadowDenied: boolean;
  locked: boolean;
  banned: boolean;
  /** Until the pause of the key ends, if it has one. */
  pausedForMs?: number;
  plan?: string;
  /** Of a quota, in this period. */
  used?: number;
  period?: string;
  /** A credential, which contains the key. */
  lease?: string;
  node?: string;
  results: Result[];
  /** For the response to your client. */
  headers: Record<string, string>;
}

export interface Logger {
  warn(message: string): void;
  error(message: string): void;
}

export interface ClientOptions {
  /** The HTTP ports of the nodes, or a load balancer. */
  urls: string | readonly string[];
  token?: string;
  /** Bounds a call with all its failovers. The default is 1000. */
  timeout?: number;
  /** If no node responds, `allow` (the default) and `deny` log an error and give a degraded result. `throw` throws Unavailable. */
  onFailure?: "allow" | "deny" | "throw";
  /** The default is `console`. */
  logger?: Logger;
  /** Sends the requests in place of node:http, for example to present a client certificate. It must not retry. Each URL is one node then. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** A client of one cluster. Create it once. A wrong call rejects with Refused or a TypeError. */
export class Client {
  constructor(options: ClientOptions);
  /** Takes tokens from all its limits or from none. A denial is a result, not an error. */
  check(check: Check): Promise<Result>;
  /** Counts tokens that are spent already, even beyond the limit. It is never sent twice. */
  charge(charge: Charge): Promise<Result>;
  /** Returns tokens. It is never sent twice. */
  refund(refund: Refund): Promise<Result>;
  /**
   * Charges or refunds the difference between an allowed check and what was used, and gives null if nothing is due. `limit` names
   * one of several. A degraded estimate is refunded only if it has a period, which says that it has counted.
   */
  settle(estimate: Result, used: number, options?: { limit?: string }): Promise<Result | null>;
  /**
   * Resolves when the tokens of all its rates are there. If that would take more than `timeout`, it rejects with RateLimited at once.
   * If the key is paused meanwhile, the call reserves again. To find that out, a call that sleeps for more than 250 ms on a limit with
   * `max_pause` peeks shortly before its start.
   */
  wait(wait: Wait): Promise<Result>;
  /**
   * Pauses a key for all callers, as after a vendor's 429. It takes nothing, and a repeat is harmless. If the key's owner does not respond,
   * this client pauses itself for up to 10 minutes, and the result is degraded. Its checks of the key repeat the pause until the owner has
   * it. With `onFailure: "throw"`, it also rejects with Unavailable if no node responds.
   */
  pause(pause: Pause): Promise<Result>;
  /** Runs a check, and holds its slots until the promise of `work` settles. It rejects with RateLimited if the check is denied. */
  slot<T>(check: Omit<Check, "dryRun">, work: (result: Result) => T | PromiseLike<T>): Promise<T>;
  /** Gives whether the lease was still valid. It rejects with Unavailable if no node responds. */
  renew(lease: string | undefined): Promise<boolean>;
  /** Gives whether the lease was still valid. It rejects with Unavailable if no node responds. */
  release(lease: string | undefined): Promise<boolean>;
  /** Await it before the process exits. It sends or logs the charges and refunds that are left. Running work keeps its slots. */
  close(): Promise<void>;
}

export class TokenringError extends Error {
  constructor(message: string);
}

/** The call is wrong, and nothing was taken. */
export class Refused extends TokenringError {
  constructor(code: string, detail: string);
  /** That of the HTTP API: invalid_argument, unknown_limit, unauthenticated or permission_denied. */
  readonly code: string;
}

/** No node has responded in time. */
export class Unavailable extends TokenringError {
  constructor(message: string, inDoubt: boolean);
  /** A node may have applied the operation, so do not repeat it. */
  readonly inDoubt: boolean;
}

/** `wait` or `slot` was denied. */
export class RateLimited extends TokenringError {
  constructor(result: Result);
  readonly result: Result;
  /** 429. Express responds with it and with `headers` if no handler catches the error. */
  readonly status: number;
  readonly headers: Record<string, string>;
}

/** `choose` returns it to let a request pass without a check. Returning nothing is an error, so that a mistake is no bypass. */
export const SKIP: unique symbol;

/** The check of a request. Without a key, the client's address is limited. */
export interface Choice extends Omit<Check, "limit" | "key"> {
  /** The default is the limit named `default`. */
  limit?: Check["limit"];
  key?: Key | null | readonly (Key | null | undefined)[];
  /** A request that has to wait for a rate is delayed by up to this time instead of being denied. */
  maxWait?: number;
}

interface Closes {
  readonly destroyed: boolean;
  once(event: "close", listener: () => void): unknown;
  off(event: "close", listener: () => void): unknown;
}

/** What the middleware needs of a request of Express, Connect or node:http. */
export interface HttpRequest {
  method?: string;
  url?: string;
  headers: Record<string, string | string[] | undefined>;
  socket: Closes & {
    readonly remoteAddress?: string;
    readonly localAddress?: string;
    readonly readableEnded?: boolean;
    readonly errored?: unknown;
    prependOnceListener?(event: "close", listener: () => void): unknown;
  };
  ip?: string;
  /** Set by the middleware. */
  tokenring?: Result;
}

/** What the middleware needs of a response. */
export interface HttpResponse extends Closes {
  statusCode: number;
  readonly headersSent: boolean;
  getHeader(name: string): unknown;
  setHeader(name: string, value: string): unknown;
  end(body: string): unknown;
}

export type Middleware<Req, Res> = (req: Req, res: Res, next: (error?: unknown) => void) => void;

export interface RateLimitOptions<Req, Res> {
  client: Client;
  /** Without `choose`, each request takes one token of this limit, with the client's address as the key. */
  limit?: string | readonly string[];
  /** Returns the check of a request. `address` is the client's as a key. */
  choose?: (req: Req, address: string) => Choice | typeof SKIP | PromiseLike<Choice | typeof SKIP>;
  /** Gets the status of the response. If it returns false, the check is refunded. */
  counts?: (status: number) => boolean;
  /** Addresses or networks. Without them, the client is `req.ip`, which follows the setting `trust proxy` of Express. */
  trustedProxies?: string | readonly string[];
  /** Where trusted proxies name the client. The default is X-Forwarded-For. */
  clientIpHeader?: string;
  /** Responds in place of the default 429. */
  denied?: (req: Req, res: Res, next: (error?: unknown) => void) => unknown;
}

// @ts-ignore: the types of Express are optional
import type { Request as ExpressRequest, Response as ExpressResponse } from "express";

/**
 * The routes of Express are generic in their request and response, so TypeScript infers only `next` from them, and leaves the others at their
 * Default. This replaces it if `next` is that of Express, whose last overload takes "route".
 */
type OnRoute<Next, Inferred, Default, OfExpress> =
  [Next, Default] extends [(signal: infer Signal) => void, Inferred] ? ([Signal] extends ["route" | "router"] ? OfExpress : Inferred) : Inferred;

/** Returns middleware that checks each request and sets the rate limit headers. A slot is held until the handler ends the response. */
export function rateLimit<
  Req extends HttpRequest = HttpRequest,
  Res extends HttpResponse = HttpResponse,
  Next extends (error?: unknown) => void = (error?: unknown) => void,
>(
  options: RateLimitOptions<OnRoute<Next, Req, HttpRequest, ExpressRequest>, OnRoute<Next, Res, HttpResponse, ExpressResponse>>,
): (req: Req, res: Res, next: Next) => void;

export type Handler<Req, Rest extends unknown[]> = (request: Req, ...rest: Rest) => Response | PromiseLike<Response>;

/** The options of `rateLimit`. Their functions also get the handler's further arguments. */
export interface HandlerOptions<Req, Rest extends unknown[]> extends Omit<RateLimitOptions<never, never>, "choose" | "denied"> {
  /** Returns the IP address of the connection's other end. It is required, unless `choose` returns a key for every request. */
  remoteAddress?: (request: Req, ...rest: Rest) => string | null | undefined;
  choose?: (request: Req, address: string | undefined, ...rest: Rest) => Choice | typeof SKIP | PromiseLike<Choice | typeof SKIP>;
  /** Responds in place of the default 429. */
  denied?: Handler<Req, Rest>;
}

/**
 * Returns a handler that checks each request and sets the rate limit headers. A slot is held until the response's body ends.
 * It rejects with a TypeError if a request has neither a key nor an address.
 */
export function withRateLimit<Req extends Request = Request, Rest extends unknown[] = []>(
  options: HandlerOptions<Req, Rest>, handler: Handler<Req, Rest>,
): (request: Req, ...rest: Rest) => Promise<Response>;

declare global {
  interface Request {
    /** Set by withRateLimit. */
    tokenring?: Result;
  }
  interface Response {
    /** Set by the function from pacedFetch. */
    tokenring?: Result;
  }
  namespace Express {
    interface Request {
      tokenring?: Result;
    }
  }
}

export {};
