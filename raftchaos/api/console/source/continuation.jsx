// The card with which a user continues a suite run that has ended with work left.
import { useState } from "preact/hooks";
import { encodePath, usePostOnce } from "./api.js";
import { ActionButton, Card } from "./components.jsx";
import { suiteRunAddress } from "./route.js";
import { toggled } from "./suite-document.js";

// The cluster discards an unsaved suite with the end of its run, so only the tab that has sent it can send it again.
const storageKey = (name) => `raftchaos-unsaved-suite/${name}`;
export const keepUnsavedSuite = (document) =>
  sessionStorage.setItem(storageKey(document.metadata.name), JSON.stringify(document));

export function Continuation({ run, isSaved, status }) {
  const postOnce = usePostOnce();
  const [repaired, setRepaired] = useState([]);
  const document = isSaved ? null : JSON.parse(sessionStorage.getItem(storageKey(run.suite)));
  if (!isSaved && !document)
    return (
      <p class="notice">
        The cluster has not saved this suite. To continue the run, repeat the command that started it with{" "}
        <code class="short">--resume</code>.
      </p>
    );
  const isHalted = status?.halted;
  const tasks = new Set(run.cells.map((cell) => cell.task));
  const leftBroken = (status?.problems ?? []).filter(
    ({ facts }) => facts.kind === "brokenService" && tasks.has(facts.task),
  );
  const blockers = run.cells.flatMap((cell) => cell.blockedBy ?? []);
  const brokenServices = [...new Set([...blockers, ...leftBroken.map(({ facts }) => facts.name)])];
  const resume = async () => {
    const path = isSaved ? encodePath`/suites/${run.suite}/start` : "/suite-runs";
    const { id } = await postOnce(path, run.suite, { resume: true, repaired, ...(document && { document }) });
    location.hash = suiteRunAddress(id);
  };
  const confirmation = {
    title: `Continue the run of ${run.suite}?`,
    text: "Its results are kept, and the other experiments run. Real requests will fail.",
    confirmLabel: "Continue it",
  };
  return (
    <Card title="This run has work left" class="continuation">
      {brokenServices.map((service) => (
        <label key={service} class="choice">
          <input
            type="checkbox"
            aria-label={`${service} works again`}
            checked={repaired.includes(service)}
            onChange={() => setRepaired(toggled(repaired, service))}
          />
          <span>
            {service} works again.{" "}
            <span class="soft">Otherwise, the experiments that need it are skipped once more.</span>
          </span>
        </label>
      ))}
      <div class="actions">
        <ActionButton class="primary" disabled={isHalted} confirmation={confirmation} perform={resume}>
          Continue the run…
        </ActionButton>
        {isHalted && <span class="soft">An admin has to end the halt first.</span>}
      </div>
    </Card>
  );
}
