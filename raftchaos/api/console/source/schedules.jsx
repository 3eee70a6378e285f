// The schedules page: experiments that run automatically, and freezes, during which no experiment may run.
import { encodePath, post, request, usePostOnce } from "./api.js";
import { useQuery } from "./live.js";
import { ActionButton, ApiMessage, Card, Loading, PageTitle, RelativeTime, StateBadge, Table } from "./components.jsx";
import { RequestForm } from "./request-form.jsx";
import { useHasRole } from "./session.js";
import { formatDate, formatDuration, formatNames } from "./format.js";

export function Schedules() {
  const { data, problem } = useQuery("/schedules");
  const isOperator = useHasRole("operator");
  const latestTasks = new Map(Object.entries(data?.latestTasks ?? {}));
  const renderLatestTask = ({ name, firings }) => {
    // A schedule remembers its firings for longer than the cluster keeps their tasks.
    const latest = latestTasks.get(name) ?? firings.findLast((firing) => firing.task);
    if (!latest) return "none yet";
    return (
      <>
        {latest.outcome && <StateBadge state={latest.outcome} />}{" "}
        <a href={encodePath`#/tasks/${latest.task}`}>
          <RelativeTime ms={latest.atMs} />
        </a>
      </>
    );
  };
  const postOnce = usePostOnce();
  const triggerHandler = (schedule) => async () => {
    const { id } = await postOnce(encodePath`/schedules/${schedule.name}/trigger`, schedule.name);
    location.hash = encodePath`#/tasks/${id}`;
  };
  const renderActions = (schedule) => (
    <span class="actions">
      <ActionButton perform={triggerHandler(schedule)}>Run now</ActionButton>
      {schedule.suspended ? (
        <ActionButton perform={() => post(encodePath`/schedules/${schedule.name}/resume`)}>Continue</ActionButton>
      ) : (
        <ActionButton perform={() => post(encodePath`/schedules/${schedule.name}/suspend`)}>Suspend</ActionButton>
      )}
      <ActionButton
        perform={() => request(encodePath`/schedules/${schedule.name}`, { method: "DELETE" })}
        confirmation={{
          title: `Forget the schedule ${schedule.name}?`,
          text: "Tasks that it has already started are not affected.",
          confirmLabel: "Forget it",
        }}
      >
        Forget…
      </ActionButton>
    </span>
  );
  return (
    <>
      <PageTitle subtitle="Single experiments that run automatically. The schedules of suites are under Services.">
        Schedules
      </PageTitle>
      <Card>
        {data ? (
          <Table
            label="Schedules"
            rowKey={(schedule) => schedule.name}
            rows={data.schedules}
            emptyMessage={
              <>
                No schedules. To add one, write <code class="short">schedule: "0 2 * * *"</code> in the spec of an
                experiment.
              </>
            }
            columns={[
              ["Schedule", (schedule) => schedule.name],
              [
                "When",
                (schedule) => (
                  <>
                    <code>{schedule.when}</code> <span class="soft">{schedule.timeZone}</span>
                  </>
                ),
              ],
              [
                "Next",
                (schedule) =>
                  schedule.suspended ? (
                    <StateBadge state="paused">
                      {schedule.missingSecrets?.length ? `lacks ${schedule.missingSecrets.join(", ")}` : "suspended"}
                    </StateBadge>
                  ) : (
                    <RelativeTime ms={schedule.upcomingMs[0]} />
                  ),
              ],
              ["Last run", renderLatestTask],
              ["Skipped", ({ firings }) => renderSkips(firings)],
              ["Experiment", (schedule) => <ScheduledExperiment schedule={schedule} />],
              ...(isOperator ? [["Actions", renderActions]] : []),
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
      <Freezes />
    </>
  );
}

/** Show how many of the recent firings of a schedule started nothing, and why the latest of those did not. */
export function renderSkips(firings) {
  const skips = firings.filter((firing) => !firing.task);
  if (!skips.length) return "–";
  return (
    <>
      <StateBadge state={firings.at(-1).task ? "skipped" : "paused"}>
        {skips.length} of the last {firings.length}
      </StateBadge>
      <p class="soft">
        <ApiMessage text={skips.at(-1).reason} /> (<RelativeTime ms={skips.at(-1).atMs} />)
      </p>
    </>
  );
}

const ScheduledExperiment = ({ schedule: { description, steps } }) => (
  <>
    {description && <p class="soft">{description}</p>}
    <details>
      <summary>{formatNames([...new Set(steps.flatMap((step) => step.faultTypes))])}</summary>
      <ol>
        {steps.map((step, index) => (
          <li key={index}>
            {step.name}: {step.faultTypes.join(", ")} for {formatDuration(step.durationSeconds)}
          </li>
        ))}
      </ol>
    </details>
  </>
);

function Freezes() {
  const { data, problem } = useQuery("/freezes");
  const isOperator = useHasRole("operator");
  const renderEndButton = (freeze) => (
    <ActionButton perform={() => request(encodePath`/freezes/${freeze.id}`, { method: "DELETE" })}>End it</ActionButton>
  );
  return (
    <Card title="Freezes: times without experiments">
      {data ? (
        <Table
          label="Freezes"
          rowKey={(freeze) => freeze.id}
          rows={data.freezes}
          emptyMessage="No freezes."
          columns={[
            ["From", (freeze) => formatDate(freeze.fromMs)],
            ["Until", (freeze) => formatDate(freeze.toMs)],
            ["Why", (freeze) => freeze.reason || "–"],
            ...(isOperator ? [["Actions", renderEndButton]] : []),
          ]}
        />
      ) : (
        <Loading problem={problem} />
      )}
      {isOperator && <AddFreeze />}
    </Card>
  );
}

const FREEZE_FIELDS = [
  { name: "from", label: "From", type: "datetime-local", required: true },
  { name: "to", label: "Until", type: "datetime-local", required: true },
  { name: "reason", label: "Why" },
];

function AddFreeze() {
  const postOnce = usePostOnce();
  const addFreeze = ({ from, to, reason }) =>
    postOnce("/freezes", "freeze", { fromMs: Date.parse(from), toMs: Date.parse(to), reason });
  return (
    <details>
      <summary>Add a freeze</summary>
      <RequestForm
        fields={FREEZE_FIELDS}
        perform={addFreeze}
        fieldOf={({ details }) => details?.field?.replace(/Ms$/, "")}
      >
        Keep it free
      </RequestForm>
    </details>
  );
}
