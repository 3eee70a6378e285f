// The resources that will run out next, and the chart of one: its history, its projection and its limit.
import { useEffect, useMemo, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Chart, Legend } from "./chart.jsx";
import { Card } from "./components.jsx";
import { formatDayAndTime, formatQuantity, toneOf } from "./format.js";
import { requestFromNodes } from "./peers.js";
import { chartsAddress } from "./warnings.jsx";

const LISTED_RESOURCES = 5;
const HOUR = 3600;
const DAY = 24 * HOUR;
// A chart has the shortest of these histories that is twice as long as the time that is left. Peers store these steps.
const HISTORIES = [
  { seconds: HOUR / 2, stepSeconds: 20 },
  { seconds: 3 * HOUR, stepSeconds: 60 },
  { seconds: DAY, stepSeconds: 300 },
  { seconds: 14 * DAY, stepSeconds: 1800 },
];
// Each request wakes the analyst of a resting peer, so a history is fetched only once for each of its steps.
const MIN_POLL_SECONDS = 30;
// The future ends this many times as far away as the expected crossing. The latest time may be much further.
const FUTURE_FACTOR = 2;
const FUTURE_POINTS = 60;

/** The card of the first page. The peer words each time for the moment of its response, so polling counts it down. */
export function NextLimits({ status: { nextLimits = [] } }) {
  if (!nextLimits.length) return null;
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
    </Card>
  );
}

/** Return whether an insight expects a resource to run out, so that `ProjectionChart` can draw it. */
export const isRunningOut = (insight) =>
  insight?.kind === "saturation" && insight.resource !== "cpu" && insight.crossing?.expected != null;

/** The history of a resource, and the lines that reach its limit at the times of the insight's crossing. */
export function ProjectionChart({ node, insight, height }) {
  const { crossing, madeAt, metric, label, unit } = insight;
  const projection = projectionOf(insight);
  const period = HISTORIES.find(({ seconds }) => seconds >= 2 * (crossing.expected - madeAt)) ?? HISTORIES.at(-1);
  const history = useHistory(node, metric, madeAt, period);
  const [cursorIndex, setCursorIndex] = useState(null);
  const { times, lines } = useMemo(() => chartData(history, projection, crossing.expected), [history, insight]);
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
            : [["80 %", "band", low == null ? "" : `${quantity(low)} to ${quantity(high)}`]]),
          [crossing.isExhaustion ? "Full" : "Limit", "errors", quantity(projection.level)],
        ]}
      />
      <Chart
        label={`History and forecast of ${label}, which reaches its limit at ${formatDayAndTime(1000 * crossing.expected)}`}
        from={times[0]}
        to={times.at(-1)}
        times={times}
        lines={lines}
        bands={[[3, 2]]}
        shadedSpans={[]}
        markerTime={crossing.expected}
        unit={unit}
        height={height}
        showTimeAxis
        fitToValues
        cursorIndex={cursorIndex}
        onCursorMove={setCursorIndex}
      />
      {history === null && <p class="soft hint">{node} has not sent the history.</p>}
    </div>
  );
}

/** Return the projection of an insight. The days until a date have none, since they fall along one known line. */
function projectionOf({ projection, madeAt, current, limit, crossing }) {
  if (projection) return projection;
  const perSecond = (limit.value - current) / Math.max(1, crossing.expected - madeAt);
  const slopes = { perSecond, lowPerSecond: perSecond, highPerSecond: perSecond };
  return { startAt: madeAt, startValue: current, level: limit.value, ...slopes };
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

function chartData(history, projection, expectedAt) {
  const { startAt, startValue, level } = projection;
  // A mean belongs to the middle of its step.
  const steps = (history?.values ?? []).map((value, index) => ({
    at: history.start + (index + 0.5) * history.step,
    value,
  }));
  const firstAt = steps.find(({ value }) => value !== null)?.at ?? Infinity;
  const past = steps.filter(({ at }) => at >= firstAt && at < startAt);
  const futureStep = (FUTURE_FACTOR * Math.max(1, expectedAt - startAt)) / FUTURE_POINTS;
  const future = Array.from({ length: FUTURE_POINTS + 1 }, (_, index) => startAt + index * futureStep);
  const stopAtLevel = startValue <= level ? Math.min : Math.max;
  const line = (perSecond) => [
    ...past.map(() => null),
    ...future.map((at) => stopAtLevel(level, startValue + perSecond * (at - startAt))),
  ];
  const times = [...past.map(({ at }) => at), ...future];
  const { lowPerSecond, highPerSecond } = projection;
  return {
    times,
    lines: [
      ["Observed", "p50", [...past.map(({ value }) => value), ...future.map(() => null)]],
      ["Forecast", "p99", line(projection.perSecond)],
      ["low", "band", line(Math.min(lowPerSecond, highPerSecond))],
      ["high", "band", line(Math.max(lowPerSecond, highPerSecond))],
      ["Limit", "bad", times.map(() => level)],
    ],
  };
}
