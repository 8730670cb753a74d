// Shows the nodes and their log messages.
import { byId, element, row, show, showRows } from './dom.js';
import { bytes, clock, duration, none, number, span } from './format.js';

/** @param {import('./api.js').Overview} o */
export function showNodes(o) {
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

/** @param {import('./api.js').LogMessage[]} messages */
export function showLog(messages) {
  show('events', ...messages.map((m) => {
    const at = element('time', 'soft', clock(m.time));
    at.dateTime = m.time;
    const times = m.count > 1 ? ` (${m.count} times)` : '';
    return element('li', m.level === 'INFO' ? '' : 'warning', at, ' ', element('b', '', m.nodes.join(', ')), ' ', m.text + times, ' ',
      element('span', 'soft', m.about ?? ''));
  }));
}
