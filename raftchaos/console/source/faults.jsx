import { useEffect, useState } from "preact/hooks";
import { draft, keep } from "./draft.js";
import { Fields } from "./form.jsx";
import { useAnswer } from "./live.js";
import { Card, Title, Trouble, Waiting } from "./parts.jsx";
import { sentence } from "./words.js";

const GROUPS = [
  ["HTTP through a proxy", (one) => one.protocol === "http"],
  ["Connections through a proxy", (one) => one.protocol === "tcp"],
  ["Kubernetes", (one) => one.needs.includes("kubernetes")],
  ["The network of a node", (one) => one.needs.includes("netAdmin")],
  ["Processes, disks, memory and clocks", () => true],
];

/** The catalogue: what can be broken. */
export function Faults() {
  const { data, problem } = useAnswer("/faults", { seconds: Infinity, events: false });
  const [wanted, setWanted] = useState("");
  const words = wanted.toLowerCase().split(/\s+/);
  const found =
    data?.faults.filter((one) => words.every((word) => `${one.type} ${one.summary}`.toLowerCase().includes(word))) ??
    [];
  const groups = Map.groupBy(found, (one) => GROUPS.find(([, holds]) => holds(one))[0]);
  return (
    <>
      <Title about="What can be broken. Every fault is reverted automatically.">Faults</Title>
      <input
        type="search"
        class="search"
        aria-label="Find a fault"
        placeholder="Find a fault: slow, dns, disk …"
        value={wanted}
        onInput={(event) => setWanted(event.target.value)}
      />
      {!data && <Waiting problem={problem} />}
      {data && !found.length && (
        <p class="none" role="status">
          No fault matches this search.
        </p>
      )}
      {GROUPS.filter(([name]) => groups.has(name)).map(([name]) => (
        <Card key={name} title={name}>
          <ul class="faults">
            {groups.get(name).map((one) => (
              <li key={one.type}>
                <a href={`#/faults/${encodeURIComponent(one.type)}`}>{one.type}</a>
                <span class="soft">{sentence(one.summary)}</span>
                {one.whyNot && (
                  <span class="state doubt" title={one.whyNot}>
                    not on {data.node}
                  </span>
                )}
              </li>
            ))}
          </ul>
        </Card>
      ))}
    </>
  );
}

/** One fault with a form for it, which writes a step of an experiment. */
export function Fault({ name }) {
  const { data, problem } = useAnswer("/faults", { seconds: Infinity, events: false });
  const fault = data?.faults.find((one) => one.type === name);
  if (!fault)
    return (
      <>
        <Title>{name}</Title>
        {data ? <p class="none">There is no such fault.</p> : <Waiting problem={problem} />}
      </>
    );
  return (
    <>
      <Title about={sentence(fault.summary)}>{fault.type}</Title>
      {fault.whyNot && (
        <p class="notice">
          <strong>Not on {data.node}:</strong> {fault.whyNot}
        </p>
      )}
      <StepForm fault={fault} />
    </>
  );
}

function StepForm({ fault }) {
  const { data: nodes } = useAnswer("/nodes", { seconds: 60, events: false });
  const [seconds, setSeconds] = useState(30);
  const [parameters, setParameters] = useState({});
  const [tools, setTools] = useState(null);
  const [problem, setProblem] = useState(null);
  useEffect(() => void import("./editor.js").then(setTools, setProblem), []);
  const step = {
    name: fault.type.replaceAll("_", " "),
    scenario: fault.type,
    durationSeconds: seconds,
  };
  if (Object.keys(parameters).length) step.parameters = parameters;
  const proxies = [...new Set(nodes?.nodes.flatMap((node) => node.proxies))].sort();
  const submit = (event) => {
    event.preventDefault();
    try {
      keep(tools.withStep(draft(), step));
      location.hash = "#/compose";
    } catch (error) {
      setProblem(error);
    }
  };
  let text = "";
  try {
    text = tools?.stepText(step) ?? "";
  } catch (error) {
    text = `# ${error.message}`;
  }
  return (
    <form class="columns" onSubmit={submit}>
      <Card title="Parameters">
        <div class="field number">
          <label for="seconds">durationSeconds</label>
          <input
            id="seconds"
            type="number"
            min="0.1"
            step="any"
            required
            value={seconds}
            onInput={(event) => setSeconds(Number(event.target.value))}
            aria-describedby="seconds-about"
          />
          <span class="about" id="seconds-about">
            How long the fault is active{fault.kind === "oneShot" && " at most"}, in seconds.
          </span>
        </div>
        <Fields schema={fault.parameters} value={parameters} onChange={setParameters} names={{ proxy: proxies }} />
      </Card>
      <Card title="As a step" class="sticky">
        <pre tabIndex={0} aria-label="The step as YAML">
          {text}
        </pre>
        <Trouble problem={problem} />
        <button class="primary" disabled={!tools}>
          Add to the experiment
        </button>
      </Card>
    </form>
  );
}
