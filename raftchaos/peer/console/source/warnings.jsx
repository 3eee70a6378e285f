// The warnings of all nodes on the overview, and the way in which every page shows an insight.
import { encodePath } from "./api.js";
import { ApiMessage, Card } from "./components.jsx";
import { compareNames, formatNames, formatRelativeTime, toneOf } from "./format.js";

// If there are more warnings than this, those with the same metric and urgency are shown as one.
const MAX_SEPARATE_WARNINGS = 6;

const UNCHECKED_CAUSES = {
  failed: "declared failed",
  unreachable: "no answer",
  analystDown: "the analyst process is restarting",
};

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

/** Return lists of similar warnings, so that a problem that many nodes share cannot hide that of a single node. */
function groupWarnings(warnings) {
  if (warnings.length <= MAX_SEPARATE_WARNINGS) return warnings.map((warning) => [warning]);
  return [...Map.groupBy(warnings, ({ status, metric }) => `${status} ${metric.split("{")[0]}`).values()];
}

const nodeNames = (items) => formatNames([...new Set(items.map(({ node }) => node))].sort(compareNames));

/** The warnings of a status, and the nodes whose warnings are unknown. It is left out if there are neither. */
export function Warnings({ status: { warnings = [], uncheckedNodes = [] } }) {
  if (!warnings.length && !uncheckedNodes.length) return null;
  return (
    <Card title="Warnings" class="warnings">
      {groupWarnings(warnings).map(([warning, ...others]) => (
        <InsightLine
          key={`${warning.node} ${warning.metric}`}
          insight={warning}
          node={warning.node}
          ageSeconds={warning.ageSeconds}
          note={others.length > 0 && `${others.length} more of this kind, at ${nodeNames(others)}`}
        >
          <a href={encodePath`#/analytics/${warning.node}/${warning.metric}`}>Show the charts</a>
        </InsightLine>
      ))}
      {[...Map.groupBy(uncheckedNodes, ({ cause }) => cause)].map(([cause, nodes]) => (
        <p key={cause} class="insight doubt">
          The warnings of {nodeNames(nodes)} are unknown: {UNCHECKED_CAUSES[cause]}.
        </p>
      ))}
    </Card>
  );
}
