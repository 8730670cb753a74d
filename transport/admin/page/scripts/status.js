// Shows what the cluster consists of, and what is wrong with it.
import { byId, element, show } from './dom.js';
import { clock, counted } from './format.js';

/**
 * Returns the name of the cluster, or an empty text for the default one, which only repeats that of the product.
 * @param {import('./api.js').Overview} o
 */
export function clusterName(o) {
  return o.cluster === 'tokenring' ? '' : o.cluster;
}

/** @param {import('./api.js').Overview} o */
export function showAbout(o) {
  const dead = o.nodes.filter((n) => n.state === 'dead').length;
  const zones = new Set(o.nodes.map((n) => n.zone).filter(Boolean)).size;
  const nodes = counted(o.nodes.length, 'node') + (zones ? ` in ${counted(zones, 'zone')}` : '');
  document.body.classList.toggle('redis', o.redis);
  document.body.classList.toggle('zones', zones > 0);
  document.body.classList.toggle('below', o.nodes.some((n) => n.below_min_nodes));
  show('cluster', ...clusterName(o) ? [clusterName(o)] : []);
  show('about', `${nodes}${dead ? `, ${dead} dead` : ''}${o.redis ? ', Redis backend' : ''} · seen from ${o.node} at ${clock(Date.now())}`);
}

let advised = '';

/**
 * Changed advice replaces even selected text, since it may be urgent. The same advice stays, since screen readers read aloud
 * what changes there.
 * @param {import('./api.js').Advice[]} advice
 */
export function showAdvice(advice) {
  const text = JSON.stringify(advice);
  if (text === advised) return;
  advised = text;
  const problems = advice.filter((a) => a.level !== 'ok').length;
  show('problems', ...problems ? [String(problems), element('span', 'unseen', ' warnings')] : []);
  const calm = advice.length ? [element('b', '', 'No warnings.')] : [element('b', '', 'Healthy.'), ' No action is needed.'];
  byId('advice').replaceChildren(
    ...problems ? [] : [element('p', 'advice', ...calm)],
    ...advice.map((a) => element('p', 'advice ' + a.level, a.text, ...a.do ? [' ', element('b', '', 'Action: '), a.do] : [])));
}
