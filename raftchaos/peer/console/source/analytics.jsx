// The analytics page: what one node has found, and the decomposition and forecast of one of its metrics.
import { useMemo, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Chart } from "./chart.jsx";
import { Anomalies, Health, Insights, useFindings } from "./findings.jsx";
import { useQuery } from "./live.js";
import { Card, Loading, PageTitle, ProblemAlert } from "./components.jsx";
import { compareNames, formatDate, formatDuration, formatMetric, formatQuantity } from "./format.js";

// Each refresh makes the peer fit models.
const EVERY_MINUTE = { seconds: 60, events: false };
const HORIZON_MINUTES = 30;
// This much history is drawn before the forecast.
const HISTORY_SECONDS = 3 * 3600;
const DEFAULT_METRIC = "requests";

/** The page. `name` is empty, or `NODE/METRIC`. Without it, the page opens on what is in most trouble. */
export function Analytics({ name }) {
  const [linkedNode, ...linkedMetric] = name.split("/");
  const [chosenNode, setNode] = useState(linkedNode);
  const [chosenMetric, setMetric] = useState(linkedMetric.join("/"));
  // This is fetched only once, so that the page does not change its node while someone reads it.
  const { data: status } = useQuery("/status", { seconds: Infinity, events: false });
  const { data: cluster } = useQuery("/nodes");
  const node = chosenNode || (status?.warnings?.[0].node ?? status?.name);
  const { data: findings, problem: findingsProblem } = useFindings("insights", node);
  const metricInTrouble = findings?.insights.find((insight) => insight.status !== "ok")?.metric;
  const metric = chosenMetric || (metricInTrouble ?? DEFAULT_METRIC);
  // Charts make the peer fit models, so they wait until it is known which metric to show.
  const isMetricKnown = chosenMetric || findings || findingsProblem;
  const { data: recorded } = useQuery(node && encodePath`/analytics/metrics?node=${node}`, EVERY_MINUTE);
  const nodes = cluster?.nodes.map(({ name }) => name).toSorted(compareNames) ?? [];
  const labels = recorded?.labels;
  return (
    <>
      <PageTitle subtitle="Each peer analyzes what it has recorded: the traffic of its proxies, and its machine.">
        Analytics
      </PageTitle>
      <div class="inline choices">
        <Dropdown label="Node" value={node} options={nodes} onChange={setNode} />
      </div>
      {node && (
        <>
          <Insights node={node} labels={labels} />
          <div class="columns even">
            <Anomalies node={node} labels={labels} />
            <Health node={node} />
          </div>
          <div class="inline choices">
            <Dropdown
              label="Metric"
              value={metric}
              options={recorded?.metrics ?? []}
              formatOption={(option) => formatMetric(option, labels)}
              onChange={setMetric}
            />
          </div>
          {isMetricKnown && (
            <div class="columns halves" key={`${node} ${metric}`}>
              <Decomposition node={node} metric={metric} />
              <Forecast node={node} metric={metric} />
            </div>
          )}
        </>
      )}
    </>
  );
}

function Dropdown({ label, value, options, formatOption = String, onChange }) {
  const shownOptions = !value || options.includes(value) ? options : [value, ...options];
  return (
    <label>
      {label}
      <select name={label.toLowerCase()} value={value} onChange={(event) => onChange(event.target.value)}>
        {shownOptions.map((option) => (
          <option key={option} value={option}>
            {formatOption(option)}
          </option>
        ))}
      </select>
    </label>
  );
}

const useDecomposition = (node, metric) =>
  useQuery(encodePath`/analytics/decompositions/${metric}?node=${node}`, EVERY_MINUTE);

/** Name the proxy that the peer has chosen for a metric without a label. */
const proxyNote = (metric, result) => result.metric !== metric && ` This is the worst proxy: ${result.metric}.`;

function Decomposition({ node, metric }) {
  const { data, problem } = useDecomposition(node, metric);
  const [cursorIndex, setCursorIndex] = useState(null);
  const charts = useMemo(() => data && decompositionCharts(data.decomposition), [data]);
  if (!data) return <Unavailable title="Decomposition" problem={problem} />;
  const { start, stepSeconds, trend, unit, faultPeriods = [], notes = [] } = data.decomposition;
  const times = trend.map((_, index) => start + index * stepSeconds);
  const index = Math.min(cursorIndex ?? Infinity, times.length - 1);
  return (
    <Card
      title="Decomposition"
      class="decomposition"
      aside={<span class="soft">{formatDate(times[index] * 1000)}</span>}
    >
      <ProblemAlert problem={problem} variant="notice" />
      {charts.map(({ name, lines }, position) => (
        <div class="plot" key={name}>
          <Legend
            entries={lines.map(([label, kind, values]) => [label, kind, formatQuantity(values[index], unit)])}
            hasFaults={position === 0 && faultPeriods.length > 0}
          />
          <Chart
            label={`${name} of ${metric}`}
            from={times[0]}
            to={times.at(-1)}
            times={times}
            lines={lines}
            shadedSpans={faultPeriods}
            unit={unit}
            showTimeAxis={position === charts.length - 1}
            fitToValues
            cursorIndex={cursorIndex}
            onCursorMove={setCursorIndex}
          />
        </div>
      ))}
      <p class="soft hint">
        Observed = trend + seasons + remainder, in steps of {formatDuration(stepSeconds)}. {notes.join(" ")}
        {proxyNote(metric, data.decomposition)}
      </p>
    </Card>
  );
}

function decompositionCharts({ observed, trend, seasons, remainder }) {
  const seasonChart = ({ periodSeconds, values }) => {
    const name = `Season of ${formatDuration(periodSeconds)}`;
    return { name, lines: [[name, "good", values]] };
  };
  return [
    {
      name: "Observed values and trend",
      lines: [
        ["Observed", "p50", observed],
        ["Trend", "p99", trend],
      ],
    },
    ...seasons.map(seasonChart),
    { name: "Remainder", lines: [["Remainder", "soft", remainder]] },
  ];
}

function Forecast({ node, metric }) {
  const forecastPath = encodePath`/analytics/forecasts/${metric}?node=${node}&horizon=${HORIZON_MINUTES}`;
  const { data, problem } = useQuery(forecastPath, EVERY_MINUTE);
  const history = useDecomposition(node, metric).data?.decomposition;
  const [cursorIndex, setCursorIndex] = useState(null);
  const chart = useMemo(() => data && forecastChart(data.forecast.points, history), [data, history]);
  if (!data) return <Unavailable title="Forecast" problem={problem} />;
  const { times, lines } = chart;
  const { unit } = data.forecast;
  const faultPeriods = history?.faultPeriods?.filter(([, end]) => end > times[0]) ?? [];
  const index = Math.min(cursorIndex ?? Infinity, times.length - 1);
  const [observed, value, low80, high80, low95, high95] = lines.map(([, , values]) => values[index]);
  const range = (low, high) => (low == null ? "–" : `${formatQuantity(low, unit)} to ${formatQuantity(high, unit)}`);
  return (
    <Card title="Forecast" class="forecast" aside={<span class="soft">{formatDate(times[index] * 1000)}</span>}>
      <ProblemAlert problem={problem} variant="notice" />
      <div class="plot">
        <Legend
          entries={[
            ["Observed", "p50", formatQuantity(observed, unit)],
            ["Forecast", "p99", formatQuantity(value, unit)],
            ["80 %", "band inner", range(low80, high80)],
            ["95 %", "band", range(low95, high95)],
          ]}
          hasFaults={faultPeriods.length > 0}
        />
        <Chart
          label={`Forecast of ${metric} with intervals of 80 and 95 %`}
          from={times[0]}
          to={times.at(-1)}
          times={times}
          lines={lines}
          bands={INTERVAL_BANDS}
          shadedSpans={faultPeriods}
          unit={unit}
          height={280}
          showTimeAxis
          fitToValues
          cursorIndex={cursorIndex}
          onCursorMove={setCursorIndex}
        />
      </div>
      <p class="soft hint">
        The next {HORIZON_MINUTES} minutes without faults, by {data.forecast.model}. {data.forecast.notes?.join(" ")}
        {proxyNote(metric, data.forecast)}
      </p>
    </Card>
  );
}

/** The upper and the lower line of each interval, as indexes into the lines of `forecastChart`. */
const INTERVAL_BANDS = [
  [3, 2],
  [5, 4],
];

function forecastChart(expected, history) {
  const past = (history?.observed ?? [])
    .map((value, index) => ({ at: history.start + index * history.stepSeconds, value }))
    .filter(({ at }) => at >= expected[0].at - HISTORY_SECONDS && at < expected[0].at);
  const future = (field) => [...past.map(() => null), ...expected.map((step) => step[field])];
  return {
    times: [...past, ...expected].map(({ at }) => at),
    lines: [
      ["Observed", "p50", [...past.map(({ value }) => value), ...expected.map(() => null)]],
      ["Forecast", "p99", future("value")],
      ...["low80", "high80", "low95", "high95"].map((field) => [field, "band", future(field)]),
    ],
  };
}

const Legend = ({ entries, hasFaults }) => (
  <div class="legend">
    {entries.map(([label, kind, value]) => (
      <span key={label} class={`key ${kind}`}>
        {label} <b>{value}</b>
      </span>
    ))}
    {hasFaults && <span class="key shade">Fault and recovery</span>}
  </div>
);

/**
 * A card in place of a chart. The status 400 is not shown as an error: it usually means that too little has been
 * recorded.
 */
const Unavailable = ({ title, problem }) => (
  <Card title={title}>
    {problem?.status === 400 ? (
      <ProblemAlert problem={{ message: problem.message }} variant="notice" />
    ) : (
      <Loading problem={problem} />
    )}
  </Card>
);
