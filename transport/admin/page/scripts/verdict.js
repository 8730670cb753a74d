// Shows the node's verdict on a key, and the commands that change it.
import { byId, element } from './dom.js';
import { printable, upcoming } from './format.js';

/** @typedef {import('./api.js').Verdict} Verdict */

/** @type {Record<import('./api.js').Standing, {label: string, tone: string}>} */
const standings = {
  unused: { label: 'Unused', tone: 'calm' },
  allowed: { label: 'Allowed', tone: 'good' },
  shadow_denied: { label: 'Shadow denied', tone: 'shadow' },
  near_quota: { label: 'Near its quota', tone: 'near' },
  partly_denied: { label: 'Partly denied', tone: 'near' },
  unknown: { label: 'Unknown', tone: 'near' },
  exhausted: { label: 'Exhausted', tone: 'bad' },
  paused: { label: 'Paused', tone: 'bad' },
  locked: { label: 'Locked out', tone: 'bad' },
  blocked: { label: 'Blocked', tone: 'bad' },
  banned: { label: 'Banned', tone: 'bad' },
};

/**
 * Returns the class that gives the colour of a verdict.
 * @param {Verdict} v
 */
export function toneOf(v) {
  return standings[v.state].tone;
}

/** @param {Verdict} v */
export function pill(v) {
  return element('span', 'pill ' + toneOf(v), standings[v.state].label);
}

/**
 * @param {HTMLElement} code
 * @returns {Promise<boolean>} whether its text is in the clipboard. If not, it is selected.
 */
async function copy(code) {
  getSelection()?.selectAllChildren(code);
  try {
    await navigator.clipboard.writeText(code.textContent ?? '');
    return true;
  } catch { // a page that comes from another machine without TLS has no navigator.clipboard
    return document.execCommand('copy');
  }
}

/**
 * Returns the commands of a verdict, with a button that copies them.
 * @param {Verdict} v
 */
export function remedy(v) {
  if (!v.commands) return [];
  const code = element('code', '', v.commands.join('\n'));
  const button = element('button', '', 'Copy');
  button.addEventListener('click', async () => {
    button.textContent = await copy(code) ? 'Copied' : 'Selected';
  });
  return [element('div', 'remedy', element('p', 'soft', `${v.effect}:`), element('div', 'command', code, button))];
}

/**
 * @param {Verdict} v
 * @param {HTMLElement[]} notes
 */
export function showVerdict(v, ...notes) {
  const sentence = `${printable(v.summary)}${v.until ? ` until ${upcoming(v.until)}` : ''}.`;
  byId('verdict').replaceChildren(element('div', 'verdict ' + toneOf(v), element('p', 'sentence', sentence), ...remedy(v), ...notes));
}
