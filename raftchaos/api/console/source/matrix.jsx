// The names of the cells of the dependency table, and their latest results, which the services page shows below its map.
import { encodePath } from "./api.js";
import { Card, RelativeTime, Table } from "./components.jsx";
import { camelCaseToWords, compareNames } from "./format.js";

// The states of a cell with their tones, worst first.
const TONES = { failing: "bad", inconclusive: "doubt", accepted: "calm", passed: "good" };
const STATES = Object.keys(TONES);

// The events in the order of the table's columns.
const EVENT_LABELS = {
  slow: "slow",
  errors: "errors",
  "short-outage": "short outage",
  down: "long outage",
  restart: "restart",
  failover: "failover",
  "replica-loss": "replica down",
  "new-address": "new address",
  "dns-failure": "DNS fails",
  "start-during-outage": "start during outage",
  "cut-off": "cut off",
  eviction: "eviction",
  rollout: "rollout",
};
const EVENTS = Object.keys(EVENT_LABELS);

/** Return the event of a cell. An instance that is cut off has the fault of the long outage, but a column of its own. */
export const eventOf = ({ dependency, fault }) => (!dependency && fault === "down" ? "cut-off" : fault);
export const eventLabel = (event) => EVENT_LABELS[event] ?? event.replaceAll("-", " ");
export const ONE_INSTANCE = "one instance";
/** The events as a suite's `skip` and `accepted` name them. */
export const SUITE_EVENTS = EVENTS.map((event) => (event === "cut-off" ? ONE_INSTANCE : eventLabel(event)));
/** Return the entry of `skip` or `accepted` that selects one cell. */
export const selectorOf = (position) => ({
  service: position.service,
  ...(position.dependency && { dependency: position.dependency }),
  event: SUITE_EVENTS[EVENTS.indexOf(eventOf(position))],
});
export const compareEvents = (a, b) => EVENTS.indexOf(a) - EVENTS.indexOf(b);

/** Name a service, or its call to a dependency. */
export const describePart = ({ service, dependency }) => (dependency ? `${service} → ${dependency}` : service);
export const describePosition = (position) =>
  `${describePart(position)}${position.dependency ? "" : ", one instance"}, ${eventLabel(eventOf(position))}`;

/** Return the state of a cell. A failure stands until the cell passes, even if the latest run could not tell. */
function stateOf(cell) {
  if (cell.failingSinceMs) return cell.acceptance ? "accepted" : "failing";
  return cell.latest?.task === cell.task && cell.conclusive?.task === cell.task ? "passed" : "inconclusive";
}

/**
 * Return the results of the links that only experiments outside any suite have tested. Such a link is at best partly
 * tested, because nothing says which experiments it needs.
 */
export function resultsOutsideSuites(cells, suiteLinks) {
  const covered = new Set(suiteLinks.map(describePart));
  const groups = Map.groupBy(cells, ({ position }) => describePart(position));
  return [...groups]
    .filter(([name]) => !covered.has(name))
    .map(([, group]) => {
      const { service, dependency } = group[0].position;
      const failed = group.filter((cell) => stateOf(cell) === "failing").length;
      return { service, dependency, status: failed ? "failed" : "partlyTested", failed, total: group.length };
    });
}

/** Name a result so that a pass and a failure never have the same words. */
export function resultLabel({ verdict, outcome }) {
  if (verdict === "failed" && outcome !== "didNotRecover") return "failed";
  return outcome === "degradedAndRecovered" ? "recovered" : camelCaseToWords(outcome);
}

const PastResult = ({ result }) => (
  <span class="past-result">
    <a href={encodePath`#/tasks/${result.task}`}>{resultLabel(result)}</a> (<RelativeTime ms={result.endedMs} />)
  </span>
);

/** Show the conclusive result before the latest one, if the two differ. */
function renderChange({ latest, conclusive, previous }) {
  const earlier = latest?.task === conclusive?.task ? previous : conclusive;
  const hasChanged = latest && earlier && (earlier.verdict !== latest.verdict || earlier.outcome !== latest.outcome);
  return hasChanged ? <PastResult result={earlier} /> : "–";
}

export function MatrixResults({ cells }) {
  const severityOf = (cell) => STATES.indexOf(stateOf(cell));
  const rows = [...cells].sort((a, b) => severityOf(a) - severityOf(b) || compareNames(a.experiment, b.experiment));
  return (
    <Card title="Latest results">
      <Table
        label="Latest results of the experiments"
        rows={rows}
        pageSize={50}
        rowKey={(cell) => cell.task}
        columns={[
          ["Service", (cell) => cell.position.service],
          ["Dependency", (cell) => cell.position.dependency ?? "one instance"],
          ["Event", (cell) => eventLabel(eventOf(cell.position))],
          ["Environment", (cell) => cell.environment ?? "–"],
          ["State", (cell) => <span class={`state ${TONES[stateOf(cell)]}`}>{stateOf(cell)}</span>],
          ["Latest result", (cell) => (cell.latest ? <PastResult result={cell.latest} /> : "–")],
          ["Changed from", renderChange],
          ["Failing since", (cell) => (cell.failingSinceMs ? <RelativeTime ms={cell.failingSinceMs} /> : "–")],
          ["Accepted because", (cell) => cell.acceptance ?? "–"],
        ]}
      />
    </Card>
  );
}
