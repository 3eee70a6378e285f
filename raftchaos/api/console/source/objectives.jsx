// The objectives page: all objectives of the cluster, the series of one of them, and the charts of one series.
import { useEffect, useRef } from "preact/hooks";
import { encodePath } from "./api.js";
import { ApiMessage, Card, Loading, NARROW_SCREEN, PageTitle, StateBadge, Table } from "./components.jsx";
import { Anomalies, InsightBadge, POLLED, formatLimit, formatTimeToLimit } from "./findings.jsx";
import { formatQuantity } from "./format.js";
import { useQuery } from "./live.js";
import { Dropdown, MetricCharts } from "./metric-charts.jsx";
import { replaceAddress } from "./route.js";
import { LastWarning, UNKNOWN_REASONS, describeUnknown, objectiveOf } from "./warnings.jsx";

// An objective may have hundreds of series. The table has the most urgent ones, and the dropdown has all.
const MAX_LISTED_SERIES = 10;

/** The page. `name` is empty, an objective, or one of its series. Without it, the page opens on the most urgent one. */
export function Objectives({ name }) {
  const { data: status, problem } = useQuery("/status", { seconds: 5, events: false });
  const { data: saved } = useQuery("/objectives");
  const summaries = status?.objectives ?? [];
  const mostUrgent = useFirstKnown(summaries[0]?.name);
  const chosen = name ? objectiveOf(name) : mostUrgent;
  const definitions = new Map(saved?.objectives.map(({ objective }) => [objective.name, objective]));
  return (
    <>
      <PageTitle subtitle="Queries to your Prometheus, which the peers forecast and compare with their limits.">
        Objectives
      </PageTitle>
      <Card class="objectives">
        {status && !problem ? (
          <Table
            label="Objectives"
            columns={objectiveColumns(definitions)}
            rows={summaries}
            rowKey={(summary) => summary.name}
            emptyMessage={<ApiMessage text="No objectives yet. Add one with `raftchaos objective add`." />}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
      {chosen && (
        <Objective
          key={chosen}
          name={chosen}
          isChosen={Boolean(name && status)}
          chosenSeries={name === chosen ? "" : name}
          query={definitions.get(chosen)?.source.query}
        />
      )}
    </>
  );
}

/** Return the first value that was not undefined, so that the page keeps its subject while someone reads it. */
function useFirstKnown(value) {
  const first = useRef();
  first.current ??= value;
  return first.current;
}

const objectiveAddress = (name) => encodePath`#/objectives/${name}`;
const objectiveLink = (name) => <a href={objectiveAddress(name)}>{name}</a>;

const objectiveColumns = (definitions) => [
  ["Objective", ({ name }) => objectiveLink(name)],
  ["Status", (summary) => <ObjectiveStatus summary={summary} />],
  ["Time to the limit", ({ worst }) => (worst ? formatTimeToLimit(worst, Date.now()) : "–")],
  ["Kind", ({ name }) => definitions.get(name)?.kind ?? "–"],
  ["Series", ({ seriesCount }) => seriesCount || "–"],
  ["Warnings", ({ warningCount }) => warningCount || "–"],
  ["Node", ({ node }) => node ?? "–"],
];

/** The worst status of the series. An objective of which a part is unknown is never shown as ok. */
function ObjectiveStatus({ summary }) {
  const unknown = describeUnknown(summary);
  const showsWorst = summary.worst && (summary.warningCount > 0 || !unknown);
  return (
    <>
      {showsWorst && <InsightBadge insight={summary.worst} />}
      {summary.lastWarning && <StateBadge state="bad">had a warning</StateBadge>}{" "}
      {unknown && <Unknown reason={unknown} />}
    </>
  );
}

const Unknown = ({ reason }) => (
  <>
    <StateBadge state="inconclusive">unknown</StateBadge> <ApiMessage text={reason} />
  </>
);

const seriesColumns = (nowMs, unit) => [
  ["Series", ({ metric }) => objectiveLink(metric)],
  [
    "Status",
    ({ insight, missing }) =>
      insight ? <InsightBadge insight={insight} /> : <Unknown reason={UNKNOWN_REASONS[missing]} />,
  ],
  ["Time to the limit", ({ insight }) => (insight ? formatTimeToLimit(insight, nowMs) : "–")],
  ["Observed", ({ current }) => formatQuantity(current, unit)],
  ["Limit", ({ insight }) => (insight ? formatLimit(insight) : "–")],
  ["Trend per hour", ({ trendPerHour }) => formatQuantity(trendPerHour, unit)],
  ["Anomaly", ({ anomalySeverity }) => describeAnomaly(anomalySeverity)],
];

function describeAnomaly(severity) {
  if (severity == null) return "not analyzed yet";
  return severity ? <StateBadge state="bad">unexplained</StateBadge> : "none";
}

function Objective({ name, isChosen, chosenSeries, query }) {
  const { data, problem } = useQuery(encodePath`/analytics/objectives/${name}`, POLLED);
  const allSeries = data?.analysis.series ?? [];
  const mostUrgent = useFirstKnown(allSeries[0]?.insight?.metric);
  const chartsRef = useRef(null);
  // On a narrow screen, the list is so long that a choice in it would seem to change nothing.
  useEffect(() => {
    if (isChosen && matchMedia(NARROW_SCREEN).matches) chartsRef.current?.scrollIntoView();
  }, [isChosen, allSeries.length > 0]);
  if (!data || problem)
    return (
      <Card title={name}>
        <Loading problem={problem} />
      </Card>
    );
  const { leftOut } = data.analysis;
  const lastWarnings = allSeries.filter((series) => series.lastWarning).slice(0, MAX_LISTED_SERIES);
  const metric = chosenSeries || (mostUrgent ?? allSeries[0]?.metric);
  const insight = allSeries.find((series) => series.metric === metric)?.insight;
  return (
    <>
      <Card title={name} class="objectives" aside={<code>{query}</code>}>
        {lastWarnings.map((series) => (
          <LastWarning key={series.metric} summary={series.lastWarning} />
        ))}
        <Table
          label={`Series of ${name}`}
          columns={seriesColumns(data.nowMs, data.analysis.unit)}
          rows={allSeries.slice(0, MAX_LISTED_SERIES)}
          rowKey={(series) => series.metric}
          emptyMessage="No readings yet."
        />
        {allSeries.length > MAX_LISTED_SERIES && (
          <p class="soft hint">These are the most urgent of {allSeries.length} series.</p>
        )}
        {leftOut && (
          <p class="soft hint">
            Left out for being infinite, as when a resource has no limit: {leftOut.names.join(", ")}
            {leftOut.count > leftOut.names.length && ` and ${leftOut.count - leftOut.names.length} more`}.
          </p>
        )}
      </Card>
      {metric && (
        <MetricCharts controlsRef={chartsRef} node={data.node} metric={metric} insight={insight}>
          <Dropdown
            label="Series"
            value={metric}
            options={allSeries.map((series) => series.metric)}
            onChange={(series) => replaceAddress(objectiveAddress(series))}
          />
        </MetricCharts>
      )}
      <Anomalies objective={name} />
    </>
  );
}
