// YAML as text and as an object. It is loaded only where somebody writes: it is larger than the rest of the console.
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { lintGutter, setDiagnostics } from "@codemirror/lint";
import { EditorState } from "@codemirror/state";
import { EditorView, highlightActiveLine, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { parse, parseDocument, stringify } from "yaml";

const look = EditorView.theme({
  "&": { height: "100%", color: "var(--ink)", backgroundColor: "var(--card)", fontSize: "13px" },
  "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "-2px" },
  ".cm-scroller": { fontFamily: "ui-monospace, SFMono-Regular, Menlo, Consolas, monospace", lineHeight: "1.55" },
  ".cm-content": { caretColor: "var(--ink)" },
  ".cm-cursor": { borderLeftColor: "var(--ink)" },
  ".cm-gutters": { backgroundColor: "var(--card)", color: "var(--soft)", border: "0" },
  ".cm-activeLine, .cm-activeLineGutter": { backgroundColor: "var(--hover)" },
  "&.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground, .cm-selectionBackground": {
    backgroundColor: "var(--select)",
  },
  ".cm-tooltip": { backgroundColor: "var(--card)", color: "var(--ink)", border: "1px solid var(--line)" },
});
const colours = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: [tags.comment], color: "var(--soft)" },
  { tag: [tags.string, tags.number, tags.bool, tags.null], color: "var(--ink)" },
]);

/** Writing over a selection. Chromium would keep its look by an inline style, and complain that it may not. */
function replace(event, view) {
  if (event.inputType !== "insertText" || !event.data || view.state.selection.main.empty) return false;
  event.preventDefault();
  view.dispatch(view.state.replaceSelection(event.data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

/** An editor in `place`: `set(text)` replaces the text, `mark(problems)` shows them at their lines, `end()` removes it. */
export function edit(place, { text, label, onChange }) {
  // in a shadow root CodeMirror needs no inline style, which the page's policy forbids
  const root = place.shadowRoot ?? place.attachShadow({ mode: "open" });
  const view = new EditorView({
    root,
    parent: root,
    state: EditorState.create({
      doc: text,
      extensions: [
        lineNumbers(),
        lintGutter(),
        history(),
        highlightActiveLine(),
        yaml(),
        syntaxHighlighting(colours),
        look,
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": label }),
        keymap.of([...defaultKeymap, ...historyKeymap]), // Tab leaves the editor: nobody is caught in it
        EditorView.domEventHandlers({ beforeinput: replace }),
        EditorView.updateListener.of((update) => update.docChanged && onChange(update.state.doc.toString())),
      ],
    }),
  });
  return {
    set: (text) => view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } }),
    mark: (problems) => {
      const { doc } = view.state;
      const found = problems.map(({ line, message }) => {
        const { from, to } = doc.line(Math.min(Math.max(line || 1, 1), doc.lines));
        return { from, to, message, severity: "error" };
      });
      view.dispatch(
        setDiagnostics(
          view.state,
          found.sort((one, other) => one.from - other.from),
        ),
      );
    },
    show: (line) => {
      const { from } = view.state.doc.line(Math.min(Math.max(line || 1, 1), view.state.doc.lines));
      view.dispatch({ selection: { anchor: from }, scrollIntoView: true });
      view.focus();
    },
    end: () => view.destroy(),
  };
}

/** Parts of a form that were written as YAML become values. Throws if one is none. */
const read = (value) =>
  value?.yaml !== undefined
    ? parse(value.yaml)
    : value && typeof value === "object" && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).map(([name, one]) => [name, read(one)]))
      : value;

/** A step of an experiment as YAML. */
export const stepText = (step) => stringify([read(step)]);

/** The text of an experiment with one more step; comments and order stay. Throws if the text is no experiment. */
export function withStep(text, step) {
  const document = parseDocument(text);
  if (document.errors.length) throw document.errors[0];
  if (document.hasIn(["spec", "steps"])) document.addIn(["spec", "steps"], document.createNode(read(step)));
  else document.setIn(["spec", "steps"], document.createNode([read(step)]));
  return document.toString({ lineWidth: 110 });
}
