// Gets answers from several peers: by a request to each, or through the status of the cluster.
import { useEffect } from "preact/hooks";
import { encodePath, request } from "./api.js";
import { invalidate, useQuery } from "./live.js";

// A browser opens six connections to a host. Frozen peers must not occupy the one that the halt button needs.
const MAX_PARALLEL = 2;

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

/**
 * Return the result of `useQuery` for the status with the warnings and the health of all nodes.
 *
 * The peer asks every node for it, so it is not fetched after each event. It is polled, and fetched when `ownStatus`,
 * the status that the peer knows by itself, has other reasons not to start.
 */
export function useClusterStatus(ownStatus) {
  const result = useQuery("/status", { seconds: 5, events: false });
  useEffect(() => invalidate("/status"), [ownStatus?.unsafeReasons.join()]);
  return result;
}

/** Return the state of a node. One that has stopped answering is "unreachable" until it is declared failed. */
export function nodeState(node, clusterStatus) {
  const isSilent = clusterStatus?.uncheckedNodes?.some(
    (unchecked) => unchecked.node === node.name && unchecked.cause === "unreachable",
  );
  return node.status !== "failed" && (isSilent || !node.reachable) ? "unreachable" : node.status;
}

/** Return a node as it is known to be now, if it is the `silentPeer` of `Connectivity`. */
export const withoutSilentPeer = (node, silentPeer) =>
  node.name === silentPeer ? { ...node, reachable: false, leader: false } : node;
