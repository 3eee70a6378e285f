// The controls with which a user accepts the failure of a cell, or skips the cell, in its saved suite.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { encodePath, request } from "./api.js";
import { ActionButton, ActionForm } from "./components.jsx";
import { useQuery } from "./live.js";
import { selectorOf } from "./matrix.jsx";
import { suiteEditorAddress } from "./route.js";
import { rulesOf, withRule } from "./suite-document.js";
import { postAndWatch } from "./suite-plan.jsx";

// The keys are fields of the suite's spec.
const EXCEPTIONS = {
  accepted: {
    offer: "Accept…",
    question: "Why is this failure acceptable? The test keeps running.",
    action: "Accept the failure",
    result: "The suite accepts this failure.",
  },
  skip: {
    offer: "Skip…",
    question: "Why should this test no longer run? You can leave this empty.",
    action: "Skip the test",
    result: "The suite skips this test.",
  },
};

/** The controls for a cell that has failed. `suite` is the name of the saved suite. */
export function CellException({ suite, position, isAccepted }) {
  const path = encodePath`/suites/${suite}/document`;
  const { data: saved } = useQuery(path, { seconds: 30, events: false });
  // This is the field for which the user is asked for a reason.
  const [field, setField] = useState(null);
  const selector = selectorOf(position);
  const isForCell = (rule) => ["service", "dependency", "event"].every((key) => rule[key] === selector[key]);
  const existing = saved && ["skip", "accepted"].find((name) => rulesOf(saved.document, name).some(isForCell));
  const save = async (reason) => {
    const { document, digest } = await request(path);
    const rule = { ...selector, ...(reason && { reason }) };
    if (!rulesOf(document, field).some(isForCell))
      await postAndWatch("/suites", { document: withRule(document, field, rule), replacedDigest: digest });
    setField(null);
  };
  if (field) return <ReasonForm field={field} onSave={save} onCancel={() => setField(null)} />;
  if (existing)
    return (
      <p role="status">
        {EXCEPTIONS[existing].result} <a href={suiteEditorAddress(suite)}>Change that</a>
      </p>
    );
  return (
    <div class="actions">
      {(isAccepted ? ["skip"] : ["accepted", "skip"]).map((name) => (
        <button key={name} type="button" onClick={() => setField(name)}>
          {EXCEPTIONS[name].offer}
        </button>
      ))}
    </div>
  );
}

function ReasonForm({ field, onSave, onCancel }) {
  const inputRef = useRef(null);
  useLayoutEffect(() => inputRef.current.focus(), []);
  return (
    <ActionForm class="inline">
      <label class="grow">
        {EXCEPTIONS[field].question}
        <input ref={inputRef} name="reason" required={field === "accepted"} pattern=".*\S.*" autocomplete="off" />
      </label>
      <ActionButton
        type="submit"
        class="primary"
        busyLabel="Saving…"
        perform={() => onSave(inputRef.current.value.trim())}
      >
        {EXCEPTIONS[field].action}
      </ActionButton>
      <button type="button" onClick={onCancel}>
        Cancel
      </button>
    </ActionForm>
  );
}
