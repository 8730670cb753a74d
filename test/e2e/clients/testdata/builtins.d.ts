// The built-in modules that the Node.js package uses. Debian has no package with their types.
declare module "node:async_hooks" {
  export class AsyncLocalStorage<T> {
    getStore(): T | undefined;
    run<R>(store: T, work: () => R): R;
  }
}
declare module "node:crypto" {
  interface Hash {
    update(text: string): Hash;
    digest(encoding: "hex"): string;
  }
  export function createHash(algorithm: "sha256"): Hash;
  export class X509Certificate {
    constructor(pem: string);
  }
}
declare module "node:net" {
  export function isIP(text: string): 0 | 4 | 6;
  export function isIPv4(text: string): boolean;
  export function isIPv6(text: string): boolean;
}
declare module "node:timers/promises" {
  export function setImmediate(): Promise<void>;
  export function setTimeout(ms: number, value: undefined, options: { signal?: AbortSignal; ref?: boolean }): Promise<void>;
}
declare module "node:dns" {
  export const promises: { lookup(host: string, options: { all: true }): Promise<{ address: string }[]> };
}
declare module "node:fs" {
  export function readFileSync(path: string, encoding: "utf8"): string;
}
declare module "node:http" {
  interface Socket {
    once(event: "connect" | "secureConnect", listener: () => void): void;
    end(): void;
    unref(): void;
    destroy(): void;
  }
  interface IncomingMessage {
    statusCode: number;
    headers: Record<string, string | undefined>;
    setEncoding(encoding: "utf8"): void;
    on(event: "error", listener: (error: Error) => void): void;
    on(event: "data", listener: (chunk: string) => void): void;
    on(event: "end", listener: () => void): void;
  }
  export interface ClientRequest {
    socket: Socket | null;
    reusedSocket: boolean;
    hasHeader(name: string): boolean;
    on(event: "error", listener: (error: Error) => void): void;
    on(event: "socket", listener: (socket: Socket) => void): void;
    on(event: "response", listener: (response: IncomingMessage) => void): void;
    end(body?: string): void;
    destroy(error?: Error): void;
  }
  export class Agent {
    constructor(options: { keepAlive: boolean; timeout: number; ca?: string; servername?: string });
    maxFreeSockets: number;
    freeSockets: Record<string, Socket[]>;
  }
  export function request(
    options: { agent: Agent; host: string; port: string; method: string; path: string; headers: Record<string, string> },
  ): ClientRequest;
}
declare module "node:https" {
  export * from "node:http";
}
declare const process: {
  getBuiltinModule(name: string): unknown;
  env: Record<string, string | undefined>;
  on(event: "beforeExit" | "exit", listener: () => void): typeof process;
  off(event: "beforeExit" | "exit", listener: () => void): typeof process;
};
