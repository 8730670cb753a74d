"use strict";
// Finds the address of a client behind trusted proxies, by the rules of a node (package identity).

const { isIPv4, isIPv6 } = require("./builtins").net;

/** @typedef {{bits: 32 | 128, value: bigint}} Address */
/** @typedef {Address & {prefix: number}} Network */

const WITH_PORT = /^(?:\[(.*:.*)\]|([^:]*))(?::[0-9]*)?$|^(.*):[0-9]+$/s;
const TOKEN = /"(?:\\.|[^"\\])*"|./gs; // a quoted string, or one character

class Proxies {
  /** @param {string | readonly string[]} trusted @param {string} header */
  constructor(trusted, header) {
    this.networks = [trusted].flat().flatMap((one) => String(one).split(",")).map((one) => one.trim()).filter(Boolean).map(networkOf);
    this.header = header.toLowerCase();
  }

  /** @param {Address} address */
  trusts({ bits, value }) {
    return this.networks.some((net) => net.bits === bits && (net.value ^ value) >> BigInt(bits - net.prefix) === 0n);
  }

  /**
   * Returns the client's address as a key: an IPv6 address stands for its /64 network.
   * @param {string} peer the other end of the connection @param {string} forwarded the value of the header
   */
  key(peer, forwarded) {
    const dotted = peer.replace(/^::ffff:/, "");
    if (!forwarded && isIPv4(dotted)) return dotted; // the usual case needs no parsing
    let client = entryOf(peer || "127.0.0.1"); // a Unix socket is on this machine
    if (!client) return peer;
    if (forwarded && this.trusts(client)) {
      for (const entry of (this.header === "forwarded" ? forwardedNodes(forwarded) : forwarded.split(",")).reverse().map(trim)) {
        if (entry === "") continue;
        const named = entryOf(entry);
        if (!named) break; // the proxy that wrote it counts as the client
        client = named;
        if (!this.trusts(client)) break;
      }
    }
    const { bits, value } = client;
    if (bits === 32) return [24n, 16n, 8n, 0n].map((shift) => (value >> shift) & 255n).join(".");
    const groups = [112n, 96n, 80n, 64n].map((shift) => ((value >> shift) & 0xffffn).toString(16));
    while (groups[groups.length - 1] === "0") groups.pop();
    return `${groups.join(":")}::/64`;
  }
}

/** @param {string} entry */
function trim(entry) {
  let from = 0, to = entry.length;
  while (from < to && " \t\"'".includes(entry[from])) from++;
  while (from < to && " \t\"'".includes(entry[to - 1])) to--;
  return entry.slice(from, to);
}

/** @param {string} text @returns {Address | null} */
function addressOf(text) {
  /** @param {string} dotted */
  const hex = (dotted) => dotted.split(".").map((byte) => Number(byte).toString(16).padStart(2, "0")).join("");
  if (isIPv4(text)) return { bits: 32, value: BigInt(`0x${hex(text)}`) };
  const bare = text.replace(/%.+/s, "");
  if (!isIPv6(bare)) return null;
  const [head, tail = ""] = bare.split("::").map((half) =>
    half.split(":").filter(Boolean).map((group) => (group.includes(".") ? hex(group) : group.padStart(4, "0"))).join(""));
  const value = BigInt(`0x${head}${tail.padStart(32 - head.length, "0")}`);
  return value >> 32n === 0xffffn ? { bits: 32, value: value & 0xffffffffn } : { bits: 128, value };
}

/**
 * Reads an address as proxies write it: alone, in brackets, or with a port.
 * @param {string} text
 */
function entryOf(text) {
  const match = WITH_PORT.exec(text);
  return addressOf(text) ?? (match && addressOf(match[1] ?? match[2] ?? match[3]));
}

/** @param {string} text @returns {Network} */
function networkOf(text) {
  const [, host = "", length] = /^([^/%]*)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  const address = addressOf(host), written = host.includes(":") ? 128 : 32;
  const prefix = address ? Number(length ?? written) - (written - address.bits) : -1; // an IPv4-mapped address has 96 bits in front
  if (!address || prefix < 0 || prefix > address.bits) {
    throw new TypeError(`trustedProxies: ${JSON.stringify(text)} is not a network: expected IP addresses or networks such as 10.0.0.0/8`);
  }
  return { ...address, prefix };
}

/**
 * Splits outside of quotes.
 * @param {string} text @param {string} separator
 */
function split(text, separator) {
  const parts = [""];
  for (const [token] of text.matchAll(TOKEN)) {
    if (token === separator) parts.push("");
    else parts[parts.length - 1] += token;
  }
  return parts;
}

/**
 * Returns the parameter `for` of each element of a Forwarded header (RFC 7239).
 * @param {string} value
 */
function forwardedNodes(value) {
  for (const [token] of value.matchAll(TOKEN)) {
    if (token === '"') return ["an open quote"]; // with which a client could hide what the proxies append
  }
  return split(value, ",").map((element) => {
    let node = element.trim() === "" ? "" : "-";
    for (const pair of split(element, ";")) node = /^\s*for\s*=(.*)/is.exec(pair)?.[1] ?? node;
    return node;
  });
}

module.exports = { Proxies };
