// Opens the view that the address names, and refreshes it. All that comes from clients, such as keys, is set as text and
// never as HTML.
import { getOverview, Refusal, reasonOf } from './scripts/api.js';
import { openCustomer } from './scripts/customer.js';
import { byId, element, instantiate, show } from './scripts/dom.js';
import { openFeed } from './scripts/feed.js';
import { openKey } from './scripts/key.js';
import { openLimit } from './scripts/limit.js';
import { openLimits } from './scripts/limits.js';
import { resetLookup, startLookup, suggestNames } from './scripts/lookup.js';
import { openNodes } from './scripts/nodes.js';
import { openOverview } from './scripts/overview.js';
import { invalidAddress, parseAddress, tabOf } from './scripts/routes.js';
import { clusterName, showAbout, showAdvice } from './scripts/status.js';

/** @typedef {import('./scripts/api.js').Overview} Overview */
/** @typedef {import('./scripts/routes.js').Route} Route */
/** @typedef {import('./scripts/routes.js').View} View */

const everyMs = 5000;

/** @type {View} */
let view;
/** @type {Overview | undefined} */
let overview;
let title = '';
let next = 0;

/** @param {string} ofView */
function setTitle(ofView) {
  title = ofView;
  document.title = [title, overview && clusterName(overview), 'Tokenring'].filter(Boolean).join(' · ');
}

/** @returns {View} */
function openInvalid() {
  history.replaceState(history.state, '', invalidAddress); // the link may have a credential in it
  instantiate('invalid-view');
  setTitle('Invalid link');
  return {};
}

/**
 * @param {Route | undefined} route
 * @returns {View}
 */
function viewOf(route) {
  switch (route?.view) {
    case 'overview': return openOverview(setTitle);
    case 'limits': return openLimits(setTitle);
    case 'events': return openFeed(route.filter, setTitle);
    case 'nodes': return openNodes(setTitle);
    case 'limit': return openLimit(route.limit, setTitle);
    case 'key': return openKey(route, setTitle);
    case 'customer': return openCustomer(route, setTitle);
    default: return openInvalid();
  }
}

/** @param {Route | undefined} route */
function markTab(route) {
  for (const tab of byId('tabs').querySelectorAll('a')) {
    tab.setAttribute('aria-current', route && tab.hash === tabOf(route) ? 'page' : 'false');
  }
}

/**
 * @param {Route | undefined} route
 * @param {boolean} [loading] whether the page has just been loaded
 */
function openView(route, loading) {
  const isNew = history.state === null; // otherwise the browser restores the scroll position
  if (isNew) history.replaceState({}, '');
  byId('advice').hidden = route?.view !== 'overview' && route?.view !== 'nodes';
  markTab(route);
  resetLookup();
  view = viewOf(route);
  if (overview) view.show?.(overview);
  if (isNew) scrollTo(0, 0);
  if (route?.view !== 'overview') byId('view-title').focus({ preventScroll: true });
  else if (!loading) byId('title').focus({ preventScroll: true });
  refresh();
}

/** @param {unknown} error */
function showFailure(error) {
  const [problem, action] = error instanceof Refusal
    ? ['refused the request', 'Reload the page with a token that has the read or admin permission.']
    : ['is not responding', 'Open the admin page of another node. This page resumes when the node is back.'];
  const text = `This node ${problem}, so the data below is stale: ${reasonOf(error)}.`;
  showAdvice([{ level: 'warning', text, do: action }]);
  show('stale', element('p', 'advice warning', `${text} ${action}`));
}

async function refresh() {
  try {
    if (!document.hidden) {
      view.refresh?.();
      overview = await getOverview();
      setTitle(title);
      show('stale');
      showAbout(overview);
      showAdvice(overview.advice);
      suggestNames(overview.limits);
      view.show?.(overview);
    }
  } catch (error) {
    showFailure(error);
  }
  clearTimeout(next);
  next = setTimeout(refresh, everyMs);
}

startLookup(openView);
// Unlike hashchange, this also fires between two entries of the history that have the same address.
addEventListener('popstate', () => openView(parseAddress(location.hash)));
// Somebody who comes back to the page sees at once how things are now.
document.addEventListener('visibilitychange', refresh);
openView(parseAddress(location.hash), true);
