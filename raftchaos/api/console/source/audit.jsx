// The audit page: the latest commands and who issued them, newest first.
import { useQuery } from "./live.js";
import { Card, Loading, PageTitle, StateBadge, Table } from "./components.jsx";
import { useHasRole } from "./session.js";
import { camelCaseToWords, formatDate } from "./format.js";

// These commands undo their own action if a flag is false. The values are `[flag, action if true, action if false]`.
const REVERSIBLE_ACTIONS = {
  drainNode: ["drained", "drain node", "allow runs on node"],
  suspendSchedule: ["suspended", "suspend schedule", "resume schedule"],
  suspendSuite: ["suspended", "suspend suite", "resume suite"],
};
// The first of these fields that a command has names what it acts on.
const SUBJECT_FIELDS = [
  "name",
  "suite",
  "orchestration",
  "schedule",
  "objectives",
  "freeze",
  "halts",
  "run",
  "id",
  "fingerprint",
];
const MAX_VALUE_LENGTH = 120;

function describeAction({ kind, fields }) {
  if (!Object.hasOwn(REVERSIBLE_ACTIONS, kind)) return camelCaseToWords(kind);
  const [flag, action, opposite] = REVERSIBLE_ACTIONS[kind];
  return fields[flag] ? action : opposite;
}

/** Return a value as text. An object is represented by its name or its ID, and is empty without one. */
function valueToText(value) {
  if (Array.isArray(value)) return value.map(valueToText).filter(Boolean).join(", ");
  return String((typeof value === "object" ? (value?.name ?? value?.id) : value) ?? "");
}

const subjectField = (fields) => SUBJECT_FIELDS.find((name) => valueToText(fields[name]));
const subjectOf = ({ fields = {} }) => valueToText(fields[subjectField(fields)]);

/** Show the fields of a command that its action and its subject do not express. */
function renderDetails({ kind, fields = {} }) {
  const shownElsewhere = [subjectField(fields), REVERSIBLE_ACTIONS[kind]?.[0]];
  // A freeze has no name, so only its own fields say what it is.
  const details = Object.entries({ ...fields, ...fields.freeze, id: fields.id })
    .filter(([name, value]) => !shownElsewhere.includes(name) && valueToText(value))
    .map(([name, value]) =>
      name.endsWith("Ms") ? [name.slice(0, -2), value ? formatDate(value) : "never"] : [name, valueToText(value)],
    );
  if (!details.length) return "–";
  return details.map(([name, text]) => (
    <span class="label" key={name}>
      {camelCaseToWords(name)}: {text.slice(0, MAX_VALUE_LENGTH)}
    </span>
  ));
}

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
                  line.gap ? `lines ${line.gap.from} to ${line.gap.to} never passed this peer` : describeAction(line),
              ],
              ["To what", (line) => subjectOf(line) || "–"],
              [
                "Outcome",
                (line) =>
                  line.outcome && (
                    <StateBadge state={line.outcome.code === "ok" ? "ok" : "bad"}>{line.outcome.code}</StateBadge>
                  ),
              ],
              ["With", renderDetails],
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
    </>
  );
}
