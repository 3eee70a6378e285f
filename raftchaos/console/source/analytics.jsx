// The analytics page: the decomposition of one metric of one node, beside its forecast.
import { useMemo, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Chart } from "./chart.jsx";
import { useQuery } from "./live.js";
import { Card, Loading, PageTitle, ProblemAlert } from "./components.jsx";
import { compareNames, formatDate, formatDuration, formatPrecise } from "./format.js";

// A peer records one value per minute.
const EVERY_MINUTE = { seconds: 60, events: false };
const HORIZON_MINUTES = 60;
// This much history is drawn before the forecast.
const HISTORY_SECONDS = 3 * 3600;
const DEFAULT_METRIC = "total_events";
const NO_SPANS = [];

export function Analytics() {
  const [chosenNode, setNode] = useState(null);
  const [chosenMetric, setMetric] = useState(DEFAULT_METRIC);
  const { data: status } = useQuery("/status", { seconds: 3 });
  const { data: cluster } = useQuery("/nodes");
  const node = chosenNode ?? status?.name;
  const { data: recorded } = useQuery(node && encodePath`/analytics/metrics?node=${node}`, EVERY_MINUTE);
  const nodes = cluster?.nodes.map(({ name }) => name).toSorted(compareNames) ?? [];
  const key = `${node} ${chosenMetric}`;
  return (
    <>
      <PageTitle subtitle="Each peer analyzes what it has recorded: the traffic of its proxies, and its machine.">
        Analytics
      </PageTitle>
      <div class="inline choices">
        <Dropdown label="Node" value={node} options={nodes} onChange={setNode} />
        <Dropdown label="Metric" value={chosenMetric} options={recorded?.metrics ?? []} onChange={setMetric} />
      </div>
      {node && (
        <div class="columns halves" key={key}>
          <Decomposition node={node} metric={chosenMetric} />
          <Forecast node={node} metric={chosenMetric} />
        </div>
      )}
    </>
  );
}

function Dropdown({ label, value, options, onChange }) {
  const shownOptions = !value || options.includes(value) ? options : [value, ...options];
  return (
    <label>
      {label}
      <select name={label.toLowerCase()} value={value} onChange={(event) => onChange(event.target.value)}>
        {shownOptions.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}

function Decomposition({ node, metric }) {
  const { data, problem } = useQuery(encodePath`/analytics/decompositions/${metric}?node=${node}`, EVERY_MINUTE);
  const [cursorIndex, setCursorIndex] = useState(null);
  const charts = useMemo(() => data && decompositionCharts(data.decomposition), [data]);
  if (!data) return <Unavailable title="Decomposition" problem={problem} />;
  const { start, stepSeconds, trend, notes = [] } = data.decomposition;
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
          <Legend entries={lines.map(([label, kind, values]) => [label, kind, formatPrecise(values[index])])} />
          <Chart
            label={`${name} of ${metric}`}
            from={times[0]}
            to={times.at(-1)}
            times={times}
            lines={lines}
            shadedSpans={NO_SPANS}
            showTimeAxis={position === charts.length - 1}
            fitToValues
            cursorIndex={cursorIndex}
            onCursorMove={setCursorIndex}
          />
        </div>
      ))}
      <p class="soft hint">
        Observed = trend + seasons + remainder, in steps of {formatDuration(stepSeconds)}. {notes.join(" ")}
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
  const end = data?.forecast.expected[0].at;
  const historyPath = encodePath`/analytics/series/${metric}?node=${node}&stepSeconds=60&start=${end - HISTORY_SECONDS}&end=${end}`;
  const { data: history } = useQuery(data && historyPath, EVERY_MINUTE);
  const [cursorIndex, setCursorIndex] = useState(null);
  const chart = useMemo(() => data && forecastChart(data.forecast.expected, history?.series), [data, history]);
  if (!data) return <Unavailable title="Forecast" problem={problem} />;
  const { times, lines } = chart;
  const index = Math.min(cursorIndex ?? Infinity, times.length - 1);
  const [observed, value, low80, high80, low95, high95] = lines.map(([, , values]) => values[index]);
  const range = (low, high) => (low == null ? "–" : `${formatPrecise(low)} to ${formatPrecise(high)}`);
  return (
    <Card title="Forecast" class="forecast" aside={<span class="soft">{formatDate(times[index] * 1000)}</span>}>
      <ProblemAlert problem={problem} variant="notice" />
      <div class="plot">
        <Legend
          entries={[
            ["Observed", "p50", formatPrecise(observed)],
            ["Forecast", "p99", formatPrecise(value)],
            ["80 %", "band inner", range(low80, high80)],
            ["95 %", "band", range(low95, high95)],
          ]}
        />
        <Chart
          label={`Forecast of ${metric} with intervals of 80 and 95 %`}
          from={times[0]}
          to={times.at(-1)}
          times={times}
          lines={lines}
          bands={INTERVAL_BANDS}
          shadedSpans={NO_SPANS}
          height={280}
          showTimeAxis
          fitToValues
          cursorIndex={cursorIndex}
          onCursorMove={setCursorIndex}
        />
      </div>
      <p class="soft hint">
        The next {HORIZON_MINUTES} minutes, by {data.forecast.models}. {data.forecast.notes?.join(" ")}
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
  const past = history?.values ?? [];
  const future = (field) => [...past.map(() => null), ...expected.map((step) => step[field])];
  return {
    times: [...past.map((_, index) => history.start + index * history.step), ...expected.map(({ at }) => at)],
    lines: [
      ["Observed", "p50", [...past, ...expected.map(() => null)]],
      ["Forecast", "p99", future("value")],
      ...["low80", "high80", "low95", "high95"].map((field) => [field, "band", future(field)]),
    ],
  };
}

const Legend = ({ entries }) => (
  <div class="legend">
    {entries.map(([label, kind, value]) => (
      <span key={label} class={`key ${kind}`}>
        {label} <b>{value}</b>
      </span>
    ))}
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
