// The overview page: whether it is safe to start an experiment, followed by the nodes and by running, scheduled and
// recent experiments.
import { useContext } from "preact/hooks";
import { encodePath } from "./api.js";
import { Connectivity, useQuery } from "./live.js";
import { Card, Loading, OutcomeBadge, RelativeTime } from "./components.jsx";
import { TaskTable } from "./tasks.jsx";
import { useHealthScores } from "./peers.js";
import { useHasRole } from "./session.js";
import { capitalize, compareNames, formatCount, hasEnded } from "./format.js";

export function Overview({ status, connectionProblem }) {
  const { data: cluster, problem: nodesProblem } = useQuery("/nodes");
  const scores = useHealthScores(cluster?.nodes);
  const { data: taskList, problem: tasksProblem } = useQuery("/tasks?limit=12");
  const { data: scheduleList, problem: schedulesProblem } = useQuery("/schedules", { seconds: 30 });
  if (!status) return <Loading problem={connectionProblem} />;
  const running = taskList?.tasks.filter((task) => !hasEnded(task)) ?? [];
  const ended = taskList?.tasks.filter(hasEnded).slice(0, 6) ?? [];
  return (
    <>
      <SafetySummary status={status} connectionProblem={connectionProblem} scores={scores} />
      {running.map((task) => (
        <RunningTask key={task.id} task={task} />
      ))}
      <div class="columns even">
        <Card title="Nodes" aside={<a href="#/nodes">All nodes</a>}>
          {cluster ? <Zones nodes={cluster.nodes} scores={scores} /> : <Loading problem={nodesProblem} />}
        </Card>
        <Card title="Scheduled" aside={<a href="#/schedules">All schedules</a>}>
          {scheduleList ? (
            <UpcomingSchedules schedules={scheduleList.schedules} />
          ) : (
            <Loading problem={schedulesProblem} />
          )}
        </Card>
      </div>
      <Card title="Latest experiments" aside={<a href="#/tasks">All experiments</a>}>
        {taskList ? (
          <TaskTable tasks={ended} emptyMessage={running.length ? "None has ended yet." : <FirstExperimentHint />} />
        ) : (
          <Loading problem={tasksProblem} />
        )}
      </Card>
    </>
  );
}

/**
 * Say whether it is safe to start an experiment, and if not, why. `scores` has the health of each node, because a
 * peer's status covers only its own. `connectionProblem` is set while no peer responds.
 */
function SafetySummary({ status, connectionProblem, scores }) {
  const isOperator = useHasRole("operator");
  const { quorum } = status;
  const knownScores = Object.entries(scores).filter(([, score]) => score != null);
  const faultsMayLowerHealth = status.tasksUnfinished > 0;
  const unhealthyNodes = knownScores.filter(
    ([name, score]) => score < MIN_HEALTHY_SCORE && name !== status.name && !faultsMayLowerHealth,
  );
  const unsafeReasons = [
    ...status.unsafeReasons,
    ...unhealthyNodes.map(([name, score]) => `the health of ${name} is ${Math.round(score)} of 100`),
  ];
  if (connectionProblem) unsafeReasons.splice(0, Infinity, "the state of the cluster is unknown");
  const spareVoters = quorum.reachable.length - Math.floor(quorum.voters.length / 2) - 1;
  return (
    <section class={`answer ${unsafeReasons.length ? "doubt" : "good"}`}>
      <div class="said">
        <h1 tabIndex={-1}>
          {unsafeReasons.length ? capitalize(unsafeReasons[0]) : "It is safe to start an experiment"}
        </h1>
        <p>{unsafeReasons.length ? "Do not start an experiment now." : "No experiment is under way."}</p>
        <ul>
          {unsafeReasons.slice(1).map((reason) => (
            <li key={reason}>{capitalize(reason)}</li>
          ))}
        </ul>
      </div>
      {isOperator && (
        <a class={`button ${unsafeReasons.length ? "" : "primary"}`} href="#/compose">
          New experiment
        </a>
      )}
      <dl hidden={connectionProblem}>
        <div>
          <dt>Leader</dt>
          <dd>{status.leader || "none"}</dd>
        </div>
        <div>
          <dt>Peers that can fail</dt>
          <dd>
            {spareVoters < 0
              ? `none: ${formatCount(-spareVoters, "voter")} missing`
              : spareVoters
                ? `${spareVoters} of ${formatCount(quorum.voters.length, "voter")}`
                : "none"}
          </dd>
        </div>
        <div>
          <dt>Nodes</dt>
          <dd>
            {quorum.hasQuorum
              ? `${status.nodes.active} of ${status.nodes.total} active`
              : `${quorum.reachable.length} of ${formatCount(quorum.voters.length, "voter")} reachable`}
          </dd>
        </div>
        <div>
          <dt>Lowest health</dt>
          <dd>
            {knownScores.length
              ? `${Math.round(Math.min(...knownScores.map(([, score]) => score)))} of 100`
              : "not known yet"}
          </dd>
        </div>
      </dl>
    </section>
  );
}

function RunningTask({ task }) {
  return (
    <a class={`running card ${task.breach ? "bad" : ""}`} href={encodePath`#/tasks/${task.id}`}>
      <OutcomeBadge task={task} />
      <span class="grow">
        <strong>{task.name}</strong>
        <span class="soft">{task.description}</span>
      </span>
      <span class="soft">on {formatCount((task.pods ?? task.targets).length, task.pods ? "pod" : "node")}</span>
      <progress value={task.progress} aria-label={`Progress of ${task.name}`}>
        {Math.round(task.progress * 100)} %
      </progress>
    </a>
  );
}

const FirstExperimentHint = () => (
  <>
    None has run yet. <a href="#/compose">Start from a question</a>, or <a href="#/faults">choose a fault</a>.
  </>
);

// Scores range from 0 to 100. Below this one, it is not safe to start an experiment.
const MIN_HEALTHY_SCORE = 60;
// With more nodes than this, each is shown in less detail.
const COMPACT_LAYOUT_THRESHOLD = 30;

/** The nodes, grouped by zone. In a large cluster, those that need attention come first. */
function Zones({ nodes, scores }) {
  const { staleSinceMs } = useContext(Connectivity);
  // If the data is stale, its runs may have ended by now.
  const withoutStaleRuns = (node) => (staleSinceMs ? { ...node, liveRuns: [] } : node);
  const tiles = nodes.map((node) => ({ ...describeNode(withoutStaleRuns(node), scores[node.name]), name: node.name }));
  const zones = Map.groupBy(tiles, (_, index) => nodes[index].labels.zone ?? "");
  const isCompact = nodes.length > COMPACT_LAYOUT_THRESHOLD;
  const compareTiles = (a, b) =>
    (isCompact && TONES_BY_URGENCY.indexOf(b.tone) - TONES_BY_URGENCY.indexOf(a.tone)) || compareNames(a.name, b.name);
  return (
    <div class={`zones ${isCompact ? "dense" : ""}`}>
      {[...zones]
        .sort(([a], [b]) => compareNames(a, b))
        .map(([zone, members]) => (
          <div key={zone}>
            {(zone || zones.size > 1) && <h3>{zone || "no zone"}</h3>}
            <ul>
              {members.sort(compareTiles).map(({ name, tone, description, score }) => (
                <li key={name} class={`node ${tone}`} title={[name, description].filter(Boolean).join(": ")}>
                  <span class="name">{name}</span>
                  <span class="soft">{description}</span>
                  <span class="score">{score}</span>
                </li>
              ))}
            </ul>
          </div>
        ))}
    </div>
  );
}

const TONES_BY_URGENCY = ["good", "calm", "live", "doubt", "bad"];

/** Return the tone, the description and the rounded health score for the tile of a node. */
function describeNode(node, score) {
  const abnormalState = node.status !== "active" ? node.status : node.reachable ? "" : "unreachable";
  const remarks = [
    abnormalState,
    node.leader && "leader",
    node.role === "observer" && "observer",
    node.drained && "drained",
    node.liveRuns.length > 0 && "under a fault",
  ];
  const healthTone = score == null ? "calm" : score < MIN_HEALTHY_SCORE ? "doubt" : "good";
  return {
    tone: abnormalState ? "bad" : node.liveRuns.length ? "live" : healthTone,
    description: remarks.filter(Boolean).join(", ") || "idle",
    score: score == null ? "" : Math.round(score),
  };
}

function UpcomingSchedules({ schedules }) {
  const upcoming = schedules
    .flatMap((schedule) => schedule.upcomingMs.slice(0, 1).map((ms) => ({ name: schedule.name, ms })))
    .sort((a, b) => a.ms - b.ms)
    .slice(0, 5);
  if (!upcoming.length)
    return (
      <p class="none">
        Nothing. An experiment with a <code>schedule</code> runs automatically.
      </p>
    );
  return (
    <ul class="upcoming">
      {upcoming.map(({ name, ms }) => (
        <li key={name + ms}>
          <strong>{name}</strong> <RelativeTime ms={ms} />
        </li>
      ))}
    </ul>
  );
}
