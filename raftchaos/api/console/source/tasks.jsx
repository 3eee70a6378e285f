// The experiments page: a paginated list of tasks, with the running ones first and then the newest.
import { useEffect, useRef, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { useQuery } from "./live.js";
import { Card, Loading, OutcomeBadge, PageTitle, RelativeTime, Table } from "./components.jsx";
import { useSearch } from "./route.js";
import { useHasRole } from "./session.js";
import { formatCount, formatDuration, hasEnded } from "./format.js";

const FIRST_PAGE_SIZE = 50;
// This is the most that the API returns at once.
const MAX_PAGE_SIZE = 200;

// The cluster is asked after the user has stopped typing for this long.
const DEBOUNCE_MS = 250;

export function Tasks() {
  const isOperator = useHasRole("operator");
  const [typedText, setTypedText] = useSearch();
  const [search, setSearch] = useState(typedText.trim());
  useEffect(() => {
    const timer = setTimeout(() => setSearch(typedText.trim()), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [typedText]);
  return (
    <>
      <PageTitle
        actions={
          isOperator && (
            <a class="button primary" href="#/new">
              New experiment
            </a>
          )
        }
      >
        Experiments
      </PageTitle>
      <input
        type="search"
        class="search"
        aria-label="Find an experiment"
        placeholder="Find by name, question or outcome: checkout failed …"
        maxLength={200}
        value={typedText}
        onInput={(event) => setTypedText(event.target.value)}
      />
      <Card>
        <TaskListPage key={search} search={search} after="" />
      </Card>
    </>
  );
}

/**
 * The tasks after the one with the ID `after`, and on request the following pages. Each page starts where the previous
 * one ends now, because new tasks push the older ones back.
 */
function TaskListPage({ search, after }) {
  const [showsOlder, setShowsOlder] = useState(false);
  const latestData = useRef(null);
  const isFirst = after === "";
  const listPath = isFirst
    ? `/tasks?limit=${FIRST_PAGE_SIZE}`
    : `/tasks?limit=${MAX_PAGE_SIZE}&after=${encodeURIComponent(after)}`;
  const { data: fetchedData, problem } = useQuery(listPath + (search && encodePath`&search=${search}`), {
    seconds: isFirst ? 10 : Infinity,
    events: isFirst,
  });
  // The rows stay in place while the page is fetched from a new start.
  const data = (latestData.current = fetchedData ?? (problem ? null : latestData.current));
  if (!data) return <Loading problem={problem} />;
  return (
    <>
      <TaskTable
        tasks={data.tasks}
        emptyMessage={search ? "No experiment matches this search." : "None has run yet."}
      />
      {data.next && showsOlder && <TaskListPage search={search} after={data.next} />}
      {data.next && !showsOlder && (
        <button type="button" onClick={() => setShowsOlder(true)}>
          Older ones
        </button>
      )}
    </>
  );
}

/** The only pod or node that a task targets, or else their number. */
function formatTargets(task) {
  const names = task.pods ?? task.targets;
  return names.length === 1 ? names[0] : formatCount(names.length, task.pods ? "pod" : "node");
}

/** A table of tasks and their outcomes. A task with `repeats` stands for that many earlier ones too. */
export const TaskTable = ({ tasks, emptyMessage }) => (
  <Table
    label="Experiments"
    rowKey={(task) => task.id}
    rows={tasks}
    emptyMessage={emptyMessage}
    columns={[
      ["Experiment", (task) => <a href={encodePath`#/tasks/${task.id}`}>{task.name}</a>],
      ["Outcome", (task) => <OutcomeBadge task={task} />],
      ["Before that", (task) => (task.repeats ? `${task.repeats} more like it` : "–")],
      ["URL", (task) => (task.url ? <span class="soft">{task.url}</span> : "–")],
      ["Question", (task) => (task.description ? <span class="soft">{task.description}</span> : "–")],
      ["Targets", formatTargets],
      ["Started", (task) => <RelativeTime ms={task.startedMs || task.submittedMs} />],
      [
        "Took",
        (task) => (hasEnded(task) && task.startedMs ? formatDuration((task.endedMs - task.startedMs) / 1000) : "–"),
      ],
    ]}
  />
);
