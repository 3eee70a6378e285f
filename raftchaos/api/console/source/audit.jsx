// The audit page: the latest commands and who issued them, newest first.
import { useQuery } from "./live.js";
import { Card, Loading, PageTitle, StateBadge, Table } from "./components.jsx";
import { useHasRole } from "./session.js";
import { camelCaseToWords, formatDate } from "./format.js";

export function Audit() {
  const isAdmin = useHasRole("admin");
  const { data, problem } = useQuery(isAdmin ? "/audit?limit=100" : "");
  if (!isAdmin)
    return (
      <>
        <PageTitle>Audit</PageTitle>
        <p class="none">Reading the audit trail requires the role admin.</p>
      </>
    );
  const lines = data?.lines.toReversed() ?? [];
  // Return the first three non-empty, scalar fields of a command. An object is represented by its name, if it has one.
  const summaryFields = ({ fields }) =>
    Object.entries(fields ?? {})
      .map(([name, value]) => [name, value?.name ?? value])
      .filter(([, value]) => value !== "" && typeof value !== "object")
      .slice(0, 3);
  return (
    <>
      <PageTitle subtitle="Who did what.">Audit</PageTitle>
      <Card title="The last 100 commands">
        {data ? (
          <Table
            label="Audit trail"
            rowKey={(line) => line.index || `after ${line.gap.from}`}
            rows={lines}
            emptyMessage="No commands yet."
            columns={[
              ["When", (line) => (line.gap ? "–" : <time>{formatDate(line.wallMs)}</time>)],
              ["Who", (line) => (line.gap ? "–" : `${line.by.name} (${line.by.role})`)],
              [
                "What",
                (line) =>
                  line.gap
                    ? `lines ${line.gap.from} to ${line.gap.to} never passed this peer`
                    : camelCaseToWords(line.kind),
              ],
              [
                "Outcome",
                (line) =>
                  line.outcome && (
                    <StateBadge state={line.outcome.code === "ok" ? "ok" : "bad"}>{line.outcome.code}</StateBadge>
                  ),
              ],
              [
                "With",
                (line) =>
                  summaryFields(line).length
                    ? summaryFields(line).map(([name, value]) => (
                        <span class="label" key={name}>
                          {camelCaseToWords(name)}: {String(value).slice(0, 120)}
                        </span>
                      ))
                    : "–",
              ],
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
    </>
  );
}
