// The timeline of a task: its steps, its nodes, and the record of each watcher, on one time axis. All lanes and charts
// have the same width, so a vertical line through them is a single moment.
import { useContext, useMemo, useState } from "preact/hooks";
import { Chart } from "./chart.jsx";
import { Connectivity } from "./live.js";
import {
  camelCaseToWords,
  compareNames,
  formatCount,
  formatDuration,
  formatNumber,
  formatTime,
  toneOf,
} from "./format.js";
import { describeWatcher, hasRequests, watchersOf } from "./watchers.js";

// Some nodes may not have reported this last part of a final report.
const INCOMPLETE_TAIL_MS = 3000;
// At least this much of the time before the task started is shown.
const MIN_BASELINE_MS = 20_000;
// The lanes of further nodes are hidden until the user expands them.
const MAX_COLLAPSED_LANES = 12;
const CHART_HEIGHT_PX = 84;
const STATE_TITLES = {
  ok: "good",
  bad: "not as expected",
  quiet: "nothing to judge",
  unknown: "could not be observed",
};

/** `report` is the task's interim or final report. */
export function Timeline({ task, report }) {
  // This is the index of the sample that the user points at.
  const [cursorIndex, setCursorIndex] = useState(null);
  const [showAllNodes, setShowAllNodes] = useState(false);
  const { startMs, knownMs, intervalMs, sampleCount, groups, waitChart, times } = useMemo(
    () => timelineData(report, task),
    [report],
  );
  // The runs are known up to the present, even where samples are not.
  const endMs = task.endedMs ? knownMs : Math.max(knownMs, task.nowMs, report.task.nowMs);
  const brokeMs = task.breach?.atMs > startMs && task.breach.atMs;
  const { staleSinceMs } = useContext(Connectivity);
  // Runs that have not ended are drawn up to this time.
  const openRunsEndMs = staleSinceMs || endMs;
  const spans = (report.timeline?.faults ?? []).map((span) => [
    span.startMs / 1000,
    (span.endMs ?? openRunsEndMs) / 1000,
  ]);
  const nodes = [...new Set(task.steps.flatMap((step) => step.runs.map((run) => run.node)))].sort(compareNames);
  const track = { startMs, endMs };
  const breachMarker = brokeMs && (
    <Bar {...track} from={brokeMs} to={brokeMs} tone="broke" title="Here the service broke" />
  );
  const stepStartsMs = task.steps.map((step) => Math.min(...step.runs.map((run) => run.activeMs || Infinity)));
  const charts = [...groups.flatMap((group) => group.charts), ...(waitChart ? [waitChart] : [])];
  // The legends show the sample under the cursor, or else the breach of an ended task, or else the latest sample.
  const sampleIndex = Math.min(
    cursorIndex ?? (brokeMs && task.endedMs ? Math.floor((brokeMs - startMs) / intervalMs) : sampleCount),
    Math.max(0, ...charts.map(({ lines }) => lines[0][2].findLastIndex((value) => value != null))),
  );
  const formatSample = (values, unit) =>
    values[sampleIndex] == null ? "–" : `${formatNumber(values[sampleIndex])}${unit}`;
  const describeSample = ({ label, unit, lines }) =>
    `${label}: ${lines.map(([name, , values]) => `${name} ${formatSample(values, unit)}`).join(", ")}`;
  const renderChart = (chart) => (
    <div class="line plot" key={chart.label}>
      <div class="legend">
        <span class="soft">{chart.name}</span>
        {chart.lines.map(([label, kind, values]) => (
          <span key={kind} class={`key ${kind}`}>
            {label} <b>{formatSample(values, chart.unit)}</b>
          </span>
        ))}
      </div>
      <Chart
        // Only the last chart has the time axis, so a chart is created anew when it stops being the last.
        key={String(chart === charts.at(-1))}
        label={chart.label}
        from={startMs / 1000}
        to={endMs / 1000}
        times={times}
        lines={chart.lines}
        isStacked={chart !== waitChart}
        height={CHART_HEIGHT_PX}
        shadedSpans={spans}
        markerTime={brokeMs && brokeMs / 1000}
        showTimeAxis={chart === charts.at(-1)}
        cursorIndex={cursorIndex}
        onCursorMove={setCursorIndex}
      />
    </div>
  );
  return (
    <>
      <div>
        {nodes.length > 0 && (
          <Lane name="Steps">
            {task.steps.map((step, index) => {
              // The label of a step may extend to the start of the next step.
              const from = stepStartsMs[index];
              const to = Math.min(endMs, ...stepStartsMs.filter((stepStartMs) => stepStartMs > from));
              return (
                <Bar key={step.index} {...track} from={from} to={to} tone="step" title={step.name}>
                  {step.name}
                </Bar>
              );
            })}
          </Lane>
        )}
        {nodes.slice(0, showAllNodes ? Infinity : MAX_COLLAPSED_LANES).map((node) => (
          <Lane key={node} name={node}>
            {task.steps.flatMap((step) =>
              step.runs
                .filter((run) => run.node === node && run.activeMs)
                .map((run) => (
                  <Bar
                    key={run.id}
                    {...track}
                    from={run.activeMs}
                    to={faultsEndedMs(run) || openRunsEndMs}
                    tone={`run ${toneOf(run.status)}`}
                    title={`${step.name} on ${node}: ${camelCaseToWords(run.status)}${hasKnownDuration(run) ? ` after ${formatDuration((faultsEndedMs(run) - run.activeMs) / 1000)}` : ""}`}
                  />
                )),
            )}
            {breachMarker}
          </Lane>
        ))}
        {nodes.length > MAX_COLLAPSED_LANES && (
          <button type="button" class="plain" onClick={() => setShowAllNodes(!showAllNodes)}>
            {showAllNodes ? "Fewer" : `All ${formatCount(nodes.length, "node")}`}
          </button>
        )}
        {groups.map(({ key, name, states, charts: ownCharts }) => (
          <div class="watcher" key={key}>
            <Lane name={name}>
              {groupEqualStates(states).map(([state, from, to]) => (
                <Bar
                  key={from}
                  {...track}
                  from={startMs + from * intervalMs}
                  to={startMs + to * intervalMs}
                  tone={`probe ${state}`}
                  title={`${name}: ${STATE_TITLES[state]}`}
                />
              ))}
              <Bar {...track} from={knownMs} to={endMs} tone="waiting" title="not known yet" />
              {breachMarker}
            </Lane>
            {ownCharts.map(renderChart)}
          </div>
        ))}
        {waitChart && renderChart(waitChart)}
      </div>
      {charts.length > 0 && (
        <div class="line">
          <div class="moment">
            <label for="moment">Moment</label>
            <output>{formatTime(startMs + sampleIndex * intervalMs)}</output>
          </div>
          <input
            id="moment"
            type="range"
            min="0"
            max={sampleCount - 1}
            value={sampleIndex}
            onInput={(event) => setCursorIndex(Number(event.target.value))}
            aria-valuetext={[formatTime(startMs + sampleIndex * intervalMs), ...charts.map(describeSample)].join(". ")}
          />
        </div>
      )}
      <p class="soft hint">
        {spans.length ? "Faults were active in the shaded time." : "No fault was active."}
        {brokeMs && " The service broke at the dashed line."}
        {groups.some(({ states }) => states.includes("quiet")) &&
          " A gray line had no request or finished job to judge."}
        {endMs > knownMs && " Dotted parts are not known yet."}
      </p>
    </>
  );
}

const Lane = ({ name, children }) => (
  <div class="line">
    <span class="name" title={name}>
      {name}
    </span>
    <div class="track">{children}</div>
  </div>
);

function Bar({ startMs, endMs, from, to, tone = "", title, children }) {
  if (from >= endMs) return null;
  const toPercent = (ms) => Math.min(100, Math.max(0, (100 * (ms - startMs)) / (endMs - startMs)));
  const style = { left: `${toPercent(from)}%`, width: `${Math.max(toPercent(to) - toPercent(from), 0.3)}%` };
  return (
    <span class={`bar ${tone}`} style={style} title={title}>
      {children ?? <span class="hidden">{title}</span>}
    </span>
  );
}

/**
 * Extract the series to draw from a report. They are trimmed so that the baseline before the task is half as long as
 * the planned experiment, but at least MIN_BASELINE_MS.
 */
function timelineData(report, task) {
  const { startMs, intervalMs, traffic, probes } = report;
  const watchers = watchersOf(report);
  const unwatched = probes.filter((probe) => !watchers.some((watcher) => watcher.probe === probe));
  const allSeries = [...watchers, ...unwatched].map(({ states }) => states);
  if (watchers.some((watcher) => watcher.isAllTraffic)) allSeries.push(traffic.requests);
  const firstSampleIndexes = allSeries
    .map((values) => values.findIndex((value) => value != null))
    .filter((index) => index >= 0);
  const plannedMs = task.steps.reduce((sum, step) => sum + 1000 * (step.durationSeconds + step.delayBeforeSeconds), 0);
  const baselineStartIndex = Math.floor(
    ((task.startedMs || task.submittedMs) - Math.max(MIN_BASELINE_MS, plannedMs / 2) - startMs) / intervalMs,
  );
  const firstIndex = Math.max(firstSampleIndexes.length ? Math.min(...firstSampleIndexes) : 0, baselineStartIndex);
  // An interim report contains only samples that all nodes have reported.
  const incompleteSamples = report.task.endedMs ? Math.ceil(INCOMPLETE_TAIL_MS / intervalMs) : 0;
  const trim = (values) => values.slice(firstIndex, values.length - incompleteSamples);
  const sampleCount = Math.max(traffic.requests.length - firstIndex - incompleteSamples, 0);
  const trimmedStartMs = startMs + firstIndex * intervalMs;
  const groupOf = (watcher, key) => {
    const name = describeWatcher(watcher);
    // The record has a count of 0 also where nothing was observed.
    const isObserved = (index) => watcher.isAllTraffic || ![null, "unknown"].includes(watcher.states[index]);
    const perSecond = (counts) =>
      trim(
        counts.map((count, index) =>
          count || (count === 0 && isObserved(index)) ? (count * 1000) / intervalMs : null,
        ),
      );
    const chartOf = (title, fields) => ({
      name: title,
      label: `${title}, ${name}`,
      unit: "",
      lines: Object.entries(fields).map(([field, label]) => [label, `count-${field}`, perSecond(watcher[field])]),
    });
    const charts = [];
    if (hasRequests(watcher))
      charts.push(chartOf("Requests a second", { good: "good", late: "late", failed: "failed" }));
    if (watcher.done.length && hasRequests(watcher))
      charts.push(chartOf("Jobs or writes a second", { done: "finished" }));
    return { key, name, states: trim(watcher.states), charts };
  };
  const longestWaits = traffic.requests.map((_, index) => {
    const waits = watchers.map((watcher) => watcher.longestWaitMs[index]).filter((waitMs) => waitMs != null);
    return waits.length ? Math.max(...waits) : null;
  });
  return {
    startMs: trimmedStartMs,
    knownMs: trimmedStartMs + Math.max(sampleCount, 1) * intervalMs,
    intervalMs,
    sampleCount,
    times: Array.from({ length: sampleCount }, (_, index) => (trimmedStartMs + (index + 0.5) * intervalMs) / 1000),
    groups: [
      ...unwatched.map(({ name, states }) => ({ key: `probe ${name}`, name, states: trim(states), charts: [] })),
      ...watchers.map(groupOf),
    ],
    waitChart: longestWaits.some((waitMs) => waitMs != null) && {
      name: "Wait for a response",
      label: "Wait for a response",
      unit: " ms",
      lines: [[watchers.at(-1).isAllTraffic ? "p99" : "longest", "rate", trim(longestWaits)]],
    },
  };
}

/** Group consecutive equal states into `[state, fromIndex, toIndex]`, where `toIndex` is exclusive. */
function groupEqualStates(states) {
  const groups = [];
  states.forEach((state, index) => {
    const last = groups.at(-1);
    if (last && last[0] === state && last[2] === index) last[2] = index + 1;
    else if (state) groups.push([state, index, index + 1]);
  });
  return groups;
}

/** Return whether the end of a run tells when its faults ended, which needs a confirmed revert. */
function hasKnownDuration(run) {
  return run.endedMs > 0 && run.status !== "revertFailed" && run.reason !== "nodeFailed";
}

/** Return the time from which a run's faults were no longer active on all targets, or 0 if they still are. */
function faultsEndedMs(run) {
  return run.targetLostMs || run.endedMs;
}
