// Fills a section from a request of its own, so that one failure leaves the other sections in use.
import { isNotFound, reasonOf } from './api.js';
import { byId, find, show, warning } from './dom.js';

/** @type {WeakMap<HTMLElement, Promise<unknown>>} */
const latest = new WeakMap();

/**
 * Renders a response, or shows its failure in the section's element of the class "failure". A response is dropped if its view
 * has been closed, or if a later request has overtaken it.
 * @template T
 * @param {string} id of the section
 * @param {Promise<T>} request
 * @param {(response: T) => void} render
 * @param {(error: unknown) => void} [onFailure] by default, a section is hidden if the node lacks its subject
 */
export async function fill(id, request, render, onFailure) {
  const section = byId(id);
  const failure = find(section, '.failure', HTMLElement);
  latest.set(section, request);
  const [outcome] = await Promise.allSettled([request]);
  if (!section.isConnected || latest.get(section) !== request) return;
  latest.delete(section);
  section.classList.remove('loading');
  if (outcome.status === 'fulfilled') {
    section.hidden = false;
    show(failure);
    render(outcome.value);
    return;
  }
  show(failure, warning(`Loading failed: ${reasonOf(outcome.reason)}.`));
  if (onFailure) onFailure(outcome.reason);
  else section.hidden = isNotFound(outcome.reason);
}

/**
 * Like fill, for the timer. It skips a section that still waits, which would otherwise never get a slow response.
 * @template T
 * @param {string} id of the section
 * @param {() => Promise<T>} request
 * @param {(response: T) => void} render
 * @param {(error: unknown) => void} [onFailure]
 */
export function poll(id, request, render, onFailure) {
  if (!latest.has(byId(id))) fill(id, request(), render, onFailure);
}
