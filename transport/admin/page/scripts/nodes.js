// The view of the nodes and their log messages.
import { byId, element, hint, input, instantiate, row, show, showRows, timeOf } from './dom.js';
import { bytes, duration, none, number, span } from './format.js';

/** @param {import('./api.js').Overview} o */
function showNodes(o) {
  const partitions = o.nodes.reduce((total, n) => total + n.partitions, 0) || 1;
  const nodes = [...o.nodes].sort((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true })); // node-2 before node-10
  showRows(byId('nodes'), nodes.map((n) => {
    const share = n.state === 'dead' || n.below_min_nodes ? none : number(100 * n.partitions / partitions) + '%';
    const replicated = n.partitions && nodes.length > 1 ? number(100 * Math.min(1, n.copied / n.partitions)) + '%' : none;
    const figures = [number(n.keys), replicated, duration(n.lag_s), number(n.checks / o.step_s), n.cores.toFixed(2), bytes(n.memory), span(n.up_s)];
    const name = element('th', '', n.id); // the table has no room for more columns
    if (n.zone) name.append(element('small', 'zone', n.zone));
    if (n.below_min_nodes) name.append(element('small', 'stopped', 'below minimum'));
    const tr = row(name, element('td', 'state', n.state), share, ...n.told ? figures : figures.fill(none), n.version || none);
    tr.classList.toggle('error', !!n.below_min_nodes);
    tr.classList.toggle('warning', n.state === 'dead' || n.state === 'suspect');
    return tr;
  }));
}

/**
 * Returns the fields of a log line, such as "member=node-2 addr=10.0.0.2:7947", as names and values.
 * @param {string} about
 */
function fields(about) {
  return about.split(/ (?=[a-z][\w.-]*=)/).filter(Boolean).map((field) => {
    const [name, ...value] = field.split('=');
    return element('span', 'field', element('span', 'soft', name.replace(/_/g, ' ')), ' ', value.join('='));
  });
}

/** @param {import('./api.js').LogMessage} m */
function logItem(m) {
  const text = m.text.charAt(0).toUpperCase() + m.text.slice(1) + (m.count > 1 ? ` (${number(m.count)} times)` : '');
  return element('li', m.level === 'INFO' ? 'event' : 'event denied', timeOf(m.time), element('div', 'whose', m.nodes.join(', ')),
    element('div', 'what', text, ' ', ...fields(m.about ?? '')));
}

/**
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openNodes(setTitle) {
  /** @type {import('./api.js').LogMessage[]} */
  let messages = [];

  function showLog() {
    const shown = messages.filter((m) => m.level !== 'INFO' || !input('log-warnings').checked);
    show('events', ...shown.length ? shown.map(logItem) : [element('li', '', hint('None'))]);
  }

  instantiate('nodes-view');
  setTitle('Nodes');
  byId('log-warnings').addEventListener('change', showLog);
  return {
    show: (overview) => {
      messages = overview.events;
      showNodes(overview);
      showLog();
    },
  };
}
