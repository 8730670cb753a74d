// Turns numbers, times and keys into text.

export const none = '–';

/** @param {number} n */
export function number(n) {
  return n.toLocaleString('en', { maximumFractionDigits: n < 10 ? 1 : 0 });
}

/**
 * @param {number} n
 * @param {string} noun in the singular
 */
export function counted(n, noun) {
  return `${number(n)} ${noun}${n === 1 ? '' : 's'}`;
}

/** @param {number} share from 0 to 1 */
export function percentage(share) {
  return share > 0 && share < 0.0001 ? '<0.01%' : share.toLocaleString('en', { style: 'percent', maximumFractionDigits: 2 });
}

/** @param {number} n */
export function bytes(n) {
  return number(n / 2 ** 20) + ' MiB';
}

/** @param {number | undefined} seconds */
export function duration(seconds) {
  if (!seconds) return none;
  if (seconds < 0.001) return number(seconds * 1e6) + ' µs';
  return seconds < 1 ? number(seconds * 1e3) + ' ms' : number(seconds) + ' s';
}

/**
 * Returns a duration in its largest unit.
 * @param {number} seconds
 */
export function span(seconds) {
  /** @type {[string, number][]} */
  const units = [['day', 86400], ['hour', 3600], ['minute', 60]];
  const [name, length] = units.find(([, length]) => seconds >= length) ?? ['second', 1];
  return counted(Math.floor(seconds / length), name);
}

/**
 * Returns a duration to the second, such as 1 h 29 min 30 s. Below a minute it is more precise.
 * @param {number} ms
 */
export function lasting(ms) {
  if (ms < 60000) return duration(ms / 1000);
  const s = Math.ceil(ms / 1000);
  /** @type {[number, string][]} */
  const parts = [[s / 86400, 'd'], [s / 3600 % 24, 'h'], [s / 60 % 60, 'min'], [s % 60, 's']];
  return parts.filter(([n]) => n >= 1).map(([n, unit]) => `${Math.floor(n)} ${unit}`).join(' ');
}

/** @param {string | number} time */
export function moment(time) {
  return new Date(time).toLocaleString(undefined, { timeZoneName: 'short' });
}

/**
 * @param {string | number} time
 * @param {'short' | 'medium' | 'long'} timeStyle to the minute, to the second, or also with the time zone
 */
export function clock(time, timeStyle = 'medium') {
  return new Date(time).toLocaleTimeString(undefined, { timeStyle });
}

/** @param {string} text */
export function sentence(text) {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

// Characters that cannot be seen, or that change the order of others.
const unseen = /[\p{C}\p{Zl}\p{Zp}]|(?! )\p{Zs}/gu;

/**
 * Returns a key as the command line shows it: in quotes if it has characters that cannot be seen, or spaces that could be
 * overlooked.
 * @param {string} key
 */
export function printable(key) {
  if (key.search(unseen) < 0 && !key.startsWith('"') && !/^ | $| {2}/.test(key)) return key;
  return JSON.stringify(key).replace(unseen, (c) => '\\u' + (c.codePointAt(0) ?? 0).toString(16).padStart(4, '0'));
}

/** @param {string} key */
export function isDigest(key) {
  return /^sha256:[0-9a-f]{64}$/.test(key);
}

/**
 * Like printable, but a digest keeps only its first 8 digits, and a long key its beginning.
 * @param {string} key
 */
export function shortKey(key) {
  const characters = [...printable(key)];
  const most = isDigest(key) ? 'sha256:'.length + 8 : 80;
  return characters.slice(0, most).join('') + (characters.length > most ? '…' : '');
}
