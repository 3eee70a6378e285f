// Small components that all pages share. Names and reasons are untrusted input, so they are only ever rendered as text.
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Connectivity, MAJORITY, invalidateAll } from "./live.js";
import { camelCaseToWords, capitalize, formatDate, formatNumber, formatRelativeTime, toneOf } from "./format.js";

/** A state as a colored word, with a symbol for readers who cannot distinguish the colors. */
export const StateBadge = ({ state, children }) => (
  <span class={`state ${toneOf(state)}`}>{children ?? camelCaseToWords(state)}</span>
);

/** The verdict of a task, or its status until it has one. A broken service takes precedence over the status. */
export const OutcomeBadge = ({ task }) =>
  task.breach && !task.verdict ? (
    <StateBadge state="failed">service broke</StateBadge>
  ) : (
    <StateBadge state={task.verdict ?? task.status} />
  );

/** An approximate time such as "2 min ago". The exact time is in the tooltip and the markup. */
export const RelativeTime = ({ ms }) =>
  ms ? (
    <time dateTime={new Date(ms).toISOString()} title={formatDate(ms)}>
      {formatRelativeTime(ms)}
    </time>
  ) : (
    "–"
  );

/** A text in which the parts between backticks are rendered as code. */
export const TextWithCode = ({ text }) =>
  text.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));

/** A message from the API, capitalized. Text between backticks is rendered as code. */
export const ApiMessage = ({ text }) => <TextWithCode text={capitalize(text)} />;

/** A problem's message and its hint, if there is a problem. Use the variant "notice" for one that is not an error. */
export const ProblemAlert = ({ problem, variant = "trouble" }) =>
  problem ? (
    <div class={variant} role="alert">
      <p>
        <ApiMessage text={problem.message} />
      </p>
      {problem.hint && (
        <p class="soft">
          <ApiMessage text={problem.hint} />
        </p>
      )}
    </div>
  ) : null;

const isShort = (cell) => typeof cell === "number" || (typeof cell === "string" && cell.length <= 16);

/** A section of a page. The title is optional, and `aside` is shown next to it. */
export const Card = ({ title, aside, children, ...attributes }) => (
  <section {...attributes} class={`card ${attributes.class ?? ""}`}>
    {title && (
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
    )}
    {children}
  </section>
);

/** The heading of a page, which receives the focus when the user navigates to the page. */
export const PageTitle = ({ children, subtitle, actions }) => (
  <header class="title">
    <div>
      <h1 tabIndex={-1}>{children}</h1>
      {subtitle && <p class="soft">{subtitle}</p>}
    </div>
    {actions && <div class="actions">{actions}</div>}
  </header>
);

/**
 * A table whose `columns` are pairs of `[heading, row => cell]`. The first column holds the row headers.
 *
 * A column that contains only dashes is omitted. On a narrow screen, each row becomes a list without the cells that are
 * a dash. If there are no rows, `emptyMessage` is shown instead. With `pageSize`, further rows are shown on request.
 */
export const Table = ({ rows, pageSize = Infinity, ...attributes }) => (
  <Paged items={rows} pageSize={pageSize}>
    {(shownRows) => <WholeTable {...attributes} rows={shownRows} />}
  </Paged>
);

/** The first `pageSize` of many `items`, and a button that shows more. The child is a function that draws them. */
export function Paged({ items, pageSize, children: renderItems }) {
  const [limit, setLimit] = useState(pageSize);
  const hiddenCount = items.length - limit;
  return (
    <>
      {renderItems(items.slice(0, limit))}
      {hiddenCount > 0 && (
        <button type="button" class="more" onClick={() => setLimit(limit + pageSize)}>
          {hiddenCount > pageSize
            ? `Show ${pageSize} more of ${formatNumber(hiddenCount)}`
            : `Show ${hiddenCount} more`}
        </button>
      )}
    </>
  );
}

/** An input for the words by which a long list is narrowed down. */
export const SearchInput = ({ label, value, onChange }) => (
  <input
    type="search"
    class="search"
    name="search"
    aria-label={label}
    placeholder={label}
    value={value}
    onInput={(event) => onChange(event.target.value)}
  />
);

/** Return whether each word of a search occurs in one of the names. */
export function matchesSearch(search, names) {
  const text = names.join(" ").toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}

function WholeTable({ label, columns: allColumns, rows, rowKey, emptyMessage }) {
  const columns = allColumns.filter(([, renderCell], index) => !index || rows.some((row) => renderCell(row) !== "–"));
  // A wide table scrolls within its card. A keyboard can only scroll it if something in it takes the focus.
  return rows.length ? (
    <table aria-label={label} tabIndex={0}>
      <thead>
        <tr>
          {columns.map(([heading]) => (
            <th scope="col" key={heading}>
              {heading}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={rowKey(row)}>
            {columns.map(([heading, renderCell], index) => {
              if (!index)
                return (
                  <th scope="row" key={heading}>
                    {renderCell(row)}
                  </th>
                );
              const content = renderCell(row);
              return (
                <td
                  key={heading}
                  data-head={heading}
                  class={content === "–" ? "nothing" : isShort(content) ? "short" : undefined}
                >
                  <div>{content}</div>
                </td>
              );
            })}
          </tr>
        ))}
      </tbody>
    </table>
  ) : (
    <p class="none">{emptyMessage}</p>
  );
}

// The index is the current `reach` of the Connectivity context.
const UNAVAILABLE_REASONS = ["No peer responds", "It needs a majority of the peers"];

/**
 * A button that runs the asynchronous function `perform`, and shows a dialog if that fails.
 *
 * - `confirmation` makes it ask first. Its fields are `title`, `confirmLabel`, and optionally `text` and `cancelLabel`.
 * - `replacement` is a question of the same form. It is asked if the action conflicts with something that exists, and
 *   `perform` is then called again with `{mayReplace: true}`.
 * - `needs` is the connectivity that the action requires: MAJORITY, PEER, or 0 for none.
 * - `busyLabel` replaces the label while the action runs.
 * - `type="submit"` makes it the action of its `ActionForm`.
 */
export function ActionButton({
  perform,
  confirmation,
  replacement,
  needs = MAJORITY,
  busyLabel,
  type = "button",
  disabled,
  children,
  class: className = "",
  ...attributes
}) {
  const { reach } = useContext(Connectivity);
  const unavailableReason = reach < needs ? UNAVAILABLE_REASONS[reach] : undefined;
  const [busy, setBusy] = useState(false);
  const buttonRef = useRef(null);
  useLayoutEffect(
    () => () => document.activeElement === buttonRef.current && queueMicrotask(focusHeadingIfFocusLost),
    [],
  );
  const [problem, setProblem] = useState(null);
  // This is the question that the user has yet to answer.
  const [question, setQuestion] = useState(null);
  // The state `busy` takes effect only with the next rendering, and a second click can come before that.
  const isRunning = useRef(false);
  const run = async (mayReplace) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setQuestion(null);
    setBusy(true);
    setProblem(null);
    try {
      await perform({ mayReplace });
      invalidateAll();
    } catch (error) {
      if (replacement && !mayReplace && error.code === "conflict") setQuestion({ ...replacement, mayReplace: true });
      else setProblem(error);
    }
    isRunning.current = false;
    setBusy(false);
  };
  const isDisabled = Boolean(busy || disabled || unavailableReason);
  const handleClick = (event) => {
    event.preventDefault();
    // `detail` counts the clicks. A quick action would be over before the second one of a double click.
    if (isDisabled || event.detail > 1) return;
    if (type === "submit" && !buttonRef.current.form.reportValidity()) return;
    if (confirmation) setQuestion({ ...confirmation, mayReplace: false });
    else run(false);
  };
  return (
    <>
      <button
        {...attributes}
        ref={buttonRef}
        type={type}
        class={className}
        title={unavailableReason ?? attributes.title}
        // With the attribute `disabled`, the button would lose the focus.
        aria-disabled={isDisabled}
        onClick={handleClick}
      >
        {(busy && busyLabel) || children}
      </button>
      {question && (
        <Dialog
          title={question.title}
          cancelLabel={question.cancelLabel ?? "Cancel"}
          confirmLabel={question.confirmLabel}
          onAnswer={(confirmed) => (confirmed ? run(question.mayReplace) : setQuestion(null))}
        >
          {question.text && <p>{question.text}</p>}
        </Dialog>
      )}
      {problem && (
        <Dialog title="That did not work" cancelLabel="Close" onAnswer={() => setProblem(null)}>
          <ProblemAlert problem={problem} />
        </Dialog>
      )}
    </>
  );
}

/** A form whose action is an `ActionButton` of the type "submit". Enter in any field presses that button. */
export const ActionForm = (attributes) => <form {...attributes} onSubmit={(event) => event.preventDefault()} />;

/** Move the focus to the page's heading if it was lost because the focused button disappeared. */
const focusHeadingIfFocusLost = () =>
  document.activeElement === document.body && document.querySelector("main h1")?.focus();

/**
 * A modal dialog with one or two buttons. `onAnswer` receives whether the user confirmed; Escape cancels. Afterwards,
 * the browser restores the focus.
 */
function Dialog({ title, cancelLabel, confirmLabel, onAnswer, children }) {
  const dialogRef = useRef(null);
  useLayoutEffect(() => dialogRef.current.showModal(), []);
  const closeWith = (returnValue) => () => dialogRef.current.close(returnValue);
  return (
    <dialog ref={dialogRef} aria-label={title} onClose={(event) => onAnswer(event.target.returnValue === "yes")}>
      <h2>{title}</h2>
      {children}
      <div class="actions">
        <button type="button" onClick={closeWith("no")}>
          {cancelLabel}
        </button>
        {confirmLabel && (
          <button type="button" class="primary" onClick={closeWith("yes")}>
            {confirmLabel}
          </button>
        )}
      </div>
    </dialog>
  );
}

/** A placeholder for data that has not arrived: the problem if there is one, and otherwise a loading message. */
export const Loading = ({ problem }) =>
  problem ? (
    <ProblemAlert problem={problem} />
  ) : (
    <p class="none" role="status">
      Loading…
    </p>
  );

/** The media query for the width up to which console.css has its layout for phones. */
export const NARROW_SCREEN = "(max-width: 760px)";
