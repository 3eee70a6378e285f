// The timeline of a task: steps, nodes, probes and client traffic on one time axis. All lanes and charts have the same
// width, so a vertical line through them is a single moment.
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

// Some nodes may not have reported this last part of a final report.
const INCOMPLETE_TAIL_MS = 3000;
// At least this much of the time before the task started is shown.
const MIN_BASELINE_MS = 20_000;
// The lanes of further nodes are hidden until the user expands them.
const MAX_COLLAPSED_LANES = 12;

/** `report` is the task's interim or final report. */
export function Timeline({ task, report }) {
  // This is the index of the sample that the user points at.
  const [cursorIndex, setCursorIndex] = useState(null);
  const [showAllNodes, setShowAllNodes] = useState(false);
  const { startMs, knownMs, intervalMs, sampleCount, charts, probes, times } = useMemo(
    () => timelineData(report, task),
    [report],
  );
  // The runs are known up to the present, even where samples are not.
  const endMs = task.endedMs ? knownMs : Math.max(knownMs, task.nowMs, report.task.nowMs);
  const brokeMs = task.breach?.atMs > startMs && task.breach.atMs;
  const { staleSinceMs } = useContext(Connectivity);
  // Runs that have not ended are drawn up to this time.
  const openRunsEndMs = staleSinceMs || endMs;
  const spans = faultSpans(task, openRunsEndMs);
  const nodes = [...new Set(task.steps.flatMap((step) => step.runs.map((run) => run.node)))].sort(compareNames);
  const track = { startMs, endMs };
  const breachMarker = brokeMs && (
    <Bar {...track} from={brokeMs} to={brokeMs} tone="broke" title="Here the service broke" />
  );
  const stepStartsMs = task.steps.map((step) => Math.min(...step.runs.map((run) => run.activeMs || Infinity)));
  const [requests, latency] = charts;
  const chartsWithData = charts.filter(({ lines }) =>
    lines.some(([, , values]) => values.some((value) => value != null)),
  );
  // The legends show the sample under the cursor, or else the breach of an ended task, or else the latest sample.
  const sampleIndex = Math.min(
    cursorIndex ?? (brokeMs && task.endedMs ? Math.floor((brokeMs - startMs) / intervalMs) : sampleCount),
    requests.lines[0][2].findLastIndex((value) => value != null),
  );
  const formatSample = (values, unit) =>
    values[sampleIndex] == null ? "" : `${formatNumber(values[sampleIndex])}${unit}`;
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
        {probes.map((probe) => (
          <Lane key={probe.name} name={probe.name}>
            {groupEqualStates(probe.states).map(([state, from, to]) => (
              <Bar
                key={from}
                {...track}
                from={startMs + from * intervalMs}
                to={startMs + to * intervalMs}
                tone={`probe ${state}`}
                title={`${probe.name}: ${state === "quiet" ? "running, without readable requests" : state}`}
              />
            ))}
            <Bar {...track} from={knownMs} to={endMs} tone="waiting" title="not known yet" />
            {breachMarker}
          </Lane>
        ))}
        {chartsWithData.map(({ name, unit, lines }) => (
          <div class="line plot" key={name}>
            <div class="legend">
              <strong>{name}</strong>
              {lines.map(([label, kind, values]) => (
                <span key={kind} class={`key ${kind}`}>
                  {label} <b>{values[sampleIndex] == null ? "–" : `${formatNumber(values[sampleIndex])}${unit}`}</b>
                </span>
              ))}
            </div>
            <Chart
              // Recreate the charts when their number changes, because only the last one has the time axis.
              key={chartsWithData.length}
              label={name}
              from={startMs / 1000}
              to={endMs / 1000}
              times={times}
              lines={lines}
              shadedSpans={spans}
              markerTime={brokeMs && brokeMs / 1000}
              showTimeAxis={name === chartsWithData.at(-1).name}
              cursorIndex={cursorIndex}
              onCursorMove={setCursorIndex}
            />
          </div>
        ))}
      </div>
      {chartsWithData.length > 0 && (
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
            aria-valuetext={`${formatTime(startMs + sampleIndex * intervalMs)}: ${formatSample(requests.lines[0][2], " requests per second")}, ${formatSample(requests.lines[1][2], " failed")}, ${formatSample(latency.lines[1][2], " ms for 95 %")}`}
          />
        </div>
      )}
      <p class="soft hint">
        {chartsWithData.length > 0 && report.traffic.subject && `The charts show ${report.traffic.subject}. `}
        {spans.length ? "Faults were active in the shaded time." : "No fault was active."}
        {brokeMs && " The service broke at the dashed line."}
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
function timelineData({ startMs, intervalMs, traffic, probes, task: { endedMs } }, task) {
  const allSeries = [traffic.requests, ...probes.map((probe) => probe.states)];
  const firstSampleIndexes = allSeries
    .map((values) => values.findIndex((value) => value != null))
    .filter((index) => index >= 0);
  const plannedMs = task.steps.reduce((sum, step) => sum + 1000 * (step.durationSeconds + step.delayBeforeSeconds), 0);
  const baselineStartIndex = Math.floor(
    ((task.startedMs || task.submittedMs) - Math.max(MIN_BASELINE_MS, plannedMs / 2) - startMs) / intervalMs,
  );
  const firstIndex = Math.max(firstSampleIndexes.length ? Math.min(...firstSampleIndexes) : 0, baselineStartIndex);
  // An interim report contains only samples that all nodes have reported.
  const incompleteSamples = endedMs ? Math.ceil(INCOMPLETE_TAIL_MS / intervalMs) : 0;
  const trim = (values) => values.slice(firstIndex, values.length - incompleteSamples);
  const perSecond = (values) => trim(values).map((value) => (value == null ? null : (value * 1000) / intervalMs));
  const sampleCount = Math.max(traffic.requests.length - firstIndex - incompleteSamples, 0);
  const trimmedStartMs = startMs + firstIndex * intervalMs;
  return {
    startMs: trimmedStartMs,
    knownMs: trimmedStartMs + Math.max(sampleCount, 1) * intervalMs,
    intervalMs,
    sampleCount,
    times: Array.from({ length: sampleCount }, (_, index) => (trimmedStartMs + (index + 0.5) * intervalMs) / 1000),
    probes: probes.map((probe) => ({ ...probe, states: trim(probe.states) })),
    charts: [
      {
        name: "Requests a second",
        unit: "",
        lines: [
          ["all", "rate", perSecond(traffic.requests)],
          ["failed", "errors", perSecond(traffic.failed)],
        ],
      },
      {
        name: "Response time",
        unit: " ms",
        lines: [
          ["p50", "p50", trim(traffic.p50)],
          ["p95", "p95", trim(traffic.p95)],
          ["p99", "p99", trim(traffic.p99)],
        ],
      },
    ],
  };
}

/** Return the periods in which any fault was active, as `[from, to]` in seconds. Overlapping periods are merged. */
function faultSpans(task, openRunsEndMs) {
  const runs = task.steps.flatMap((step) => step.runs).filter((run) => run.activeMs);
  const spans = runs
    .map((run) => [run.activeMs / 1000, (faultsEndedMs(run) || openRunsEndMs) / 1000])
    .sort((a, b) => a[0] - b[0]);
  return spans.reduce((merged, [from, to]) => {
    const last = merged.at(-1);
    if (last && from <= last[1] + 0.5) last[1] = Math.max(last[1], to);
    else merged.push([from, to]);
    return merged;
  }, []);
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
