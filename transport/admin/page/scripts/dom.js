// Builds elements, and replaces them without disturbing the reader.
import { clock, dayAndMinute, isToday, moment, none } from './format.js';

/** @typedef {Node | string} Content */

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {string} className
 * @param {Content[]} content
 */
export function element(name, className, ...content) {
  const e = document.createElement(name);
  if (className) e.className = className;
  e.append(...content);
  return e;
}

/**
 * @template {Element} T
 * @param {ParentNode} parent
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
export function find(parent, selector, type) {
  const e = parent.querySelector(selector);
  if (!(e instanceof type)) throw new Error(`the page lacks ${selector}`);
  return e;
}

/** @param {string} id */
export function byId(id) {
  return find(document, '#' + id, HTMLElement);
}

/** @param {string} id */
export function input(id) {
  return find(document, '#' + id, HTMLInputElement);
}

/** @param {string} id */
export function select(id) {
  return find(document, '#' + id, HTMLSelectElement);
}

/**
 * Makes a fresh copy of a template the current view, so that nothing remains of another limit or key.
 * @param {string} id
 */
export function instantiate(id) {
  byId('view').replaceChildren(find(document, '#' + id, HTMLTemplateElement).content.cloneNode(true));
}

/** @param {HTMLElement} parent */
function isSelected(parent) {
  const selection = getSelection();
  return !!selection && !selection.isCollapsed && selection.containsNode(parent, true);
}

/**
 * Replaces the children of an element, unless somebody selects text in it to copy it. Equal content stays too: screen readers
 * read aloud what changes, and an open list of suggestions would close. The focus stays on the link to the same address.
 * @param {string | HTMLElement} target an element or its id
 * @param {Content[]} content
 */
export function show(target, ...content) {
  const parent = typeof target === 'string' ? byId(target) : target;
  const [present, fresh] = [parent.childNodes, [...element('div', '', ...content).childNodes]];
  if (present.length === fresh.length && fresh.every((node, i) => node.isEqualNode(present[i]))) return;
  if (present.length && isSelected(parent)) return;
  const focused = document.activeElement;
  if (!(focused instanceof HTMLAnchorElement) || !parent.contains(focused)) {
    parent.replaceChildren(...fresh);
    return;
  }
  const twins = () => [...parent.querySelectorAll('a')].filter((a) => a.hash === focused.hash);
  const position = twins().indexOf(focused);
  parent.replaceChildren(...fresh);
  const successor = twins()[position] ?? twins().pop() ?? parent.closest('[tabindex]');
  successor?.focus({ preventScroll: true });
}

/**
 * @param {string} name
 * @param {Content[]} value
 */
export function tile(name, ...value) {
  return element('div', '', element('dt', '', name), element('dd', '', ...value));
}

/**
 * Returns a tile with the colour that a result has in charts.
 * @param {string} result
 * @param {string} name
 * @param {Content[]} value
 */
export function markedTile(result, name, ...value) {
  return element('div', '', element('dt', 'marked ' + result, name), element('dd', '', ...value));
}

/** @param {Content[]} text */
export function hint(...text) {
  return element('p', 'hint', ...text);
}

/** @param {Content[]} text */
export function warning(...text) {
  return element('p', 'advice warning', ...text);
}

/** @param {string} text */
export function detail(text) {
  return element('small', 'detail', text);
}

/**
 * Returns the time of an entry in a list. One of today has no date.
 * @param {string} time in RFC 3339
 */
export function timeOf(time) {
  const at = element('time', 'soft', isToday(time) ? clock(time) : dayAndMinute(time));
  at.dateTime = time;
  at.title = moment(time);
  return at;
}

/**
 * Returns a bar that is filled as far as something is used.
 * @param {number} used may be more than the whole
 * @param {number} whole
 * @param {string} tone a class that gives the colour
 */
export function meter(used, whole, tone) {
  const bar = element('div', 'meter ' + tone);
  bar.setAttribute('role', 'meter');
  bar.setAttribute('aria-label', 'Usage');
  bar.setAttribute('aria-valuemax', String(whole));
  bar.setAttribute('aria-valuenow', String(Math.min(used, whole)));
  // The Content-Security-Policy forbids styles in markup, and permits them through the object model.
  bar.style.setProperty('--filled', `${100 * Math.min(used / whole, 1)}%`);
  return bar;
}

/**
 * Makes a table row from its heading, and from cells or their contents.
 * @param {Content} heading
 * @param {Content[]} cells
 */
export function row(heading, ...cells) {
  const th = heading instanceof HTMLTableCellElement ? heading : element('th', '', heading);
  th.scope = 'row';
  return element('tr', '', th, ...cells.map((c) => c instanceof HTMLTableCellElement ? c : element('td', '', c)));
}

/**
 * Fills a table. Each cell takes the class and the text of its column's heading, which narrow screens show in the cell.
 * @param {HTMLElement} table
 * @param {HTMLTableRowElement[]} rows
 */
export function showRows(table, rows) {
  const headings = [...table.querySelectorAll('thead th')];
  for (const tr of rows) {
    [...tr.cells].forEach((cell, i) => {
      cell.classList.add(...headings[i].classList);
      cell.classList.toggle('blank', cell.textContent === none);
      cell.dataset.label = headings[i].textContent ?? '';
    });
  }
  const empty = element('td', 'soft', 'None');
  empty.colSpan = headings.length;
  show(find(table, 'tbody', HTMLElement), ...rows.length ? rows : [element('tr', '', empty)]);
}
