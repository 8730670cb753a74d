// The view of the events of all keys, with filters that the address keeps.
import { getEvents } from './api.js';
import { byId, hint, input, instantiate, select } from './dom.js';
import { eventList, showList } from './events.js';
import { feedAddress } from './routes.js';
import { fill, poll } from './section.js';

const mostEvents = 50;

/**
 * Selects a value of the address, also one that the list does not offer.
 * @param {HTMLSelectElement} list
 * @param {string} value
 */
function choose(list, value) {
  if (![...list.options].some((option) => option.value === value)) list.add(new Option(value));
  list.value = value;
}

/**
 * @param {import('./routes.js').FeedFilter} filter
 * @param {import('./routes.js').SetTitle} setTitle
 * @returns {import('./routes.js').View}
 */
export function openFeed(filter, setTitle) {
  /** @param {import('./api.js').EventPage} page */
  function render(page) {
    const isFiltered = Object.values(filter).some(Boolean);
    if (isFiltered && page.complete && !page.events.length) showList('feed', hint('No events match these filters.'));
    else showList('feed', ...eventList(page, { subject: 'events', most: mostEvents }));
  }

  const clear = () => showList('feed');

  /** @param {Event} event */
  function apply(event) {
    event.preventDefault();
    filter = { type: select('feed-type').value, since: select('feed-since').value, limit: input('feed-limit').value.trim() };
    history.replaceState(history.state, '', feedAddress(filter));
    fill('feed', getEvents(filter), render, clear);
  }

  instantiate('events-view');
  setTitle('Events');
  choose(select('feed-type'), filter.type);
  choose(select('feed-since'), filter.since);
  input('feed-limit').value = filter.limit;
  byId('feed-filters').addEventListener('change', apply);
  byId('feed-filters').addEventListener('submit', apply);
  return { refresh: () => poll('feed', () => getEvents(filter), render, clear) };
}
