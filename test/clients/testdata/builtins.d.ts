// The built-in modules that the Node.js package uses. Debian has no package with their types.
declare module "node:crypto" {
  interface Hash {
    update(text: string): Hash;
    digest(encoding: "hex"): string;
  }
  export function createHash(algorithm: "sha256"): Hash;
}
declare module "node:net" {
  export function isIPv4(text: string): boolean;
  export function isIPv6(text: string): boolean;
}
declare module "node:timers/promises" {
  export function setTimeout(ms: number, value: undefined, options: { signal?: AbortSignal }): Promise<void>;
}
