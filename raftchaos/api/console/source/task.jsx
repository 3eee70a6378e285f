// The page of one task: its live progress while it runs, and its results afterwards.
import { useContext, useEffect, useRef } from "preact/hooks";
import { downloadPage, encodePath, post, usePostOnce } from "./api.js";
import { Connectivity, PEER, useQuery } from "./live.js";
import { UnconfirmedFaults } from "./reverts.jsx";
import {
  ActionButton,
  Card,
  Loading,
  OutcomeBadge,
  PageTitle,
  RelativeTime,
  StateBadge,
  Table,
  TextWithCode,
} from "./components.jsx";
import { MovedMetrics } from "./moved.jsx";
import { Operations } from "./proxies.jsx";
import { Clients, Dependencies, Diagnoses } from "./totals.jsx";
import { useHasRole } from "./session.js";
import { Timeline } from "./timeline.jsx";
import { describeSinceFault, describeWatcher, hasRequests, latestState, watchersOf } from "./watchers.js";
import {
  camelCaseToWords,
  capitalize,
  compareNames,
  formatCount,
  formatDuration,
  formatNames,
  formatNumber,
  formatParameters,
  formatTime,
  hasEnded,
  toneOf,
} from "./format.js";

const CONTROLLABLE_STATUSES = ["running", "paused", "reverting", "recovering", "pending", "awaitingApproval"];

export function Task({ name: id }) {
  const { data: task, problem } = useQuery(encodePath`/tasks/${id}`, { seconds: 5 });
  const ended = task && hasEnded(task);
  // The interim report of a running task is polled. The final report has a different path and is fetched once.
  const reportPath =
    task?.startedMs || ended ? encodePath`/tasks/${id}/report` + (ended ? "?movedMetrics=false" : "?soFar=true") : "";
  const { data: fetchedReport, problem: reportProblem } = useQuery(reportPath, {
    seconds: ended ? Infinity : 2,
    events: false,
  });
  // The interim report stays on the page until the final one has arrived.
  const lastReport = useRef(null);
  if (fetchedReport) lastReport.current = fetchedReport;
  const report = lastReport.current;
  const state = task && (task.breach ? "failed" : (task.verdict ?? camelCaseToWords(task.status)));
  useEffect(() => void (state && (document.title = `${state}: ${task.name} · raftchaos`)), [state]);
  // The cluster discards the runs of long tasks, but the final report keeps them.
  const taskWithRuns = report?.task.endedMs ? report.task : task;
  if (!task)
    return (
      <>
        <PageTitle>Experiment</PageTitle>
        <Loading problem={problem} />
      </>
    );
  return (
    <>
      <PageTitle subtitle={task.description} actions={<TaskActions task={task} />}>
        {task.name}
      </PageTitle>
      <Verdict task={task} report={report} />
      <ExperimentResults task={taskWithRuns} report={report} problem={reportProblem} hasBegun={Boolean(reportPath)} />
      <TaskDetails task={task} />
    </>
  );
}

function ExperimentResults({ task, report, problem, hasBegun }) {
  return (
    <>
      {report?.diagnoses?.length > 0 && <Diagnoses diagnoses={report.diagnoses} />}
      <Card title="What happened when" class="timeline">
        {report ? (
          <Timeline task={task} report={report} />
        ) : hasBegun ? (
          <Loading problem={problem} />
        ) : (
          <p class="none">No fault has begun yet.</p>
        )}
      </Card>
      {report && <Clients report={report} />}
      {report?.probes.length > 0 && <Probes report={report} ended={hasEnded(task)} />}
      {report && <Dependencies report={report} />}
      {hasEnded(task) && <MovedMetrics task={task} />}
      {report?.operations?.faults && (
        <Operations title="Commands and queries under faults" rows={report.operations.faults} />
      )}
      <AffectedTargets task={task} />
    </>
  );
}

function TaskActions({ task }) {
  const isOperator = useHasRole("operator");
  const commandHandler = (command, body) => () => post(encodePath`/tasks/${task.id}/` + command, body);
  const postOnce = usePostOnce();
  const rerun = async () => {
    const { id } = await postOnce(encodePath`/tasks/${task.id}/rerun`, task.name);
    location.hash = encodePath`#/tasks/${id}`;
  };
  if (hasEnded(task)) {
    return (
      <>
        {isOperator && <ActionButton perform={rerun}>Run again</ActionButton>}
        <ActionButton
          class="primary"
          needs={PEER}
          perform={() => downloadPage(encodePath`/tasks/${task.id}/page`, task.id)}
        >
          Download the report
        </ActionButton>
      </>
    );
  }
  if (!isOperator || !CONTROLLABLE_STATUSES.includes(task.status)) return null;
  return (
    <>
      {task.status === "awaitingApproval" && (
        <ActionButton class="primary" perform={commandHandler("approve")}>
          Approve
        </ActionButton>
      )}
      {/* An interception cannot be paused. */}
      {["running", "paused"].includes(task.status) && !task.redirectPhase && (
        <ActionButton perform={commandHandler(task.status === "paused" ? "resume" : "pause")}>
          {task.status === "paused" ? "Continue" : "Pause"}
        </ActionButton>
      )}
      <ActionButton perform={commandHandler("cancel", { reason: "in the console" })}>Stop</ActionButton>
    </>
  );
}

const STATUS_EXPLANATIONS = {
  awaitingApproval: "It waits until another operator approves it.",
  pending: "It is waiting to start: its service has to be healthy first.",
  paused: "It injects nothing until someone continues it.",
  reverting: "Its faults are being reverted.",
  recovering: "Waiting for the service to recover.",
};

/** Say whether the faults of a paused or recovering task are reverted. */
function describeReverts({ status, unconfirmedFaults = [] }) {
  if (status !== "paused" && status !== "recovering") return "";
  const nodes = [...new Set(unconfirmedFaults.map((fault) => fault.node))];
  return nodes.length ? `The revert is not confirmed by ${formatNames(nodes)}. ` : "All faults are reverted. ";
}

/** Describe the steps that have active faults, or else the next step. */
function describeCurrentStep({ steps }) {
  const activeSteps = steps.filter((step) => step.runs.some((run) => run.status === "active"));
  const nextStep = steps.find((step) => ["running", "pending"].includes(step.status));
  const stepLabel = ({ index, name }) => `${index + 1} of ${steps.length}: ${name}`;
  return activeSteps.length
    ? `Step ${activeSteps.map(stepLabel).join(", ")}`
    : nextStep
      ? `Next is step ${stepLabel(nextStep)}`
      : "";
}

/** The summary at the top of the page: the outcome or the progress of the task, and its impact on clients. */
function Verdict({ task, report }) {
  const { staleSinceMs } = useContext(Connectivity);
  const { breach, verdict } = task;
  const ended = hasEnded(task);
  const progressText = describeReverts(task) + (STATUS_EXPLANATIONS[task.status] ?? describeCurrentStep(task));
  const conclusion = report?.summary && `${capitalize(report.summary)}.`;
  const stalePrefix = staleSinceMs > 0 && !ended ? `As of ${formatTime(staleSinceMs)}: ` : "";
  let headline;
  if (breach) headline = `The service did not survive “${task.steps[breach.step]?.name ?? "a step"}”`;
  else if (ended) headline = conclusion;
  else headline = progressText;
  return (
    <div class={`verdict ${breach ? "bad" : toneOf(verdict ?? task.status)}`}>
      <p role="status">
        <OutcomeBadge task={task} />{" "}
        <strong>
          {!breach && stalePrefix}
          <TextWithCode text={headline || ""} />
        </strong>
      </p>
      {breach && (conclusion || !ended) && (
        <p>
          {stalePrefix}
          {!ended && progressText} <TextWithCode text={conclusion || ""} />
        </p>
      )}
      <UnconfirmedFaults faults={task.unconfirmedFaults} />
      {report && <Impact task={task} report={report} />}
      {!ended && (
        <progress value={task.progress} aria-label="Progress">
          {Math.round(task.progress * 100)} %
        </progress>
      )}
    </div>
  );
}

/** Whether faults are active, and what each watcher has counted since the first one. */
function Impact({ task, report }) {
  const { breach, redirectPhase } = task;
  const { lacksQuorum } = useContext(Connectivity);
  const hasHadFault = report.timeline?.faults.length > 0;
  const watchers = hasHadFault ? watchersOf(report).filter((watcher) => watcher.service || hasRequests(watcher)) : [];
  const facts = [
    ["First failure after", breach?.afterMs > 0 && formatDuration(breach.afterMs / 1000)],
    ["Faults", !hasEnded(task) && describeActiveFaults(task, lacksQuorum)],
    ["Interception", redirectPhase],
    ...watchers.map((watcher) => [
      `${describeWatcher(watcher)}, since the first fault`,
      describeSinceFault(watcher, report),
    ]),
  ];
  return (
    <dl>
      {facts.map(
        ([name, text]) =>
          text && (
            <div>
              <dt>{name}</dt>
              <dd>{text}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

function describeActiveFaults({ steps, unconfirmedFaults = [] }, lacksQuorum) {
  // The other live runs are those of an interception, which begins before the first fault.
  const runsOfSteps = new Set(steps.flatMap((step) => step.runs.map((run) => run.id)));
  const faults = unconfirmedFaults.filter((fault) => fault.status !== "live" || runsOfSteps.has(fault.run));
  if (!faults.length) return "none is active";
  const areAllLive = faults.every((fault) => fault.status === "live");
  if (lacksQuorum && areAllLive) return "end by themselves";
  const nodes = [...new Set(faults.map((fault) => fault.node))].sort(compareNames);
  return `${areAllLive ? "active" : "may be active"} at ${formatNames(nodes)}`;
}

const STATE_LABELS = { bad: "not as expected", quiet: "nothing to judge" };
const ProbeState = ({ state }) => <StateBadge state={state}>{STATE_LABELS[state]}</StateBadge>;
const describeProbeTotals = ({ type, total: requestCount, failed: failedCount }) =>
  requestCount
    ? `${formatCount(requestCount, ["traffic", "service"].includes(type) ? "request" : "check")}, ${failedCount ? formatNumber(failedCount) : "none"} failed`
    : type === "service"
      ? "no readable request"
      : "nothing is known";

const Probes = ({ report, ended }) => (
  <Card title="The steady state">
    <Table
      label="Probes of the steady state"
      rowKey={(probe) => probe.name}
      rows={report.probes}
      columns={[
        ["Probe", (probe) => probe.name],
        [ended ? "At the end" : "Latest result", (probe) => <ProbeState state={latestState(probe, report)} />],
        ["In all", describeProbeTotals],
        ["Could not run", (probe) => (probe.notRun ? formatNumber(probe.notRun) : "–")],
        ["First problem", ({ failures: [first] }) => (first ? <TextWithCode text={first.text} /> : "–")],
      ]}
    />
  </Card>
);

/** A table of what each step affected, in the units of its faults. Each row expands to show the individual nodes. */
const AffectedTargets = ({ task }) => (
  <Card title="What was affected">
    <Table
      label="Faults by step"
      rowKey={(step) => step.index}
      rows={task.steps.filter((step) => step.runs.length)}
      emptyMessage={hasEnded(task) ? "Nothing." : "Nothing yet."}
      columns={[
        ["Step", (step) => step.name],
        [
          "Fault",
          (step) => step.faults.map((fault) => <span title={formatParameters(fault.parameters)}>{fault.type} </span>),
        ],
        ["State", (step) => <StateBadge state={step.status} />],
        ["Affected", (step) => step.effects?.map(describeEffect).join(", ") || "–"],
        ["Where", (step) => <Runs runs={step.runs} />],
      ]}
    />
  </Card>
);

const describeEffect = (effect) =>
  formatNumber(effect.affected ?? 0) + (effect.away_ms ? ` (away for ${formatDuration(effect.away_ms / 1000)})` : "");

const Runs = ({ runs }) => (
  <details>
    <summary>{formatCount(new Set(runs.map((run) => run.node)).size, "node")}</summary>
    <ul>
      {runs.map((run) => (
        <li key={run.id}>
          <strong>{run.node}</strong> <StateBadge state={run.status} />{" "}
          {[
            run.effects.map(describeEffect).join(", ") && `affected ${run.effects.map(describeEffect).join(", ")}`,
            run.message,
          ]
            .filter(Boolean)
            .join("; ")}
        </li>
      ))}
    </ul>
  </details>
);

const TaskDetails = ({ task }) => (
  <dl class="facts">
    <div>
      <dt>Task</dt>
      <dd>{task.id}</dd>
    </div>
    <div>
      <dt>Submitted</dt>
      <dd>
        <RelativeTime ms={task.submittedMs} />
      </dd>
    </div>
    <div>
      <dt>{task.pods ? "Pods" : "Nodes"}</dt>
      <dd>
        {formatNames(task.pods ?? task.targets, 6)} ({camelCaseToWords(task.coordinationMode)})
      </dd>
    </div>
    <div>
      <dt>Steps</dt>
      <dd>
        {formatCount(task.stepCount, "step")},{" "}
        {formatDuration(task.steps.reduce((sum, step) => sum + step.durationSeconds, 0))} of faults
      </dd>
    </div>
    {task.approvedBy && (
      <div>
        <dt>Approved by</dt>
        <dd>{task.approvedBy}</dd>
      </div>
    )}
    {task.disabledSafeguards.length > 0 && (
      <div>
        <dt>Without safeguards</dt>
        <dd>{task.disabledSafeguards.join(", ")}</dd>
      </div>
    )}
  </dl>
);
