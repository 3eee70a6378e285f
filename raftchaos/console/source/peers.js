// Analytics are per peer, so a view of the cluster asks each peer in turn.
import { useEffect, useState } from "preact/hooks";
import { ask, path } from "./api.js";

// A browser opens six connections to a host. Frozen peers must not occupy the one that the halt button needs.
const MAX_PARALLEL = 2;
const HEALTH_REFRESH_MS = 10_000;

let running = 0;
const waiting = [];

async function inTurn(work) {
  if (running < MAX_PARALLEL) running++;
  else await new Promise((resume) => waiting.push(resume));
  try {
    return await work();
  } finally {
    if (waiting.length) waiting.shift()();
    else running--;
  }
}

/**
 * Ask the peers of the named nodes for `question`, a path below the API. `onAnswer` gets the name of each node with its
 * answer, or with null if there is none. After `signal` is aborted, nothing more is asked or reported.
 */
export function askEach(names, question, signal, onAnswer) {
  const separator = question.includes("?") ? "&" : "?";
  const askNode = async (name) => {
    if (signal.aborted) return;
    const answer = await ask(question + separator + path`node=${name}`).catch(() => null);
    if (!signal.aborted) onAnswer(name, answer);
  };
  return Promise.all(names.map((name) => inTurn(() => askNode(name))));
}

/** The names of those nodes whose peers can be expected to answer. */
export const reachableNames = (nodes = []) =>
  nodes.filter((node) => node.reachable && node.status !== "failed").map((node) => node.name);

/** The health scores of the reachable ones among `nodes`, by name; null or missing where there is none. */
export function useHealthScores(nodes) {
  const [scores, setScores] = useState(new Map());
  const names = reachableNames(nodes);
  useEffect(() => {
    const stop = new AbortController();
    const record = (name, answer) => setScores((before) => new Map(before).set(name, answer?.health?.score));
    let timer;
    const refresh = async () => {
      if (!document.hidden) await askEach(names, "/analytics/health", stop.signal, record);
      if (!stop.signal.aborted) timer = setTimeout(refresh, HEALTH_REFRESH_MS);
    };
    refresh();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [names.join()]);
  return Object.fromEntries(names.map((name) => [name, scores.get(name)]));
}
