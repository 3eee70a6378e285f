// The fault catalog, and the page of one fault with a form that adds it to the draft experiment.
import { useEffect, useRef, useState } from "preact/hooks";
import { draftToExtend, saveDraft, useStoredDraft } from "./draft.js";
import { Fields, NumberInput } from "./form.jsx";
import { useQuery } from "./live.js";
import { useSearch } from "./route.js";
import { ApiMessage, Card, Loading, PageTitle, ProblemAlert, TextWithCode } from "./components.jsx";

// These are pairs of `[title, predicate]`. A fault belongs to the first group that it matches.
const GROUPS = [
  ["HTTP through a proxy", (fault) => fault.protocol === "http"],
  ["Connections through a proxy", (fault) => fault.protocol === "tcp"],
  ["Kubernetes", (fault) => fault.needs.includes("kubernetes")],
  ["The network of a node", (fault) => fault.needs.includes("netAdmin")],
  ["Processes, disks, memory and clocks", () => true],
];

/** Return what a search looks at: the name of a fault, also as words, its symptom and its summary. */
const searchableText = ({ type, symptom, summary }) =>
  [type, type.replaceAll("_", " "), symptom === "other" ? "" : symptom, summary].join(" ").toLowerCase();

/** The searchable catalog of all faults. */
export function Faults() {
  const { data, problem } = useQuery("/faults", { seconds: Infinity, events: false });
  const [searchText, setSearchText] = useSearch();
  const words = searchText.toLowerCase().split(/\s+/);
  const matchingFaults =
    data?.faults.filter((fault) => words.every((word) => searchableText(fault).includes(word))) ?? [];
  const groups = Map.groupBy(matchingFaults, (fault) => GROUPS.find(([, matches]) => matches(fault))[0]);
  return (
    <>
      <PageTitle subtitle="What can be broken. A fault that lasts is reverted when its step ends.">Faults</PageTitle>
      <input
        type="search"
        class="search"
        aria-label="Find a fault"
        placeholder="Find a fault: slow, dns, disk …"
        value={searchText}
        onInput={(event) => setSearchText(event.target.value)}
      />
      {!data && <Loading problem={problem} />}
      {data && !matchingFaults.length && (
        <p class="none" role="status">
          No fault matches this search.
        </p>
      )}
      {GROUPS.filter(([name]) => groups.has(name)).map(([name]) => (
        <Card key={name} title={name}>
          <ul class="faults">
            {groups.get(name).map((fault) => (
              <li key={fault.type}>
                <a href={`#/faults/${encodeURIComponent(fault.type)}`}>{fault.type}</a>
                <span class="soft">
                  <ApiMessage text={fault.summary} />
                </span>
                {fault.unsupportedReason && (
                  <span class="state doubt" title={fault.unsupportedReason}>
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

/** The page of one fault, with a form that turns it into a step of an experiment. */
export function Fault({ name }) {
  const { data, problem } = useQuery("/faults", { seconds: Infinity, events: false });
  const fault = data?.faults.find((candidate) => candidate.type === name);
  if (!fault)
    return (
      <>
        <PageTitle>{name}</PageTitle>
        {data ? <p class="none">There is no such fault.</p> : <Loading problem={problem} />}
      </>
    );
  return (
    <>
      <PageTitle subtitle={<ApiMessage text={fault.summary} />}>{fault.type}</PageTitle>
      {fault.unsupportedReason && (
        <p class="notice">
          <strong>Not on {data.node}:</strong> <TextWithCode text={fault.unsupportedReason} />
        </p>
      )}
      <StepForm key={fault.type} fault={fault} />
    </>
  );
}

const NEW_STEP = { seconds: 30, parameters: {}, pageUrl: "" };

function StepForm({ fault }) {
  const { data: cluster } = useQuery("/nodes", { seconds: 60, events: false });
  const [draft, changeDraft] = useStoredDraft(`raftchaos-step-draft/${fault.type}`);
  const { seconds, parameters, pageUrl } = draft ?? NEW_STEP;
  const setField = (name) => (value) => changeDraft((latest) => ({ ...(latest ?? NEW_STEP), [name]: value }));
  // The form stays for a moment after its step is added, and a double click would add another.
  const isAdded = useRef(false);
  const [editorModule, setEditorModule] = useState(null);
  const [problem, setProblem] = useState(null);
  useEffect(() => void import("./editor.js").then(setEditorModule, setProblem), []);
  const step = {
    name: fault.type.replaceAll("_", " "),
    scenario: fault.type,
    durationSeconds: seconds,
  };
  if (Object.keys(parameters).length) step.parameters = parameters;
  const proxies = [...new Set(cluster?.nodes.flatMap((node) => node.proxies))].sort();
  const submit = (event) => {
    event.preventDefault();
    if (isAdded.current) return;
    try {
      const url = pageUrl.trim();
      saveDraft(editorModule.appendStep(draftToExtend({ hasPage: Boolean(url) }), step, url));
      isAdded.current = true;
      changeDraft(() => null);
      location.hash = "#/new";
    } catch (error) {
      setProblem(error);
    }
  };
  let stepYaml = "";
  try {
    stepYaml = editorModule?.stepToYaml(step) ?? "";
  } catch (error) {
    stepYaml = `# ${error.message}`;
  }
  return (
    <form class="columns" onSubmit={submit}>
      <Card title="Parameters">
        <div class="field text">
          <label for="page">URL to check</label>
          <input
            id="page"
            type="url"
            placeholder="http://shop.example/cart"
            value={pageUrl}
            onInput={(event) => setField("pageUrl")(event.target.value)}
            aria-describedby="page-about"
          />
          <span class="about" id="page-about">
            The experiment requests this URL, and fails if it stops working. Leave it empty to keep the probes as they
            are.
          </span>
        </div>
        <div class="field number">
          <label for="seconds">durationSeconds</label>
          <NumberInput
            id="seconds"
            limits={{ minimum: 0.1 }}
            required
            value={seconds}
            onChange={setField("seconds")}
            aria-describedby="seconds-about"
          />
          <span class="about" id="seconds-about">
            How long the fault is active{fault.kind === "oneShot" && " at most"}, in seconds.
          </span>
        </div>
        <Fields
          schema={fault.parameters}
          value={parameters}
          onChange={setField("parameters")}
          suggestions={{ proxy: proxies }}
        />
      </Card>
      <Card title="As a step" class="sticky">
        <pre tabIndex={0} aria-label="The step as YAML">
          {stepYaml}
        </pre>
        <ProblemAlert problem={problem} />
        {editorModule && problem instanceof editorModule.DraftError && (
          <p>
            <a href="#/new">Correct it in the editor</a>, then add the step.
          </p>
        )}
        <button class="primary" disabled={!editorModule}>
          Add to the experiment
        </button>
      </Card>
    </form>
  );
}
