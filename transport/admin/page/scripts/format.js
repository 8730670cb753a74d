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

/** @param {number} n */
export function compact(n) {
  return n.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 });
}

/**
 * Writes the amounts in parameters, such as "quota 100000/month", like all other numbers. Names and durations stay as they are.
 * @param {string} parameters
 */
export function grouped(parameters) {
  const amounts = /(^|(?:quota|rate|window|burst|concurrent|grant of) )(\d{4,})(?![\w.])/g;
  return parameters.replace(amounts, (_, before, digits) => before + BigInt(digits).toLocaleString('en'));
}

/** @param {number} share from 0 to 1 */
export function percentage(share) {
  if (share > 0.9999 && share < 1) return '>99.99%';
  return share > 0 && share < 0.0001 ? '<0.01%' : share.toLocaleString('en', { style: 'percent', maximumFractionDigits: 2 });
}

/**
 * Rounds down, so that 100% means that nothing is left.
 * @param {number} used
 * @param {number} of
 */
export function percentUsed(used, of) {
  return `${Math.floor(100 * used / of).toLocaleString('en')}%`;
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

/**
 * Returns a time with its zone. It leaves out this year, and a second of zero.
 * @param {string | number} time
 */
export function moment(time) {
  const at = new Date(time);
  return at.toLocaleString(undefined, {
    year: at.getFullYear() === new Date().getFullYear() ? undefined : 'numeric', month: 'short', day: 'numeric',
    hour: 'numeric', minute: '2-digit', second: at.getSeconds() ? '2-digit' : undefined, timeZoneName: 'short',
  });
}

/** @param {string} time */
export function dayAndMinute(time) {
  return new Date(time).toLocaleString(undefined, { month: 'short', day: 'numeric', hour: 'numeric', minute: '2-digit' });
}

/** @param {string | number} time */
export function isToday(time) {
  return new Date(time).toDateString() === new Date().toDateString();
}

/**
 * Returns a future time as people say it: a time of today, a day of the coming week, or a date.
 * @param {string} time
 */
export function upcoming(time) {
  const at = new Date(time);
  const days = (at.getTime() - Date.now()) / 86400000;
  if (isToday(time)) return clock(time, 'long');
  if (days < 0 || days >= 6) return moment(time);
  const hour = at.toLocaleTimeString(undefined, { hour: 'numeric', minute: '2-digit', timeZoneName: 'short' });
  return `${at.toLocaleDateString('en', { weekday: 'long' })}, ${hour}`;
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
