// The cards of a task's page that say what clients saw, what the dependencies got, and why the service failed.
import { Card, Table, TextWithCode } from "./components.jsx";
import { formatDuration, formatNumber, hasEnded } from "./format.js";

const PERIOD_LABELS = { before: "before", faults: "under faults", after: "afterwards" };

export const Diagnoses = ({ diagnoses }) => (
  <Card title="Why it failed">
    {diagnoses.map(({ text, advice }) => (
      <p key={text}>
        <strong>
          <TextWithCode text={text} />
        </strong>{" "}
        <TextWithCode text={advice ?? ""} />
      </p>
    ))}
  </Card>
);

/** The requests of each probe and load. */
export function Clients({ report }) {
  const rows = (report.clients ?? []).flatMap(({ name, kind, request, periods }) =>
    periodRows((kind === "load" ? `load ${name}` : name) + (request ? ` (${request})` : ""), periods),
  );
  if (!rows.length) return null;
  return (
    <Card title="What clients saw">
      <Table
        label="Requests of the probes and loads"
        rowKey={(row) => row.key}
        rows={rows}
        columns={[
          ...totalColumns("Probe or load", "Requests"),
          [
            "Most frequent failure",
            ({ mostFrequentFailures: [first] }) => (first ? <TextWithCode text={first.text} /> : "–"),
          ],
        ]}
      />
      {hasEnded(report.task) && report.task.reasons?.some((reason) => reason.probes.length) && (
        <p class="soft hint">The table counts all requests. The verdict counts only those that decided it.</p>
      )}
    </Card>
  );
}

/** The calls through the proxies that clients do not use, and how many of them one request makes. */
export function Dependencies({ report }) {
  const dependencies = report.dependencies ?? [];
  const rows = dependencies.flatMap(({ proxy, unit, periods }) => periodRows(`${unit} to ${proxy}`, periods));
  if (!rows.length) return null;
  const usage = (report.task.service?.dependencyCalls ?? []).filter(({ use }) => use !== "unknown");
  return (
    <Card title="Calls through the proxies">
      <Table
        label="Calls through each proxy"
        rowKey={(row) => row.key}
        rows={rows}
        columns={totalColumns("Calls", "Count")}
      />
      {usage.length > 0 && (
        <Table
          label="Calls per request before the faults"
          rowKey={({ source, isLoad, proxy }) => `${isLoad} ${source} ${proxy}`}
          rows={usage}
          columns={[
            ["Probe or load", (calls) => calls.source],
            ["Dependency", (calls) => calls.proxy],
            [
              "Calls per request",
              (calls) => formatOptional(calls.callsPerRequest, calls.isSequential ? " in sequence" : ""),
            ],
            ["Background calls", (calls) => formatOptional(calls.backgroundCallsPerSecond, " per second")],
          ]}
        />
      )}
    </Card>
  );
}

const periodRows = (subject, periods) =>
  Object.entries(periods).map(([period, totals]) => ({ ...totals, subject, period, key: `${period} ${subject}` }));

const formatOptional = (value, suffix) => (value == null ? "–" : `${formatNumber(value)}${suffix}`);

const describeFailures = ({ requests, failed, stalledSeconds }) =>
  (failed ? `${formatNumber(failed)} (${formatNumber((100 * failed) / requests)} %)` : "0") +
  (stalledSeconds ? `, no response for ${formatDuration(stalledSeconds)}` : "");

const totalColumns = (subjectHeading, countHeading) => [
  [subjectHeading, (row) => row.subject],
  ["When", (row) => PERIOD_LABELS[row.period]],
  [countHeading, (row) => formatNumber(row.requests)],
  ["Failed", describeFailures],
  ["p50", (row) => formatOptional(row.p50, " ms")],
  ["p95", (row) => formatOptional(row.p95, " ms")],
];
