import { useState } from "preact/hooks";
import { path } from "./api.js";
import { useAnswer } from "./live.js";
import { Card, Moment, Outcome, Table, Title, Waiting } from "./parts.jsx";
import { useMay } from "./session.js";
import { count, hasEnded, span } from "./words.js";

const PAGE = 50;
const LARGEST = 200; // the API gives so many at once

/** All experiments that the cluster remembers: what runs, then the newest. */
export function Tasks() {
  const [pages, setPages] = useState([""]); // the id after which each page begins
  const may = useMay("operator");
  return (
    <>
      <Title
        actions={
          may && (
            <a class="button primary" href="#/compose">
              New experiment
            </a>
          )
        }
      >
        Experiments
      </Title>
      <Card>
        {pages.map((after, place) => (
          <Page key={after} after={after} more={place + 1 === pages.length && ((next) => setPages([...pages, next]))} />
        ))}
      </Card>
    </>
  );
}

function Page({ after, more }) {
  const first = after === "";
  const question = `/tasks?limit=${first ? PAGE : LARGEST}${first ? "" : `&after=${encodeURIComponent(after)}`}`;
  const { data, problem } = useAnswer(question, { seconds: first ? 10 : Infinity, events: first });
  if (!data) return <Waiting problem={problem} />;
  return (
    <>
      <TaskTable tasks={data.tasks} none="None has run yet." />
      {more && data.next && (
        <button type="button" onClick={() => more(data.next)}>
          Older ones
        </button>
      )}
    </>
  );
}

/** Tasks with what came of them. */
export const TaskTable = ({ tasks, none }) => (
  <Table
    label="Experiments"
    keyOf={(task) => task.id}
    rows={tasks}
    none={none}
    columns={[
      ["Experiment", (task) => <a href={path`#/tasks/${task.id}`}>{task.name}</a>],
      ["Outcome", (task) => <Outcome task={task} />],
      ["Question", (task) => (task.description ? <span class="soft">{task.description}</span> : "–")],
      ["Nodes", (task) => (task.targets.length === 1 ? task.targets[0] : count(task.targets.length, "node"))],
      ["Started", (task) => <Moment ms={task.startedMs || task.submittedMs} />],
      ["Took", (task) => (hasEnded(task) && task.startedMs ? span((task.endedMs - task.startedMs) / 1000) : "–")],
    ]}
  />
);
