// The YAML editor, and helpers that turn a form's values into YAML. This module is larger than the rest of the console,
// so only the pages that need it load it.
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { lintGutter, setDiagnostics } from "@codemirror/lint";
import { EditorState } from "@codemirror/state";
import { EditorView, highlightActiveLine, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { isMap, isSeq, parse, parseAllDocuments, stringify } from "yaml";

export { readYaml, rewriteYaml, toYaml } from "./yaml-document.js";

const theme = EditorView.theme({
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
const highlightStyle = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: [tags.comment], color: "var(--soft)" },
  { tag: [tags.string, tags.number, tags.bool, tags.null], color: "var(--ink)" },
]);

/**
 * Handle typing over a selection. Left to itself, Chromium preserves the look of the selected text with an inline
 * style, and then reports a violation of the content security policy.
 */
function typeOverSelection(event, view) {
  if (event.inputType !== "insertText" || !event.data || view.state.selection.main.empty) return false;
  event.preventDefault();
  view.dispatch(view.state.replaceSelection(event.data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

/**
 * Create an editor in `container`, and return the functions that control it. `onChange` receives the whole text after
 * each edit. Line numbers start at 1.
 */
export function createEditor(container, { text, label, onChange }) {
  // In a shadow root, CodeMirror needs no inline styles, which the content security policy forbids.
  const root = container.shadowRoot ?? container.attachShadow({ mode: "open" });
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
        syntaxHighlighting(highlightStyle),
        theme,
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": label }),
        // Tab is left unbound, so that the editor is not a keyboard trap.
        keymap.of([...defaultKeymap, ...historyKeymap]),
        EditorView.domEventHandlers({ beforeinput: typeOverSelection }),
        EditorView.updateListener.of((update) => update.docChanged && onChange(update.state.doc.toString())),
      ],
    }),
  });
  return {
    setText: (text) => view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } }),
    markProblems: (problems) => {
      const { doc } = view.state;
      const diagnostics = problems.map(({ line, message }) => {
        const { from, to } = doc.line(Math.min(Math.max(line || 1, 1), doc.lines));
        return { from, to, message, severity: "error" };
      });
      view.dispatch(
        setDiagnostics(
          view.state,
          diagnostics.sort((a, b) => a.from - b.from),
        ),
      );
    },
    goToLine: (line) => {
      const { from } = view.state.doc.line(Math.min(Math.max(line || 1, 1), view.state.doc.lines));
      view.dispatch({ selection: { anchor: from }, scrollIntoView: true });
      view.focus();
    },
    destroy: () => view.destroy(),
  };
}

/** Replace each `{yaml: text}` in the value of the field `name` with the parsed text. Throws if one is not YAML. */
function parseYamlFields(value, name) {
  if (value?.yaml !== undefined) {
    try {
      return parse(value.yaml, { logLevel: "error" });
    } catch {
      throw new Error(`the value of ${name} is not valid YAML: check its quotes and brackets`);
    }
  }
  if (!value || typeof value !== "object" || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([name, member]) => [name, parseYamlFields(member, name)]));
}

/** Return a step of an experiment as YAML. */
export const stepToYaml = (step) => stringify([parseYamlFields(step)]);

/** The text of an experiment has a mistake that keeps a form from adding to it. */
export class DraftError extends Error {}

/** Return the list `spec.KEY` of an experiment. One that is missing or has no value is created. */
function listInSpec(document, key) {
  if (document.get("spec") == null) document.set("spec", document.createNode({}));
  const spec = document.get("spec");
  if (!isMap(spec)) throw new DraftError("the experiment's `spec` is not a mapping");
  const value = spec.get(key);
  // A single probe may be written without a list.
  if (value == null || (key === "steadyState" && isMap(value)))
    spec.set(key, document.createNode(value ? [value] : []));
  const list = spec.get(key);
  if (!isSeq(list)) throw new DraftError(`the experiment's \`${key}\` is not a list`);
  if (!list.items.length) list.flow = false;
  return list;
}

/** Append an item to a list. If its name is taken, it gets a number. */
function appendNamed(document, list, item) {
  const takenNames = new Set(list.items.filter(isMap).map((other) => other.get("name")));
  let name = item.name;
  for (let number = 2; takenNames.has(name); number++) name = `${item.name} ${number}`;
  list.add(document.createNode({ ...item, name }));
}

/**
 * Return a text with a step appended to its first experiment, preserving comments and order. With `pageUrl`, that
 * experiment also gets a probe for the page, unless it has one. Throws DraftError if the text does not allow that.
 */
export function appendStep(text, step, pageUrl) {
  const documents = parseAllDocuments(text);
  const error = documents.flatMap((document) => document.errors)[0];
  if (error) throw new DraftError(`the experiment is not valid YAML near line ${error.linePos[0].line}`);
  const document = documents.find((candidate) => candidate.get("kind") === "ChaosOrchestration");
  if (!document) throw new DraftError("the text has no document of the kind `ChaosOrchestration`");
  if (pageUrl) {
    const probes = listInSpec(document, "steadyState");
    if (!probes.items.some((probe) => isMap(probe) && probe.getIn(["parameters", "url"]) === pageUrl))
      appendNamed(document, probes, { name: "the URL works", type: "http", parameters: { url: pageUrl } });
  }
  appendNamed(document, listInSpec(document, "steps"), parseYamlFields(step));
  try {
    return documents.map((each) => each.toString({ lineWidth: 110 })).join("");
  } catch {
    throw new DraftError("the experiment uses an alias that has no anchor");
  }
}
