// The page of one suite run: its progress, its summary and its table. All results come judged from the API.
import { downloadPage, encodePath, post, request } from "./api.js";
import {
  ActionButton,
  ApiMessage,
  Card,
  Loading,
  PageTitle,
  RelativeTime,
  StateBadge,
  Table,
  TextWithCode,
} from "./components.jsx";
import { Continuation } from "./continuation.jsx";
import { camelCaseToWords, formatCount, formatDate, formatEstimate } from "./format.js";
import { PEER, useQuery } from "./live.js";
import { suiteAddress, suiteRunAddress } from "./route.js";
import { useHasRole } from "./session.js";
import { Counts, Results, TaskLink, Trend, describeProgress, useCellsQuery } from "./suite-results.jsx";

// The values are `[tone, words]`.
const EXIT_CODES = {
  0: ["good", "passed"],
  1: ["bad", "failed"],
  4: ["doubt", "incomplete"],
  5: ["doubt", "refused"],
  6: ["bad", "a fault may be left"],
};
const STOP_REASONS = {
  cancelled: "It was stopped before its end.",
  halted: "A halt has ended it.",
  frozen: "A freeze has ended it.",
  outOfTime: "Its time window had no room for the other experiments.",
  abandoned: "The command that started it has ended.",
  tokenInvalid: "The token of its owner is no longer valid.",
  restored: "The cluster was restored from a backup meanwhile.",
  stateFull: "The cluster has no space for a further result. Forget a suite that you no longer need.",
  checkFailed: "A check failed before any fault. Correct the suite's checks, or repair the system.",
};

const STOP_LABELS = { halted: "halted", frozen: "frozen", cancelled: "stopped" };

function describeRun({ status, exitCode, stopReason }) {
  if (exitCode === null) return ["live", status];
  const [tone, words] = EXIT_CODES[exitCode] ?? ["doubt", `exit code ${exitCode}`];
  return [tone, (tone === "doubt" && STOP_LABELS[stopReason]) || words];
}

/** The result of a suite run, or its status until it has one. */
export function SuiteRunBadge({ run }) {
  const [tone, words] = describeRun(run);
  return <span class={`state ${tone}`}>{words}</span>;
}

export const DownloadButton = ({ run, ...attributes }) => (
  <ActionButton
    {...attributes}
    needs={PEER}
    perform={() => downloadPage(encodePath`/suite-runs/${run.id}/report`, run.id)}
  >
    Download the report
  </ActionButton>
);

export function SuiteRun({ id, status }) {
  const { data: run, problem } = useCellsQuery(encodePath`/suite-runs/${id}`, (data) => data.cells);
  const { data: saved } = useQuery("/suites", { seconds: 60, events: false });
  const isOperator = useHasRole("operator");
  if (!run)
    return (
      <>
        <PageTitle>Suite run</PageTitle>
        <Loading problem={problem} />
      </>
    );
  const isSaved = Boolean(saved?.suites.some((suite) => suite.name === run.suite));
  const actions = (
    <>
      {isOperator && ["pending", "running"].includes(run.status) && <StopButton run={run} />}
      {isSaved && (
        <a class="button" href={suiteAddress(run.suite)}>
          Open the suite
        </a>
      )}
      <DownloadButton run={run} class={run.progress ? "" : "primary"} />
    </>
  );
  const unfinishedIds = (status?.suiteRuns ?? []).filter(({ suite }) => suite === run.suite).map((other) => other.id);
  const waitingCount = unfinishedIds[0] === id ? unfinishedIds.length - 1 : 0;
  const starter = run.isScheduled ? "its schedule" : run.submittedBy;
  return (
    <>
      <PageTitle
        subtitle={`Started ${starter && `by ${starter} `}on ${formatDate(run.submittedMs)}.`}
        actions={actions}
      >
        Suite {run.suite}
      </PageTitle>
      <Outcome run={run} />
      {isOperator && run.isResumable && saved && <Continuation run={run} isSaved={isSaved} status={status} />}
      {waitingCount > 0 && (
        <p class="notice">This suite has {formatCount(waitingCount, "waiting run")}, which Stop would end too.</p>
      )}
      <Results run={run} isEditable={isOperator && isSaved} />
      {!run.hasDetails && <p class="none">The cluster has kept only the counts of this run.</p>}
      <OtherTasks run={run} />
      <Trend trend={run.summary.trend} />
    </>
  );
}

/** A button that stops a run. The runs of its suite that wait behind it would go on with the faults, so they stop too. */
function StopButton({ run }) {
  const stop = async () => {
    const { runs } = await request(encodePath`/suite-runs?suite=${run.suite}`);
    for (const id of [...runsWaitingFor(run, runs), run.id])
      await post(encodePath`/suite-runs/${id}/cancel`, { reason: "in the console" });
  };
  return <ActionButton perform={stop}>Stop</ActionButton>;
}

/** Return the IDs of the other unfinished runs of a suite, if it is this one's turn. `runs` has the newest first. */
function runsWaitingFor(run, runs) {
  const ids = runs.filter((other) => other.exitCode === null).map((other) => other.id);
  return ids.at(-1) === run.id ? ids.slice(0, -1) : [];
}

function Outcome({ run }) {
  const { progress, counts, summary } = run;
  const [tone] = describeRun(run);
  const earlierCount = run.cells.filter((cell) => cell.isCarriedOver).length;
  return (
    <div class={`verdict ${tone}`}>
      <p role="status">
        <SuiteRunBadge run={run} />{" "}
        <strong>{progress ? describeProgress(progress) : <TextWithCode text={summary.headline} />}</strong>
        {progress?.remainingSeconds > 0 && <span class="soft">{formatEstimate(progress.remainingSeconds)} left</span>}
      </p>
      {progress && <Activity progress={progress} />}
      {run.stopReason && <p>{STOP_REASONS[run.stopReason] ?? camelCaseToWords(run.stopReason)}</p>}
      {earlierCount > 0 && <p>The counts include {formatCount(earlierCount, "result")} from before this run.</p>}
      {progress && run.windowEndsMs && (
        <p>
          The window ends <RelativeTime ms={run.windowEndsMs} />.
        </p>
      )}
      <Counts counts={counts} cells={run.cells} />
      {progress && <progress value={progress.done} max={progress.total} aria-label="Progress" />}
    </div>
  );
}

/** What an unfinished run is doing, or waiting for. */
function Activity({ progress: { task, experiment, isRepetition, restartedService, waitingForTask, waitingForRun } }) {
  if (waitingForRun)
    return (
      <p>
        It waits for <a href={suiteRunAddress(waitingForRun)}>an earlier run</a>.
      </p>
    );
  if (waitingForTask)
    return (
      <p>
        It waits for <TaskLink task={waitingForTask}>another experiment</TaskLink> on the same service or dependency.
      </p>
    );
  if (!task) return <p>It is preparing the next experiment.</p>;
  return (
    <p>
      Now: <TaskLink task={task}>{restartedService ? `restarting ${restartedService}` : experiment}</TaskLink>
      {isRepetition && ", for the second time"}
    </p>
  );
}

/** The restarts of broken services, and the experiments that have no cell. */
function OtherTasks({ run: { restarts, otherExperiments } }) {
  const rows = [
    ...restarts.map((restart) => ({
      ...restart,
      title: `Restart of ${restart.service} after ${restart.experiment}`,
      result: <StateBadge state={restart.hasSucceeded ? "succeeded" : "failed"} />,
    })),
    ...otherExperiments.map((other) => ({ ...other, title: other.experiment, result: other.task ? "–" : "not run" })),
  ];
  if (!rows.length) return null;
  return (
    <Card title="Other tasks">
      <Table
        label="Other tasks"
        rows={rows}
        rowKey={(row) => row.title}
        columns={[
          ["Task", (row) => <TaskLink task={row.task}>{row.title}</TaskLink>],
          ["Result", (row) => (row.error ? <ApiMessage text={row.error} /> : row.result)],
        ]}
      />
    </Card>
  );
}
