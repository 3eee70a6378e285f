// Keeps the data on the screen up to date. The latest responses of the API are the only state. A cluster event does not
// change them directly: it invalidates them, and they are fetched again.
import { createContext } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { request } from "./api.js";
import { authHeaders } from "./session.js";

// This applies to each path, however many events arrive.
const MIN_FETCH_INTERVAL_MS = 1000;
const RETRY_SECONDS = 3;
// Retrying would only get the same response.
const PERMANENT_FAILURES = [401, 403];

/** One API path that is fetched repeatedly. All components that show its data share one Query. */
class Query {
  subscribers = new Set();
  result = {};
  lastFetchMs = 0;
  isFetching = false;
  timer = 0;

  constructor(path) {
    this.path = path;
  }

  /** Fetch again as soon as the minimum interval allows. */
  invalidate() {
    if (this.isFetching) this.invalidatedDuringFetch = true;
    else this.scheduleFetch(Math.max(0, this.lastFetchMs + MIN_FETCH_INTERVAL_MS - Date.now()));
  }

  /** Fetch after `delayMs`, unless an earlier fetch is already scheduled. */
  scheduleFetch(delayMs) {
    const dueMs = Date.now() + delayMs;
    if (this.timer && this.dueMs <= dueMs) return;
    clearTimeout(this.timer);
    this.dueMs = dueMs;
    this.timer = setTimeout(() => this.fetch(), delayMs);
  }

  /** Fetch the path, notify the subscribers, and schedule the next fetch. */
  async fetch() {
    clearTimeout(this.timer);
    this.timer = 0;
    this.isFetching = true;
    this.invalidatedDuringFetch = false;
    this.lastFetchMs = Date.now();
    try {
      this.result = { data: await request(this.path), atMs: Date.now() };
    } catch (problem) {
      // Keep the previous data. If no peer responded, fall back on the data from an earlier visit to the page.
      this.result = { ...(problem.status ? {} : cachedResults.get(this.path)), ...this.result, problem };
    }
    this.isFetching = false;
    for (const subscriber of this.subscribers) subscriber.setResult(this.result);
    if (!this.subscribers.size || document.hidden) return;
    if (this.invalidatedDuringFetch) this.invalidate();
    const failed = this.result.problem && !PERMANENT_FAILURES.includes(this.result.problem.status);
    const intervalSeconds = Math.min(this.intervalSeconds, failed ? RETRY_SECONDS : Infinity);
    if (intervalSeconds < Infinity) this.scheduleFetch(intervalSeconds * 1000);
  }

  /** The shortest polling interval that a subscriber wants. It is Infinity for data that never changes. */
  get intervalSeconds() {
    return Math.min(...[...this.subscribers].map((subscriber) => subscriber.seconds));
  }

  get refreshesOnEvents() {
    return [...this.subscribers].some((subscriber) => subscriber.events);
  }
}

/**
 * The state of the connection to the cluster.
 *
 * - `reach` is 0 if no peer responds, PEER if one responds with stale data, and otherwise MAJORITY.
 * - `staleSinceMs` is the last time at which the data was known to be current, or 0 while it is live.
 * - `silentPeer` is the name of the peer that has served the page itself, while it does not respond.
 * - `lacksQuorum` says that the responding peer cannot reach a majority.
 */
export const Connectivity = createContext({ reach: 0, staleSinceMs: 0, lacksQuorum: false });
export const PEER = 1;
export const MAJORITY = 2;

const activeQueries = new Map();
// The last results of queries that are no longer active, oldest first. Pages show them while no peer responds.
const cachedResults = new Map();
const MAX_CACHED_RESULTS = 40;

/**
 * Return the latest result of fetching `path`, as `{data, atMs, problem}`. `data` is kept when a later request fails.
 *
 * The path is polled every `seconds`. With `events`, it is also fetched after each cluster event. If `path` is empty,
 * nothing is fetched.
 */
export function useQuery(path, { seconds = 10, events = true } = {}) {
  const [result, setResult] = useState(() => activeQueries.get(path)?.result ?? {});
  useLayoutEffect(() => {
    if (!path) return setResult({});
    let query = activeQueries.get(path);
    if (!query) {
      query = new Query(path);
      activeQueries.set(path, query);
    }
    const subscriber = { setResult, seconds, events };
    setResult(query.result);
    query.subscribers.add(subscriber);
    if (query.lastFetchMs) query.invalidate();
    else query.fetch();
    return () => {
      query.subscribers.delete(subscriber);
      if (query.subscribers.size) return;
      clearTimeout(query.timer);
      activeQueries.delete(path);
      cachedResults.delete(path);
      cachedResults.set(path, { data: query.result.data, atMs: query.result.atMs });
      if (cachedResults.size > MAX_CACHED_RESULTS) cachedResults.delete(cachedResults.keys().next().value);
    };
  }, [path, seconds, events]);
  return result;
}

/** Invalidate the queries that refresh on events, and with `includePolled` also those that are only polled. */
const invalidateQueries = (includePolled) => {
  for (const query of activeQueries.values())
    if (query.refreshesOnEvents || (includePolled && query.intervalSeconds < Infinity)) query.invalidate();
};

/** Fetch a path again, if a component shows it. */
export function invalidate(path) {
  activeQueries.get(path)?.invalidate();
}

/** Fetch again everything that can change. Call this after an action of the user. */
export const invalidateAll = () => invalidateQueries(true);

/**
 * Listen to the cluster's event stream until the returned function is called. `onConnectionChange` receives whether the
 * stream is open. Each new stream starts by invalidating the queries, so changes between two streams are not missed.
 */
export function subscribeToEvents(onConnectionChange) {
  // A different user may have signed in.
  cachedResults.clear();
  let stream, timer;
  const close = () => {
    clearTimeout(timer);
    stream?.abort();
  };
  const open = async () => {
    close();
    // A browser opens at most six connections to a host, for all its tabs together.
    if (document.hidden) return;
    stream = new AbortController();
    const { signal } = stream;
    try {
      // This uses fetch because an EventSource cannot send the Authorization header.
      const response = await fetch("/api/v1/events", { headers: authHeaders(), signal });
      if (response.ok) {
        onConnectionChange(true);
        invalidateQueries(true);
        const reader = response.body.getReader();
        while (!(await reader.read()).done) invalidateQueries(false);
      }
    } catch {
      // The peer is gone, or the stream was closed on purpose. Both cases are handled below.
    }
    if (signal.aborted) return;
    onConnectionChange(false);
    timer = setTimeout(open, 1000);
  };
  open();
  document.addEventListener("visibilitychange", open);
  return () => {
    document.removeEventListener("visibilitychange", open);
    close();
  };
}
