// Shows what GET v1/overview answers. All that comes from clients, such as keys, is set as text and never as HTML.
'use strict';

const everyMs = 5000;
const recent = 12; // steps of a minute
const labels = { // by field of a history
  allowed: 'Allowed', denied: 'Denied', denied_by_other: 'Denied by another limit', shadow_denied: 'Shadow denied', degraded: 'Degraded',
};
const limitResults = Object.keys(labels);
const results = limitResults.filter((r) => r !== 'denied_by_other'); // the total counts such a check as denied
const mostPlans = 6; // that are shown of one limit
const none = '–';
const digestPrefix = 'sha256:';

// element makes an element with a class, and with texts or other elements in it.
function element(name, className, ...content) {
  const e = document.createElement(name);
  if (className) e.className = className;
  e.append(...content);
  return e;
}

function show(id, ...content) {
  document.getElementById(id).replaceChildren(...content);
}

function number(n) {
  return n.toLocaleString('en', { maximumFractionDigits: n < 10 ? 1 : 0 });
}

function duration(seconds) {
  if (!seconds) return none;
  if (seconds < 0.001) return number(seconds * 1e6) + ' µs';
  return seconds < 1 ? number(seconds * 1e3) + ' ms' : number(seconds) + ' s';
}

function span(seconds) {
  const units = [['day', 86400], ['hour', 3600], ['minute', 60]];
  const [name, length] = units.find(([, length]) => seconds >= length) || ['second', 1];
  const n = Math.floor(seconds / length);
  return n + ' ' + name + (n === 1 ? '' : 's');
}

// lasting returns milliseconds to the second, such as 1 h 29 min 30 s. Below a minute it is more precise.
function lasting(ms) {
  if (ms < 60000) return duration(ms / 1000);
  const s = Math.ceil(ms / 1000);
  return [[s / 86400, 'd'], [s / 3600 % 24, 'h'], [s / 60 % 60, 'min'], [s % 60, 's']]
    .filter(([n]) => n >= 1).map(([n, unit]) => `${Math.floor(n)} ${unit}`).join(' ');
}

function moment(time) {
  return new Date(time).toLocaleString(undefined, { timeZoneName: 'short' });
}

function bytes(n) {
  return number(n / 2 ** 20) + ' MiB';
}

// Characters that cannot be seen, or that change the order of others.
const unseen = /[\p{C}\p{Zl}\p{Zp}]|(?! )\p{Zs}/gu;

// printable returns a key as the command line shows it: in quotes if it has characters that cannot be seen, or
// spaces that could be overlooked.
function printable(key) {
  if (key.search(unseen) < 0 && !key.startsWith('"') && !/^ | $| {2}/.test(key)) return key;
  return JSON.stringify(key).replace(unseen, (c) => '\\u' + c.codePointAt(0).toString(16).padStart(4, '0'));
}

// whole leaves out the newest step, which has only begun.
function whole(history) {
  return (history || []).slice(0, -1);
}

function sum(figures) {
  return figures.reduce((a, b) => a + b, 0);
}

// The rate of the last steps, in checks per second.
function rate(history, steps, stepS) {
  const last = whole(history).slice(-steps);
  return last.length ? sum(last) / last.length / stepS : 0;
}

// chart draws allowed and denied checks above each other, and in front of them the shadow denials and the degraded
// checks, which are part of those. The checks that another limit denied are on top.
function chart(limit, stepS, label) {
  const [allowed, denied, shadowDenied, degraded] = results.map((r) => whole(limit[r]));
  const byOther = whole(limit.denied_by_other);
  const decided = allowed.map((n, i) => n + denied[i]);
  const total = decided.map((n, i) => n + (byOther[i] ?? 0));
  const most = Math.max(1, ...total, ...shadowDenied); // older nodes count a check under one of its limits
  const layers = [['denied_by_other', total], ['denied', decided], ['allowed', allowed], ['shadow_denied', shadowDenied], ['degraded', degraded]];
  const svg = document.createElementNS('http://www.w3.org/2000/svg', 'svg');
  svg.setAttribute('viewBox', `0 0 ${Math.max(1, total.length)} 100`);
  svg.setAttribute('preserveAspectRatio', 'none');
  svg.setAttribute('role', 'img');
  svg.setAttribute('aria-label', label);
  for (const [name, heights] of layers.slice(byOther.length ? 0 : 1)) {
    const path = document.createElementNS('http://www.w3.org/2000/svg', 'path');
    // A few degraded checks among many others would be too low to be seen.
    const least = name === 'degraded' ? 4 : 0;
    const tops = heights.map((n, i) => `L${i} ${100 - (n && Math.max(least, 100 * n / most))}h1`).join('');
    path.setAttribute('d', `M0 100${tops}V100Z`);
    path.setAttribute('class', name);
    svg.append(path);
  }
  return { svg, most: Math.max(0, ...total) / stepS };
}

function spoken(limit, stepS) {
  return (limit.denied_by_other ? limitResults : results).map((r) => `${number(rate(limit[r], recent, stepS))} ${labels[r].toLowerCase()}`).join(', ') + ' per second in the last minute';
}

let advised = '';

// showAdvice leaves the same advice as it is, since screen readers read aloud what changes there.
function showAdvice(advice) {
  const text = JSON.stringify(advice);
  if (text === advised) return;
  advised = text;
  if (!advice.length) {
    show('advice', element('p', 'advice', element('b', '', 'Healthy.'), ' No action is needed.'));
    return;
  }
  const calm = advice.every((a) => a.level === 'ok') ? [element('p', 'advice', element('b', '', 'No warnings.'))] : [];
  show('advice', ...calm, ...advice.map((a) => {
    const p = element('p', 'advice ' + a.level, a.text);
    if (a.do) p.append(' ', element('b', '', 'Action: '), a.do);
    return p;
  }));
}

function tile(name, value, className = 'plain') {
  return element('div', '', element('dt', className, name), element('dd', '', value));
}

function showChecks(o) {
  const { svg, most } = chart(o.total, o.step_s, 'Checks of the last 15 minutes: ' + spoken(o.total, o.step_s));
  show('chart', element('div', 'top', most ? `Peak: ${number(most)} per second` : 'No checks'), svg);
  const latest = (history) => whole(history).findLast((s) => s > 0);
  show('now',
    ...results.map((r) => tile(labels[r], number(rate(o.total[r], 1, o.step_s)), r)),
    tile('Latency p50', duration(latest(o.median_s))),
    tile('Latency p99', duration(latest(o.percentile_99_s))));
}

// amount describes the parameters of a limit or a plan.
function amount(t) {
  return t.unlimited ? 'unlimited'
    : t.quota ? `quota ${t.quota}` + (t.timezone ? ` in ${t.timezone}` : '')
    : t.window ? `window ${t.window}`
    : t.concurrent ? `${t.concurrent} concurrent`
    : t.rate && t.rate !== '0' ? `${t.rate}, burst ${t.burst}` : `burst ${t.burst}, never refills`;
}

function rule(limit) {
  const t = limit.terms;
  if (limit.name.startsWith('envoy:')) return limit.deleted ? 'Envoy rule, no longer loaded' : 'Envoy rule';
  if (!t) return limit.name === 'inline' ? 'inline, sent with each check' : 'deleted';
  return amount(t) + (limit.overridden ? ', with overrides' : '');
}

// details returns the lines below a rule: its options, plans and billing, and the expiry of its overrides.
function details(limit) {
  const plans = Object.entries(limit.plans ?? {});
  const overrides = (n) => `${number(n)} ${n === 1 ? 'override' : 'overrides'}`;
  return [
    limit.max_wait && `waits up to ${limit.max_wait}`,
    limit.lockout && `lockout ${limit.lockout}`,
    ...plans.slice(0, mostPlans).map(([name, plan]) => `plan ${name}: ${amount(plan)}`),
    plans.length > mostPlans && `${plans.length - mostPlans} more: see tokenring limits get ${limit.name}`,
    limit.plan_from && `plan from ${limit.plan_from}`,
    limit.terms?.anchor_day && `default billing day ${limit.terms.anchor_day}`,
    limit.keep_usage && `usage kept for ${limit.keep_usage}`,
    limit.expiring && `${overrides(limit.expiring)} expiring, next at ${moment(limit.next_expiry)}`,
    limit.expired && `${overrides(limit.expired)} expired`,
  ].filter(Boolean).map((text) => element('small', 'detail', text));
}

function source(t, now) {
  if (!t) return none;
  const origin = { file: 'limits file', command: 'admin API' }[t.origin] ?? t.origin;
  if (!t.changed) return origin;
  return `${origin}${t.by ? ` (${t.by})` : ''} on ${t.node}, ${span(Math.max(0, (now - new Date(t.changed)) / 1000))} ago`;
}

// showRows fills a table. Each cell takes the class and the text of its column's heading, which narrow screens show
// in the cell.
function showRows(id, rows) {
  const headings = [...document.querySelectorAll(`#${id} thead th`)];
  for (const tr of rows) {
    [...tr.cells].forEach((cell, i) => {
      cell.classList.add(...headings[i].classList);
      cell.classList.toggle('blank', cell.textContent === none);
      cell.dataset.label = headings[i].textContent;
    });
  }
  document.querySelector(`#${id} tbody`).replaceChildren(...rows);
}

// row makes a table row from its heading, and from cells or their contents.
function row(heading, ...cells) {
  heading.scope = 'row';
  return element('tr', '', heading, ...cells.map((c) => c instanceof HTMLTableCellElement ? c : element('td', '', c)));
}

function showLimits(o, now) {
  showRows('limits', o.limits.map((l) => {
    const terms = element('td', '', rule(l), ...l.shadow ? [' ', element('span', 'badge', 'shadow mode')] : [], ...details(l));
    const rates = limitResults.map((r) => l[r] ? number(rate(l[r], recent, o.step_s)) : none);
    const trend = l.allowed ? chart(l, o.step_s, spoken(l, o.step_s)).svg : element('span', 'soft', 'No checks');
    return row(element('th', '', l.name), terms, ...rates, trend, element('td', 'soft', source(l.terms, now)));
  }));
  show('more', ...o.more_limits ? [`${o.more_limits} limits with fewer checks are not shown: see tokenring limits get.`] : []);
}

function showNodes(o) {
  const partitions = sum(o.nodes.map((n) => n.partitions)) || 1;
  const nodes = o.nodes.toSorted((a, b) => a.id.localeCompare(b.id, 'en', { numeric: true })); // node-2 before node-10
  const replicated = (n) => n.partitions && o.nodes.length > 1 ? number(100 * Math.min(1, n.copied / n.partitions)) + '%' : none;
  showRows('nodes', nodes.map((n) => {
    const share = n.state === 'dead' || n.below_min_nodes ? none : number(100 * n.partitions / partitions) + '%';
    const figures = n.told
      ? [number(n.keys), replicated(n), duration(n.lag_s), number(n.checks / o.step_s), n.cores.toFixed(2), bytes(n.memory), span(n.up_s)]
      : Array(7).fill(none);
    const name = element('th', '', n.id); // the table has no room for more columns
    if (n.zone) name.append(element('small', 'zone', n.zone));
    if (n.below_min_nodes) name.append(element('small', 'stopped', 'below minimum'));
    const tr = row(name, element('td', 'state', n.state), share, ...figures, n.version || none);
    tr.classList.toggle('error', !!n.below_min_nodes);
    tr.classList.toggle('warning', n.state === 'dead' || n.state === 'suspect');
    return tr;
  }));
}

function showTop(id, keys) {
  showRows(id, keys.slice(0, 10).map((d) => row(element('th', 'key', element('bdi', '', printable(d.key))), d.limit, number(d.denied))));
  if (!keys.length) {
    const empty = element('td', 'soft', 'None');
    empty.colSpan = 3;
    document.querySelector(`#${id} tbody`).append(element('tr', '', empty));
  }
}

let suggested = '';

// suggestLimits leaves an unchanged list alone, since replacing it closes it while somebody chooses.
function suggestLimits(limits) {
  const names = limits.filter((l) => !l.deleted && l.name !== 'inline').map((l) => l.name).sort();
  if (names.join('\n') === suggested) return;
  suggested = names.join('\n');
  show('limit-names', ...names.map((name) => new Option(name)));
}

function showEvents(events) {
  show('events', ...events.map((e) => {
    const at = element('time', 'soft', new Date(e.time).toLocaleTimeString());
    at.dateTime = e.time;
    const times = e.count > 1 ? ` (${e.count} times)` : '';
    return element('li', e.level === 'INFO' ? '' : 'warning', at, ' ', element('b', '', e.nodes.join(', ')), ' ', e.text + times, ' ',
      element('span', 'soft', e.about || ''));
  }));
}

function showAll(o) {
  const now = new Date();
  const dead = o.nodes.filter((n) => n.state === 'dead').length;
  const count = o.nodes.length === 1 ? '1 node' : `${o.nodes.length} nodes`;
  const zones = new Set(o.nodes.map((n) => n.zone).filter(Boolean)).size;
  const spread = zones ? ` in ${zones} ${zones === 1 ? 'zone' : 'zones'}` : '';
  document.title = o.cluster ? `${o.cluster} · Tokenring` : 'Tokenring';
  document.body.classList.toggle('redis', o.redis);
  document.body.classList.toggle('zones', zones > 0);
  document.body.classList.toggle('below', o.nodes.some((n) => n.below_min_nodes));
  show('cluster', o.cluster ? `cluster ${o.cluster}` : '');
  show('about', `${count}${spread}${dead ? `, ${dead} dead` : ''}${o.redis ? ', Redis backend' : ''} · seen from ${o.node} at ${now.toLocaleTimeString()}`);
  showAdvice(o.advice);
  showChecks(o);
  if (!isSelected('limits')) showLimits(o, now);
  if (!isSelected('nodes')) showNodes(o);
  if (!isSelected('denied')) showTop('denied', o.denied);
  if (!isSelected('shadow')) showTop('shadow', o.shadow_denied);
  document.getElementById('shadow-section').hidden = !o.shadow_denied.length && !o.limits.some((l) => l.shadow);
  suggestLimits(o.limits);
  if (!isSelected('events')) showEvents(o.events);
}

// While somebody selects text in a table to copy it, that table stays as it is.
function isSelected(id) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(document.getElementById(id), true);
}

// A Refusal is an error response of the node.
class Refusal extends Error {}

// get returns the JSON at a path of the admin API.
async function get(path) {
  // The address of the page may have the token in it, and fetch refuses such addresses.
  const response = await fetch(new URL(path, location.origin + location.pathname), { signal: AbortSignal.timeout(10000) });
  const body = await response.json();
  if (!response.ok) throw new Refusal(body.error.message);
  return body;
}

// describeBucket returns the tiles for a response of GET v1/keys.
function describeBucket(b) {
  const inRedis = document.body.classList.contains('redis');
  if (b.degraded) throw new Error(`${inRedis ? 'Redis' : "the key's owner"} did not respond in time`);
  const key = (k) => element('bdi', 'key', printable(k));
  const tiles = [tile('Key', key(b.key)), tile('Limit', b.limit)];
  if (b.override) tiles.push(tile('Override', key(b.override)));
  if (b.plan) tiles.push(tile('Plan', b.plan));
  else if (b.plan_unknown) tiles.push(tile('Plan', "not known, so these are the limit's own numbers"));
  if (b.anchor_day) tiles.push(tile('Billing day', number(b.anchor_day)));
  const until = (layer) => (layer.expires ? `until ${moment(Date.parse(layer.expires))}` : 'without an end');
  if (b.ban) tiles.push(tile('Banned', `${b.ban.key === b.key ? '' : `with ${printable(b.ban.key)}, `}${until(b.ban)}`, 'denied'));
  if (b.grant) tiles.push(tile('Grant', `${number(b.grant.amount)} ${until(b.grant)}`));
  if (b.locked_for_ms) {
    tiles.push(tile('Locked out', `for ${lasting(b.locked_for_ms)}, until ${moment(Date.now() + b.locked_for_ms)}`, 'denied'));
  }
  tiles.push(tile('Remaining', b.burst < 0 ? 'unlimited' : `${number(b.remaining)} of ${number(b.burst)}`));
  if (b.used !== undefined) tiles.push(tile('Used', number(b.used)));
  if (b.burst < 0) return tiles;
  if (b.window_ms) tiles.push(tile('Window', lasting(b.window_ms)));
  if (b.reserved_for_ms) tiles.push(tile('Reserved', `for the next ${lasting(b.reserved_for_ms)}`));
  if (b.reset_after_ms) {
    tiles.push(tile('Resets', b.reset_after_ms < 0 ? 'never' : moment(Date.now() + b.reset_after_ms)));
  }
  return inRedis ? tiles : [...tiles, tile('Owner', b.node)];
}

let lookups = 0;

async function lookUp(event) {
  event.preventDefault();
  const [limit, key] = ['lookup-limit', 'lookup-key'].map((id) => document.getElementById(id));
  const turn = ++lookups;
  const typed = key.value;
  let result;
  try {
    const bucket = await get(`v1/keys/${encodeURIComponent(limit.value.trim())}?key=${encodeURIComponent(typed)}`);
    // For a secret limit this replaces the credential on the screen with its digest, which finds the same bucket.
    if (key.value === typed && bucket.key.startsWith(digestPrefix)) key.value = bucket.key;
    result = element('dl', '', ...describeBucket(bucket));
  } catch (error) {
    result = element('p', 'advice warning', `Lookup failed: ${error.message}.`);
  }
  if (turn === lookups) show('found', result); // otherwise a later lookup has overtaken this one
}

let next;

async function refresh() {
  try {
    if (!document.hidden) showAll(await get('v1/overview'));
  } catch (error) {
    showAdvice([error instanceof Refusal ? {
      level: 'warning',
      text: `This node refused the request, so the data below is stale: ${error.message}.`,
      do: 'Reload the page with a token that has the read or admin permission.',
    } : {
      level: 'warning',
      text: `This node is not responding, so the data below is stale: ${error.message}.`,
      do: 'Open the admin page of another node. This page resumes when the node is back.',
    }]);
  }
  clearTimeout(next);
  next = setTimeout(refresh, everyMs);
}

document.getElementById('lookup').addEventListener('submit', lookUp);
// Somebody who comes back to the page sees at once how things are now.
document.addEventListener('visibilitychange', refresh);
refresh();
