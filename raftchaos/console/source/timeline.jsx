// Steps, nodes, probes and clients on one axis of time. Everything has the same width, so one look down is one moment.
import { useContext, useMemo, useState } from "preact/hooks";
import { Chart } from "./chart.jsx";
import { Reach } from "./live.js";
import { byName, count, many, spaced, span, timeOf, toneOf } from "./words.js";

const LATE = 3000; // ms at the end of a report that not all nodes may have told
const CALM = 20_000; // ms before the first fault that are always worth a look
const LANES = 12; // nodes that are shown at first

/** `seen` is the report of the task so far. */
export function Timeline({ task, seen }) {
  const [moment, setMoment] = useState(null); // the place that somebody looks at
  const [all, setAll] = useState(false);
  const { startMs, knownMs, stepMs, places, curves, probes, times } = useMemo(() => known(seen, task), [seen]);
  const endMs = task.endedMs ? knownMs : Math.max(knownMs, task.nowMs, seen.task.nowMs); // runs are known up to now
  const brokeMs = task.brokeIn?.atMs > startMs && task.brokeIn.atMs;
  const { pastMs } = useContext(Reach);
  const openMs = pastMs || endMs; // up to when faults are known that have not ended
  const spans = faultSpans(task, openMs);
  const nodes = [...new Set(task.steps.flatMap((step) => step.runs.map((run) => run.node)))].sort(byName);
  const track = { startMs, endMs };
  const broke = brokeMs && <Bar {...track} from={brokeMs} to={brokeMs} tone="broke" title="Here the service broke" />;
  const begins = task.steps.map((step) => Math.min(...step.runs.map((run) => run.activeMs || Infinity)));
  const [requests, latency] = curves;
  const drawn = curves.filter(({ lines }) => lines.some(([, , values]) => values.some((one) => one != null)));
  const at = Math.min(
    moment ?? (brokeMs && task.endedMs ? Math.floor((brokeMs - startMs) / stepMs) : places),
    requests.lines[0][2].findLastIndex((one) => one != null),
  );
  const told = (values, unit) => (values[at] == null ? "" : `${many(values[at])}${unit}`);
  return (
    <>
      <div>
        {nodes.length > 0 && (
          <Line name="Steps">
            {task.steps.map((step, place) => {
              const from = begins[place]; // its name has room until the next one begins
              const to = Math.min(endMs, ...begins.filter((one) => one > from));
              return (
                <Bar key={step.index} {...track} from={from} to={to} tone="step" title={step.name}>
                  {step.name}
                </Bar>
              );
            })}
          </Line>
        )}
        {nodes.slice(0, all ? Infinity : LANES).map((node) => (
          <Line key={node} name={node}>
            {task.steps.flatMap((step) =>
              step.runs
                .filter((run) => run.node === node && run.activeMs)
                .map((run) => (
                  <Bar
                    key={run.id}
                    {...track}
                    from={run.activeMs}
                    to={run.endedMs || openMs}
                    tone={`run ${toneOf(run.status)}`}
                    title={`${step.name} on ${node}: ${spaced(run.status)}${run.endedMs ? ` after ${span((run.endedMs - run.activeMs) / 1000)}` : ""}`}
                  />
                )),
            )}
            {broke}
          </Line>
        ))}
        {nodes.length > LANES && (
          <button type="button" class="plain" onClick={() => setAll(!all)}>
            {all ? "Fewer" : `All ${count(nodes.length, "node")}`}
          </button>
        )}
        {probes.map((probe) => (
          <Line key={probe.name} name={probe.name}>
            {stretches(probe.states).map(([state, from, to]) => (
              <Bar
                key={from}
                {...track}
                from={startMs + from * stepMs}
                to={startMs + to * stepMs}
                tone={`probe ${state}`}
                title={`${probe.name}: ${state}`}
              />
            ))}
            <Bar {...track} from={knownMs} to={endMs} tone="waiting" title="not known yet" />
            {broke}
          </Line>
        ))}
        {drawn.map(({ name, unit, lines }) => (
          <div class="line plot" key={name}>
            <div class="legend">
              <strong>{name}</strong>
              {lines.map(([told, kind, values]) => (
                <span key={kind} class={`key ${kind}`}>
                  {told} <b>{values[at] == null ? "–" : `${many(values[at])}${unit}`}</b>
                </span>
              ))}
            </div>
            <Chart
              key={drawn.length} // the axis goes to the last one
              label={name}
              from={startMs / 1000}
              to={endMs / 1000}
              times={times}
              lines={lines}
              spans={spans}
              mark={brokeMs && brokeMs / 1000}
              axis={name === drawn.at(-1).name}
              at={moment}
              onPoint={setMoment}
            />
          </div>
        ))}
      </div>
      {drawn.length > 0 && (
        <div class="line">
          <div class="moment">
            <label for="moment">Moment</label>
            <output>{timeOf(startMs + at * stepMs)}</output>
          </div>
          <input
            id="moment"
            type="range"
            min="0"
            max={places - 1}
            value={at}
            onInput={(event) => setMoment(Number(event.target.value))}
            aria-valuetext={`${timeOf(startMs + at * stepMs)}: ${told(requests.lines[0][2], " requests per second")}, ${told(requests.lines[1][2], " failed")}, ${told(latency.lines[1][2], " ms for 95 %")}`}
          />
        </div>
      )}
      <p class="soft hint">
        {spans.length ? "Faults were active in the shaded time." : "No fault was active."}
        {brokeMs && " The service broke at the dashed line."}
        {endMs > knownMs && " Dotted parts are not known yet."}
      </p>
    </>
  );
}

const Line = ({ name, children }) => (
  <div class="line">
    <span class="name" title={name}>
      {name}
    </span>
    <div class="track">{children}</div>
  </div>
);

function Bar({ startMs, endMs, from, to, tone = "", title, children }) {
  if (from >= endMs) return null;
  const place = (ms) => Math.min(100, Math.max(0, (100 * (ms - startMs)) / (endMs - startMs)));
  const style = { left: `${place(from)}%`, width: `${Math.max(place(to) - place(from), 0.3)}%` };
  return (
    <span class={`bar ${tone}`} style={style} title={title}>
      {children ?? <span class="hidden">{title}</span>}
    </span>
  );
}

/** What the report knows, with half as much calm before the first fault as the experiment lasts. */
function known({ startMs, stepMs, traffic, probes, task: { endedMs } }, task) {
  const seen = [traffic.requests, ...probes.map((probe) => probe.states)];
  const firsts = seen.map((values) => values.findIndex((one) => one != null)).filter((place) => place >= 0);
  const planned = task.steps.reduce((sum, step) => sum + 1000 * (step.durationSeconds + step.delayBeforeSeconds), 0);
  const calm = Math.floor(((task.startedMs || task.submittedMs) - Math.max(CALM, planned / 2) - startMs) / stepMs);
  const first = Math.max(firsts.length ? Math.min(...firsts) : 0, calm);
  const late = endedMs ? Math.ceil(LATE / stepMs) : 0; // so far it has only what all have told
  const from = (values) => values.slice(first, values.length - late);
  const perSecond = (values) => from(values).map((value) => (value == null ? null : (value * 1000) / stepMs));
  const places = Math.max(traffic.requests.length - first - late, 0);
  const begin = startMs + first * stepMs;
  return {
    startMs: begin,
    knownMs: begin + Math.max(places, 1) * stepMs,
    stepMs,
    places,
    times: Array.from({ length: places }, (_, place) => (begin + (place + 0.5) * stepMs) / 1000),
    probes: probes.map((probe) => ({ ...probe, states: from(probe.states) })),
    curves: [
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
          ["p50", "p50", from(traffic.p50)],
          ["p95", "p95", from(traffic.p95)],
          ["p99", "p99", from(traffic.p99)],
        ],
      },
    ],
  };
}

/** When any fault was active, as seconds: overlapping times are one. */
function faultSpans(task, openMs) {
  const runs = task.steps.flatMap((step) => step.runs).filter((run) => run.activeMs);
  const spans = runs
    .map((run) => [run.activeMs / 1000, (run.endedMs || openMs) / 1000])
    .sort((one, other) => one[0] - other[0]);
  return spans.reduce((found, [from, to]) => {
    const last = found.at(-1);
    if (last && from <= last[1] + 0.5) last[1] = Math.max(last[1], to);
    else found.push([from, to]);
    return found;
  }, []);
}

/** Equal states in a row, as `[state, from, to]`. */
function stretches(states) {
  const found = [];
  states.forEach((state, place) => {
    const last = found.at(-1);
    if (last && last[0] === state && last[2] === place) last[2] = place + 1;
    else if (state) found.push([state, place, place + 1]);
  });
  return found;
}
