// Sends the same request to several peers. Each peer has its own analytics, so a view of the cluster has to ask them
// all.
import { useEffect, useState } from "preact/hooks";
import { encodePath, request } from "./api.js";

// A browser opens six connections to a host. Frozen peers must not occupy the one that the halt button needs.
const MAX_PARALLEL = 2;
const HEALTH_REFRESH_MS = 10_000;

let runningCount = 0;
const waiting = [];

async function withConcurrencyLimit(work) {
  if (runningCount < MAX_PARALLEL) runningCount++;
  else await new Promise((resume) => waiting.push(resume));
  try {
    return await work();
  } finally {
    if (waiting.length) waiting.shift()();
    else runningCount--;
  }
}

/**
 * Request `apiPath` from each of the named nodes. `onResponse` receives the name of each node with its response, or
 * with null if the request failed. Once `signal` is aborted, nothing more is requested or reported.
 */
export function requestFromNodes(names, apiPath, signal, onResponse) {
  const separator = apiPath.includes("?") ? "&" : "?";
  const requestFromNode = async (name) => {
    if (signal.aborted) return;
    const response = await request(apiPath + separator + encodePath`node=${name}`).catch(() => null);
    if (!signal.aborted) onResponse(name, response);
  };
  return Promise.all(names.map((name) => withConcurrencyLimit(() => requestFromNode(name))));
}

/** Return the names of the nodes that can be expected to respond. */
export const reachableNames = (nodes = []) =>
  nodes.filter((node) => node.reachable && node.status !== "failed").map((node) => node.name);

/** Return the health scores of the reachable nodes, by name. An unknown score is null or undefined. */
export function useHealthScores(nodes) {
  const [scores, setScores] = useState(new Map());
  const names = reachableNames(nodes);
  useEffect(() => {
    const controller = new AbortController();
    const record = (name, response) => setScores((previous) => new Map(previous).set(name, response?.health?.score));
    let timer;
    const refresh = async () => {
      if (!document.hidden) await requestFromNodes(names, "/analytics/health", controller.signal, record);
      if (!controller.signal.aborted) timer = setTimeout(refresh, HEALTH_REFRESH_MS);
    };
    refresh();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [names.join()]);
  return Object.fromEntries(names.map((name) => [name, scores.get(name)]));
}
