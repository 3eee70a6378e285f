// The resources that will run out next, and the chart of one: its history, its projection and its limit.
import { useEffect, useMemo, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Chart, Legend } from "./chart.jsx";
import { Card } from "./components.jsx";
import { capitalize, formatQuantity, toneOf } from "./format.js";
import { requestFromNodes } from "./peers.js";
import { chartsAddress } from "./warnings.jsx";

const LISTED_RESOURCES = 5;
const HOUR = 3600;
const DAY = 24 * HOUR;
// A chart has the shortest of these histories that is as long as its future. Peers store these steps.
const HISTORIES = [
  { seconds: HOUR / 2, stepSeconds: 20 },
  { seconds: 3 * HOUR, stepSeconds: 60 },
  { seconds: DAY, stepSeconds: 300 },
  { seconds: 4 * DAY, stepSeconds: 900 },
  { seconds: 14 * DAY, stepSeconds: 1800 },
];
// Each request wakes the analyst of a resting peer, so a history is fetched only once for each of its steps.
const MIN_POLL_SECONDS = 30;
// The future ends this many times as far away as the expected crossing. The latest time may be much further.
const FUTURE_FACTOR = 2;
const FUTURE_POINTS = 60;

/** The card of the first page. The peer words each time for the moment of its response, so polling counts it down. */
export function NextLimits({ status: { nextLimits = [], nextLimitsNote } }) {
  return (
    <Card title="Next to run out" class="next-limits">
      <ol>
        {nextLimits.slice(0, LISTED_RESOURCES).map(({ node, insight }) => (
          <li key={`${node} ${insight.metric}`}>
            <p class={`insight ${toneOf(insight.status)}`}>
              {!insight.objective && <strong>{node} </strong>}
              <a href={chartsAddress(node, insight)}>{insight.outlook}</a>
            </p>
            <ProjectionChart node={node} insight={insight} />
          </li>
        ))}
      </ol>
      {nextLimitsNote && <p class="soft note">{capitalize(nextLimitsNote)}.</p>}
    </Card>
  );
}

/** Return the level that an insight's crossing is about: its limit, or 100 % for a resource that will be full. */
export const crossedLevel = ({ crossing, limit }) => (crossing?.isExhaustion ? 100 : limit.value);

/** The history of a resource, and the lines that reach its limit at the times of the insight's crossing. */
function ProjectionChart({ node, insight }) {
  const { crossing, limit, madeAt, metric, label, unit } = insight;
  const projection = projectionOf(insight);
  const { startAt } = projection;
  const endAt = startAt + FUTURE_FACTOR * Math.max(1, crossing.expected - startAt);
  const period = HISTORIES.find(({ seconds }) => seconds >= endAt - startAt) ?? HISTORIES.at(-1);
  const history = useHistory(node, metric, madeAt, period);
  const [cursorIndex, setCursorIndex] = useState(null);
  const { times, lines } = useMemo(() => chartData(history, projection, endAt), [history, insight]);
  const [observed, expected, low, high] =
    cursorIndex === null ? [insight.current] : lines.map(([, , values]) => values[cursorIndex]);
  const quantity = (value) => (value == null ? "" : formatQuantity(value, unit));
  return (
    <div class="plot">
      <Legend
        entries={[
          ["Observed", "p50", quantity(observed)],
          ["Forecast", "p99", quantity(expected)],
          ...(projection.lowPerSecond === projection.highPerSecond
            ? []
            : [["80 % range", "band", low == null ? "" : `${quantity(low)} to ${quantity(high)}`]]),
          [projection.level === limit.value ? "Limit" : "Full", "errors", quantity(projection.level)],
        ]}
      />
      <Chart
        label={`History, forecast and limit of ${label}`}
        from={times[0]}
        to={times.at(-1)}
        times={times}
        lines={lines}
        bands={[[3, 2]]}
        shadedSpans={[]}
        markerTime={crossing?.expected}
        unit={unit}
        showTimeAxis
        fitToValues
        cursorIndex={cursorIndex}
        onCursorMove={setCursorIndex}
      />
      {history === null && <p class="soft hint">{node} has not sent the history.</p>}
    </div>
  );
}

/** Return the straight lines from an insight's present value to the three times of its crossing. */
function projectionOf(insight) {
  const { madeAt, current, crossing } = insight;
  const level = crossedLevel(insight);
  const slopeTo = (time) => (time == null ? 0 : (level - current) / Math.max(1, time - madeAt));
  return {
    startAt: madeAt,
    startValue: current,
    level,
    perSecond: slopeTo(crossing.expected),
    lowPerSecond: slopeTo(crossing.latest),
    highPerSecond: slopeTo(crossing.earliest),
  };
}

/** Return the value, the lower and the upper bound of a projection at a time. Its lines end at its level. */
function projectedValues({ startAt, startValue, level, perSecond, lowPerSecond, highPerSecond }, time) {
  const stopAtLevel = startValue <= level ? Math.min : Math.max;
  const slopes = [perSecond, Math.min(lowPerSecond, highPerSecond), Math.max(lowPerSecond, highPerSecond)];
  return slopes.map((slope) => stopAtLevel(level, startValue + slope * (time - startAt)));
}

/** Return the readings of a metric in a period before the time `end`: undefined at first, and null after a failure. */
function useHistory(node, metric, end, { seconds, stepSeconds }) {
  const [history, setHistory] = useState();
  const pollSeconds = Math.max(MIN_POLL_SECONDS, stepSeconds);
  const start = Math.floor(end / pollSeconds) * pollSeconds - seconds;
  const [failureCount, setFailureCount] = useState(0);
  useEffect(() => {
    const controller = new AbortController();
    let retryTimer;
    const path = encodePath`/analytics/series/${metric}?start=${start}&stepSeconds=${stepSeconds}`;
    requestFromNodes([node], path, controller.signal, (_, response) => {
      setHistory((earlier) => response?.series ?? earlier ?? null);
      if (!response) retryTimer = setTimeout(() => setFailureCount(failureCount + 1), 1000 * MIN_POLL_SECONDS);
    });
    return () => {
      controller.abort();
      clearTimeout(retryTimer);
    };
  }, [node, metric, start, stepSeconds, failureCount]);
  return history;
}

function chartData(history, projection, endAt) {
  const { startAt, level } = projection;
  // A mean belongs to the middle of its step.
  const steps = (history?.values ?? []).map((value, index) => ({
    at: history.start + (index + 0.5) * history.step,
    value,
  }));
  const firstAt = steps.find(({ value }) => value !== null)?.at ?? Infinity;
  const past = steps.filter(({ at }) => at >= firstAt && at < startAt);
  const futureStep = (endAt - startAt) / FUTURE_POINTS;
  const future = Array.from({ length: FUTURE_POINTS + 1 }, (_, index) => startAt + index * futureStep);
  const rows = future.map((at) => projectedValues(projection, at));
  const [expected, low, high] = [0, 1, 2].map((column) => [...past.map(() => null), ...rows.map((row) => row[column])]);
  const times = [...past.map(({ at }) => at), ...future];
  return {
    times,
    lines: [
      ["Observed", "p50", [...past.map(({ value }) => value), ...future.map(() => null)]],
      ["Forecast", "p99", expected],
      ["low", "band", low],
      ["high", "band", high],
      ["Limit", "bad", times.map(() => level)],
    ],
  };
}
