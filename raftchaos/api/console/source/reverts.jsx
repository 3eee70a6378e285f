// The faults that may still be active, and the nodes' confirmations that their faults are reverted after a halt.

import { ApiMessage } from "./components.jsx";
import { formatNames } from "./format.js";
import { useQuery } from "./live.js";

const POLL_SECONDS = 3;
const MAX_FAULTS_PER_LINE = 3;
const MAX_NAMED_NODES = 6;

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

/** Return the clause that says what is known about the faults once nothing is left to do. */
export function describeSettled({ reverted, exemptNodes = [], uncheckedFaults = [] }) {
  if (reverted) return "all faults are reverted";
  const exception = uncheckedFaults.length ? ", except possibly dismissed ones" : "";
  if (!exemptNodes.length) return `no fault remains${exception}`;
  const unchecked = `Toxics of the toxiproxy API were not checked at ${formatNames(exemptNodes, MAX_NAMED_NODES)}`;
  return `no fault of an experiment remains${exception}. ${unchecked}`;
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

const MAX_LISTED_FAULTS = 10;

/** Return whether an entry of `unconfirmedFaults` needs attention: its run has ended, and no one has dismissed it. */
export const isLeftBehind = ({ status }) => status === "revertFailed" || status === "nodeLost";

function describeUnconfirmedFault({ run, status, faults, targets, problem, dismissedBy }) {
  const reason = {
    revertFailed: "the revert failed",
    nodeLost: "the cluster lost the node during the fault, which may still be active",
    dismissed: `dismissed by ${dismissedBy}, and not known to be reverted`,
  }[status];
  const subject = problem ?? [faults.join(", "), targets.join(", ")].filter(Boolean).join(" on ");
  return `${[reason, subject].filter(Boolean).join(": ")} (run ${run})`;
}

/** A line for each entry of `unconfirmedFaults` whose run has ended. */
export function UnconfirmedFaults({ faults = [] }) {
  const ended = faults.filter((fault) => fault.status !== "live");
  return (
    <>
      {ended.slice(0, MAX_LISTED_FAULTS).map((fault) => (
        <p key={fault.run}>
          <strong>{fault.isNodeRemoved ? `${fault.node} (removed)` : fault.node}</strong>:{" "}
          {describeUnconfirmedFault(fault)}.
        </p>
      ))}
      {ended.length > MAX_LISTED_FAULTS && <p>And {ended.length - MAX_LISTED_FAULTS} more.</p>}
    </>
  );
}

/** A banner that names the faults which were left behind, if there are any. */
export function LeftBehindBanner({ status: { unconfirmedFaults = [] } }) {
  const faults = unconfirmedFaults.filter(isLeftBehind);
  if (!faults.length) return null;
  return (
    <aside class="notice" aria-label="Unconfirmed reverts">
      <p role="alert">
        <strong>Not every revert is confirmed.</strong> <ApiMessage text="`raftchaos fault list` says what to do." />
      </p>
      <UnconfirmedFaults faults={faults} />
    </aside>
  );
}
