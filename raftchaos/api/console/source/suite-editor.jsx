// The editor of a new or a saved suite. Its only state is the YAML text, which the form reads and rewrites.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { downloadText, encodePath } from "./api.js";
import { ActionButton, Card, Loading, PageTitle, ProblemAlert } from "./components.jsx";
import { useStoredDraft } from "./draft.js";
import { useQuery } from "./live.js";
import { suiteAddress } from "./route.js";
import { useHasRole } from "./session.js";
import {
  asList,
  asText,
  newSuite,
  problemsAt,
  specOf,
  splitPath,
  toggled,
  valueAt,
  withList,
  withListed,
} from "./suite-document.js";
import { Exceptions } from "./suite-exceptions.jsx";
import { FieldProblems } from "./suite-field.jsx";
import { SeenSystem, listParts } from "./suite-parts.js";
import {
  ConsentBoxes,
  WatchForm,
  describeEffects,
  isRunnable,
  postAndWatch,
  refusalOf,
  usePlan,
} from "./suite-plan.jsx";
import { ServiceBoxes } from "./suite-services.jsx";
import { Timing, describeTiming } from "./suite-timing.jsx";
import { ProblemList, YamlEditor } from "./yaml-editor.jsx";

const DEFAULT_NAME = "chaos";
// With more cells, a refusal is about their number. With fewer but some, it is about the window.
const MAX_CELLS = 2000;

/** The page. `name` is that of the saved suite, or null for a new one. */
export function SuiteEditor({ name, status }) {
  const isOperator = useHasRole("operator");
  const [yaml, setYaml] = useState(null);
  const [loadProblem, setLoadProblem] = useState(null);
  useEffect(() => void import("./editor.js").then(setYaml, setLoadProblem), []);
  const { data: saved, problem } = useQuery(isOperator && name && encodePath`/suites/${name}/document`);
  // A draft has the `text`, and the `digest` of the saved suite from which it began.
  const [draft, setDraft] = useStoredDraft(`raftchaos-suite-draft/${name ?? ""}`);
  // Until the first edit, the page follows the saved suite.
  const unedited = useMemo(
    () => yaml && saved && { text: yaml.toYaml(saved.document), digest: saved.digest },
    [yaml, saved?.digest],
  );
  const shown = draft ?? unedited;
  let content = <Loading problem={loadProblem ?? problem} />;
  if (!isOperator) content = <p class="none">Creating or editing a suite requires the role operator.</p>;
  else if (yaml && shown)
    content = (
      <Workspace
        name={name}
        yaml={yaml}
        draft={shown}
        isEdited={draft !== null}
        isOvertaken={Boolean(saved && saved.digest !== shown.digest)}
        isSuspended={Boolean(status?.suspendedSuites?.includes(name))}
        onChangeText={(change) =>
          setDraft((latest) => ({ ...(latest ?? shown), text: change((latest ?? shown).text) }))
        }
        onDiscard={() => setDraft(() => null)}
      />
    );
  else if (yaml && !name) content = <FirstWatch onFound={(suite) => setDraft(() => ({ text: yaml.toYaml(suite) }))} />;
  return (
    <>
      <PageTitle
        subtitle={
          name
            ? "A saved change holds from the next fault on, even in a run that is under way."
            : "Nothing is saved, and no fault is injected, until you accept what this page shows."
        }
      >
        {name ? `Edit the suite ${name}` : "New suite"}
      </PageTitle>
      {content}
    </>
  );
}

function FirstWatch({ onFound }) {
  const propose = async (seconds) => {
    const { suite } = await postAndWatch("/discovery/suite", { seconds });
    onFound(suite ?? newSuite(DEFAULT_NAME, { services: {} }));
  };
  return (
    <Card title="What is running?">
      <p>The nodes watch which service calls which. Send some requests to your system meanwhile.</p>
      <WatchForm perform={propose} isPrimary>
        Find what can be tested
      </WatchForm>
    </Card>
  );
}

/** Return the problem of a name that the suite cannot be saved under, as a list. */
function nameProblems(document, savedName, takenNames) {
  const name = valueAt(document, ["metadata", "name"]);
  const path = "metadata.name";
  if (savedName && name !== savedName)
    return [{ path, message: `the name must stay \`${savedName}\`; for a copy, paste this text into a new suite` }];
  if (takenNames.includes(name))
    return [{ path, message: `there is already a suite named \`${name}\`; choose another name, or edit that one` }];
  return [];
}

/** The form beside the YAML. `onChangeText` receives a function from the latest text to the new one. */
function Workspace({ name, yaml, draft, isEdited, isOvertaken, isSuspended, onChangeText, onDiscard }) {
  const editorRef = useRef(null);
  const parsed = useMemo(() => yaml.readYaml(draft.text), [draft.text]);
  // While the text is not YAML, the form is disabled and shows the last one that was.
  const lastDocument = useRef({});
  lastDocument.current = parsed.value ?? lastDocument.current;
  const document = lastDocument.current;

  const [system, setSystem] = useState(() => new SeenSystem([]));
  const watch = async (seconds) =>
    setSystem(new SeenSystem((await postAndWatch("/discovery/watch", { seconds })).seen));
  // This only adds aliases and new services. The editor works without it, so a failure needs no message.
  useEffect(() => void watch(0).catch(() => {}), []);
  const planned = usePlan(parsed.value, system);
  const { plan } = planned;
  const spec = specOf(document);
  const partsKey = JSON.stringify([spec.services, spec.never, spec.skip]);
  const services = useMemo(() => listParts(document, planned, system), [partsKey, plan, system]);

  const { data: suiteList } = useQuery(!name && "/suites", { seconds: 30, events: false });
  const problems = useMemo(() => {
    if (!parsed.value) return parsed.problems;
    const takenNames = suiteList?.suites.map((suite) => suite.name) ?? [];
    return [...nameProblems(document, name, takenNames), ...planned.problems].map((problem) => {
      const keys = splitPath(problem.path);
      return { ...problem, keys, line: parsed.lineOf(keys) };
    });
  }, [parsed, planned.problems, suiteList]);

  // The boxes of the services outlive a rendering, so their handlers must not use its props.
  const latestProps = useRef(null);
  latestProps.current = { onChangeText, text: draft.text, parsed };
  const edit = (change) =>
    latestProps.current.onChangeText((text) => {
      const { value } = text === latestProps.current.text ? latestProps.current.parsed : yaml.readYaml(text);
      return value ? yaml.rewriteYaml(text, change(value)) : text;
    });
  const addUntested = async () => {
    const { suite, added } = await postAndWatch("/discovery/suite", { seconds: 0, document: planned.plannedDocument });
    const changedNames = new Set(added.map((part) => part.service));
    const additions = Object.entries(suite.spec.services).filter(([key]) => changedNames.has(system.fullName(key)));
    // The user may have edited the document meanwhile.
    edit((latest) =>
      additions.reduce((result, [key, settings]) => withListed(result, key, asList(settings?.dependencies)), latest),
    );
  };
  const refusal = problems.length ? null : refusalOf(plan);
  const isWindowRefused = refusal && plan.cells.length > 0 && plan.cells.length <= MAX_CELLS;
  const shared = { document, plan, problems, onEdit: edit };
  // Drawing hundreds of boxes again for each key would make typing slow.
  const serviceBoxes = useMemo(
    () => <ServiceBoxes {...shared} services={services} system={system} onWatch={watch} onAddUntested={addUntested} />,
    [services, planned.problems],
  );
  return (
    <>
      {isOvertaken && (
        <p class="notice" role="alert">
          <strong>Somebody has changed this suite since you began to edit it.</strong> Saving would undo their change,
          so it is not possible. Download your version if you need it, discard your edits, and repeat them.
        </p>
      )}
      <div class="columns suite-editor">
        <fieldset class="suite-form" aria-label="The suite as a form" disabled={!parsed.value}>
          <Timing {...shared} hasFixedName={Boolean(name)} windowRefusal={isWindowRefused ? refusal : null} />
          {serviceBoxes}
          <Card title="Side effects that you allow">
            <ConsentBoxes
              allowed={asList(spec.allow)}
              onToggle={(consent) =>
                edit((latest) => withList(latest, ["spec", "allow"], (allowed) => toggled(allowed, consent)))
              }
            />
            <FieldProblems problems={problemsAt(problems, "spec", "allow")} />
          </Card>
          <Exceptions {...shared} services={services} />
        </fieldset>
        <div class="beside sticky">
          <Card title="Summary" class="summary">
            <Summary planned={planned} hasProblems={problems.length > 0} refusal={refusal} isSuspended={isSuspended} />
            <div class="actions">
              <SaveButton
                document={document}
                digest={draft.digest}
                plan={!problems.length && !isOvertaken && isRunnable(planned) ? plan : null}
                isSuspended={isSuspended}
                onSaved={onDiscard}
              />
              <button type="button" onClick={() => downloadText(draft.text, "suite.yaml", "application/yaml")}>
                Download
              </button>
              {isEdited && <DiscardButton isNew={!name} onDiscard={onDiscard} />}
            </div>
          </Card>
          {problems.length > 0 && (
            <ProblemList problems={problems} onGoToLine={(line) => editorRef.current?.goToLine(line)} />
          )}
          <YamlEditor
            text={draft.text}
            label="The suite as YAML"
            onChange={(text) => onChangeText(() => text)}
            problems={problems}
            editorRef={editorRef}
          />
        </div>
      </div>
    </>
  );
}

const SUSPENSION_NOTE = "Its schedule is suspended, and saving does not change that.";

function Summary({ planned: { plan, plannedDocument, failure }, hasProblems, refusal, isSuspended }) {
  let text = "Planning…";
  if (hasProblems || failure) text = "The suite cannot be saved yet.";
  else if (plan?.cells.length) text = `${describeEffects(plan, plannedDocument)} ${describeTiming(plannedDocument)}`;
  else if (plan) text = "Nothing would get faults. Choose at least one service with a dependency.";
  return (
    <>
      <p role="status">{text}</p>
      {isSuspended && <p class="notice">{SUSPENSION_NOTE}</p>}
      <ProblemAlert problem={failure ?? (plan?.cells.length ? refusal : null)} />
    </>
  );
}

/** The button that saves a document. It is inactive without a `plan` for exactly that document. */
function SaveButton({ document, digest, plan, isSuspended, onSaved }) {
  const name = asText(valueAt(document, ["metadata", "name"]));
  const save = async () => {
    await postAndWatch("/suites", { document, replacedDigest: digest });
    location.hash = suiteAddress(name);
    onSaved();
  };
  const confirmation = plan && {
    title: `Save the suite ${name}?`,
    text: `${describeEffects(plan, document)} ${isSuspended ? SUSPENSION_NOTE : describeTiming(document)}`,
    confirmLabel: "Accept and save",
  };
  return (
    <ActionButton class="primary" disabled={!plan} confirmation={confirmation} busyLabel="Saving…" perform={save}>
      Save the suite…
    </ActionButton>
  );
}

function DiscardButton({ isNew, onDiscard }) {
  const confirmation = {
    title: "Discard your edits?",
    text: isNew ? "You begin anew." : "The page then shows the suite as it is saved.",
    confirmLabel: "Discard them",
  };
  return (
    <ActionButton needs={0} confirmation={confirmation} perform={async () => onDiscard()}>
      Discard…
    </ActionButton>
  );
}
