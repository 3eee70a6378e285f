// The cards of the analytics page that cover all metrics of a node: insights, anomalies and health.
import { encodePath } from "./api.js";
import { useQuery } from "./live.js";
import { Card, Loading, ProblemAlert, RelativeTime, StateBadge, Table } from "./components.jsx";
import {
  capitalize,
  formatCount,
  formatMetric,
  formatNames,
  formatNumber,
  formatQuantity,
  formatRelativeTime,
  parseMetric,
} from "./format.js";
import { InsightLine, chartsAddress, objectiveOf } from "./warnings.jsx";

export const POLLED = { seconds: 10, events: false };

const MISSING_REASONS = {
  tooFewReadings: "Waiting for six minutes of readings without faults",
  noRecentReadings: "Waiting for the traffic to resume",
  faultActive: "Waiting for readings that no fault can have moved",
  historyCut: "Waiting for enough history after a long gap",
  unknownEndpoint: "Waiting for a request to the endpoint of an objective",
  unknownProxy: "Waiting for traffic through the proxy of an objective",
  unknownFileSystem: "Waiting for the file system of an objective to be mounted",
  modelPending: "Computing the first forecast",
  modelFailed: "No model could be fitted (see the peer's log)",
};

const STATUS_LABELS = { breached: "act now", approaching: "act soon", uncertain: "watch", ok: "ok" };

export const InsightBadge = ({ insight: { status, limit } }) =>
  limit ? <StateBadge state={status}>{STATUS_LABELS[status]}</StateBadge> : <StateBadge state="noLimit" />;

export const formatLimit = ({ limit, unit }) =>
  limit ? `${limit.side === "upper" ? "≤" : "≥"} ${formatQuantity(limit.value, unit)}` : "–";

/** Say how long after `nowMs` an insight expects its crossing, or how far it has looked ahead. */
export function formatTimeToLimit({ status, limit, crossing, lookaheadSeconds, horizonSeconds }, nowMs) {
  if (!limit) return "–";
  if (status === "breached") return "crossed";
  if (!crossing) return `not expected ${formatRelativeTime(1000 * (lookaheadSeconds || horizonSeconds), 0)}`;
  const ms = 1000 * (crossing.expected ?? crossing.earliest);
  const words = [
    !crossing.expected && "possibly",
    crossing.isExhaustion && "full",
    ms - nowMs < 60_000 ? "at any moment" : formatRelativeTime(ms, nowMs),
  ];
  return words.filter(Boolean).join(" ");
}

/** Return the result of `useQuery` for `/analytics/NAME` of a node, if there is one. */
export const useFindings = (name, node) => useQuery(node && encodePath`/analytics/${name}?node=${node}`, POLLED);

/** A card that calls `children` with the answer of `/analytics/NAME`, from `node` or else from any. */
function AnalyticsCard({ name, title = capitalize(name), node, children }) {
  const { data, problem } = useQuery(node ? encodePath`/analytics/${name}?node=${node}` : `/analytics/${name}`, POLLED);
  return (
    <Card title={title} class={name}>
      {data && <ProblemAlert problem={problem} variant="notice" />}
      {data ? children(data) : <Loading problem={problem} />}
    </Card>
  );
}

const formatRange = ({ low, high, unit }) =>
  `${formatQuantity(low, unit)} to ${formatQuantity(high, unit)} (95 % range)`;

const insightColumns = (labels, nowMs) => [
  ["Metric", ({ metric }) => formatMetric(metric, labels)],
  ["Status", (insight) => <InsightBadge insight={insight} />],
  ["Time to the limit", (insight) => formatTimeToLimit(insight, nowMs)],
  ["Observed", ({ current, unit }) => formatQuantity(current, unit)],
  ["Forecast", ({ predicted, unit }) => formatQuantity(predicted, unit)],
  ["Interval", formatRange],
  ["Forecast time", ({ dueAt }) => <RelativeTime ms={dueAt * 1000} />],
  ["Limit", formatLimit],
];

export const Insights = ({ node, labels }) => (
  <AnalyticsCard name="insights" title="Warnings and forecasts" node={node}>
    {({ insights, missing = {}, warnings = [], objectives = [], nowMs }) => (
      <>
        {insights
          .filter(({ status }) => status !== "ok")
          .map((insight) => (
            <InsightLine key={insight.metric} insight={insight} ageSeconds={nowMs / 1000 - insight.madeAt} />
          ))}
        <Table
          label="Forecasts"
          columns={insightColumns(labels, nowMs)}
          rows={insights}
          rowKey={({ metric }) => metric}
          emptyMessage={`No forecasts yet for the host and the proxies of ${node}.`}
        />
        {[...new Set(Object.values(missing))].map((reason) => (
          <p key={reason} class="soft hint">
            {MISSING_REASONS[reason]}:{" "}
            {Object.keys(missing)
              .filter((metric) => missing[metric] === reason)
              .map((metric) => formatMetric(metric, labels))
              .join(", ")}
            .
          </p>
        ))}
        {objectives.length > 0 && (
          <p class="soft hint">
            {node} also analyzes these <a href="#/objectives">objectives</a>, which do not count for its health:{" "}
            {formatNames(objectives.map(({ name }) => name))}.
          </p>
        )}
        {warnings
          .filter(({ objective }) => objective)
          .map((warning) => (
            <InsightLine key={warning.metric} insight={warning} ageSeconds={warning.ageSeconds}>
              <a href={chartsAddress(node, warning)}>Show the charts</a>
            </InsightLine>
          ))}
      </>
    )}
  </AnalyticsCard>
);

/** Say what was measured at the worst moment of an anomaly. Each kind of detector has its own fields of evidence. */
function describeEvidence({ metric, evidence = {} }) {
  const compare = (value, usual, unit) => `${formatQuantity(value, unit)}, usually ${formatQuantity(usual, unit)}`;
  if ("milliseconds" in evidence) return compare(evidence.milliseconds, evidence.usualMilliseconds, "ms");
  if ("share" in evidence) return compare(evidence.share, evidence.usualShare, "ratio");
  if ("count" in evidence)
    return compare(evidence.count / evidence.minutes, evidence.expected / evidence.minutes, "per minute");
  if ("value" in evidence) return compare(evidence.value, evidence.usual, evidence.unit);
  if ("used" in evidence) {
    const unit = parseMetric(metric).name.endsWith("_percent") ? "%" : evidence.unit;
    // The time that is left changes, so only the warning gives it.
    const hasRunOut = evidence.limitReachedAt || (!evidence.stepSeconds && evidence.used >= evidence.limit);
    const limit = `its limit of ${formatQuantity(evidence.limit, unit)}`;
    return `${formatQuantity(evidence.used, unit)}, ${hasRunOut ? `having reached ${limit}` : `nearing ${limit}`}`;
  }
  return evidence.lags ?? "–";
}

const anomalyColumns = (labels) => [
  ["Type", ({ type }) => capitalize(type.replaceAll("_", " "))],
  [
    "Affects",
    ({ metric, affected }) =>
      formatNames((affected?.length ? affected : [metric]).map((name) => formatMetric(name, labels))),
  ],
  ["At its worst", describeEvidence],
  ["Began", ({ openedAt }) => <RelativeTime ms={openedAt * 1000} />],
  ["Ended", ({ closedAt }) => (closedAt ? <RelativeTime ms={closedAt * 1000} /> : "not yet")],
  ["Cause", ({ expected }) => (expected ? "injected fault" : <StateBadge state="bad">unexplained</StateBadge>)],
];

const concerns = ({ metric, affected = [] }, objective) => [metric, ...affected].map(objectiveOf).includes(objective);

/**
 * The unexplained anomalies of an objective, or those of a node's host and proxies, which its health counts.
 *
 * Those of injected faults are collapsed, since a schedule adds some with every run.
 */
export const Anomalies = ({ node, objective, labels }) => (
  <AnalyticsCard name="anomalies" node={node}>
    {({ anomalies: allAnomalies, analyzedObjectives = {}, isRecordingAnalyzed, uncheckedNodes = [], omittedUntil }) => {
      const isOfNode = (anomaly) => !Object.keys(analyzedObjectives).some((name) => concerns(anomaly, name));
      const anomalies = allAnomalies.filter(objective ? (anomaly) => concerns(anomaly, objective) : isOfNode);
      const isAnalyzed = objective ? analyzedObjectives[objective] : isRecordingAnalyzed !== false;
      const noneFound = (kind) => `No ${kind}anomalies were found in the last hour.`;
      const explained = anomalies.filter(({ expected }) => expected);
      const tableProps = { columns: anomalyColumns(labels), rowKey: ({ id }) => id };
      return (
        <>
          <Table
            {...tableProps}
            label="Unexplained anomalies of the last hour"
            rows={anomalies.filter(({ expected }) => !expected)}
            emptyMessage={isAnalyzed ? noneFound(explained.length ? "unexplained " : "") : "Not analyzed yet."}
          />
          {objective && uncheckedNodes.length > 0 && (
            <p class="soft hint">The anomalies at {formatNames(uncheckedNodes.map(({ node }) => node))} are unknown.</p>
          )}
          {objective && omittedUntil && <p class="soft hint">The objectives had too many anomalies to list all.</p>}
          {explained.length > 0 && (
            <details>
              <summary>{formatCount(explained.length, "anomaly", "anomalies")} that injected faults explain</summary>
              <Table {...tableProps} label="Anomalies that injected faults explain" rows={explained} />
            </details>
          )}
        </>
      );
    }}
  </AnalyticsCard>
);

const formatShare = (share) => formatQuantity(share, "ratio");
const formatFactor = (factor) => `${formatNumber(factor)} × the usual`;

/** The components of the health score, as `[name for readers, function that formats the measurement]`. */
const HEALTH_COMPONENTS = {
  availability: ["requests with a response", formatShare],
  errors: ["error rate", formatShare],
  latency: ["p95 latency", formatFactor],
  slowdown: ["lasting rise in latency", formatFactor],
  waiting: ["longest wait for a response", (seconds) => formatQuantity(seconds, "s")],
  saturation: ["most used resource", formatShare],
  anomalies: ["unexplained anomalies", (severity) => (severity > 0 ? "ongoing" : "none")],
  revert: ["failed reverts", formatShare],
};

function componentName(component, { mostUsedResource }, labels) {
  if (component === "saturation" && mostUsedResource) return formatMetric(mostUsedResource, labels);
  return HEALTH_COMPONENTS[component][0];
}

const healthColumns = (health, labels) => [
  ["Component", ({ component }) => capitalize(componentName(component, health, labels))],
  ["Measured", ({ component, value }) => HEALTH_COMPONENTS[component][1](value)],
  ["Points lost", ({ impact }) => formatNumber(Math.abs(impact))],
];

export const Health = ({ node, labels }) => (
  <AnalyticsCard name="health" node={node}>
    {({ health }) =>
      health?.score == null ? (
        <p class="none">Waiting for the first readings of this node.</p>
      ) : (
        <>
          <p>
            <b>{Math.round(health.score)} of 100</b> in the last minute
            {health.proxy && `, at the worst proxy, ${health.proxy}`}
          </p>
          {!health.coversService && (
            <p class="soft hint">
              No requests passed through a proxy, so this score does not show that a service works.
            </p>
          )}
          <Table
            label="Components of the health"
            columns={healthColumns(health, labels)}
            rows={health.factors}
            rowKey={({ component }) => component}
          />
          {health.unmeasuredComponents.length > 0 && (
            <p class="soft hint">
              Not measured:{" "}
              {health.unmeasuredComponents.map((component) => componentName(component, health, labels)).join(", ")}.
            </p>
          )}
        </>
      )
    }
  </AnalyticsCard>
);
