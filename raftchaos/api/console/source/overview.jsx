// The overview page: whether it is safe to start an experiment, followed by the open problems, the running experiments,
// the nodes, the warnings, what will run out next, and scheduled and recent experiments.
import { useContext, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { Connectivity, useQuery } from "./live.js";
import { Card, Loading, NARROW_SCREEN, OutcomeBadge, RelativeTime } from "./components.jsx";
import { NextLimits } from "./next-limits.jsx";
import { TaskTable } from "./tasks.jsx";
import { nodeState, useClusterStatus, withoutSilentPeer } from "./peers.js";
import { ExpiredTokens, Problems } from "./problems.jsx";
import { useHasRole } from "./session.js";
import { Warnings } from "./warnings.jsx";
import { capitalize, compareNames, formatCount, formatNames, hasEnded, toneOf } from "./format.js";

// This many tasks are fetched, so that a frequent schedule leaves room for others among those that are shown.
const RECENT_TASKS = 40;
const SHOWN_TASKS = 6;

export function Overview({ status, connectionProblem }) {
  const { data: cluster, problem: nodesProblem } = useQuery("/nodes");
  const { data: clusterStatus, problem: statusProblem } = useClusterStatus(status);
  const { data: taskList, problem: tasksProblem } = useQuery(`/tasks?limit=${RECENT_TASKS}`);
  const { data: scheduleList, problem: schedulesProblem } = useQuery("/schedules", { seconds: 30 });
  const { data: suiteList } = useQuery("/suites", { seconds: 60, events: false });
  if (!status) return <Loading problem={connectionProblem} />;
  const isUnknown = Boolean(connectionProblem ?? statusProblem);
  const running = taskList?.tasks.filter((task) => !hasEnded(task)) ?? [];
  const ended = withoutRepeats(taskList?.tasks.filter(hasEnded) ?? []).slice(0, SHOWN_TASKS);
  return (
    <>
      <SafetySummary status={status} clusterStatus={clusterStatus} nodes={cluster?.nodes} isUnknown={isUnknown} />
      <Problems problems={status.problems ?? []} />
      <ExpiredTokens />
      {running.map((task) => (
        <RunningTask key={task.id} task={task} />
      ))}
      <Card title="Nodes" aside={<a href="#/nodes">All nodes</a>}>
        {cluster ? <Zones nodes={cluster.nodes} status={clusterStatus} /> : <Loading problem={nodesProblem} />}
      </Card>
      {clusterStatus && !isUnknown && <Warnings status={clusterStatus} />}
      {clusterStatus && !isUnknown && <NextLimits status={clusterStatus} />}
      <Card title="Scheduled" aside={<a href="#/schedules">All schedules</a>}>
        {scheduleList ? (
          <UpcomingSchedules schedules={[...scheduleList.schedules, ...schedulesOfSuites(suiteList)]} />
        ) : (
          <Loading problem={schedulesProblem} />
        )}
      </Card>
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

/** Return the latest task for each experiment and outcome, with the number of earlier ones as `repeats`. */
const withoutRepeats = (tasks) =>
  [...Map.groupBy(tasks, (task) => `${task.verdict ?? task.status} ${task.name}`).values()].map(
    ([latest, ...earlier]) => ({ ...latest, repeats: earlier.length }),
  );

/** Return the reasons not to start. The peer's own `status` is the newer one, but only `clusterStatus` is complete. */
function reasonsNotToStart(status, clusterStatus) {
  if (clusterStatus?.unsafeReasons.length) return clusterStatus.unsafeReasons;
  if (status.unsafeReasons.length || clusterStatus) return status.unsafeReasons;
  return ["the other nodes have not responded yet"];
}

/** Say whether it is safe to start an experiment, and if not, why. `isUnknown` is set while there is no status. */
function SafetySummary({ status, clusterStatus, nodes, isUnknown }) {
  const isOperator = useHasRole("operator");
  const { quorum } = status;
  const scores = Object.values(clusterStatus?.healthScores ?? {});
  const unsafeReasons = isUnknown ? ["the state of the cluster is unknown"] : reasonsNotToStart(status, clusterStatus);
  const activeCount = nodes?.filter((node) => nodeState(node, clusterStatus) === "active").length ?? "–";
  const unableToVote = [...(quorum.recovering ?? []), ...(quorum.diskFull ?? [])];
  const availableCount = quorum.reachable.filter((name) => !unableToVote.includes(name)).length;
  const spareVoters = availableCount - Math.floor(quorum.voters.length / 2) - 1;
  return (
    <section class={`answer ${unsafeReasons.length ? "doubt" : "good"}`}>
      <div class="said">
        <h1 tabIndex={-1}>
          {unsafeReasons.length ? capitalize(unsafeReasons[0]) : "It is safe to start an experiment"}
        </h1>
        <p>{unsafeReasons.length ? "Do not start an experiment now." : "No experiment is under way."}</p>
        {!unsafeReasons.length && clusterStatus.nodesWithoutForecasts?.length > 0 && (
          <p>There are no forecasts yet for {formatNames(clusterStatus.nodesWithoutForecasts)}.</p>
        )}
        {unsafeReasons.length > 1 && <FurtherReasons reasons={unsafeReasons.slice(1)} />}
      </div>
      {isOperator && (
        <a class={`button ${unsafeReasons.length ? "" : "primary"}`} href="#/new">
          New experiment
        </a>
      )}
      <dl hidden={isUnknown}>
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
              ? `${activeCount} of ${status.nodes.total} active`
              : `${availableCount} of ${formatCount(quorum.voters.length, "voter")} ${unableToVote.length ? "can vote" : "reachable"}`}
          </dd>
        </div>
        <div>
          <dt>Lowest health</dt>
          <dd>{scores.length ? `${Math.round(Math.min(...scores))} of 100` : "not known yet"}</dd>
        </div>
      </dl>
    </section>
  );
}

/** The reasons after the first. On a phone they start collapsed, or they would push the nodes off the first screen. */
function FurtherReasons({ reasons }) {
  const [isOpen, setOpen] = useState(() => !matchMedia(NARROW_SCREEN).matches);
  return (
    <details open={isOpen} onToggle={(event) => setOpen(event.target.open)}>
      <summary>{formatCount(reasons.length, "more reason")}</summary>
      <ul>
        {reasons.map((reason) => (
          <li key={reason}>{capitalize(reason)}</li>
        ))}
      </ul>
    </details>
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
    None has run yet. <a href="#/new">Start from a question</a>, or <a href="#/faults">choose a fault</a>.
  </>
);

// Scores range from 0 to 100. With traffic, a busy machine alone stays above this one; errors do not.
const MIN_GOOD_SCORE = 80;
// With more nodes than this, each is shown in less detail.
const COMPACT_LAYOUT_THRESHOLD = 30;

/** The nodes, grouped by zone. In a large cluster, those that need attention come first. */
function Zones({ nodes, status }) {
  const { staleSinceMs, silentPeer } = useContext(Connectivity);
  // If the data is stale, its runs may have ended by now.
  const withoutStaleRuns = (node) => (staleSinceMs ? { ...node, liveRuns: [] } : node);
  const tiles = nodes.map((node) => ({
    ...describeNode(withoutSilentPeer(withoutStaleRuns(node), silentPeer), status),
    name: node.name,
  }));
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
                  {score != null && (
                    <span class="score">
                      <span class="caption">health </span>
                      {Math.round(score)}
                    </span>
                  )}
                </li>
              ))}
            </ul>
          </div>
        ))}
    </div>
  );
}

const TONES_BY_URGENCY = ["good", "calm", "live", "doubt", "bad", "down"];

/** Return the tone, the description and the health score for the tile of a node. */
function describeNode(node, status) {
  const state = nodeState(node, status);
  const scores = status?.healthScores ?? {};
  const score = Object.hasOwn(scores, node.name) ? scores[node.name] : null;
  const warnings = status?.warnings?.filter((warning) => warning.node === node.name && !warning.objective) ?? [];
  const remarks = [
    state !== "active" && state,
    node.leader ? "leader" : state === "active" && (node.role === "voter" ? "follower" : node.role),
    node.drained && "drained",
    node.liveRuns.length > 0 && "under a fault",
    status?.nodesWithoutTraffic?.includes(node.name) && "no traffic",
    warnings.length > 0 && formatCount(warnings.length, "warning"),
  ];
  let tone = score == null ? "calm" : score < MIN_GOOD_SCORE ? "doubt" : "good";
  if (node.liveRuns.length) tone = "live";
  if (warnings.length) tone = toneOf(warnings[0].status);
  if (state !== "active") tone = "down";
  return { tone, description: remarks.filter(Boolean).join(", "), score };
}

const schedulesOfSuites = (suiteList) =>
  suiteList?.suites.flatMap(({ name, schedule }) => (schedule ? { ...schedule, name: `Suite ${name}` } : [])) ?? [];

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
