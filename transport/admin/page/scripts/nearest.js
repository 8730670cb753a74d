// Lists the keys that are nearest to their quota. The owners scan their buckets for it, so no timer reloads it.
import { getUsage } from './api.js';
import { byId, element, input, meter, row, select, show, showRows, warning } from './dom.js';
import { clock, counted, moment, none, number, percentUsed, printable } from './format.js';
import { keyLink } from './routes.js';
import { fill } from './section.js';

/** @typedef {import('./api.js').KeyUsage} KeyUsage */

/**
 * @typedef {object} Search what the pages of a report have had so far
 * @property {string} above
 * @property {string} cursor of the next page; empty before the first and after the last
 * @property {number} progress from 0 to 1, or 0 if it is not known
 * @property {{count: number, top: KeyUsage[]}} exhausted
 * @property {{count: number, top: KeyUsage[]}} near
 * @property {string[]} gaps
 */

const mostKeys = 10;
const mostPages = 25; // before the reader has to ask for more

/** @param {KeyUsage} u */
function isExhausted(u) {
  return u.used >= u.quota;
}

/**
 * @param {Search['near']} group
 * @param {KeyUsage[]} rows
 */
function joined(group, rows) {
  const top = [...group.top, ...rows].sort((a, b) => b.used / b.quota - a.used / a.quota || b.used - a.used);
  return { count: group.count + rows.length, top: top.slice(0, mostKeys) };
}

/**
 * Reads further pages, until there are no more or nobody wants them.
 * @param {string} limit
 * @param {Search} search
 * @param {() => boolean} isWanted
 * @returns {Promise<Search>}
 */
async function searchOn(limit, search, isWanted) {
  for (let pages = 0; pages < mostPages; pages++) {
    const page = await getUsage(limit, search.above, search.cursor);
    const rows = page.usage.filter((u) => u.quota > 0);
    search = {
      above: search.above,
      cursor: page.next_cursor,
      progress: page.progress ?? 0,
      exhausted: joined(search.exhausted, rows.filter(isExhausted)),
      near: joined(search.near, rows.filter((u) => !isExhausted(u))),
      gaps: (page.incomplete ?? []).map((gap) => gap.message),
    };
    if (!search.cursor || !isWanted()) break;
  }
  return search;
}

/**
 * @param {string} limit
 * @param {KeyUsage} u
 */
function usageRow(limit, u) {
  const gauge = element('div', 'gauged', meter(u.used, u.quota, isExhausted(u) ? 'bad' : 'near'), percentUsed(u.used, u.quota));
  return row(keyLink(limit, u.key), gauge, `${number(u.used)} of ${number(u.quota)}`, u.plan ? printable(u.plan) : none, moment(u.period_end));
}

/**
 * @param {string} limit
 * @param {Search} search
 */
function showSearch(limit, { above, cursor, progress, exhausted, near, gaps }) {
  const keys = [...input('nearest-left').checked ? [] : exhausted.top, ...near.top];
  showRows(byId('nearest'), keys.slice(0, mostKeys).map((u) => usageRow(limit, u)));
  const part = progress ? `about ${percentUsed(progress, 1)}` : 'a part';
  const unsearched = cursor ? [`Only ${part} of the keys has been searched, so nearer ones may be missing.`] : [];
  show('nearest-missing', ...[...unsearched, ...gaps.map((gap) => `Incomplete: ${gap}.`)].map((text) => warning(text)));
  const command = element('code', '', `tokenring usage ${limit} --above ${above}`);
  show('nearest-count', `${counted(exhausted.count + near.count, 'key')} at ${above}% or more, of which ${number(exhausted.count)} out of quota. `,
    command, ' lists them all.');
  byId('nearest-more').hidden = !cursor;
}

/** @param {string} limit a quota */
export function openNearest(limit) {
  const section = byId('nearest-section');
  /** @type {Search | undefined} */
  let shown;
  let searches = 0;

  /** @param {Search} from */
  function load(from) {
    const turn = ++searches;
    section.classList.add('loading');
    byId('nearest-more').hidden = true;
    const render = (/** @type {Search} */ search) => {
      shown = search;
      show('nearest-time', `as of ${clock(Date.now())}`);
      showSearch(limit, search);
    };
    fill('nearest-section', searchOn(limit, from, () => section.isConnected && turn === searches), render);
  }

  function restart() {
    const empty = { count: 0, top: [] };
    load({ above: select('nearest-above').value, cursor: '', progress: 0, exhausted: empty, near: empty, gaps: [] });
  }

  section.hidden = false;
  byId('nearest-reload').addEventListener('click', restart);
  byId('nearest-above').addEventListener('change', restart);
  byId('nearest-left').addEventListener('change', () => shown && showSearch(limit, shown));
  byId('nearest-more').addEventListener('click', () => shown && load(shown));
  restart();
}
