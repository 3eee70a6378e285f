// The page for a new experiment: a YAML editor, beside its validation problems and a preview of what it would affect.
import { useEffect, useRef, useState } from "preact/hooks";
import { encodePath, post, usePostOnce } from "./api.js";
import { isEmptyDraft, loadDraft, newDraft, saveDraft } from "./draft.js";
import { PEER, useQuery } from "./live.js";
import { ActionButton, Card, PageTitle, ProblemAlert, StateBadge, TextWithCode } from "./components.jsx";
import { reachableNames, requestFromNodes } from "./peers.js";
import { useHasRole } from "./session.js";
import { formatCount, formatDuration, formatNames, formatNumber, formatParameters } from "./format.js";
import { ProblemList, YamlEditor } from "./yaml-editor.jsx";

const NO_PROBLEMS = [];
// The text is validated after the user has stopped typing for this long.
const DEBOUNCE_MS = 300;
// The result can change without an edit: a halt may end, or a client may connect.
const REVALIDATE_MS = 10_000;

export function NewExperiment() {
  const [text, setText] = useState(loadDraft);
  // This holds the latest result of `validate`.
  const [validation, setValidation] = useState(null);
  const editorRef = useRef(null);
  // The button disappears while no peer responds, so it cannot remember an unanswered submission itself.
  const postOnce = usePostOnce();
  useEffect(() => {
    saveDraft(text);
    let cancelled = false;
    const runValidation = async () => {
      const result = document.hidden ? null : await validate(text);
      if (cancelled) return;
      if (result) setValidation(result);
      timer = setTimeout(runValidation, REVALIDATE_MS);
    };
    let timer = setTimeout(runValidation, DEBOUNCE_MS);
    return () => {
      cancelled = true;
      clearTimeout(timer);
    };
  }, [text]);
  const problems = validation?.problems ?? [];
  return (
    <>
      <PageTitle
        subtitle="It is checked as you type. No fault is injected until you run it."
        actions={<Toolbar onReplaceText={setText} text={text} />}
      >
        New experiment
      </PageTitle>
      <div class="columns new-experiment">
        <YamlEditor
          text={text}
          label="The experiment as YAML"
          onChange={setText}
          problems={isEmptyDraft(text) ? NO_PROBLEMS : problems}
          editorRef={editorRef}
        />
        <div class="beside">
          <p class="hidden" role="status">
            {isEmptyDraft(text) ? "" : screenReaderSummary(validation ?? {})}
          </p>
          {isEmptyDraft(text) ? (
            <GettingStarted onReplaceText={setText} />
          ) : (
            problems.length > 0 && (
              <ProblemList problems={problems} onGoToLine={(line) => editorRef.current.goToLine(line)} />
            )
          )}
          {validation?.problem && <ProblemAlert problem={validation.problem} />}
          {validation?.extraDocumentCount > 0 && (
            <p class="notice">Only the first experiment of this text is run here.</p>
          )}
          {validation?.preview && <Preview preview={validation.preview} spec={validation.body.document.spec} />}
          {validation?.preview && (
            <SubmitButton validation={validation} isUpToDate={validation.text === text} postOnce={postOnce} />
          )}
        </div>
      </div>
    </>
  );
}

/** Summarize a validation in one line. Announcing the whole preview after every edit would be too much. */
const screenReaderSummary = ({ problems, preview }) => {
  if (problems?.length)
    return `${formatCount(problems.length, "problem")}. Line ${problems[0].line}: ${problems[0].message}`;
  return preview ? describeTargets(preview) : "";
};
const describeTargets = ({ targets }) =>
  `It would affect ${targets.length ? formatCount(targets.length, "node") : "nothing"}`;

/**
 * Have the cluster validate a text, and preview it if it is valid.
 *
 * The result always has `text` and the list `problems`. For a valid text, it also has `body` (the request that submits
 * it), `preview` and `extraDocumentCount`. If a request failed, it has that error as `problem`.
 */
async function validate(text) {
  try {
    const { problems, documents } = await post("/documents/check", { text });
    const [body, ...extraDocuments] = documents;
    if (problems.length || !body) {
      const noExperiment = { line: 1, message: "there is no ChaosOrchestration yet" };
      return { text, problems: problems.length ? problems : [noExperiment] };
    }
    return {
      text,
      problems,
      body,
      extraDocumentCount: extraDocuments.length,
      preview: await post("/tasks/preview", body),
    };
  } catch (problem) {
    return { text, problems: [], problem };
  }
}

const FETCH_ONCE = { seconds: Infinity, events: false };

/** Suggestions for an empty draft: common faults, and the templates that come with raftchaos. */
function GettingStarted({ onReplaceText }) {
  const { data: templateList } = useQuery("/templates", FETCH_ONCE);
  const templates = templateList?.templates ?? [];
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
          ].map(([type, description]) => (
            <li key={type}>
              <a href={`#/faults/${type}`}>{type}</a> <span class="soft">{description}</span>
            </li>
          ))}
        </ul>
      </Card>
      {templates.length > 0 && (
        <Card title="Or start from a question">
          <ul class="faults one">
            {templates.map(({ name, question, text }) => (
              <li key={name}>
                <ActionButton class="plain" needs={PEER} perform={async () => onReplaceText(text)}>
                  {name}
                </ActionButton>
                <span class="soft">
                  <TextWithCode text={question} />
                </span>
              </li>
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}

function Toolbar({ onReplaceText, text }) {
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
        <ActionButton needs={0} perform={copy}>
          {copied ? "Copied" : "Copy"}
        </ActionButton>
      )}
      {!isEmptyDraft(text) && (
        <ActionButton
          needs={0}
          confirmation={{ title: "Begin anew?", text: "The text is replaced.", confirmLabel: "Begin anew" }}
          perform={async () => onReplaceText(newDraft())}
        >
          New
        </ActionButton>
      )}
    </>
  );
}

/** What the experiment would affect, step by step, and whether the cluster would accept it. */
function Preview({ preview, spec }) {
  const { data: catalog } = useQuery("/faults", FETCH_ONCE);
  const parameterSchemas = (type) => catalog?.faults.find((fault) => fault.type === type)?.parameters.properties;
  const isOperator = useHasRole("operator");
  let elapsedSeconds = 0;
  const steps = [];
  for (const step of preview.steps) {
    const from = elapsedSeconds + step.delayBeforeSeconds;
    elapsedSeconds = from + step.durationSeconds;
    if (step.stage && step.stage.bisectionName === steps.at(-1)?.stage?.bisectionName)
      // All stages of a bisection share one row.
      steps.at(-1).lastStep = step;
    else steps.push({ ...step, from });
  }
  const totalSeconds = Math.max(elapsedSeconds, 1);
  return (
    <Card
      title={describeTargets(preview)}
      aside={
        <StateBadge state={!preview.accepted ? "bad" : isOperator ? "ok" : "paused"}>
          {!preview.accepted ? "refused" : isOperator ? "accepted" : "needs the role operator"}
        </StateBadge>
      }
    >
      {preview.refusals.map((refusal) => (
        <ProblemAlert key={refusal.code} problem={{ message: refusal.error, hint: refusal.hint }} />
      ))}
      <p>{formatNames(preview.targets, 12)}</p>
      <ol class="plan">
        {steps.map((step, index) => (
          <li key={index}>
            <div class="head">
              <strong>{step.lastStep ? step.stage.bisectionName : step.name}</strong>
              <span class="soft">
                {step.lastStep
                  ? `a bisection: ${formatDuration(step.durationSeconds)} for each strength, ${formatDuration(preview.deadlineSeconds)} at most`
                  : `${formatDuration(step.durationSeconds)}, ${step.from ? `after ${formatDuration(step.from)}` : "at once"}`}
              </span>
            </div>
            <div class="when">
              <span
                style={{
                  left: `${(100 * step.from) / totalSeconds}%`,
                  width: `${step.lastStep ? 100 : Math.max((100 * step.durationSeconds) / totalSeconds, 1)}%`,
                }}
              />
            </div>
            {step.faults.map((fault, faultIndex) => (
              <p key={faultIndex}>
                <code>{fault.type}</code>{" "}
                <span class="soft">
                  {formatParameters({ ...fault.parameters, ...bisectionRange(step) }, parameterSchemas(fault.type))}
                </span>
              </p>
            ))}
            <Targets step={step} />
          </li>
        ))}
      </ol>
      <ClientTraffic steps={preview.steps} sendsRequests={sendsRequests(spec)} />
      {preview.load?.map((load) => (
        <p key={load.name}>
          <strong>{load.name}</strong> sends {formatNumber(load.requestsPerSecond)} requests per second to{" "}
          <code>{load.target}</code> from {formatNames(load.nodes)}.
        </p>
      ))}
      {preview.disabledSafeguards.length > 0 && (
        <p>
          <StateBadge state="paused">without safeguards</StateBadge> {preview.disabledSafeguards.join(", ")}
        </p>
      )}
    </Card>
  );
}

/** Return the parameter that a bisection varies, with its range. Other steps yield undefined. */
const bisectionRange = ({ stage, lastStep }) =>
  lastStep && { [stage.parameter]: `${formatNumber(stage.value)} to ${formatNumber(lastStep.stage.value)}` };

// A command may send requests too.
const REQUESTING_PROBE_TYPES = ["http", "tcp", "command"];

/** Return whether an experiment causes traffic of its own while its faults are active. */
const sendsRequests = ({ load, steadyState }) =>
  load?.length > 0 ||
  [steadyState ?? []]
    .flat()
    .some((probe) => REQUESTING_PROBE_TYPES.includes(probe.type) && (probe.during?.includes("chaos") ?? true));

/** Return whether a fault acts on a proxy that already runs, and not on one that its task starts. */
const usesRunningProxy = ({ parameters }) =>
  // Every proxy fault has the parameter `probability`.
  "probability" in parameters && !parameters.dependency && !parameters.externalHost;

/** The current request rate through the proxies. Without traffic, a proxy fault has no effect and proves nothing. */
function ClientTraffic({ steps, sendsRequests }) {
  const [rate, setRate] = useState(null);
  const usesProxies = steps.some((step) => !step.pods?.length && step.faults.some(usesRunningProxy));
  const { data: cluster } = useQuery(usesProxies && "/nodes");
  const names = reachableNames(cluster?.nodes.filter((node) => node.proxies.length));
  useEffect(() => {
    if (!usesProxies) return;
    // The last three seconds may not be recorded completely yet.
    const end = Math.floor(Date.now() / 1000) - 3;
    const seriesPath = `/analytics/series/requests?stepSeconds=1&start=${end - 10}&end=${end}`;
    const sum = (values) => values.reduce((total, value) => total + value, 0);
    const controller = new AbortController();
    const rates = [];
    const record = (name, response) =>
      response && rates.push(sum(response.series.values) / response.series.values.length);
    requestFromNodes(names, seriesPath, controller.signal, record).then(() => {
      if (!controller.signal.aborted) setRate(rates.length ? sum(rates) : null);
    });
    return () => controller.abort();
  }, [usesProxies, steps, names.join()]);
  if (!usesProxies || rate === null) return null;
  if (rate) return <p>Clients send {formatCount(Math.ceil(rate), "request")} a second through the proxies now.</p>;
  return (
    !sendsRequests && (
      <p class="notice">
        No client uses the proxies now, so the faults would have no effect: send requests meanwhile, or give the
        experiment a <code>load</code>.
      </p>
    )
  );
}

/** The nodes and pods that a step would affect, and its targets on each node. */
function Targets({ step: { actions: effectsByNode = {}, pods = [], ...step } }) {
  const nodes = [...new Set(step.runs.map((run) => (run.node === "*" ? "whichever node asks first" : run.node)))];
  const proxies = [...new Set(step.faults.flatMap((fault) => fault.parameters.proxy ?? []))];
  return (
    <ul class="targets">
      {nodes.map((node) => (
        <li key={node}>
          <strong>{node}</strong>{" "}
          {[...proxies.map((name) => `proxy ${name}`), effectsByNode[node]].filter(Boolean).join("; ")}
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

/** The button that runs the experiment, or saves it if it has a schedule. */
function SubmitButton({ validation, isUpToDate, postOnce }) {
  const isOperator = useHasRole("operator");
  const { body, preview } = validation;
  const isScheduled = body.document.spec.schedule != null;
  const run = async () => {
    const { id } = await postOnce("/tasks", preview.name, body);
    location.hash = encodePath`#/tasks/${id}`;
  };
  const save = async ({ mayReplace }) => {
    await post("/schedules", { ...body, mayReplace });
    location.hash = "#/schedules";
  };
  const replacement = {
    title: `Replace the schedule ${preview.name}?`,
    text: "A different schedule has this name. It would be lost, and this one would take its place even if it is suspended. To keep both, change the name.",
    confirmLabel: "Replace it",
  };
  return (
    <ActionButton
      class="primary large"
      disabled={!isOperator || !isUpToDate || !preview.accepted}
      perform={isScheduled ? save : run}
      replacement={isScheduled ? replacement : undefined}
    >
      {isScheduled
        ? "Keep it as a schedule"
        : preview.targets.length
          ? `Run it on ${formatCount(preview.targets.length, "node")}`
          : "Run it"}
    </ActionButton>
  );
}
