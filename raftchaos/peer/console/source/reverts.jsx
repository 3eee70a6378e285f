// The nodes' confirmations that their faults are reverted after a halt.

import { ApiMessage } from "./components.jsx";
import { useQuery } from "./live.js";

const POLL_SECONDS = 3;
const MAX_FAULTS_PER_LINE = 3;

const LIST_ADVICE = "`raftchaos fault list` shows whether the faults have ended since.";
// What each obstacle means, and what to do about it.
const OBSTACLES = {
  revertFailed: ["the revert failed", "Remove the cause of the failure; the node keeps trying to revert."],
  reverting: ["the revert is still running", LIST_ADVICE],
  notStopped: ["the halt has not arrived", LIST_ADVICE],
  unreachable: [
    "no response, so faults may still be active",
    "On each of these machines, run `raftchaos halt`, or `raftchaos fault revert --all` if its peer is down or frozen.",
  ],
};

/** Return the latest confirmation as `{reverts, problem}`. An earlier one is dropped if the nodes cannot be asked. */
export function useReverts() {
  const { data, problem } = useQuery("/reverts", { seconds: POLL_SECONDS });
  return { reverts: problem ? undefined : data, problem };
}

function describeFaults(nodes) {
  const faults = nodes.flatMap((node) => node.faults);
  const texts = faults.slice(0, MAX_FAULTS_PER_LINE).map(({ run, fault, target, problem }) => {
    const subject = problem ?? [fault, target].filter(Boolean).join(" on ");
    return subject ? `${subject} (run ${run})` : `run ${run}`;
  });
  const more = nodes.reduce((sum, node) => sum + node.faultsOmitted, faults.length - texts.length);
  return [...texts, ...(more ? [`and ${more} more`] : [])].join("; ");
}

/** A line for each obstacle, with the nodes and faults that it concerns, and what to do. */
export function UnconfirmedReverts({ reverts }) {
  return Object.entries(OBSTACLES).map(([obstacle, [meaning, advice]]) => {
    const nodes = reverts.unconfirmedNodes.filter((node) => node.obstacle === obstacle);
    if (!nodes.length) return null;
    return (
      <p key={obstacle}>
        <strong>{nodes.map((node) => node.name).join(", ")}</strong>:{" "}
        {[meaning, describeFaults(nodes)].filter(Boolean).join(": ")}. <ApiMessage text={advice} />
      </p>
    );
  });
}
