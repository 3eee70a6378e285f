// The YAML editor as a component, and the list of the problems in its text.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiMessage, Card, ProblemAlert, TextWithCode } from "./components.jsx";
import { formatCount } from "./format.js";

/** The editor, which is loaded on demand and always shows `text`. `editorRef` receives the result of `createEditor`. */
export function YamlEditor({ text, label, onChange, problems, editorRef }) {
  const containerRef = useRef(null);
  const latestProps = useRef({});
  latestProps.current = { text, problems, onChange };
  const shownText = useRef(text);
  const [problem, setProblem] = useState(null);
  useEffect(() => {
    let cancelled = false;
    const handleChange = (newText) => {
      if (newText === shownText.current) return;
      shownText.current = newText;
      latestProps.current.onChange(newText);
    };
    import("./editor.js").then(({ createEditor }) => {
      if (cancelled || !containerRef.current) return;
      // The text may have been replaced and validated while the editor was loading.
      const { text, problems } = latestProps.current;
      editorRef.current = createEditor(containerRef.current, { text, label, onChange: handleChange });
      editorRef.current.markProblems(problems);
    }, setProblem);
    return () => {
      cancelled = true;
      editorRef.current?.destroy();
      editorRef.current = null;
    };
  }, []);
  useLayoutEffect(() => {
    if (text === shownText.current) return;
    shownText.current = text;
    editorRef.current?.setText(text);
  }, [text]);
  useEffect(() => editorRef.current?.markProblems(problems), [problems]);
  return problem ? <ProblemAlert problem={problem} /> : <div class="editor card" ref={containerRef} />;
}

export const ProblemList = ({ problems, onGoToLine }) => (
  <Card title={formatCount(problems.length, "problem")} class="problems">
    <ul>
      {problems.map((problem, index) => (
        <li key={index}>
          {problem.line > 0 && (
            <button type="button" class="plain" onClick={() => onGoToLine(problem.line)}>
              Line {problem.line}
            </button>
          )}
          {problem.path && <code>{problem.path}</code>}
          <p>
            <ApiMessage text={problem.message} />
          </p>
          {problem.hint && (
            <p class="soft">
              <TextWithCode text={problem.hint} />
            </p>
          )}
        </li>
      ))}
    </ul>
  </Card>
);
