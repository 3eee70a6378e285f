// The saved suites and the latest suite runs, which the services page shows above its map.
import { encodePath, post, request, usePostOnce } from "./api.js";
import { ActionButton, Card, Loading, RelativeTime, StateBadge, Table } from "./components.jsx";
import { formatCount, formatDate, formatDayAndTime, formatDuration, formatNames, formatNumber } from "./format.js";
import { useQuery } from "./live.js";
import { suiteAddress, suiteEditorAddress, suiteRunAddress } from "./route.js";
import { renderSkips } from "./schedules.jsx";
import { useHasRole } from "./session.js";
import { belongsToResource } from "./suite-document.js";
import { DownloadButton, SuiteRunBadge } from "./suite-run.jsx";

// The page of a run links to the earlier ones of its suite.
const MAX_LISTED_RUNS = 5;

// The counts of a run that is unfinished, or has tested nothing, include the results of earlier runs.
const finalCounts = ({ exitCode, counts }) => (exitCode === null || counts.refreshed === 0 ? null : counts);

export function Suites() {
  const { data, problem } = useQuery("/suites");
  const runs = useQuery("/suite-runs").data?.runs ?? [];
  const isOperator = useHasRole("operator");
  const listedRuns = runs.filter((run, index) => index < MAX_LISTED_RUNS || run.exitCode === null);
  return (
    <>
      <Card title="Suites">
        {data ? (
          <Table
            label="Suites"
            rows={data.suites}
            rowKey={(suite) => suite.name}
            emptyMessage="None yet. A suite tests each service against its dependencies, on request or every week."
            columns={[
              ["Suite", (suite) => <a href={suiteAddress(suite.name)}>{suite.name}</a>],
              ["Gives faults to", (suite) => formatNames(suite.services) || "–"],
              ["Tests", (suite) => formatNumber(suite.cellCount)],
              ["Schedule", renderSchedule],
              ["Window", (suite) => (suite.windowSeconds ? formatDuration(suite.windowSeconds) : "–")],
              ["Skipped", (suite) => renderSkips(suite.schedule?.firings ?? [])],
              ["Last run", renderLastRun],
              ...(isOperator ? [["Actions", (suite) => <SuiteActions suite={suite} />]] : []),
            ]}
          />
        ) : (
          <Loading problem={problem} />
        )}
      </Card>
      {runs.length > 0 && (
        <Card title="Latest suite runs">
          <Table
            label="Suite runs"
            rows={listedRuns}
            rowKey={(run) => run.id}
            columns={[
              ["Started", (run) => <a href={suiteRunAddress(run.id)}>{formatDate(run.submittedMs)}</a>],
              ["Suite", (run) => run.suite],
              ["Result", (run) => <SuiteRunBadge run={run} />],
              ["Passed", (run) => finalCounts(run)?.passed ?? "–"],
              ["Failed", (run) => finalCounts(run)?.failed ?? "–"],
              ["Newly failed", (run) => finalCounts(run)?.newlyFailed || "–"],
              ["Untested", (run) => run.counts.untested || "–"],
              ["Report", (run) => <DownloadButton run={run} />],
            ]}
          />
        </Card>
      )}
    </>
  );
}

export function renderSchedule({ schedule, missingSecrets }) {
  if (missingSecrets.length) return <StateBadge state="paused">lacks {missingSecrets.join(", ")}</StateBadge>;
  if (!schedule) return "–";
  const [nextMs] = schedule.upcomingMs;
  return (
    <>
      <code>{schedule.when}</code> <span class="soft">{schedule.timeZone}</span>
      <div>
        {schedule.suspended && <StateBadge state="paused">suspended</StateBadge>}
        {nextMs && (
          <>
            next on {formatDayAndTime(nextMs)}, <RelativeTime ms={nextMs} />
          </>
        )}
      </div>
    </>
  );
}

export const renderLastRun = ({ runs: [run] }) =>
  run ? (
    <>
      <SuiteRunBadge run={run} />{" "}
      <a href={suiteRunAddress(run.id)}>
        <RelativeTime ms={run.submittedMs} />
      </a>
    </>
  ) : (
    "none yet"
  );

export function SuiteActions({ suite: { name, schedule, services, cellCount, mayRestartServices, runs } }) {
  const postOnce = usePostOnce();
  const path = encodePath`/suites/${name}`;
  const start = async () => {
    const { id } = await postOnce(`${path}/start`, name);
    location.hash = suiteRunAddress(id);
  };
  const startQuestion = {
    title: `Start the suite ${name}?`,
    text:
      `It runs ${formatCount(cellCount, "experiment")}${services.length ? ` on ${formatNames(services, 12)}` : ""}. Real requests will fail.` +
      (mayRestartServices ? " Services may be restarted." : ""),
    confirmLabel: "Start it",
  };
  const queueQuestion = {
    title: `The suite ${name} is already running`,
    text: "A second run would wait, and begin with its faults as soon as the first one has ended.",
    confirmLabel: "Queue a second run",
  };
  const isRunning = runs.some((run) => run.exitCode === null);
  const forget = async () => {
    await request(path, { method: "DELETE" });
    location.hash = "#/services";
  };
  const forgetQuestion = {
    title: `Forget the suite ${name}?`,
    text: "A run that it has already started is not affected.",
    confirmLabel: "Forget it",
  };
  return (
    <span class="actions">
      <ActionButton perform={start} confirmation={isRunning ? queueQuestion : startQuestion}>
        Start…
      </ActionButton>
      {!belongsToResource(name) && (
        <a class="button" href={suiteEditorAddress(name)}>
          Edit
        </a>
      )}
      {schedule && (
        <ActionButton perform={() => post(`${path}/${schedule.suspended ? "resume" : "suspend"}`)}>
          {schedule.suspended ? "Continue" : "Suspend"}
        </ActionButton>
      )}
      <ActionButton perform={forget} confirmation={forgetQuestion}>
        Forget…
      </ActionButton>
    </span>
  );
}
