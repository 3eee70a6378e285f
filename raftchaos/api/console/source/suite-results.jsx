// The results of a suite's cells, as the page of a run and that of a saved suite show them.
import { useEffect, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { CellException } from "./cell-exception.jsx";
import { ApiMessage, Card, Paged, SearchInput, StateBadge, Table, TextWithCode, matchesSearch } from "./components.jsx";
import { camelCaseToWords, formatDate, formatNames, formatNumber } from "./format.js";
import { useQuery } from "./live.js";
import { compareEvents, describePart, describePosition, eventLabel, eventOf } from "./matrix.jsx";
import { suiteEditorAddress, suiteRunAddress } from "./route.js";

const CELL_TONES = { passed: "good", failed: "bad", couldNotTell: "doubt", gone: "doubt", outdated: "calm outdated" };
const CHANGE_TONES = { newlyFailed: "bad", weaker: "doubt", newlyPassed: "good", undecided: "doubt" };
const COUNTS_IN_SHARE = { failed: "Failed", accepted: "Accepted failures", couldNotTell: "Inconclusive" };
const COUNTS_APART = {
  notRun: "Not run",
  outdated: "Outdated",
  notApplicable: "Do not apply",
  gone: "Gone",
  untested: "Untested",
};
export const isWeaker = (cell) => Boolean(cell.weakening?.isConfirmed);
const hasStatus =
  (...statuses) =>
  (cell) =>
    statuses.includes(cell.status);
const CELL_FILTERS = {
  "All cells": () => true,
  Failed: hasStatus("failed", "accepted"),
  Weaker: isWeaker,
  Inconclusive: hasStatus("couldNotTell"),
  "Not run": hasStatus("notRun"),
  Outdated: hasStatus("outdated"),
};
const PAGE_SIZE = 25;
// Each failure takes a paragraph.
const FAILURES_PER_PAGE = 10;
// A table with more rows than this gets a search.
const MAX_ROWS_WITHOUT_SEARCH = 10;
// A response with more cells is too large to fetch after every event.
const MAX_LIVE_CELLS = 200;

/** Like `useQuery`, for a response with cells, which `cellsOf` returns. A large one is only polled. */
export function useCellsQuery(path, cellsOf) {
  const [isLarge, setLarge] = useState(false);
  const result = useQuery(path, isLarge ? { seconds: 15, events: false } : { seconds: 5 });
  useEffect(() => {
    if (result.data && cellsOf(result.data).length > MAX_LIVE_CELLS) setLarge(true);
  }, [result.data]);
  return result;
}

export const TaskLink = ({ task, children }) =>
  task ? <a href={encodePath`#/tasks/${task}`}>{children}</a> : children;
// As in the report, a share is rounded down, so that only a flawless run has 100 %. 100 × 0.29 is slightly below 29.
const formatShare = (share) => `${Math.floor(100 * share + 1e-9)}\u00a0%`;
export const describeShare = (share) => `${formatShare(share)} of the applicable cells passed`;

/** The numbers of the cells that make up the share, and apart from them, of those that have no current result. */
export function Counts({ counts, cells }) {
  const figuresOf = (labels) => Object.entries(labels).map(([name, label]) => [label, counts[name]]);
  const renderFigure = ([label, count]) => (
    <div key={label}>
      <dt>{label}</dt>
      <dd>{formatNumber(count)}</dd>
    </div>
  );
  const isPresent = ([, count]) => count > 0;
  const inShare = [...figuresOf(COUNTS_IN_SHARE), ["Weaker than before", cells.filter(isWeaker).length]];
  const apart = figuresOf(COUNTS_APART).filter(isPresent);
  return (
    <div class="counts">
      <dl>{[["Passed", counts.passed], ...inShare.filter(isPresent)].map(renderFigure)}</dl>
      {apart.length > 0 && (
        <div class="apart">
          <span class="soft">Not in the share:</span>
          <dl>{apart.map(renderFigure)}</dl>
        </div>
      )}
    </div>
  );
}

/**
 * The failures, the changes, the table and the gaps of a run or a standing matrix.
 *
 * `isEditable` says that the user can change the saved suite. `statedReason` is a reason for missing results that the
 * page has already given.
 */
export function Results({ run, isEditable, statedReason }) {
  const { failures, changes } = run.summary;
  const tasks = new Map(run.cells.map((cell) => [cell.experiment, cell.task]));
  const editableSuite = isEditable ? run.suite : null;
  return (
    <>
      {failures.length > 0 && <Failures failures={failures} tasks={tasks} editableSuite={editableSuite} />}
      {changes.length > 0 && <Changes changes={changes} tasks={tasks} />}
      {run.cells.length > 0 && <Cells run={run} statedReason={statedReason} />}
      <Coverage run={run} editableSuite={editableSuite} />
    </>
  );
}

function Failures({ failures, tasks, editableSuite }) {
  const renderFailure = (failure) => (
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
      {editableSuite && <CellException suite={editableSuite} failure={failure} />}
    </li>
  );
  return (
    <Card title="Failures, worst first" class="failures">
      <Paged items={failures} pageSize={FAILURES_PER_PAGE}>
        {(shown) => <ol>{shown.map(renderFailure)}</ol>}
      </Paged>
    </Card>
  );
}

const Changes = ({ changes, tasks }) => (
  <Card title="What has changed">
    <Table
      label="Changes"
      rows={changes}
      pageSize={PAGE_SIZE}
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
function Cells({ run: { cells: plainCells, summary, progress }, statedReason }) {
  const [search, setSearch] = useState("");
  const [filter, setFilter] = useState("All cells");
  const cells = plainCells.map((cell, index) => ({ ...cell, ...summary.cells[index] }));
  const allRows = [...Map.groupBy(cells, ({ position }) => JSON.stringify([position.service, position.dependency]))];
  const rows = allRows.filter(
    ([, rowCells]) =>
      rowCells.some(CELL_FILTERS[filter]) && matchesSearch(search, [describePart(rowCells[0].position)]),
  );
  const events = [...new Set(cells.map((cell) => eventOf(cell.position)))].sort(compareEvents);
  const isCurrent = (cell) => progress?.task && !progress.restartedService && progress.experiment === cell.experiment;
  const renderCell = (cell) => (
    <div key={cell.experiment}>
      <TaskLink task={isCurrent(cell) ? progress.task : cell.task}>
        {isCurrent(cell) ? <StateBadge state="running" /> : <span class={`state ${toneOf(cell)}`}>{cell.label}</span>}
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
  return (
    <Card title="Dependencies against events" class="cells">
      {(allRows.length > MAX_ROWS_WITHOUT_SEARCH || rows.length < allRows.length) && (
        <div class="actions filters">
          <SearchInput label="Find a service or a dependency" value={search} onChange={setSearch} />
          <select name="cells" aria-label="Show" value={filter} onChange={(event) => setFilter(event.target.value)}>
            {Object.keys(CELL_FILTERS).map((label) => (
              <option key={label}>{label}</option>
            ))}
          </select>
        </div>
      )}
      <Table
        label="Cells"
        rows={rows}
        pageSize={PAGE_SIZE}
        rowKey={([key]) => key}
        emptyMessage="No cell matches."
        columns={[
          ["Service", ([, [cell]]) => cell.position.service],
          ["Dependency", ([, [cell]]) => cell.position.dependency ?? "one instance"],
          ...events.map(eventColumn),
        ]}
      />
      <MissingResults cells={rows.flatMap(([, rowCells]) => rowCells)} statedReason={statedReason} />
    </Card>
  );
}

const toneOf = (cell) => (cell.status === "passed" && isWeaker(cell) ? "doubt" : (CELL_TONES[cell.status] ?? "calm"));

const reasonOf = ({ blockedBy, error, inapplicableStep, explanation }) =>
  blockedBy ? `skipped, because ${blockedBy} was left broken.` : (error ?? inapplicableStep ?? explanation);

/** Why cells have no result. The cells with the same reason share a paragraph. */
function MissingResults({ cells, statedReason }) {
  const explained = cells
    .filter(hasStatus("couldNotTell", "doesNotApply", "notRun"))
    .filter((cell) => reasonOf(cell) && reasonOf(cell) !== statedReason);
  const renderGroup = ([reason, group]) => (
    <p key={reason} class="soft hint">
      <strong>{formatNames(group.map((cell) => `“${describePosition(cell.position)}”`))}:</strong>{" "}
      <ApiMessage text={reason} /> <TextWithCode text={group[0].advice ?? ""} />
    </p>
  );
  return (
    <Paged items={[...Map.groupBy(explained, reasonOf)]} pageSize={FAILURES_PER_PAGE}>
      {(shown) => shown.map(renderGroup)}
    </Paged>
  );
}

/** How the suite differs from the running system. */
function Coverage({ run: { untested, gone, counts }, editableSuite }) {
  if (!untested.length && !gone.length) return null;
  const rows = [...untested.map((part) => [part, "untested"]), ...gone.map((part) => [part, "gone"])];
  return (
    <Card title="The system has changed">
      <Table
        label="Untested and gone"
        rows={rows}
        pageSize={PAGE_SIZE}
        rowKey={([part]) => describePart(part)}
        columns={[
          ["Service or call", ([part]) => describePart(part)],
          ["State", ([, state]) => <StateBadge state="inconclusive">{state}</StateBadge>],
        ]}
      />
      {counts.untested > untested.length && (
        <p class="soft hint">{counts.untested - untested.length} more are untested.</p>
      )}
      {untested.length > 0 && <p class="soft hint">What is untested gets no fault until the suite lists it.</p>}
      {editableSuite && (
        <a class="button more" href={suiteEditorAddress(editableSuite)}>
          Add or skip them
        </a>
      )}
    </Card>
  );
}

export const Trend = ({ trend }) =>
  trend.length > 1 && (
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
