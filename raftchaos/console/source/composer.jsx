import { useEffect, useRef, useState } from "preact/hooks";
import { newId, path, tell } from "./api.js";
import { EMPTY, draft, keep } from "./draft.js";
import { PEER, useAnswer } from "./live.js";
import { Action, Card, State, Title, Trouble } from "./parts.jsx";
import { askEach, reachableNames } from "./peers.js";
import { useMay } from "./session.js";
import { count, few, many, settings, span, sentence } from "./words.js";

const NONE = [];
const PAUSE = 300; // ms without a key before the text is checked
const AGAIN = 10_000; // ms until it is checked again: a halt may be over, or a client have come

/** Write an experiment; what it would touch is beside it. */
export function Composer() {
  const [text, setText] = useState(draft);
  const [checked, setChecked] = useState(null); // {text, problems, body, preview, more, problem}
  const editor = useRef(null);
  const task = useRef(""); // the id that this text was submitted with, if no answer came
  useEffect(() => {
    keep(text);
    task.current = "";
    let over = false;
    const look = async () => {
      const found = document.hidden ? null : await check(text);
      if (over) return;
      if (found) setChecked(found);
      timer = setTimeout(look, AGAIN);
    };
    let timer = setTimeout(look, PAUSE);
    return () => {
      over = true;
      clearTimeout(timer);
    };
  }, [text]);
  const problems = checked?.problems ?? [];
  const write = (text) => (editor.current ? editor.current.set(text) : setText(text)); // it may still be loading
  return (
    <>
      <Title
        about="It is checked as you type. No fault is injected until you run it."
        actions={<Tools onText={write} text={text} />}
      >
        Compose an experiment
      </Title>
      <div class="columns composer">
        <Editor text={text} onChange={setText} problems={text === EMPTY ? NONE : problems} editor={editor} />
        <div class="beside">
          <p class="hidden" role="status">
            {text === EMPTY ? "" : summary(checked ?? {})}
          </p>
          {text === EMPTY ? (
            <Begin onText={write} />
          ) : (
            problems.length > 0 && <Problems problems={problems} onShow={(line) => editor.current.show(line)} />
          )}
          {checked?.problem && <Trouble problem={checked.problem} />}
          {checked?.more > 0 && <p class="notice">Only the first experiment of this text is run here.</p>}
          {checked?.preview && <Preview preview={checked.preview} />}
          {checked?.preview && <Submit checked={checked} fresh={checked.text === text} task={task} />}
        </div>
      </div>
    </>
  );
}

/** For screen readers: what is beside the editor would be too much after every word. */
const summary = ({ problems, preview }) => {
  if (problems?.length) return `${count(problems.length, "problem")}. Line ${problems[0].line}: ${problems[0].message}`;
  return preview ? touching(preview) : "";
};
const touching = ({ targets }) => `It would affect ${targets.length ? count(targets.length, "node") : "nothing"}`;

/** What the cluster says of a text: its problems, or what it would do now. */
async function check(text) {
  try {
    const { problems, documents } = await tell("/documents/check", { text });
    const [body, ...more] = documents;
    if (problems.length || !body) {
      const none = { line: 1, message: "there is no ChaosOrchestration yet" };
      return { text, problems: problems.length ? problems : [none] };
    }
    return { text, problems, body, more: more.length, preview: await tell("/tasks/preview", body) };
  } catch (problem) {
    return { text, problems: [], problem };
  }
}

const ONCE = { seconds: Infinity, events: false };

/** For somebody who has not written anything yet: faults, and the experiments that come with raftchaos. */
function Begin({ onText }) {
  const { data: shipped } = useAnswer("/templates", ONCE);
  const templates = shipped?.templates ?? [];
  return (
    <>
      <Card title="What should break?" aside={<a href="#/faults">All faults</a>}>
        <ul class="faults one">
          {[
            ["latency", "A service responds slowly"],
            ["http_error", "A service returns errors"],
            ["connection_refused", "A service is down"],
            ["partition", "A host is unreachable"],
            ["process_kill", "A process dies"],
          ].map(([type, told]) => (
            <li key={type}>
              <a href={`#/faults/${type}`}>{type}</a> <span class="soft">{told}</span>
            </li>
          ))}
        </ul>
      </Card>
      {templates.length > 0 && (
        <Card title="Or start from a question">
          <ul class="faults one">
            {templates.map(({ name, question, text }) => (
              <li key={name}>
                <Action class="plain" needs={PEER} does={async () => onText(text)}>
                  {name}
                </Action>
                <span class="soft">{question}</span>
              </li>
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}

function Tools({ onText, text }) {
  const [copied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 2000);
  };
  return (
    <>
      <a class="button" href="#/faults">
        Add a fault
      </a>
      {navigator.clipboard && (
        <Action needs={0} does={copy}>
          {copied ? "Copied" : "Copy"}
        </Action>
      )}
      {text !== EMPTY && (
        <Action
          needs={0}
          sure={{ title: "Begin anew?", text: "The text is replaced.", yes: "Begin anew" }}
          does={async () => onText(EMPTY)}
        >
          New
        </Action>
      )}
    </>
  );
}

function Editor({ text, onChange, problems, editor }) {
  const place = useRef(null);
  const newest = useRef({});
  newest.current = { text, problems };
  const [problem, setProblem] = useState(null);
  useEffect(() => {
    let over = false;
    import("./editor.js").then(({ edit }) => {
      if (over || !place.current) return;
      const { text, problems } = newest.current; // it may have been chosen and checked before the editor was there
      editor.current = edit(place.current, { text, label: "The experiment as YAML", onChange });
      editor.current.mark(problems);
    }, setProblem);
    return () => {
      over = true;
      editor.current?.end();
      editor.current = null;
    };
  }, []);
  useEffect(() => editor.current?.mark(problems), [problems]);
  return problem ? <Trouble problem={problem} /> : <div class="editor card" ref={place} />;
}

const Problems = ({ problems, onShow }) => (
  <Card title={count(problems.length, "problem")} class="problems">
    <ul>
      {problems.map((one, place) => (
        <li key={place}>
          {one.line > 0 && (
            <button type="button" class="plain" onClick={() => onShow(one.line)}>
              Line {one.line}
            </button>
          )}
          {one.path && <code>{one.path}</code>}
          <p>{sentence(one.message)}</p>
          {one.hint && <p class="soft">{one.hint}</p>}
        </li>
      ))}
    </ul>
  </Card>
);

/** Exactly what would be touched, step by step. */
function Preview({ preview }) {
  const { data: known } = useAnswer("/faults", ONCE);
  const usual = (type) => known?.faults.find((one) => one.type === type)?.parameters.properties;
  const may = useMay("operator");
  let begin = 0;
  const steps = [];
  for (const step of preview.steps) {
    const from = begin + step.delayBeforeSeconds;
    begin = from + step.durationSeconds;
    if (step.stage && step.stage.searchName === steps.at(-1)?.stage?.searchName)
      steps.at(-1).last = step; // one search, one row
    else steps.push({ ...step, from });
  }
  const whole = Math.max(begin, 1);
  return (
    <Card
      title={touching(preview)}
      aside={
        <State of={!preview.accepted ? "bad" : may ? "ok" : "paused"}>
          {!preview.accepted ? "refused" : may ? "accepted" : "needs the role operator"}
        </State>
      }
    >
      {preview.refusals.map((one) => (
        <Trouble key={one.code} problem={{ message: one.error, hint: one.hint }} />
      ))}
      <p>{few(preview.targets, 12)}</p>
      <ol class="plan">
        {steps.map((step, place) => (
          <li key={place}>
            <div class="head">
              <strong>{step.last ? step.stage.searchName : step.name}</strong>
              <span class="soft">
                {step.last
                  ? `a search: ${span(step.durationSeconds)} for each strength, ${span(preview.deadlineSeconds)} at most`
                  : `${span(step.durationSeconds)}, ${step.from ? `after ${span(step.from)}` : "at once"}`}
              </span>
            </div>
            <div class="when">
              <span
                style={{
                  left: `${(100 * step.from) / whole}%`,
                  width: `${step.last ? 100 : Math.max((100 * step.durationSeconds) / whole, 1)}%`,
                }}
              />
            </div>
            {step.faults.map((fault, number) => (
              <p key={number}>
                <code>{fault.type}</code>{" "}
                <span class="soft">{settings({ ...fault.parameters, ...searched(step) }, usual(fault.type))}</span>
              </p>
            ))}
            <Targets step={step} />
          </li>
        ))}
      </ol>
      <Clients steps={preview.steps} load={preview.load} />
      {preview.load?.map((load) => (
        <p key={load.name}>
          <strong>{load.name}</strong> sends {many(load.requestsPerSecond)} requests per second to{" "}
          <code>{load.target}</code> from {few(load.nodes)}.
        </p>
      ))}
      {preview.disarmed.length > 0 && (
        <p>
          <State of="paused">without safety nets</State> {preview.disarmed.join(", ")}
        </p>
      )}
    </Card>
  );
}

/** The parameter that a search changes, with its range. */
const searched = ({ stage, last }) =>
  last && { [stage.parameter]: `${many(stage.value)} to ${many(last.stage.value)}` };

/** How much the clients send that faults of proxies would hit: without any clients, they prove nothing. */
function Clients({ steps, load = [] }) {
  const [rate, setRate] = useState(null);
  const proxied = steps.some((step) => step.faults.some((fault) => "probability" in fault.parameters)); // as all of them
  const { data: cluster } = useAnswer(proxied && "/nodes");
  const names = reachableNames(cluster?.nodes.filter((node) => node.proxies.length));
  useEffect(() => {
    if (!proxied) return;
    const end = Math.floor(Date.now() / 1000) - 3; // until then everything is recorded
    const question = `/analytics/series/requests?stepSeconds=1&start=${end - 10}&end=${end}`;
    const sum = (values) => values.reduce((total, value) => total + value, 0);
    const stop = new AbortController();
    const rates = [];
    const record = (name, answer) => answer && rates.push(sum(answer.series.values) / answer.series.values.length);
    askEach(names, question, stop.signal, record).then(() => {
      if (!stop.signal.aborted) setRate(rates.length ? sum(rates) : null);
    });
    return () => stop.abort();
  }, [proxied, steps, names.join()]);
  if (!proxied || rate === null) return null;
  if (rate) return <p>Clients send {count(Math.ceil(rate), "request")} a second through the proxies now.</p>;
  return (
    !load.length && (
      <p class="notice">
        No client uses the proxies now, so the faults would have no effect: send requests meanwhile, or give the
        experiment a <code>load</code>.
      </p>
    )
  );
}

/** On which nodes, and to what there. */
function Targets({ step: { deeds = {}, pods = [], ...step } }) {
  const nodes = [...new Set(step.runs.map((run) => (run.node === "*" ? "whichever node asks first" : run.node)))];
  const proxies = [...new Set(step.faults.flatMap((fault) => fault.parameters.proxy ?? []))];
  return (
    <ul class="targets">
      {nodes.map((node) => (
        <li key={node}>
          <strong>{node}</strong> {[...proxies.map((name) => `proxy ${name}`), deeds[node]].filter(Boolean).join("; ")}
        </li>
      ))}
      {pods.map((pod) => (
        <li key={pod}>
          pod <strong>{pod}</strong>
        </li>
      ))}
      {step.when && <li class="soft">only if {step.when}</li>}
    </ul>
  );
}

function Submit({ checked, fresh, task }) {
  const may = useMay("operator");
  const { body, preview } = checked;
  const timed = body.document.spec.schedule != null;
  const run = async () => {
    if (timed) {
      await tell("/schedules", body);
      location.hash = "#/schedules";
      return;
    }
    task.current ||= newId(preview.name.slice(0, 60));
    try {
      const { id } = await tell("/tasks", { ...body, id: task.current });
      location.hash = path`#/tasks/${id}`;
    } catch (problem) {
      if (problem.definite) task.current = ""; // it would be refused again
      throw problem;
    }
  };
  return (
    <Action class="primary large" disabled={!may || !fresh || !(preview.accepted || timed)} does={run}>
      {timed
        ? "Keep it as a schedule"
        : preview.targets.length
          ? `Run it on ${count(preview.targets.length, "node")}`
          : "Run it"}
    </Action>
  );
}
