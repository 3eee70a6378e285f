// The warnings of all nodes on the overview, and the way in which every page shows an insight.
import { encodePath } from "./api.js";
import { ApiMessage, Card } from "./components.jsx";
import { compareNames, formatNames, formatRelativeTime, toneOf } from "./format.js";

// If there are more warnings than this, those with the same metric and urgency are shown as one.
const MAX_SEPARATE_WARNINGS = 6;

const UNCHECKED_CAUSES = {
  failed: "declared failed",
  unreachable: "no response",
  analystDown: "the analyst process is stuck or restarting",
};

/** Why a series of an objective has no insight. */
export const UNKNOWN_REASONS = {
  noRecentReadings: "stale data",
  readingsDelayed: "no new readings have reached the analyst",
  historyCut: "history cut short by a label or a gap",
  tooFewReadings: "too few readings",
  faultActive: "no recent readings without faults",
  modelPending: "no forecast yet",
  modelFailed: "no model could be fitted",
};

/** Return why an objective, or a part of it, is unknown. The text is empty if all of its series have an insight. */
export const describeUnknown = ({ problem, unknownCounts = {} }) =>
  problem ??
  Object.entries(unknownCounts)
    .map(([reason, count]) => `${UNKNOWN_REASONS[reason]} for ${count} series`)
    .join(", ");

/** Return the name of a metric without its labels, which for a series of an objective is that objective's name. */
export const objectiveOf = (metric) => metric.split("{")[0];

/** Return the address of the page with the charts of a warning or an insight. */
export const chartsAddress = (node, { metric, objective }) =>
  objective ? encodePath`#/objectives/${metric}` : encodePath`#/analytics/${node}/${metric}`;

/** The summary of an insight with its age, which opens to show the recommendation and then `children`. */
export const InsightLine = ({ insight: { status, summary, recommendation }, node, ageSeconds, note, children }) => (
  <details class={`insight ${toneOf(status)}`}>
    <summary>
      {node && <strong>{node} </strong>}
      {summary} <span class="soft age">{formatRelativeTime(0, ageSeconds * 1000)}</span>
      {note && <span class="soft similar">{note}</span>}
    </summary>
    <p>
      <ApiMessage text={recommendation ?? ""} /> {children}
    </p>
  </details>
);

/** The warning that a series had when its state became unknown. Its times count from that moment. */
export const LastWarning = ({ summary, children }) => (
  <p class="insight bad last-warning">
    <strong>The last warning before the readings stopped:</strong> “{summary}” {children}
  </p>
);

/** Return lists of similar warnings, so that a problem that many nodes share cannot hide that of a single node. */
function groupWarnings(warnings) {
  if (warnings.length <= MAX_SEPARATE_WARNINGS) return warnings.map((warning) => [warning]);
  return [...Map.groupBy(warnings, ({ status, metric }) => `${status} ${metric.split("{")[0]}`).values()];
}

const nodeNames = (items) => formatNames([...new Set(items.map(({ node }) => node))].sort(compareNames));

/** The warnings of a status, and what is unknown. It is left out if it is empty. */
export function Warnings({ status: { warnings = [], uncheckedNodes = [], objectives = [] } }) {
  const groups = groupWarnings(warnings);
  const unknownObjectives = objectives.filter(describeUnknown);
  if (!groups.length && !uncheckedNodes.length && !unknownObjectives.length) return null;
  return (
    <Card title="Warnings" class="warnings">
      {groups.map(([warning, ...others]) => (
        <InsightLine
          key={`${warning.node} ${warning.metric}`}
          insight={warning}
          node={!warning.objective && warning.node}
          ageSeconds={warning.ageSeconds}
          note={
            others.length > 0 &&
            `${others.length} more of this kind${warning.objective ? "" : `, at ${nodeNames(others)}`}`
          }
        >
          <a href={chartsAddress(warning.node, warning)}>Show the charts</a>
        </InsightLine>
      ))}
      {objectives
        .filter(({ lastWarning }) => lastWarning)
        .slice(0, MAX_SEPARATE_WARNINGS)
        .map(({ name, lastWarning }) => (
          <LastWarning key={name} summary={lastWarning}>
            <a href={encodePath`#/objectives/${name}`}>Show the objective</a>
          </LastWarning>
        ))}
      {[...Map.groupBy(uncheckedNodes, ({ cause }) => cause)].map(([cause, nodes]) => (
        <p key={cause} class="insight doubt">
          The warnings of {nodeNames(nodes)} are unknown: {UNCHECKED_CAUSES[cause]}.
        </p>
      ))}
      {[...Map.groupBy(unknownObjectives, describeUnknown)].slice(0, MAX_SEPARATE_WARNINGS).map(([reason, group]) => (
        <p key={reason} class="insight doubt">
          Objectives with unknown series: <a href="#/objectives">{formatNames(group.map(({ name }) => name))}</a> (
          <ApiMessage text={reason} />)
        </p>
      ))}
    </Card>
  );
}
