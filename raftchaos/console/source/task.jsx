import { useContext, useEffect, useRef } from "preact/hooks";
import { go, path, tell } from "./api.js";
import { PEER, Reach, useAnswer } from "./live.js";
import { Action, Card, Moment, Outcome, State, Table, Title, Waiting } from "./parts.jsx";
import { Operations } from "./proxies.jsx";
import { Search } from "./search.jsx";
import { useMay } from "./session.js";
import { Timeline } from "./timeline.jsx";
import { byName, count, few, hasEnded, many, settings, span, spaced, sentence, timeOf, toneOf } from "./words.js";

const MOVING = ["running", "paused", "reverting", "recovering", "pending", "awaitingApproval"];

/** One experiment: live while it runs, and what came of it. */
export function Task({ name: id }) {
  const { data: task, problem } = useAnswer(path`/tasks/${id}`, { seconds: 5 });
  const ended = task && hasEnded(task);
  // a running one is asked for often; once it has ended, the question is another one, and is asked once
  const question = task?.startedMs || ended ? path`/tasks/${id}/report` + (ended ? "" : "?soFar=true") : "";
  const { data: newest, problem: unseen } = useAnswer(question, { seconds: ended ? Infinity : 2, events: false });
  const last = useRef(null); // it stays on the page until the one of the end is there
  if (newest) last.current = newest;
  const seen = last.current;
  const state = task && (task.brokeIn ? "failed" : (task.verdict ?? spaced(task.status)));
  useEffect(() => void (state && (document.title = `${state}: ${task.name} · raftchaos`)), [state]);
  const whole = seen?.task.endedMs ? seen.task : task; // the cluster forgets the runs of long ones
  if (!task)
    return (
      <>
        <Title>Experiment</Title>
        <Waiting problem={problem} />
      </>
    );
  return (
    <>
      <Title about={task.description} actions={<Actions task={task} />}>
        {task.name}
      </Title>
      <Verdict task={task} seen={seen} />
      {seen?.search && <Search task={seen.task} search={seen.search} />}
      <Card title="What happened when" class="timeline">
        {seen ? (
          <Timeline task={whole} seen={seen} />
        ) : question ? (
          <Waiting problem={unseen} />
        ) : (
          <p class="none">No fault has begun yet.</p>
        )}
      </Card>
      {seen?.probes.length > 0 && <Probes probes={seen.probes} ended={ended} />}
      {seen?.operations?.faults && (
        <Operations title="Commands and queries under faults" rows={seen.operations.faults} />
      )}
      <Touched task={whole} />
      <Facts task={task} />
    </>
  );
}

function Actions({ task }) {
  const may = useMay("operator");
  const does = (deed, body) => () => tell(path`/tasks/${task.id}/` + deed, body);
  const again = async () => {
    const { id } = await tell(path`/tasks/${task.id}/rerun`);
    location.hash = path`#/tasks/${id}`;
  };
  if (hasEnded(task)) {
    return (
      <>
        {may && <Action does={again}>Run again</Action>}
        <Action class="primary" needs={PEER} does={() => go(path`/tasks/${task.id}/page`)}>
          Report
        </Action>
      </>
    );
  }
  if (!may || !MOVING.includes(task.status)) return null;
  return (
    <>
      {task.status === "awaitingApproval" && (
        <Action class="primary" does={does("approve")}>
          Approve
        </Action>
      )}
      {["running", "paused"].includes(task.status) && (
        <Action does={does(task.status === "paused" ? "resume" : "pause")}>
          {task.status === "paused" ? "Continue" : "Pause"}
        </Action>
      )}
      <Action does={does("cancel", { reason: "in the console" })}>Stop</Action>
    </>
  );
}

const UNDER_WAY = {
  awaitingApproval: "It waits until another operator approves it.",
  pending: "It is waiting to start: its service has to be healthy first.",
  paused: "Its faults are reverted until someone continues it.",
  reverting: "Its faults are being reverted.",
  recovering: "All faults are reverted. Waiting for the service to recover.",
};

/** Which step has active faults, or is next. */
function at({ steps }) {
  const active = steps.filter((step) => step.runs.some((run) => run.status === "active"));
  const next = steps.find((step) => ["running", "pending"].includes(step.status));
  const named = ({ index, name }) => `${index + 1} of ${steps.length}: ${name}`;
  return active.length ? `Step ${active.map(named).join(", ")}` : next ? `Next is step ${named(next)}` : "";
}

/** In one look: what came of it, or how far it is, and what clients suffer. */
function Verdict({ task, seen }) {
  const { pastMs } = useContext(Reach);
  const { brokeIn, verdict } = task;
  const ended = hasEnded(task);
  const live = UNDER_WAY[task.status] ?? (seen?.search?.progress ? sentence(seen.search.progress) : at(task));
  const why = seen?.sentence && `${sentence(seen.sentence)}.`;
  const known = pastMs > 0 && !ended ? `As of ${timeOf(pastMs)}: ` : "";
  const head = brokeIn
    ? `The service did not survive “${task.steps[brokeIn.step]?.name ?? "a step"}”`
    : ended
      ? why
      : live;
  return (
    <div class={`verdict ${brokeIn ? "bad" : toneOf(verdict ?? task.status)}`}>
      <p role="status">
        <Outcome task={task} />{" "}
        <strong>
          {!brokeIn && known}
          {head}
        </strong>
      </p>
      {brokeIn && (why || !ended) && (
        <p>
          {known}
          {!ended && live} {why}
        </p>
      )}
      {seen && <Suffered task={task} seen={seen} />}
      {!ended && (
        <progress value={task.progress} aria-label="Progress">
          {Math.round(task.progress * 100)} %
        </progress>
      )}
    </div>
  );
}

/** What faults, clients and probes do, now or while the faults were active. */
function Suffered({ task: { brokeIn, steps }, seen: { traffic, probes } }) {
  const { reach, alone } = useContext(Reach);
  const { now, faults } = traffic.phases;
  const clients = now ?? faults;
  const states = Map.groupBy(probes, stateNow);
  const named = (state) => few(states.get(state).map((probe) => probe.name));
  const then = reach ? "now" : "then";
  const active = steps.flatMap((step) => step.runs.filter((run) => run.status === "active").map((run) => run.node));
  const facts = {
    "Broke after": brokeIn?.afterMs > 0 && span(brokeIn.afterMs / 1000),
    Faults:
      now &&
      (!active.length
        ? "none is active"
        : alone
          ? "end by themselves"
          : `active at ${few([...new Set(active)].sort(byName))}`),
    [now ? `Clients ${then}` : "Clients under faults"]:
      clients?.requests > 0 &&
      `${many((100 * clients.failed) / clients.requests)} % of ${many(clients.requests)} requests failed`,
    [now ? `Service ${then}` : "Service at the end"]:
      probes.length > 0 &&
      (states.has("bad")
        ? `not as expected: ${named("bad")}`
        : states.has("unknown")
          ? `unknown: ${named("unknown")}`
          : "as expected"),
  };
  return (
    <dl>
      {Object.entries(facts).map(
        ([name, told]) =>
          told && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{told}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

const stateNow = (probe) => probe.states.findLast((one) => one) ?? "unknown";
const answers = ({ type, asked, bad }) =>
  asked
    ? `${count(asked, type === "traffic" ? "request" : "answer")}, ${bad ? many(bad) : "none"} wrong`
    : "nothing is known";

const Probes = ({ probes, ended }) => (
  <Card title="The steady state">
    <Table
      label="Probes of the steady state"
      keyOf={(probe) => probe.name}
      rows={probes}
      columns={[
        ["Probe", (probe) => probe.name],
        [ended ? "At the end" : "Latest result", (probe) => <State of={stateNow(probe)} />],
        ["In all", answers],
        ["Could not be checked", (probe) => (probe.unknown ? many(probe.unknown) : "–")],
        ["First problem", (probe) => probe.told[0]?.text ?? "–"],
      ]}
    />
  </Card>
);

/** What each step has touched, in the units of its faults; node by node where somebody looks closer. */
const Touched = ({ task }) => (
  <Card title="What was affected">
    <Table
      label="Faults by step"
      keyOf={(step) => step.index}
      rows={task.steps.filter((step) => step.runs.length)}
      none={hasEnded(task) ? "Nothing." : "Nothing yet."}
      columns={[
        ["Step", (step) => step.name],
        ["Fault", (step) => step.faults.map((one) => <span title={settings(one.parameters)}>{one.type} </span>)],
        ["State", (step) => <State of={step.status} />],
        ["Affected", (step) => step.effects?.map(touched).join(", ") || "–"],
        ["Where", (step) => <Runs runs={step.runs} />],
      ]}
    />
  </Card>
);

const touched = (effect) =>
  many(effect.touched ?? 0) + (effect.away_ms ? ` (away for ${span(effect.away_ms / 1000)})` : "");

const Runs = ({ runs }) => (
  <details>
    <summary>{count(new Set(runs.map((run) => run.node)).size, "node")}</summary>
    <ul>
      {runs.map((run) => (
        <li key={run.id}>
          <strong>{run.node}</strong> <State of={run.status} />{" "}
          {[run.effects.map(touched).join(", ") && `affected ${run.effects.map(touched).join(", ")}`, run.why]
            .filter(Boolean)
            .join("; ")}
        </li>
      ))}
    </ul>
  </details>
);

const Facts = ({ task }) => (
  <dl class="facts">
    <div>
      <dt>Task</dt>
      <dd>{task.id}</dd>
    </div>
    <div>
      <dt>Submitted</dt>
      <dd>
        <Moment ms={task.submittedMs} />
      </dd>
    </div>
    <div>
      <dt>Nodes</dt>
      <dd>
        {few(task.targets, 6)} ({spaced(task.mode)})
      </dd>
    </div>
    <div>
      <dt>Steps</dt>
      <dd>
        {count(task.stepCount, "step")}, {span(task.steps.reduce((sum, one) => sum + one.durationSeconds, 0))} of faults
      </dd>
    </div>
    {task.approvedBy && (
      <div>
        <dt>Approved by</dt>
        <dd>{task.approvedBy}</dd>
      </div>
    )}
    {task.disarmed.length > 0 && (
      <div>
        <dt>Without safety nets</dt>
        <dd>{task.disarmed.join(", ")}</dd>
      </div>
    )}
  </dl>
);
