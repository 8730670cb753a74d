// Draws column charts with two axes, and with a tooltip that follows the mouse, a finger or the arrow keys.
import { element, show } from './dom.js';
import { compact } from './format.js';

/**
 * @typedef {object} Series
 * @property {string} className
 * @property {number[]} values one for each column
 * @property {number} [least] the height in percent that keeps a small value visible
 */

/**
 * @typedef {object} Plot
 * @property {string} label for screen readers
 * @property {Series[]} series later ones are drawn in front
 * @property {boolean} [counts] whether the values are whole numbers
 * @property {number} [gap] between columns, as a part of their width
 */

/**
 * @typedef {object} Scales
 * @property {string} top the caption of the value axis
 * @property {number[]} positions of the columns, ascending; the tooltip stays at its position when they move
 * @property {{at: number, text: string}[]} ticks at 0 to 1 of the width
 * @property {(column: number) => {text: string, className?: string}[]} describe returns the lines of a tooltip
 */

/**
 * @param {string} name
 * @param {Record<string, string | number>} attributes
 * @param {import('./dom.js').Content[]} content
 */
function shape(name, attributes, ...content) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', name);
  for (const [attribute, value] of Object.entries(attributes)) e.setAttribute(attribute, String(value));
  e.append(...content);
  return e;
}

/** @param {Plot} plot */
export function highest(plot) {
  return Math.max(0, ...plot.series.flatMap((s) => s.values));
}

/**
 * Returns the marks of the value axis: round numbers from zero to the first that no column exceeds.
 * @param {Plot} plot
 */
function levelsOf(plot) {
  const mostSteps = 4;
  const most = highest(plot) || 1;
  const least = Math.max(most / mostSteps, plot.counts ? 1 : 0);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  return Array.from({ length: Math.ceil(most / step) + 1 }, (_, i) => i * step);
}

/**
 * Returns only the columns, for a table cell.
 * @param {Plot} plot
 * @param {number} most the value at the upper edge
 */
export function columns(plot, most = highest(plot) || 1) {
  const { label, series, gap = 0 } = plot;
  const width = Math.max(1, ...series.map((s) => s.values.length));
  const paths = series.map(({ className, values, least = 0 }) => {
    const tops = values.map((n) => 100 - (n && Math.max(least, 100 * n / most)));
    const outline = tops.map((top, i) => gap ? `H${i + gap / 2}V${top}h${1 - gap}V100` : `V${top}h1`).join('');
    return shape('path', { class: className, d: `M0 100${outline}V100Z` });
  });
  return shape('svg', { class: 'columns', viewBox: `0 0 ${width} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label }, ...paths);
}

/** A Chart keeps its elements when it is drawn again, so that it keeps the focus and its tooltip. */
export class Chart {
  /** @param {HTMLElement} parent */
  constructor(parent) {
    /** @type {Scales} */
    this.scales = { top: '', positions: [], ticks: [], describe: () => [] };
    this.column = 0;
    this.top = element('div', 'top');
    this.drawing = element('div', '');
    this.levels = shape('svg', { class: 'levels', 'aria-hidden': 'true' });
    this.axis = shape('svg', { class: 'axis', 'aria-hidden': 'true' });
    this.tooltip = element('div', 'tooltip');
    this.area = element('div', 'plot', this.levels, this.drawing, element('div', 'cursor'), this.tooltip);
    // For a slider, screen readers pass the arrow keys on, and read its value aloud.
    this.area.setAttribute('role', 'slider');
    this.area.tabIndex = 0;
    parent.replaceChildren(this.top, this.area, this.axis);

    this.area.addEventListener('pointerdown', (event) => this.point(event));
    this.area.addEventListener('pointermove', (event) => this.point(event));
    this.area.addEventListener('pointerleave', (event) => {
      if (event.pointerType === 'mouse') this.close(); // a finger leaves as soon as it is lifted
    });
    this.area.addEventListener('pointercancel', () => this.close());
    this.area.addEventListener('pointerup', () => this.area.focus({ preventScroll: true })); // so that a tap elsewhere closes it
    this.area.addEventListener('keydown', (event) => this.press(event));
    this.area.addEventListener('focus', () => this.open(this.column));
    this.area.addEventListener('blur', () => this.close());
  }

  /**
   * @param {Plot} plot
   * @param {Scales} scales
   */
  draw(plot, scales) {
    const position = this.area.classList.contains('open') ? this.scales.positions[this.column] : Infinity;
    const distances = scales.positions.map((p) => Math.abs(p - position));
    this.scales = scales;
    show(this.top, scales.top);
    const levels = levelsOf(plot);
    const most = levels[levels.length - 1];
    this.levels.replaceChildren(...levels.flatMap((level) => {
      const y = `${100 - 100 * level / most}%`;
      return [shape('line', { x2: '100%', y1: y, y2: y }), shape('text', { x: -6, y, dy: '.35em' }, compact(level))];
    }));
    this.drawing.replaceChildren(columns(plot, most));
    this.axis.replaceChildren(...scales.ticks.map(({ at, text }) => shape('text', { x: `${100 * at}%`, y: '1.2em' }, text)));
    this.area.setAttribute('aria-label', plot.label);
    this.area.setAttribute('aria-valuemax', String(scales.positions.length - 1));
    this.select(distances.lastIndexOf(Math.min(...distances)));
  }

  /** @param {PointerEvent} event */
  point(event) {
    const { left, width } = this.area.getBoundingClientRect();
    this.open(Math.floor((event.clientX - left) / width * this.scales.positions.length));
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return; // such as the browser's shortcut for going back
    if (event.key === 'Escape') this.close();
    /** @type {Record<string, number | undefined>} */
    const moves = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageDown: -12, PageUp: 12, Home: -Infinity, End: Infinity };
    const move = moves[event.key];
    if (!move) return;
    event.preventDefault();
    this.open(this.column + move);
  }

  /** @param {number} column */
  select(column) {
    const count = this.scales.positions.length;
    if (!count) return;
    this.column = Math.max(0, Math.min(column, count - 1));
    const lines = this.scales.describe(this.column);
    this.tooltip.replaceChildren(...lines.map((line) => element('div', line.className ?? '', line.text)));
    this.tooltip.classList.toggle('before', this.column >= count / 2);
    this.area.setAttribute('aria-valuenow', String(this.column));
    this.area.setAttribute('aria-valuetext', lines.map((line) => line.text).join(', '));
    // The Content-Security-Policy forbids styles in markup, and permits them through the object model.
    this.area.style.setProperty('--at', `${100 * (this.column + 0.5) / count}%`);
  }

  /** @param {number} column */
  open(column) {
    this.select(column);
    this.area.classList.toggle('open', this.scales.positions.length > 0);
  }

  close() {
    this.area.classList.remove('open');
  }
}
