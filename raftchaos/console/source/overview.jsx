import { useContext } from "preact/hooks";
import { path } from "./api.js";
import { Reach, useAnswer } from "./live.js";
import { Card, Moment, Outcome, Waiting } from "./parts.jsx";
import { TaskTable } from "./tasks.jsx";
import { useHealthScores } from "./peers.js";
import { useMay } from "./session.js";
import { byName, count, hasEnded, sentence } from "./words.js";

/** First of all: is it safe to start? Then what there is, what runs, and what will. */
export function Overview({ status, away }) {
  const { data: found, problem } = useAnswer("/nodes");
  const scores = useHealthScores(found?.nodes);
  const { data: tasks, problem: noTasks } = useAnswer("/tasks?limit=12");
  const { data: timed, problem: noTimed } = useAnswer("/schedules", { seconds: 30 });
  if (!status) return <Waiting problem={away} />;
  const running = tasks?.tasks.filter((task) => !hasEnded(task)) ?? [];
  const ended = tasks?.tasks.filter(hasEnded).slice(0, 6) ?? [];
  return (
    <>
      <Safe status={status} away={away} scores={scores} />
      {running.map((task) => (
        <Running key={task.id} task={task} />
      ))}
      <div class="columns even">
        <Card title="Nodes" aside={<a href="#/nodes">All nodes</a>}>
          {found ? <Zones nodes={found.nodes} scores={scores} /> : <Waiting problem={problem} />}
        </Card>
        <Card title="Scheduled" aside={<a href="#/schedules">All schedules</a>}>
          {timed ? <Upcoming schedules={timed.schedules} /> : <Waiting problem={noTimed} />}
        </Card>
      </div>
      <Card title="Latest experiments" aside={<a href="#/tasks">All experiments</a>}>
        {tasks ? (
          <TaskTable tasks={ended} none={running.length ? "None has ended yet." : <Begin />} />
        ) : (
          <Waiting problem={noTasks} />
        )}
      </Card>
    </>
  );
}

/** `away` is why no peer answers now, `scores` the health of each node: a peer tells only its own in its status. */
function Safe({ status, away, scores }) {
  const may = useMay("operator");
  const { quorum } = status;
  const known = Object.entries(scores).filter(([, score]) => score != null);
  const explained = status.tasksUnfinished > 0; // by the faults of what is under way
  const sick = known.filter(([name, score]) => score < SICK && name !== status.name && !explained);
  const unsafe = [
    ...status.unsafe,
    ...sick.map(([name, score]) => `the health of ${name} is ${Math.round(score)} of 100`),
  ];
  if (away) unsafe.splice(0, Infinity, "the state of the cluster is unknown");
  const spare = quorum.reachable.length - Math.floor(quorum.voters.length / 2) - 1;
  return (
    <section class={`answer ${unsafe.length ? "doubt" : "good"}`}>
      <div class="said">
        <h1 tabIndex={-1}>{unsafe.length ? sentence(unsafe[0]) : "It is safe to start an experiment"}</h1>
        <p>{unsafe.length ? "Do not start an experiment now." : "Nothing is under way, and no fault is active."}</p>
        <ul>
          {unsafe.slice(1).map((reason) => (
            <li key={reason}>{sentence(reason)}</li>
          ))}
        </ul>
      </div>
      {may && (
        <a class={`button ${unsafe.length ? "" : "primary"}`} href="#/compose">
          New experiment
        </a>
      )}
      <dl hidden={away}>
        <div>
          <dt>Leader</dt>
          <dd>{status.leader || "none"}</dd>
        </div>
        <div>
          <dt>Peers that can fail</dt>
          <dd>
            {spare < 0
              ? `none: ${count(-spare, "voter")} missing`
              : spare
                ? `${spare} of ${count(quorum.voters.length, "voter")}`
                : "none"}
          </dd>
        </div>
        <div>
          <dt>Nodes</dt>
          <dd>
            {quorum.hasQuorum
              ? `${status.nodes.active} of ${status.nodes.total} active`
              : `${quorum.reachable.length} of ${count(quorum.voters.length, "voter")} reachable`}
          </dd>
        </div>
        <div>
          <dt>Lowest health</dt>
          <dd>
            {known.length ? `${Math.round(Math.min(...known.map(([, score]) => score)))} of 100` : "not known yet"}
          </dd>
        </div>
      </dl>
    </section>
  );
}

function Running({ task }) {
  return (
    <a class={`running card ${task.brokeIn ? "bad" : ""}`} href={path`#/tasks/${task.id}`}>
      <Outcome task={task} />
      <span class="grow">
        <strong>{task.name}</strong>
        <span class="soft">{task.description}</span>
      </span>
      <span class="soft">on {count(task.targets.length, "node")}</span>
      <progress value={task.progress} aria-label={`Progress of ${task.name}`}>
        {Math.round(task.progress * 100)} %
      </progress>
    </a>
  );
}

const Begin = () => (
  <>
    None has run yet. <a href="#/compose">Start from a question</a>, or <a href="#/faults">choose a fault</a>.
  </>
);

const SICK = 60; // of 100; nobody should start an experiment below it
const DENSE = 30; // more nodes than that are shown with less of each

/** The nodes of each zone; with many of them those that need somebody first. */
function Zones({ nodes, scores }) {
  const { pastMs } = useContext(Reach);
  const now = (node) => (pastMs ? { ...node, liveRuns: [] } : node); // which end by themselves
  const found = nodes.map((node) => ({ ...look(now(node), scores[node.name]), name: node.name }));
  const zones = Map.groupBy(found, (_, place) => nodes[place].labels.zone ?? "");
  const dense = nodes.length > DENSE;
  const order = (one, other) =>
    (dense && URGENT.indexOf(other.tone) - URGENT.indexOf(one.tone)) || byName(one.name, other.name);
  return (
    <div class={`zones ${dense ? "dense" : ""}`}>
      {[...zones]
        .sort(([one], [other]) => byName(one, other))
        .map(([zone, members]) => (
          <div key={zone}>
            {(zone || zones.size > 1) && <h3>{zone || "no zone"}</h3>}
            <ul>
              {members.sort(order).map(({ name, tone, told, score }) => (
                <li key={name} class={`node ${tone}`} title={[name, told].filter(Boolean).join(": ")}>
                  <span class="name">{name}</span>
                  <span class="soft">{told}</span>
                  <span class="score">{score}</span>
                </li>
              ))}
            </ul>
          </div>
        ))}
    </div>
  );
}

const URGENT = ["good", "calm", "live", "doubt", "bad"];

/** How a node is: its tone, what is to be told of it, and its health from 0 to 100. */
function look(node, score) {
  const state = node.status !== "active" ? node.status : node.reachable ? "" : "unreachable";
  const parts = [
    state,
    node.leader && "leader",
    node.role === "observer" && "observer",
    node.drained && "drained",
    node.liveRuns.length > 0 && "under a fault",
  ];
  const health = score == null ? "calm" : score < SICK ? "doubt" : "good";
  return {
    tone: state ? "bad" : node.liveRuns.length ? "live" : health,
    told: parts.filter(Boolean).join(", ") || "idle",
    score: score == null ? "" : Math.round(score),
  };
}

function Upcoming({ schedules }) {
  const next = schedules
    .flatMap((one) => one.upcomingMs.slice(0, 1).map((ms) => ({ name: one.name, ms })))
    .sort((one, other) => one.ms - other.ms)
    .slice(0, 5);
  if (!next.length)
    return (
      <p class="none">
        Nothing. An experiment with a <code>schedule</code> runs automatically.
      </p>
    );
  return (
    <ul class="upcoming">
      {next.map(({ name, ms }) => (
        <li key={name + ms}>
          <strong>{name}</strong> <Moment ms={ms} />
        </li>
      ))}
    </ul>
  );
}
