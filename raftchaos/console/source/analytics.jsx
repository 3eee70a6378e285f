// The analytics page: the decomposition of one metric of one node, beside its forecast.
import { useMemo, useState } from "preact/hooks";
import { path } from "./api.js";
import { Chart } from "./chart.jsx";
import { useAnswer } from "./live.js";
import { Card, Title, Trouble, Waiting } from "./parts.jsx";
import { byName, dateOf, precise, span } from "./words.js";

const REFRESH = { seconds: 60, events: false }; // a peer records one value a minute
const HORIZON_MINUTES = 60;
const HISTORY_SECONDS = 3 * 3600; // drawn before the forecast
const DEFAULT_METRIC = "total_events";
const NO_SPANS = [];

export function Analytics() {
  const [chosenNode, setNode] = useState(null);
  const [chosenMetric, setMetric] = useState(DEFAULT_METRIC);
  const { data: status } = useAnswer("/status", { seconds: 3 });
  const { data: cluster } = useAnswer("/nodes");
  const node = chosenNode ?? status?.name;
  const { data: recorded } = useAnswer(node && path`/analytics/metrics?node=${node}`, REFRESH);
  const nodes = cluster?.nodes.map(({ name }) => name).toSorted(byName) ?? [];
  const key = `${node} ${chosenMetric}`;
  return (
    <>
      <Title about="Each peer analyzes what it has recorded: the traffic of its proxies, and its machine.">
        Analytics
      </Title>
      <div class="inline choices">
        <Choice label="Node" value={node} options={nodes} onChange={setNode} />
        <Choice label="Metric" value={chosenMetric} options={recorded?.metrics ?? []} onChange={setMetric} />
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

function Choice({ label, value, options, onChange }) {
  const all = !value || options.includes(value) ? options : [value, ...options];
  return (
    <label>
      {label}
      <select name={label.toLowerCase()} value={value} onChange={(event) => onChange(event.target.value)}>
        {all.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}

function Decomposition({ node, metric }) {
  const { data, problem } = useAnswer(path`/analytics/decompositions/${metric}?node=${node}`, REFRESH);
  const [pointed, setPointed] = useState(null);
  const charts = useMemo(() => data && decompositionCharts(data.decomposition), [data]);
  if (!data) return <Unavailable title="Decomposition" problem={problem} />;
  const { start, stepSeconds, trend, notes = [] } = data.decomposition;
  const times = trend.map((_, index) => start + index * stepSeconds);
  const index = Math.min(pointed ?? Infinity, times.length - 1);
  return (
    <Card title="Decomposition" class="decomposition" aside={<span class="soft">{dateOf(times[index] * 1000)}</span>}>
      <Trouble problem={problem} as="notice" />
      {charts.map(({ name, lines }, position) => (
        <div class="plot" key={name}>
          <Legend entries={lines.map(([label, kind, values]) => [label, kind, precise(values[index])])} />
          <Chart
            label={`${name} of ${metric}`}
            from={times[0]}
            to={times.at(-1)}
            times={times}
            lines={lines}
            spans={NO_SPANS}
            axis={position === charts.length - 1}
            fitted
            at={pointed}
            onPoint={setPointed}
          />
        </div>
      ))}
      <p class="soft hint">
        Observed = trend + seasons + remainder, in steps of {span(stepSeconds)}. {notes.join(" ")}
      </p>
    </Card>
  );
}

function decompositionCharts({ observed, trend, seasons, remainder }) {
  const seasonChart = ({ periodSeconds, values }) => {
    const name = `Season of ${span(periodSeconds)}`;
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
  const forecastPath = path`/analytics/forecasts/${metric}?node=${node}&horizon=${HORIZON_MINUTES}`;
  const { data, problem } = useAnswer(forecastPath, REFRESH);
  const end = data?.forecast.expected[0].at;
  const historyPath = path`/analytics/series/${metric}?node=${node}&stepSeconds=60&start=${end - HISTORY_SECONDS}&end=${end}`;
  const { data: history } = useAnswer(data && historyPath, REFRESH);
  const [pointed, setPointed] = useState(null);
  const chart = useMemo(() => data && forecastChart(data.forecast.expected, history?.series), [data, history]);
  if (!data) return <Unavailable title="Forecast" problem={problem} />;
  const { times, lines } = chart;
  const index = Math.min(pointed ?? Infinity, times.length - 1);
  const [observed, value, low80, high80, low95, high95] = lines.map(([, , values]) => values[index]);
  const range = (low, high) => (low == null ? "–" : `${precise(low)} to ${precise(high)}`);
  return (
    <Card title="Forecast" class="forecast" aside={<span class="soft">{dateOf(times[index] * 1000)}</span>}>
      <Trouble problem={problem} as="notice" />
      <div class="plot">
        <Legend
          entries={[
            ["Observed", "p50", precise(observed)],
            ["Forecast", "p99", precise(value)],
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
          spans={NO_SPANS}
          height={280}
          axis
          fitted
          at={pointed}
          onPoint={setPointed}
        />
      </div>
      <p class="soft hint">
        The next {HORIZON_MINUTES} minutes, by {data.forecast.models}. {data.forecast.notes?.join(" ")}
      </p>
    </Card>
  );
}

/** The upper and the lower line of each interval, as positions in the lines of `forecastChart`. */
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

/** A card without a chart. A refusal (400) is no failure: usually too little has been recorded so far. */
const Unavailable = ({ title, problem }) => (
  <Card title={title}>
    {problem?.status === 400 ? (
      <Trouble problem={{ message: problem.message }} as="notice" />
    ) : (
      <Waiting problem={problem} />
    )}
  </Card>
);
