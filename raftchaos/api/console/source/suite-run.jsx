// The page of one suite run: its progress, its summary and its table. All results come judged from the API.
import { downloadPage, encodePath, post } from "./api.js";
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
import { camelCaseToWords, formatCount, formatDate, formatEstimate, formatNumber } from "./format.js";
import { PEER, useQuery } from "./live.js";
import { compareEvents, describePart, describePosition, eventLabel, eventOf } from "./matrix.jsx";
import { useHasRole } from "./session.js";

// The values are `[tone, words]`.
const EXIT_CODES = {
  0: ["good", "passed"],
  1: ["bad", "failed"],
  4: ["doubt", "incomplete"],
  5: ["doubt", "refused or halted"],
  6: ["bad", "a fault may be left"],
};
const STOP_REASONS = {
  cancelled: "It was stopped before its end.",
  halted: "A halt has ended it.",
  frozen: "A freeze has ended it.",
  outOfTime: "Its time window had no room for the other experiments.",
  abandoned: "The command that started it has ended.",
  tokenInvalid: "The token of its owner was revoked or has expired.",
  restored: "The cluster was restored from a backup meanwhile.",
};
const CELL_TONES = { passed: "good", failed: "bad", couldNotTell: "doubt", gone: "doubt" };
const CHANGE_TONES = { newlyFailed: "bad", newlyPassed: "good", undecided: "doubt" };
const COUNT_LABELS = {
  failed: "Failed",
  accepted: "Accepted failures",
  couldNotTell: "Inconclusive",
  notApplicable: "Do not apply",
  notRun: "Not run",
  gone: "Gone",
  untested: "Untested",
};

export const suiteRunAddress = (id) => encodePath`#/services/runs/${id}`;

const describeRun = ({ status, exitCode }) =>
  exitCode === null ? ["live", status] : (EXIT_CODES[exitCode] ?? ["doubt", `exit code ${exitCode}`]);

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

const TaskLink = ({ task, children }) => (task ? <a href={encodePath`#/tasks/${task}`}>{children}</a> : children);
// As in the report, a share is rounded down, so that only a flawless run has 100 %. 100 × 0.29 is slightly below 29.
const formatShare = (share) => `${Math.floor(100 * share + 1e-9)}\u00a0%`;

export function SuiteRun({ id }) {
  const { data: run, problem } = useQuery(encodePath`/suite-runs/${id}`, { seconds: 5 });
  const isOperator = useHasRole("operator");
  if (!run)
    return (
      <>
        <PageTitle>Suite run</PageTitle>
        <Loading problem={problem} />
      </>
    );
  const { failures, changes, trend } = run.summary;
  const tasks = new Map(run.cells.map((cell) => [cell.experiment, cell.task]));
  const stop = () => post(encodePath`/suite-runs/${id}/cancel`, { reason: "in the console" });
  const actions = (
    <>
      {isOperator && ["pending", "running"].includes(run.status) && <ActionButton perform={stop}>Stop</ActionButton>}
      <DownloadButton run={run} class={run.progress ? "" : "primary"} />
    </>
  );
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
      {failures.length > 0 && <Failures failures={failures} tasks={tasks} />}
      {changes.length > 0 && <Changes changes={changes} tasks={tasks} />}
      {run.cells.length > 0 && <Cells run={run} />}
      {!run.hasDetails && <p class="none">The cluster has kept only the counts of this run.</p>}
      <Coverage run={run} />
      <OtherTasks run={run} />
      {trend.length > 1 && <Trend trend={trend} />}
    </>
  );
}

/** Return the first reason for a refusal in a run that has ended without testing a cell. */
const leadingRefusal = ({ progress, summary, cells }) =>
  progress || summary.passedShare !== null ? undefined : cells.find((cell) => cell.error)?.error;

function Outcome({ run }) {
  const { progress, counts, summary } = run;
  const [tone] = describeRun(run);
  const refusal = leadingRefusal(run);
  let headline = counts.notRun ? "No cell was tested" : "No cell applies";
  if (progress) headline = `${progress.done} of ${formatCount(progress.total, "experiment")} done`;
  else if (summary.passedShare !== null)
    headline = `${formatShare(summary.passedShare)} of the applicable cells passed`;
  const shownCounts = Object.entries(COUNT_LABELS).filter(([name]) => counts[name]);
  return (
    <div class={`verdict ${tone}`}>
      <p role="status">
        <SuiteRunBadge run={run} /> <strong>{headline}</strong>
        {progress?.remainingSeconds > 0 && <span class="soft">{formatEstimate(progress.remainingSeconds)} left</span>}
      </p>
      {progress && <Activity progress={progress} />}
      {refusal && (
        <p>
          <ApiMessage text={refusal} />
        </p>
      )}
      {run.stopReason && <p>{STOP_REASONS[run.stopReason] ?? camelCaseToWords(run.stopReason)}</p>}
      <dl>
        {[["passed", "Passed"], ...shownCounts].map(([name, label]) => (
          <div key={name}>
            <dt>{label}</dt>
            <dd>{formatNumber(counts[name])}</dd>
          </div>
        ))}
        {progress && run.windowEndsMs && (
          <div>
            <dt>The window ends</dt>
            <dd>
              <RelativeTime ms={run.windowEndsMs} />
            </dd>
          </div>
        )}
      </dl>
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

const Failures = ({ failures, tasks }) => (
  <Card title="Failures, worst first" class="failures">
    <ol>
      {failures.map((failure) => (
        <li key={failure.experiment} class={`insight ${failure.isAccepted ? "calm" : "bad"}`}>
          <strong>
            <TaskLink task={tasks.get(failure.experiment)}>{describePosition(failure.position)}</TaskLink>
          </strong>{" "}
          {failure.isNew && <StateBadge state="failed">new</StateBadge>}{" "}
          {failure.isAccepted && <StateBadge state="accepted" />}
          <p>
            <ApiMessage text={failure.text} />
          </p>
          {failure.fix && (
            <p>
              <strong>Fix:</strong> <TextWithCode text={failure.fix} />
            </p>
          )}
        </li>
      ))}
    </ol>
  </Card>
);

const Changes = ({ changes, tasks }) => (
  <Card title="What has changed">
    <Table
      label="Changes"
      rows={changes}
      rowKey={(change) => change.experiment}
      columns={[
        [
          "Cell",
          (change) => <TaskLink task={tasks.get(change.experiment)}>{describePosition(change.position)}</TaskLink>,
        ],
        ["Change", ({ kind }) => <span class={`state ${CHANGE_TONES[kind] ?? "calm"}`}>{camelCaseToWords(kind)}</span>],
        ["Details", (change) => <TextWithCode text={change.text} />],
      ]}
    />
  </Card>
);

/** The table, with a row for each link and a column for each event. Below it are the reasons for missing results. */
function Cells({ run }) {
  const { cells: plainCells, summary, progress } = run;
  const statedReason = leadingRefusal(run);
  const cells = plainCells.map((cell, index) => ({ ...cell, ...summary.cells[index] }));
  const rows = [...Map.groupBy(cells, ({ position }) => JSON.stringify([position.service, position.dependency]))];
  const events = [...new Set(cells.map((cell) => eventOf(cell.position)))].sort(compareEvents);
  const isCurrent = (cell) => progress?.task && !progress.restartedService && progress.experiment === cell.experiment;
  const renderCell = (cell) => (
    <div key={cell.experiment}>
      <TaskLink task={isCurrent(cell) ? progress.task : cell.task}>
        {isCurrent(cell) ? (
          <StateBadge state="running" />
        ) : (
          <span class={`state ${CELL_TONES[cell.status] ?? "calm"}`}>{cell.label}</span>
        )}
      </TaskLink>
    </div>
  );
  const eventColumn = (event) => [
    eventLabel(event),
    ([, rowCells]) => {
      const found = rowCells.filter((cell) => eventOf(cell.position) === event);
      return found.length ? found.map(renderCell) : "–";
    },
  ];
  const unexplained = cells.filter(
    (cell) =>
      ["couldNotTell", "doesNotApply", "notRun"].includes(cell.status) &&
      reasonOf(cell) &&
      reasonOf(cell) !== statedReason,
  );
  return (
    <Card title="Dependencies against events" class="cells">
      <Table
        label="Cells"
        rows={rows}
        rowKey={([key]) => key}
        columns={[
          ["Service", ([, [cell]]) => cell.position.service],
          ["Dependency", ([, [cell]]) => cell.position.dependency ?? "one instance"],
          ...events.map(eventColumn),
        ]}
      />
      {unexplained.map((cell) => (
        <p key={cell.experiment} class="soft hint">
          <strong>{describePosition(cell.position)}:</strong> <ApiMessage text={reasonOf(cell)} />{" "}
          <TextWithCode text={cell.advice ?? ""} />
        </p>
      ))}
    </Card>
  );
}

const reasonOf = ({ blockedBy, error, inapplicableStep, explanation }) =>
  blockedBy ? `skipped, because ${blockedBy} was left broken.` : (error ?? inapplicableStep ?? explanation);

/** How the suite differs from the system that was running when the run began. */
function Coverage({ run: { untested, gone, counts } }) {
  if (!untested.length && !gone.length) return null;
  const rows = [...untested.map((part) => [part, "untested"]), ...gone.map((part) => [part, "gone"])];
  return (
    <Card title="The system has changed">
      <Table
        label="Untested and gone"
        rows={rows}
        rowKey={([part]) => describePart(part)}
        columns={[
          ["Service or call", ([part]) => describePart(part)],
          ["State", ([, state]) => <StateBadge state="inconclusive">{state}</StateBadge>],
        ]}
      />
      {counts.untested > untested.length && (
        <p class="soft hint">{counts.untested - untested.length} more are untested.</p>
      )}
      {untested.length > 0 && (
        <p class="soft hint">
          <TextWithCode text="What is untested got no fault. To add it, create the suite again, or run `raftchaos init --all` and `raftchaos suite save` if you keep its files." />
        </p>
      )}
    </Card>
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

const Trend = ({ trend }) => (
  <Card title="Share of the applicable cells that passed" class="shares">
    <Table
      label="Trend"
      rows={trend.toReversed()}
      rowKey={(point) => point.run}
      columns={[
        ["Run", (point) => <a href={suiteRunAddress(point.run)}>{formatDate(point.endedMs)}</a>],
        ["Passed", (point) => `${point.passed} of ${point.applicable}`],
        [
          "Share",
          ({ passedShare }) => (
            <>
              <progress value={passedShare} aria-hidden="true" /> {formatShare(passedShare)}
            </>
          ),
        ],
      ]}
    />
  </Card>
);
