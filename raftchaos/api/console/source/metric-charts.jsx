// The trend, decomposition and forecast of one metric, which is a recorded one or a series of an objective.
import { useMemo, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Chart, Legend } from "./chart.jsx";
import { ApiMessage, Card, Loading, ProblemAlert } from "./components.jsx";
import { POLLED } from "./findings.jsx";
import { formatDate, formatDuration, formatQuantity, parseMetric } from "./format.js";
import { useQuery } from "./live.js";
import { crossedLevel } from "./next-limits.jsx";

// Each refresh makes the peer fit models.
export const EVERY_MINUTE = { seconds: 60, events: false };
const DAY_MINUTES = 24 * 60;
const HORIZONS_MINUTES = [30, 6 * 60, ...[1, 3, 7, 14, 30].map((days) => days * DAY_MINUTES)];
// The default horizon is this much longer than the time to the crossing, so that the chart shows the crossing itself.
const CROSSING_MARGIN = 1.25;
// The history before a forecast is twice as long as the forecast, but at least this long.
const MIN_HISTORY_SECONDS = 3 * 3600;

/** The cards of a metric at a node. `insight` is optional, and `children` are the controls that choose the metric. */
export function MetricCharts({ node, metric, insight, controlsRef, children }) {
  const [chosenHorizon, setHorizon] = useState(null);
  const horizonMinutes = chosenHorizon ?? defaultHorizon(insight);
  return (
    <>
      <div class="inline choices" ref={controlsRef}>
        {children}
        <Dropdown
          label="Horizon"
          value={horizonMinutes}
          options={HORIZONS_MINUTES}
          formatOption={(minutes) => formatDuration(minutes * 60)}
          onChange={(minutes) => setHorizon(Number(minutes))}
        />
      </div>
      {/* The first insight shows that there are readings now, so the cards ask again. */}
      <div class="columns halves metric-charts" key={`${node} ${metric} ${Boolean(insight)}`}>
        <Decomposition node={node} metric={metric} />
        <Forecast node={node} metric={metric} horizonMinutes={horizonMinutes} hasInsight={Boolean(insight)} />
      </div>
    </>
  );
}

/** Return the shortest horizon that shows the expected crossing, and a day of an objective with enough history. */
function defaultHorizon(insight) {
  if (!insight) return HORIZONS_MINUTES[0];
  const { crossing, madeAt, objective, lookaheadSeconds } = insight;
  const crossingMinutes = crossing?.expected ? (CROSSING_MARGIN * (crossing.expected - madeAt)) / 60 : 0;
  const minMinutes = objective && lookaheadSeconds / 60 >= DAY_MINUTES ? DAY_MINUTES : 0;
  return (
    HORIZONS_MINUTES.find((minutes) => minutes >= Math.max(crossingMinutes, minMinutes)) ?? HORIZONS_MINUTES.at(-1)
  );
}

function Trend({ node, metric }) {
  const { data, problem } = useQuery(encodePath`/analytics/trends/${metric}?node=${node}`, EVERY_MINUTE);
  if (problem) return <ProblemAlert problem={problem} variant="notice" />;
  return data ? <p class="trend">{data.trend.summary}</p> : <Loading />;
}

/** A labelled list of choices. `groupOptions`, if given, turns the options into a Map from headings to options. */
export function Dropdown({ label, value, options, formatOption = String, groupOptions, onChange }) {
  const shownOptions = !value || options.includes(value) ? options : [value, ...options];
  const renderOption = (option) => (
    <option key={option} value={option}>
      {formatOption(option)}
    </option>
  );
  const renderGroup = ([heading, members]) => (
    <optgroup key={heading} label={heading}>
      {members.map(renderOption)}
    </optgroup>
  );
  return (
    <label>
      {label}
      <select name={label.toLowerCase()} value={value} onChange={(event) => onChange(event.target.value)}>
        {groupOptions ? [...groupOptions(shownOptions)].map(renderGroup) : shownOptions.map(renderOption)}
      </select>
    </label>
  );
}

const useDecomposition = (node, metric) =>
  useQuery(encodePath`/analytics/decompositions/${metric}?node=${node}`, EVERY_MINUTE);

/** Name the proxy that the peer has chosen for a metric without a label. */
function proxyNote(metric, result) {
  const { dimension, value } = parseMetric(result.metric);
  return result.metric !== metric && dimension === "proxy" && ` This is the worst proxy: ${value}.`;
}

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
      <Trend node={node} metric={metric} />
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

const Outlook = ({ insight }) => (
  <p class="outlook">
    {insight.summary} <ApiMessage text={insight.recommendation ?? ""} />
  </p>
);

/** The sentence, the path and the limit all come from one response, so they cannot disagree. */
function Forecast({ node, metric, horizonMinutes, hasInsight }) {
  const forecastPath = encodePath`/analytics/forecasts/${metric}?node=${node}&horizon=${horizonMinutes}`;
  // The path of an insight needs no fit. The peer words its time for each response, so polling counts it down.
  const { data, problem } = useQuery(forecastPath, hasInsight ? POLLED : EVERY_MINUTE);
  const history = useDecomposition(node, metric).data?.decomposition;
  const [cursorIndex, setCursorIndex] = useState(null);
  const insight = data?.forecast.insight;
  const limit = drawnLimit(insight);
  const chart = useMemo(() => data && forecastChart(data.forecast.points, history, limit), [data, history, limit]);
  if (!data) return <Unavailable title="Forecast" problem={problem} />;
  const { times, lines } = chart;
  const { unit, points, stepSeconds } = data.forecast;
  const faultPeriods = history?.faultPeriods?.filter(([, end]) => end > times[0]) ?? [];
  const index = Math.min(cursorIndex ?? Infinity, times.length - 1);
  const [observed, value, low80, high80, low95, high95] = lines.map(([, , values]) => values[index]);
  const range = (low, high) => (low == null ? "–" : `${formatQuantity(low, unit)} to ${formatQuantity(high, unit)}`);
  return (
    <Card title="Forecast" class="forecast" aside={<span class="soft">{formatDate(times[index] * 1000)}</span>}>
      <ProblemAlert problem={problem} variant="notice" />
      {insight && <Outlook insight={insight} />}
      <div class="plot">
        <Legend
          entries={[
            ["Observed", "p50", formatQuantity(observed, unit)],
            ["Forecast", "p99", formatQuantity(value, unit)],
            ["80 %", "band inner", range(low80, high80)],
            ["95 %", "band", range(low95, high95)],
            ...(limit === null
              ? []
              : [[limit === insight.limit.value ? "Limit" : "Full", "errors", formatQuantity(limit, unit)]]),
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
        The next {formatDuration(points.length * stepSeconds)} without faults, by {data.forecast.model}.{" "}
        {data.forecast.notes?.join(" ")}
        {proxyNote(metric, data.forecast)}
      </p>
    </Card>
  );
}

/** Return the level to draw as the limit, or null. One that is far from a steady metric would flatten its lines. */
function drawnLimit(insight) {
  if (!insight?.limit || (insight.status === "ok" && !insight.objective && !insight.trendPerHour)) return null;
  return crossedLevel(insight);
}

/** The upper and the lower line of each interval, as indexes into the lines of `forecastChart`. */
const INTERVAL_BANDS = [
  [3, 2],
  [5, 4],
];

function forecastChart(expected, history, limit) {
  const historySeconds = Math.max(MIN_HISTORY_SECONDS, 2 * (expected.at(-1).at - expected[0].at));
  const past = (history?.observed ?? [])
    .map((value, index) => ({ at: history.start + index * history.stepSeconds, value }))
    .filter(({ at }) => at >= expected[0].at - historySeconds && at < expected[0].at);
  const future = (field) => [...past.map(() => null), ...expected.map((step) => step[field])];
  return {
    times: [...past, ...expected].map(({ at }) => at),
    lines: [
      ["Observed", "p50", [...past.map(({ value }) => value), ...expected.map(() => null)]],
      ["Forecast", "p99", future("value")],
      ...["low80", "high80", "low95", "high95"].map((field) => [field, "band", future(field)]),
      ["Limit", "bad", [...past, ...expected].map(() => limit)],
    ],
  };
}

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
