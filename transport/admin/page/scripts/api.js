// Reads the admin API. The types have the fields that the page uses.

/**
 * @typedef {object} Amount the parameters of a limit, a plan or an override
 * @property {string} [rate]
 * @property {number} [burst]
 * @property {boolean} [unlimited]
 * @property {string} [quota]
 * @property {string} [timezone]
 * @property {string} [window]
 * @property {number} [concurrent]
 * @property {string} [hold]
 * @property {string} [plan]
 * @property {number} [anchor_day]
 *
 * @typedef {{origin?: string, node?: string, changed?: string, by?: string}} Source
 * @typedef {Amount & Source} Terms
 * @typedef {Terms & {key: string, expires?: string, expired?: boolean, then?: Amount, resumes?: (Amount & {expires: string})[]}} Override
 * @typedef {Source & {key: string, amount?: number, expires?: string}} Layer a ban or a grant
 * @typedef {{node: string, why: string}} Missing
 */

/**
 * @typedef {object} Options
 * @property {string} name
 * @property {boolean} [shadow]
 * @property {string} [max_wait]
 * @property {string} [lockout]
 * @property {string} [max_pause]
 * @property {string} [colocate_with]
 * @property {Record<string, Amount>} [plans]
 * @property {string} [plan_from]
 * @property {string} [keep_usage]
 */

/**
 * @typedef {object} Excerpt
 * @property {string} [on_failure]
 * @property {string} [identify]
 * @property {boolean} [secret]
 * @property {number[]} [notify_at]
 * @property {Override[]} [overrides]
 * @property {Layer[]} [bans]
 * @property {Layer[]} [grants]
 * @property {{overrides?: number, bans?: number, grants?: number}} omitted
 *
 * @typedef {Terms & Options & Excerpt} Limit
 */

/**
 * @typedef {'allowed' | 'denied' | 'denied_by_other' | 'shadow_denied' | 'degraded'} Result
 * @typedef {Partial<Record<Result, number[] | null>>} Checks by step, the newest last
 * @typedef {{terms?: Terms, overridden?: boolean, deleted?: boolean, expiring?: number, expired?: number, next_expiry?: string}} Summary
 * @typedef {Checks & Options & Summary} LimitFigures
 * @typedef {{level: string, text: string, do?: string}} Advice
 * @typedef {{time: string, level: string, text: string, about?: string, count: number, nodes: string[]}} LogMessage
 * @typedef {{limit: string, key: string, denied?: number, checks?: number}} TopKey
 * @typedef {{keys: TopKey[], shadow_keys?: TopKey[], missing?: Missing[], shadow_missing?: string[]}} Top
 */

/**
 * @typedef {object} NodeFigures
 * @property {string} id
 * @property {string} state
 * @property {string} [zone]
 * @property {string} [version]
 * @property {boolean} told whether it has sent its figures
 * @property {boolean} [below_min_nodes]
 * @property {number} partitions
 * @property {number} copied
 * @property {number} keys
 * @property {number} lag_s
 * @property {number} checks
 * @property {number} cores
 * @property {number} memory
 * @property {number} up_s
 */

/**
 * @typedef {object} Overview
 * @property {string} node
 * @property {string} cluster
 * @property {boolean} redis
 * @property {number} step_s
 * @property {Advice[]} advice
 * @property {NodeFigures[]} nodes
 * @property {Checks} total
 * @property {LimitFigures[]} limits
 * @property {number} more_limits
 * @property {number[]} median_s
 * @property {number[]} percentile_99_s
 * @property {TopKey[]} denied
 * @property {TopKey[]} shadow_denied
 * @property {LogMessage[]} events
 */

/**
 * @typedef {object} Rule
 * @property {string} parameters
 * @property {boolean} [shadow]
 * @property {string} [lockout]
 * @property {string} [max_pause]
 * @property {string} [colocate_with]
 * @property {Terms} limit
 * @property {Override} [override]
 * @property {'override' | 'request' | 'last_check'} [plan_from]
 */

/**
 * @typedef {object} KeyState
 * @property {string} limit
 * @property {string} key as the node stores it: a digest for a secret limit
 * @property {string} node
 * @property {boolean} degraded
 * @property {number} burst negative if unlimited
 * @property {number} remaining
 * @property {number} reset_after_ms negative for never
 * @property {number} [used]
 * @property {string} [plan]
 * @property {boolean} [plan_unknown]
 * @property {number} [anchor_day]
 * @property {number} [window_ms]
 * @property {number} [locked_for_ms]
 * @property {number} [paused_for_ms]
 * @property {number} [reserved_for_ms]
 * @property {Layer} [ban]
 * @property {Layer} [grant]
 * @property {Rule} [rule] absent for the rules of Envoy
 * @property {'rate' | 'quota' | 'window' | 'concurrent'} kind
 * @property {string} [resets_at]
 * @property {Verdict} verdict
 */

/**
 * @typedef {'unused' | 'allowed' | 'shadow_denied' | 'near_quota' | 'partly_denied' | 'unknown'
 *   | 'exhausted' | 'paused' | 'locked' | 'blocked' | 'banned'} Standing
 * @typedef {{state: Standing, summary: string, until?: string, commands?: string[], effect?: string}} Verdict
 *
 * @typedef {object} Lookup a key under all limits
 * @property {string} [key] absent if it may be a credential
 * @property {Verdict} verdict
 * @property {string[]} denied_by
 * @property {KeyState[]} limits the gravest first
 * @property {number} searched
 * @property {string[]} unknown the limits without a response
 */

/**
 * @typedef {{key: string, used: number, quota: number, plan: string, period_end: string}} KeyUsage
 * @typedef {{usage: KeyUsage[], next_cursor: string, progress?: number, incomplete?: {message: string}[]}} UsagePage
 */

/**
 * @typedef {{time: string, limit: string, key: string, plan: string}} Occurrence
 * @typedef {object} DenialFields
 * @property {'denied'} type
 * @property {number} count
 * @property {string} last_time
 * @property {string} reason
 * @property {boolean} shadow
 * @property {number} [cost]
 * @property {string} [parameters]
 *
 * @typedef {Occurrence & DenialFields} Denial
 * @typedef {Occurrence & {type: 'locked', until: string}} Lockout
 * @typedef {Occurrence & {type: 'paused', until: string}} Pause
 * @typedef {Occurrence & {type: 'threshold', percent: number, used: number, quota: number}} Threshold
 * @typedef {Denial | Lockout | Pause | Threshold} KeyEvent
 * @typedef {{events: KeyEvent[], more: boolean, complete: boolean, gaps: {message: string}[], begins: string}} EventPage
 * @typedef {{limit?: string, key?: string, type?: string, since?: string}} EventFilter
 */

/**
 * @typedef {{rate?: string, burst?: number, quota?: string, window?: string, keys_denied: number, requests_denied: number, own?: boolean,
 *   unrated?: string}} Candidate
 * @typedef {object} Peaks
 * @property {string} per
 * @property {string} [from]
 * @property {number} checks
 * @property {number} keys
 * @property {number} sampled_keys
 * @property {boolean} exact
 * @property {number} p50
 * @property {number} p90
 * @property {number} p99
 * @property {number} p99_9
 * @property {number} max
 * @property {{from: number, to: number, keys: number}[]} histogram
 * @property {Candidate[]} candidates
 * @property {string} [note]
 *
 * @typedef {{kind: string, missing: Missing[], peaks: Peaks[], period?: Peaks, note?: string, caveats?: string[]}} Suggestion
 */

/** A Refusal is an error response of the node. */
export class Refusal extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @param {unknown} error */
export function isNotFound(error) {
  return error instanceof Refusal && error.status === 404;
}

/** @param {unknown} error */
export function reasonOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * @template T
 * @param {string} path
 * @param {Record<string, string | undefined>} query empty values are left out
 * @returns {Promise<T>}
 */
async function get(path, query = {}, timeoutMs = 10000) {
  // The address of the page may have the token in it, and fetch refuses such addresses.
  const url = new URL(path, location.origin + location.pathname);
  for (const [name, value] of Object.entries(query)) {
    if (value) url.searchParams.set(name, value);
  }
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(new Error(`no response within ${timeoutMs / 1000} s`)), timeoutMs);
  try {
    // The query may have a credential in it, which must not reach the browser's cache.
    const response = await fetch(url, { cache: 'no-store', signal: timeout.signal });
    const body = await response.json();
    if (!response.ok) throw new Refusal(body.error.message, response.status);
    return body;
  } finally {
    clearTimeout(timer);
  }
}

/** @returns {Promise<Overview>} */
export function getOverview() {
  return get('v1/overview');
}

/**
 * @param {string} limit
 * @param {string} key
 * @param {string} plan
 * @returns {Promise<KeyState>}
 */
export function getKey(limit, key, plan) {
  return get(`v1/keys/${encodeURIComponent(limit)}`, { key, plan });
}

/**
 * @param {string} key
 * @param {string} plan
 * @returns {Promise<Lookup>}
 */
export function getLookup(key, plan) {
  return get('v1/keys', { key, plan });
}

/**
 * Expensive, since the owners scan their buckets.
 * @param {string} limit
 * @param {string} above a percentage
 * @param {string} cursor
 * @returns {Promise<UsagePage>}
 */
export function getUsage(limit, above, cursor) {
  return get(`v1/usage/${encodeURIComponent(limit)}`, { above, cursor });
}

/**
 * Expensive, since the node counts all overrides.
 * @param {string} name
 * @returns {Promise<Limit>}
 */
export function getLimit(name) {
  return get(`v1/limits/${encodeURIComponent(name)}`, { most: '100' });
}

/**
 * @param {string} limit
 * @param {'denied' | 'checks'} by
 * @returns {Promise<Top>}
 */
export function getTop(limit, by) {
  return get('v1/top', { limit, by });
}

/**
 * Always reads the newest events first, since any other read seals the denials that are still being counted.
 * @param {EventFilter} filter
 * @returns {Promise<EventPage>}
 */
export function getEvents(filter) {
  return get('v1/events', { ...filter, order: 'newest', page_size: '100' });
}

/**
 * Expensive, since all nodes send their samples. The node waits for a stalled one three times.
 * @param {string} limit
 * @param {{rate: string, burst: string}} own a further candidate, or empty texts
 * @returns {Promise<Suggestion>}
 */
export function getSuggestion(limit, own) {
  return get(`v1/limits/${encodeURIComponent(limit)}/suggest`, own, 20000);
}
