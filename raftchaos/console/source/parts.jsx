// The small pieces that all pages are made of. Names and reasons come from strangers: they are only ever text.
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { MAJORITY, Reach, changed } from "./live.js";
import { away, dateOf, sentence, spaced, toneOf } from "./words.js";

/** A state as a coloured word, with a sign for eyes that do not see the colour. */
export const State = ({ of, children }) => <span class={`state ${toneOf(of)}`}>{children ?? spaced(of)}</span>;

/** What came of an experiment, or how far it is. Once its service has broken, nothing else matters. */
export const Outcome = ({ task }) =>
  task.brokeIn && !task.verdict ? <State of="failed">service broke</State> : <State of={task.verdict ?? task.status} />;

/** A moment, roughly; its exact time is a tooltip and in the markup. */
export const Moment = ({ ms }) =>
  ms ? (
    <time dateTime={new Date(ms).toISOString()} title={dateOf(ms)}>
      {away(ms)}
    </time>
  ) : (
    "–"
  );

/** A text of the API, in which `commands` stand between such marks. */
export const Told = ({ text }) =>
  sentence(text)
    .split("`")
    .map((part, place) => (place % 2 ? <code key={place}>{part}</code> : part));

/** What went wrong, and what to do next; as a `notice` what is no error. */
export const Trouble = ({ problem, as = "trouble" }) =>
  problem ? (
    <div class={as} role="alert">
      <p>
        <Told text={problem.message} />
      </p>
      {problem.hint && (
        <p class="soft">
          <Told text={problem.hint} />
        </p>
      )}
    </div>
  ) : null;

const isShort = (cell) => typeof cell === "number" || (typeof cell === "string" && cell.length <= 16);

/** Part of a page, with a heading unless that of the page says it all; `aside` is beside it. */
export const Card = ({ title, aside, children, ...more }) => (
  <section {...more} class={`card ${more.class ?? ""}`}>
    {title && (
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
    )}
    {children}
  </section>
);

/** The heading of a page, which gets the focus when the page is opened. */
export const Title = ({ children, about, actions }) => (
  <header class="title">
    <div>
      <h1 tabIndex={-1}>{children}</h1>
      {about && <p class="soft">{about}</p>}
    </div>
    {actions && <div class="actions">{actions}</div>}
  </header>
);

/**
 * A table without the columns that have only dashes. On a narrow screen its rows become lists, without the cells that
 * are a dash. `columns` are `[head, row => cell]`; the first names the row. Without rows there is `none`, a sentence.
 */
export function Table({ label, columns: all, rows, keyOf, none }) {
  const columns = all.filter(([, cell], place) => !place || rows.some((row) => cell(row) !== "–"));
  return rows.length ? (
    <table aria-label={label}>
      <thead>
        <tr>
          {columns.map(([head]) => (
            <th scope="col" key={head}>
              {head}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={keyOf(row)}>
            {columns.map(([head, cell], place) => {
              if (!place)
                return (
                  <th scope="row" key={head}>
                    {cell(row)}
                  </th>
                );
              const found = cell(row);
              return (
                <td
                  key={head}
                  data-head={head}
                  class={found === "–" ? "nothing" : isShort(found) ? "short" : undefined}
                >
                  <div>{found}</div>
                </td>
              );
            })}
          </tr>
        ))}
      </tbody>
    </table>
  ) : (
    <p class="none">{none}</p>
  );
}

const MISSING = ["No peer responds", "It needs a majority of the peers"];

/**
 * A button that does something, and says what went wrong. With `sure`, a question, it asks first; `sure.text` may say
 * what will happen. `needs` is whom it cannot do without, `doing` what it says meanwhile.
 */
export function Action({ does, sure, needs = MAJORITY, doing, disabled, children, class: kind = "", ...more }) {
  const { reach } = useContext(Reach);
  const missing = reach < needs ? MISSING[reach] : undefined;
  const [busy, setBusy] = useState(false);
  const button = useRef(null);
  useLayoutEffect(() => () => document.activeElement === button.current && queueMicrotask(toHeading), []);
  const [problem, setProblem] = useState(null);
  const [asking, setAsking] = useState(false);
  const run = async () => {
    setAsking(false);
    setBusy(true);
    setProblem(null);
    try {
      await does();
      changed();
    } catch (error) {
      setProblem(error);
    }
    setBusy(false);
  };
  const off = Boolean(busy || disabled || missing);
  return (
    <>
      <button
        {...more}
        ref={button}
        type="button"
        class={kind}
        title={missing ?? more.title}
        aria-disabled={off} // a disabled one would lose the focus
        onClick={off ? undefined : sure ? () => setAsking(true) : run}
      >
        {(busy && doing) || children}
      </button>
      {asking && (
        <Dialog
          title={sure.title}
          no={sure.no ?? "Cancel"}
          yes={sure.yes}
          onAnswer={(yes) => (yes ? run() : setAsking(false))}
        >
          {sure.text && <p>{sure.text}</p>}
        </Dialog>
      )}
      {problem && (
        <Dialog title="That did not work" no="Close" onAnswer={() => setProblem(null)}>
          <Trouble problem={problem} />
        </Dialog>
      )}
    </>
  );
}

/** Whoever has used a button that is gone continues at the top of the page. */
const toHeading = () => document.activeElement === document.body && document.querySelector("main h1")?.focus();

/** A question above the page, with one or two buttons. Escape is a no. Afterwards the focus is where it was. */
function Dialog({ title, no, yes, onAnswer, children }) {
  const dialog = useRef(null);
  useLayoutEffect(() => dialog.current.showModal(), []);
  const answer = (word) => () => dialog.current.close(word);
  return (
    <dialog ref={dialog} aria-label={title} onClose={(event) => onAnswer(event.target.returnValue === "yes")}>
      <h2>{title}</h2>
      {children}
      <div class="actions">
        <button type="button" onClick={answer("no")}>
          {no}
        </button>
        {yes && (
          <button type="button" class="primary" onClick={answer("yes")}>
            {yes}
          </button>
        )}
      </div>
    </dialog>
  );
}

/** Until there is data: why not, or a moment of patience. */
export const Waiting = ({ problem }) =>
  problem ? (
    <Trouble problem={problem} />
  ) : (
    <p class="none" role="status">
      Loading…
    </p>
  );
