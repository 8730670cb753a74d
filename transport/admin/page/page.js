// Opens the view that the address names, and refreshes it. All that comes from clients, such as keys, is set as text and
// never as HTML.
import { getOverview, Refusal, reasonOf } from './scripts/api.js';
import { byId, element, instantiate, show } from './scripts/dom.js';
import { openKey } from './scripts/key.js';
import { openLimit } from './scripts/limit.js';
import { resetLookup, startLookup, suggestNames } from './scripts/lookup.js';
import { openOverview } from './scripts/overview.js';
import { invalidAddress, parseAddress } from './scripts/routes.js';
import { showAbout, showAdvice } from './scripts/status.js';

/** @typedef {import('./scripts/api.js').Overview} Overview */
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
  document.title = [title, overview?.cluster, 'Tokenring'].filter(Boolean).join(' · ');
}

/** @returns {View} */
function openInvalid() {
  history.replaceState(history.state, '', invalidAddress); // the link may have a credential in it
  instantiate('invalid-view');
  setTitle('Invalid link');
  return {};
}

/** @param {boolean} loading whether the page has just been loaded */
function openView(loading) {
  const route = parseAddress(location.hash);
  const isNew = history.state === null; // otherwise the browser restores the scroll position
  if (isNew) history.replaceState({}, '');
  byId('overview').hidden = route?.view !== 'overview';
  byId('view').replaceChildren();
  resetLookup(route);
  view = !route ? openInvalid()
    : route.view === 'key' ? openKey(route, setTitle)
    : route.view === 'limit' ? openLimit(route.limit, setTitle) : openOverview(setTitle);
  if (overview) view.show?.(overview);
  if (isNew) scrollTo(0, 0);
  if (route?.view !== 'overview') byId('view-title').focus({ preventScroll: !isNew });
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

startLookup(() => openView(false));
// Unlike hashchange, this also fires between two entries of the history that have the same address.
addEventListener('popstate', () => openView(false));
// Somebody who comes back to the page sees at once how things are now.
document.addEventListener('visibilitychange', refresh);
openView(true);
