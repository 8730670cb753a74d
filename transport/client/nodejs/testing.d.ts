/** A client for the tests of an application, which needs no node. */

import { Client, ClientOptions, Key } from "./index";

export interface FakeOptions extends Pick<ClientOptions, "onFailure" | "logger"> {
  /** The tokens of each key under some limits, which never refill: a wait for more rejects. Other limits allow everything. */
  limits?: Record<string, number>;
  /** The slots of each key under some concurrency limits. */
  slots?: Record<string, number>;
}

export interface RecordedCall {
  operation: "check" | "dryRun" | "charge" | "refund" | "pause";
  limits: string[];
  keys: string[];
  costs: number[];
  plan: string | undefined;
  anchorDay: number | undefined;
  /** Of a pause, in milliseconds. */
  duration?: number;
}

/** Stands in for a Client, also in the middleware. It validates arguments as a real one does. Any limit can be paused, in real time. */
export class FakeClient extends Client {
  constructor(options?: FakeOptions);
  /** All checks, charges, refunds and pauses, in their order. */
  readonly calls: RecordedCall[];
  /** Denies the checks of a limit from now on: those of one key, or all. */
  deny(limit: string, key?: Key, options?: { retryAfterMs?: number }): void;
  /** Begins an outage, in which `onFailure` decides. */
  fail(): void;
  /** Forgets the calls, the usage, the denials, the pauses and the outage. */
  reset(): void;
}
