// The results of an exploration: the weak spots in the wording of its report, and a matrix of its faults.
import { useId, useMemo, useRef, useState } from "preact/hooks";
import { ApiMessage, Card, TextWithCode } from "./components.jsx";
import { capitalize, formatCount, formatNumber } from "./format.js";

/** The states of a matrix cell, as `[symbol, label, tone]`. */
const CELL_STATES = {
  broken: ["✕", "broken", "bad"],
  suspected: ["!", "suspected", "doubt"],
  undecided: ["?", "undecided", "doubt"],
  held: ["✓", "held", "good"],
  open: ["○", "open", "calm"],
  neverTogether: ["–", "never together", "calm"],
  known: ["=", "known", "live"],
  untried: ["", "not tried", "calm"],
};
const NOTE_TONES = { held: "good", neverTogether: "calm", known: "calm", open: "calm", outlook: "calm" };
// Each move is `[rows down, columns to the right]`.
const ARROW_KEY_MOVES = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] };
const JUMP_KEY_MOVES = { PageUp: [-10, 0], PageDown: [10, 0], Home: [0, -Infinity], End: [0, Infinity] };
// With more faults than this, the cells are smaller.
const COMPACT_MATRIX_THRESHOLD = 24;

export function Exploration({ task: { id, exploration, findings, shed }, search }) {
  const notes = [...search.warnings, ...search.others];
  return (
    <div class="side-by-side">
      <Card title="Weak spots" class="findings">
        <p>{capitalize(search.total)}.</p>
        <ol class="spots" aria-live="polite">
          {search.weakSpots.map((spot) => (
            <li key={spot.number} value={spot.number}>
              <strong>{spot.name}</strong> {spot.effect}
              <p class="soft">{spot.evidence}</p>
            </li>
          ))}
        </ol>
        {search.weakSpots.length > 0 && (
          <p class="soft">
            An experiment that shows one again: <code>raftchaos report {id} --experiment 1</code>
          </p>
        )}
        <ul class="notes">
          {notes.map((note) => (
            <li>
              <span class={`state ${NOTE_TONES[note.kind] ?? "doubt"}`}>
                <TextWithCode text={note.subject} />:
              </span>{" "}
              <TextWithCode text={note.text} />.{" "}
              {note.advice && (
                <span class="soft">
                  <ApiMessage text={note.advice} />.
                </span>
              )}
            </li>
          ))}
        </ul>
        {search.risk && <p class="soft">{search.risk}</p>}
      </Card>
      <Card title="Faults, alone and in pairs" class="findings">
        {shed?.includes("cells") ? (
          <p class="soft">No reachable node has kept the result of each fault and pair.</p>
        ) : (
          <Matrix exploration={exploration} findings={findings} withoutCell={search.withoutCell} />
        )}
      </Card>
    </div>
  );
}

/**
 * Return a function that gives the result for two indexes into `candidates`, the larger one first. Equal indexes stand
 * for one fault alone.
 */
function createCellLookup({ candidates, known = [] }, { cells = [], weakSpots = [] }, withoutCell = []) {
  const cellsByFaults = new Map(
    cells.map(([faults, state, requestCount, failedCount]) => [`${faults}`, { state, requestCount, failedCount }]),
  );
  for (const faults of withoutCell) cellsByFaults.set(`${faults}`, { state: "open" });
  for (const faults of known) cellsByFaults.set(`${faults}`, { state: "known" });
  weakSpots.forEach(({ faults }, index) =>
    cellsByFaults.set(`${faults}`, { ...cellsByFaults.get(`${faults}`), state: "broken", weakSpotNumber: index + 1 }),
  );
  const whyUntried = (first, second) => {
    if (first.proxy === second.proxy) return "both are at the same proxy";
    return first.everybody && second.everybody ? "they take turns" : "one of them is enough";
  };
  return (row, column) =>
    cellsByFaults.get(row === column ? `${row}` : `${column},${row}`) ?? {
      state: "untried",
      reason: whyUntried(candidates[row], candidates[column]),
    };
}

/**
 * A triangular grid with a row for each fault: first the fault alone, then paired with each fault above it. The grid is
 * a single tab stop, and the arrow keys move within it.
 */
function Matrix({ exploration, findings, withoutCell }) {
  const names = exploration.candidates.map(({ proxy, name }) => `${proxy} ${name}`);
  const lookUpCell = useMemo(
    () => createCellLookup(exploration, findings, withoutCell),
    [exploration, findings, withoutCell],
  );
  const showPairs = (exploration.atOnce ?? 2) > 1;
  // Column 0 is the fault alone.
  const [[row, column], select] = useState([0, 0]);
  const gridRef = useRef(null);
  const id = useId();
  const describeCell = (row, column) => {
    const { state, weakSpotNumber, requestCount, failedCount, reason } = lookUpCell(row, column ? column - 1 : row);
    const detail =
      reason ?? (requestCount > 0 && `${formatNumber(failedCount)} of ${formatCount(requestCount, "request")} failed`);
    const name = column ? `${names[column - 1]} + ${names[row]}` : `${names[row]} alone`;
    const [, label] = CELL_STATES[state];
    const weakSpotSuffix = weakSpotNumber ? `, weak spot ${weakSpotNumber}` : "";
    const detailSuffix = detail ? `; ${detail}` : "";
    return `${name}: ${label}${weakSpotSuffix}${detailSuffix}`;
  };
  const handleKeyDown = (event) => {
    const [down, right] = ARROW_KEY_MOVES[event.key] ?? JUMP_KEY_MOVES[event.key] ?? [];
    if (down === undefined) return;
    event.preventDefault();
    const nextRow = Math.max(0, Math.min(names.length - 1, row + down));
    const nextCell = [nextRow, Math.max(0, Math.min(showPairs ? nextRow : 0, column + right))];
    select(nextCell);
    gridRef.current.querySelector(`[data-at="${nextCell}"]`).scrollIntoView({ block: "nearest", inline: "nearest" });
  };
  const handleClick = ({ target }) => target.dataset.at && select(target.dataset.at.split(",").map(Number));
  // There can be thousands of cells, so a row is rendered again only if the findings change, or if the selection enters
  // or leaves it.
  const rowCache = useMemo(() => new Map(), [lookUpCell]);
  const renderRow = (name, rowIndex) => (
    <div role="row" key={rowIndex}>
      <span role="rowheader" title={name} class={rowIndex === row ? "chosen" : undefined}>
        {name}
      </span>
      {Array.from({ length: showPairs ? rowIndex + 1 : 1 }, (_, columnIndex) => {
        const { state } = lookUpCell(rowIndex, columnIndex ? columnIndex - 1 : rowIndex);
        const isSelected = rowIndex === row && columnIndex === column;
        return (
          <span
            role="gridcell"
            id={`${id}-${rowIndex}-${columnIndex}`}
            data-at={[rowIndex, columnIndex]}
            class={`${state} ${CELL_STATES[state][2]}`}
            title={describeCell(rowIndex, columnIndex)}
            aria-label={describeCell(rowIndex, columnIndex)}
            aria-selected={isSelected}
          >
            {CELL_STATES[state][0]}
          </span>
        );
      })}
    </div>
  );
  const renderCachedRow = (name, rowIndex) =>
    rowCache.get(rowIndex) ?? rowCache.set(rowIndex, renderRow(name, rowIndex)).get(rowIndex);
  return (
    <>
      <ul class="signs" aria-label="Signs">
        {Object.entries(CELL_STATES).map(([state, [symbol, name, tone]]) => (
          <li key={state}>
            <span class={`${state} ${tone}`} aria-hidden="true">
              {symbol}
            </span>
            {name}
          </li>
        ))}
      </ul>
      <div
        role="grid"
        ref={gridRef}
        class={`matrix ${names.length > COMPACT_MATRIX_THRESHOLD ? "many" : ""}`}
        tabIndex={0}
        aria-label="Faults, alone and in pairs"
        aria-readonly="true"
        aria-activedescendant={`${id}-${row}-${column}`}
        onKeyDown={handleKeyDown}
        onClick={handleClick}
      >
        <div role="row" class="heads">
          <span role="columnheader">
            <span class="hidden">Fault</span>
          </span>
          {["alone", ...(showPairs ? names.slice(0, -1) : [])].map((name, columnIndex) => (
            <span
              role="columnheader"
              key={columnIndex}
              title={name}
              class={columnIndex === column ? "chosen" : undefined}
            >
              {name}
            </span>
          ))}
        </div>
        {names.map((name, rowIndex) => (rowIndex === row ? renderRow : renderCachedRow)(name, rowIndex))}
      </div>
      <p class="chosen">{describeCell(row, column)}</p>
    </>
  );
}
