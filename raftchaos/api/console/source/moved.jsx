// The card of a finished task that lists the metrics that moved during its faults.
import { useEffect } from "preact/hooks";
import { encodePath } from "./api.js";
import { Card, Loading, Table, TextWithCode } from "./components.jsx";
import { invalidate, useQuery } from "./live.js";

const WIDTH = 180;
const HEIGHT = 36;
const MIN_REFRESH_MS = 10_000;
const valueFormat = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** It has a request of its own, so that the rest of the page does not wait for Prometheus. */
export function MovedMetrics({ task }) {
  const path = encodePath`/tasks/${task.id}/moved-metrics`;
  const { data, problem } = useQuery(path, { seconds: Infinity, events: false });
  const moved = data?.movedMetrics;
  useEffect(() => {
    if (!moved?.completeAtMs) return;
    const timer = setTimeout(() => invalidate(path), Math.max(MIN_REFRESH_MS, moved.completeAtMs - task.nowMs));
    return () => clearTimeout(timer);
  }, [moved]);
  if (!moved && !problem) return null;
  return <Card title="Metrics that moved">{moved ? <MovedList moved={moved} /> : <Loading problem={problem} />}</Card>;
}

const MovedList = ({ moved }) => (
  <div class="moved">
    <p>
      <TextWithCode text={moved.summary} />
    </p>
    {moved.metrics.length > 0 && (
      <Table
        label="Metrics that moved"
        rowKey={(metric) => metric.label + formatLabels(metric)}
        rows={moved.metrics}
        columns={[
          ["Metric", (metric) => [metric.label, <div class="soft">{formatLabels(metric)}</div>]],
          ["Chart (faults shaded)", (metric) => <Sparkline metric={metric} moved={moved} />],
          ["Before", (metric) => formatValue(metric.before)],
          ["Under faults", (metric) => formatValue(metric.during)],
          ["Latest", (metric) => formatValue(metric.after)],
          [
            "Afterwards",
            ({ state, stateText }) => (state === "notReturned" ? <strong>{stateText}</strong> : stateText),
          ],
        ]}
      />
    )}
    {moved.notes.map((note) => (
      <p key={note} class="soft hint">
        <TextWithCode text={note} />
      </p>
    ))}
  </div>
);

/** The readings on a scale that includes zero, with the time of the faults shaded. */
function Sparkline({ metric: { label, readings, startMs, intervalMs }, moved: { faultsStartMs, faultsEndMs } }) {
  const highest = Math.max(0, ...readings);
  const valueRange = highest - Math.min(0, ...readings) || 1;
  const pixelsPerMs = WIDTH / Math.max(intervalMs * (readings.length - 1), faultsEndMs - startMs);
  const commands = readings.map((reading, index) => {
    if (reading == null) return "";
    const point = `${index * intervalMs * pixelsPerMs} ${(HEIGHT * (highest - reading)) / valueRange}`;
    // A line of no length draws a lone reading as a dot.
    return readings[index - 1] == null ? `M${point}h0` : `L${point}`;
  });
  const shadeWidth = Math.max(1, (faultsEndMs - faultsStartMs) * pixelsPerMs);
  return (
    <svg width={WIDTH} height={HEIGHT} role="img" aria-label={`Chart of ${label}`}>
      <rect x={(faultsStartMs - startMs) * pixelsPerMs} width={shadeWidth} height={HEIGHT} />
      <path d={commands.join("")} />
    </svg>
  );
}

// The "B" for a billion would be read as bytes.
const formatValue = (value) => (value == null ? "–" : valueFormat.format(value).replace("B", "G"));

const formatLabels = ({ labels }) =>
  Object.entries(labels)
    .map(([name, value]) => `${name}="${value}"`)
    .join(", ");
