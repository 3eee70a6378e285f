// The page that runs the experiments of a single call once, as a suite that is not saved.
import { useState } from "preact/hooks";
import { usePostOnce } from "./api.js";
import { ActionButton, Card, Loading, PageTitle, ProblemAlert } from "./components.jsx";
import { keepUnsavedSuite } from "./continuation.jsx";
import { ONE_INSTANCE, describePart } from "./matrix.jsx";
import { suiteRunAddress } from "./route.js";
import { useHasRole } from "./session.js";
import { asList, newSuite, toggled, valueAt } from "./suite-document.js";
import {
  ConsentBoxes,
  LeftOut,
  WatchForm,
  describeEffects,
  isRunnable,
  postAndWatch,
  refusalOf,
  usePlan,
} from "./suite-plan.jsx";
import { listEvents } from "./suite-services.jsx";

const MAX_NAME_LENGTH = 60;

/** Return the suite for one call, or null if the proposal for the whole system does not test that call. */
function suiteForCall({ service, dependency }, proposal, consents) {
  const proposed = valueAt(proposal.suite, ["spec", "services"]) ?? {};
  const dependencies = asList(valueAt(proposed, [service, "dependencies"]));
  if (!dependencies.includes(dependency)) return null;
  // Runs of one name share a trend, so each call has its own.
  const words = `test ${service} ${dependency}`.slice(0, MAX_NAME_LENGTH).toLowerCase();
  return newSuite(words.match(/[a-z0-9]+/g).join("-"), {
    ...(consents.length > 0 && { allow: consents }),
    services: { [service]: { dependencies: [dependency] } },
    // The run would otherwise report the rest of the system as untested.
    skip: [
      ...Object.keys(proposed).flatMap((other) => (other === service ? [] : { service: other })),
      ...dependencies.flatMap((other) => (other === dependency ? [] : { service, dependency: other })),
      { event: ONE_INSTANCE },
    ],
  });
}

/** The page. `call` is `{service, dependency}`. */
export function CallTest({ call }) {
  const isOperator = useHasRole("operator");
  const postOnce = usePostOnce();
  const [consents, setConsents] = useState([]);
  const [proposal, setProposal] = useState(null);
  const document = proposal && suiteForCall(call, proposal, consents);
  const planned = usePlan(document, proposal);
  const { plan, plannedDocument, problems, failure } = planned;
  const title = `Test ${describePart(call)}`;
  if (!isOperator)
    return (
      <>
        <PageTitle>{title}</PageTitle>
        <p class="none">Creating experiments requires the role operator.</p>
      </>
    );
  const watch = async (seconds) => setProposal(await postAndWatch("/discovery/suite", { seconds }));
  const run = async () => {
    const { id } = await postOnce("/suite-runs", document.metadata.name, { document });
    keepUnsavedSuite(document);
    location.hash = suiteRunAddress(id);
  };
  const isInScope = ({ service, dependency }) =>
    service === call.service && (dependency === undefined || dependency === call.dependency);
  const problem = failure ?? problems[0] ?? refusalOf(plan);
  return (
    <>
      <PageTitle subtitle="No fault is injected until you accept what this page shows.">{title}</PageTitle>
      <Card title="1. Which side effects do you allow?">
        <ConsentBoxes allowed={consents} onToggle={(consent) => setConsents(toggled(consents, consent))} />
        <WatchForm perform={watch} isPrimary={!document}>
          Find what can be tested
        </WatchForm>
      </Card>
      {proposal && !document && (
        <Card title="2. What would get faults">
          <p class="none">
            Nothing can be tested. If no reason below explains that, send requests to your service, and watch for
            longer.
          </p>
          <LeftOut plan={proposal} isInScope={isInScope} isOpen />
        </Card>
      )}
      {document && !plan && <Loading problem={problem} />}
      {document && plan && (
        <Card title="2. What would get faults">
          <p>
            <strong>{describePart(call)}:</strong> {listEvents(plan.cells)}
          </p>
          <p role="status">{describeEffects(plan, plannedDocument)}</p>
          <LeftOut plan={plan} isInScope={isInScope} />
          <ProblemAlert problem={problem} />
          <div class="inline">
            <ActionButton class="primary" disabled={!isRunnable(planned)} perform={run}>
              Accept and run
            </ActionButton>
          </div>
        </Card>
      )}
    </>
  );
}
