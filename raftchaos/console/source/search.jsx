// A search for weak spots: what it has found, in the words of its report, and a matrix of its faults.
import { useId, useMemo, useRef, useState } from "preact/hooks";
import { Card, Told } from "./parts.jsx";
import { count, many, sentence } from "./words.js";

/** The sign of each state of a cell, its name, and its tone. */
const STATES = {
  broken: ["✕", "broken", "bad"],
  suspected: ["!", "suspected", "doubt"],
  undecided: ["?", "undecided", "doubt"],
  held: ["✓", "held", "good"],
  open: ["○", "open", "calm"],
  neverTogether: ["–", "never together", "calm"],
  known: ["=", "known", "live"],
  untried: ["", "not tried", "calm"],
};
const NOTES = { held: "good", neverTogether: "calm", known: "calm", open: "calm", outlook: "calm" };
const STEPS = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] };
const FAR = { PageUp: [-10, 0], PageDown: [10, 0], Home: [0, -Infinity], End: [0, Infinity] };
const MANY = 24; // faults: with more, the cells are smaller

export function Search({ task: { id, exploration, findings, shed }, search }) {
  const notes = [...search.warnings, ...search.others];
  return (
    <div class="side-by-side">
      <Card title="Weak spots" class="findings">
        <p>{sentence(search.total)}.</p>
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
              <span class={`state ${NOTES[note.kind] ?? "doubt"}`}>
                <Coded text={note.subject} />:
              </span>{" "}
              <Coded text={note.text} />.{" "}
              {note.advice && (
                <span class="soft">
                  <Told text={note.advice} />.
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

const Coded = ({ text }) => text.split("`").map((part, place) => (place % 2 ? <code>{part}</code> : part));

/** What is known of the faults with these places. */
function knowledge({ candidates, known = [] }, { cells = [], weakSpots = [] }, withoutCell = []) {
  const said = new Map(cells.map(([faults, state, touched, failed]) => [`${faults}`, { state, touched, failed }]));
  for (const faults of withoutCell) said.set(`${faults}`, { state: "open" });
  for (const faults of known) said.set(`${faults}`, { state: "known" });
  weakSpots.forEach(({ faults }, place) =>
    said.set(`${faults}`, { ...said.get(`${faults}`), state: "broken", number: place + 1 }),
  );
  const why = (one, other) => {
    if (one.proxy === other.proxy) return "both are at the same proxy";
    return one.everybody && other.everybody ? "they take turns" : "one of them is enough";
  };
  return (row, column) =>
    said.get(row === column ? `${row}` : `${column},${row}`) ?? {
      state: "untried",
      why: why(candidates[row], candidates[column]),
    };
}

/** A row for each fault: first the fault alone, then with each one above it. One stop of Tab; arrows move within. */
function Matrix({ exploration, findings, withoutCell }) {
  const names = exploration.candidates.map(({ proxy, name }) => `${proxy} ${name}`);
  const of = useMemo(() => knowledge(exploration, findings, withoutCell), [exploration, findings, withoutCell]);
  const pairs = (exploration.atOnce ?? 2) > 1;
  const [[row, column], choose] = useState([0, 0]); // column 0 is the fault alone
  const grid = useRef(null);
  const id = useId();
  const told = (row, column) => {
    const { state, number, touched, failed, why } = of(row, column ? column - 1 : row);
    const seen = why ?? (touched > 0 && `${many(failed)} of ${count(touched, "request")} failed`);
    const name = column ? `${names[column - 1]} + ${names[row]}` : `${names[row]} alone`;
    return `${name}: ${STATES[state][1]}${number ? `, weak spot ${number}` : ""}${seen ? `; ${seen}` : ""}`;
  };
  const move = (event) => {
    const [down, right] = STEPS[event.key] ?? FAR[event.key] ?? [];
    if (down === undefined) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(names.length - 1, row + down));
    const to = [next, Math.max(0, Math.min(pairs ? next : 0, column + right))];
    choose(to);
    grid.current.querySelector(`[data-at="${to}"]`).scrollIntoView({ block: "nearest", inline: "nearest" });
  };
  const point = ({ target }) => target.dataset.at && choose(target.dataset.at.split(",").map(Number));
  // thousands of cells: a row is drawn anew only if the findings change, or the choice enters or leaves it
  const rows = useMemo(() => new Map(), [of]);
  const line = (name, place) => (
    <div role="row" key={place}>
      <span role="rowheader" title={name} class={place === row ? "chosen" : undefined}>
        {name}
      </span>
      {Array.from({ length: pairs ? place + 1 : 1 }, (_, across) => {
        const { state } = of(place, across ? across - 1 : place);
        const chosen = place === row && across === column;
        return (
          <span
            role="gridcell"
            id={`${id}-${place}-${across}`}
            data-at={[place, across]}
            class={`${state} ${STATES[state][2]}`}
            title={told(place, across)}
            aria-label={told(place, across)}
            aria-selected={chosen}
          >
            {STATES[state][0]}
          </span>
        );
      })}
    </div>
  );
  const kept = (name, place) => rows.get(place) ?? rows.set(place, line(name, place)).get(place);
  return (
    <>
      <ul class="signs" aria-label="Signs">
        {Object.entries(STATES).map(([state, [sign, name, tone]]) => (
          <li key={state}>
            <span class={`${state} ${tone}`} aria-hidden="true">
              {sign}
            </span>
            {name}
          </li>
        ))}
      </ul>
      <div
        role="grid"
        ref={grid}
        class={`matrix ${names.length > MANY ? "many" : ""}`}
        tabIndex={0}
        aria-label="Faults, alone and in pairs"
        aria-readonly="true"
        aria-activedescendant={`${id}-${row}-${column}`}
        onKeyDown={move}
        onClick={point}
      >
        <div role="row" class="heads">
          <span role="columnheader">
            <span class="hidden">Fault</span>
          </span>
          {["alone", ...(pairs ? names.slice(0, -1) : [])].map((name, place) => (
            <span role="columnheader" key={place} title={name} class={place === column ? "chosen" : undefined}>
              {name}
            </span>
          ))}
        </div>
        {names.map((name, place) => (place === row ? line : kept)(name, place))}
      </div>
      <p class="chosen">{told(row, column)}</p>
    </>
  );
}
