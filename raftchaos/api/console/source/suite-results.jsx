// The results of a suite's cells, as the page of a run and that of a saved suite show them.
import { useEffect, useState } from "preact/hooks";
import { encodePath } from "./api.js";
import { CellException } from "./cell-exception.jsx";
import { ApiMessage, Card, Paged, SearchInput, StateBadge, Table, TextWithCode, matchesSearch } from "./components.jsx";
import { camelCaseToWords, formatCount, formatDate, formatNames, formatNumber } from "./format.js";
import { useQuery } from "./live.js";
import { compareEvents, describePart, describePosition, eventLabel, eventOf, resultLabel } from "./matrix.jsx";
import { suiteEditorAddress, suiteRunAddress } from "./route.js";
import { ServiceGraph } from "./service-graph.jsx";
import { belongsToResource } from "./suite-document.js";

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
  "All tests": () => true,
  Failed: hasStatus("failed", "accepted"),
  Weaker: isWeaker,
  Inconclusive: hasStatus("couldNotTell"),
  "Not run": hasStatus("notRun"),
  Outdated: hasStatus("outdated"),
};
const PAGE_SIZE = 25;
const PARAGRAPHS_PER_PAGE = 10;
const TESTS_PER_WEAKNESS = 5;
// A larger map would push the weaknesses far down the page.
const MAX_DRAWN_LINKS = 12;
// A table with more rows than this gets a search.
const MAX_ROWS_WITHOUT_SEARCH = 10;
// A response with more cells is too large to fetch after every event.
const MAX_LIVE_CELLS = 200;

/** Like `useQuery`, for a response with cells, which `cellsOf` returns. A large one is only polled. */
export function useCellsQuery(path, cellsOf) {
  // This response stays on the page while the query starts anew with other options.
  const [firstLarge, setFirstLarge] = useState(null);
  const result = useQuery(path, firstLarge ? { seconds: 15, events: false } : { seconds: 5 });
  useEffect(() => {
    if (!firstLarge && result.data && cellsOf(result.data).length > MAX_LIVE_CELLS) setFirstLarge(result.data);
  }, [result.data]);
  return { ...result, data: result.data ?? firstLarge };
}

export const TaskLink = ({ task, children }) =>
  task ? <a href={encodePath`#/tasks/${task}`}>{children}</a> : children;
// As in the report, a share is rounded down, so that only a flawless run has 100 %. 100 × 0.29 is slightly below 29.
const formatShare = (share) => `${Math.floor(100 * share + 1e-9)}\u00a0%`;

/** Say how far a run has come. Its repetitions and restarts go on after each experiment has had its turn. */
export function describeProgress({ done, total, isRepetition, restartedService }) {
  if (done < total) return `${done} of ${formatCount(total, "experiment")} done`;
  if (restartedService) return `Restarting ${restartedService} after the last experiment`;
  return isRepetition ? "Repeating an experiment to confirm its result" : "Finishing the run";
}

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
          <span class="soft">Not counted:</span>
          <dl>{apart.map(renderFigure)}</dl>
        </div>
      )}
    </div>
  );
}

/**
 * The map, the weaknesses, the changes, the table and the gaps of a run or a standing matrix.
 *
 * `isEditable` says that the user can change the saved suite.
 */
export function Results({ run, isEditable }) {
  const { weaknesses = [], changes, links = [] } = run.summary;
  const cells = run.cells.map((cell, index) => ({ ...cell, ...run.summary.cells[index] }));
  const cellsByName = new Map(cells.map((cell) => [cell.experiment, cell]));
  const editableSuite = isEditable && !belongsToResource(run.suite) ? run.suite : null;
  return (
    <>
      <LinkMap results={links.filter((link) => link.dependency)} />
      {weaknesses.length > 0 && (
        <Weaknesses weaknesses={weaknesses} cells={cellsByName} editableSuite={editableSuite} />
      )}
      {changes.length > 0 && <Changes changes={changes} cells={cellsByName} />}
      {cells.length > 0 && <Cells run={run} cells={cells} />}
      <Coverage run={run} editableSuite={editableSuite} />
    </>
  );
}

/** The map of the links, whose `results` come with the most urgent first. */
const LinkMap = ({ results }) =>
  results.length > 0 && (
    <Card title="Map">
      <ServiceGraph links={results.slice(0, MAX_DRAWN_LINKS).map((result) => ({ ...result, result }))} />
      {results.length > MAX_DRAWN_LINKS && (
        <p class="soft hint">
          These are the {MAX_DRAWN_LINKS} most urgent of {formatNumber(results.length)} links.
        </p>
      )}
    </Card>
  );

function Weaknesses({ weaknesses, cells, editableSuite }) {
  const renderTest = (cell) => (
    <li key={cell.experiment}>
      <TaskLink task={cell.task}>{describePosition(cell.position)}</TaskLink>
      {editableSuite && (
        <CellException suite={editableSuite} position={cell.position} isAccepted={cell.status === "accepted"} />
      )}
    </li>
  );
  const renderWeakness = (weakness) => (
    <li key={weakness.experiments[0]} class={`insight ${weakness.isAccepted ? "calm" : "bad"}`}>
      <h3>
        <TextWithCode text={`${weakness.title}.`} />
      </h3>
      {weakness.isNew && <StateBadge state="failed">new</StateBadge>}{" "}
      {weakness.isAccepted && <StateBadge state="accepted" />}
      <p>
        <TextWithCode text={`${weakness.action} ${weakness.impact}`} />
      </p>
      {weakness.urgentStep && (
        <p>
          <strong>
            <TextWithCode text={weakness.urgentStep} />
          </strong>
        </p>
      )}
      <p>
        <strong>Fix in {weakness.fixPlace}:</strong> <TextWithCode text={weakness.fix} />
      </p>
      <details>
        <summary>{weakness.otherCauses.length ? "Evidence and other causes" : "Evidence"}</summary>
        {[weakness.evidence, ...weakness.otherCauses].map((text) => (
          <p key={text}>
            <TextWithCode text={text} />
          </p>
        ))}
      </details>
      <Paged items={weakness.experiments.map((name) => cells.get(name))} pageSize={TESTS_PER_WEAKNESS}>
        {(shown) => <ul aria-label="The tests that have shown it">{shown.map(renderTest)}</ul>}
      </Paged>
    </li>
  );
  return (
    <Card title="Weaknesses, worst first" class="weaknesses">
      <Paged items={weaknesses} pageSize={PARAGRAPHS_PER_PAGE}>
        {(shown) => <ol>{shown.map(renderWeakness)}</ol>}
      </Paged>
    </Card>
  );
}

function Changes({ changes, cells }) {
  // The `text` of the other changes has its time in UTC, and this page shows local times.
  const renderDetails = ({ kind, text, experiment }) => {
    const { label, earlier } = cells.get(experiment);
    if (kind === "weaker") return <TextWithCode text={text} />;
    return (
      <span class="past-result">
        Now: {label}. On {formatDate(earlier.endedMs)}: <TaskLink task={earlier.task}>{resultLabel(earlier)}</TaskLink>.
      </span>
    );
  };
  return (
    <Card title="What has changed">
      <Table
        label="Changes"
        rows={changes}
        pageSize={PAGE_SIZE}
        rowKey={(change) => change.experiment}
        columns={[
          [
            "Test",
            (change) => (
              <TaskLink task={cells.get(change.experiment).task}>{describePosition(change.position)}</TaskLink>
            ),
          ],
          [
            "Change",
            ({ kind }) => <span class={`state ${CHANGE_TONES[kind] ?? "calm"}`}>{camelCaseToWords(kind)}</span>,
          ],
          ["Details", renderDetails],
        ]}
      />
    </Card>
  );
}

/** The table, with a row for each link and a column for each event. Below it are the reasons for missing results. */
function Cells({ run: { summary, progress }, cells }) {
  const [search, setSearch] = useState("");
  const [filter, setFilter] = useState("All tests");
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
        emptyMessage="No test matches."
        columns={[
          ["Service", ([, [cell]]) => cell.position.service],
          ["Dependency", ([, [cell]]) => cell.position.dependency ?? "one instance"],
          ...events.map(eventColumn),
        ]}
      />
      <MissingResults cells={rows.flatMap(([, rowCells]) => rowCells)} headline={summary.headline} />
    </Card>
  );
}

const toneOf = (cell) => (cell.status === "passed" && isWeaker(cell) ? "doubt" : (CELL_TONES[cell.status] ?? "calm"));

const reasonOf = ({ blockedBy, error, inapplicableStep, explanation }) =>
  blockedBy ? `skipped, because ${blockedBy} was left broken.` : (error ?? inapplicableStep ?? explanation);

/** Why cells have no result. The cells with the same reason share a paragraph, unless the headline has it. */
function MissingResults({ cells, headline = "" }) {
  const explained = cells
    .filter(hasStatus("couldNotTell", "doesNotApply", "notRun"))
    .filter((cell) => reasonOf(cell) && !headline.includes(reasonOf(cell).replace(/\.$/, "")));
  const renderGroup = ([reason, group]) => (
    <p key={reason} class="soft hint">
      <strong>{formatNames(group.map((cell) => `“${describePosition(cell.position)}”`))}:</strong>{" "}
      <ApiMessage text={reason} /> <TextWithCode text={group[0].advice ?? ""} />
    </p>
  );
  return (
    <Paged items={[...Map.groupBy(explained, reasonOf)]} pageSize={PARAGRAPHS_PER_PAGE}>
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
    <Card title="Share of the tests that passed" class="shares">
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
