// Stores what the user is writing, above all an experiment. A draft survives a reload and lasts until the tab is closed.
import { useRef, useState } from "preact/hooks";
import { newId } from "./api.js";

const STORAGE_KEY = "raftchaos-draft";

const TRAFFIC_PROBE = `
    - name: few requests fail
      type: traffic
      expect: {maxErrorRate: 0.05}`;

const draftNamed = (name, probes = TRAFFIC_PROBE) => `apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: ${name}}
spec:
  description: What do we want to know?
  targetNodes: {percent: 100}
  steadyState: # what must stay true of the service; if it breaks, all faults are reverted at once${probes}
  steps: []
`;

/** Return an experiment that has no steps yet. Its name is new, since a schedule is known by its name. */
export const newDraft = () => draftNamed(newId("draft"));
export const isEmptyDraft = (text) => text === draftNamed(text.match(/draft-[0-9a-f]+/)?.[0]);

export const loadDraft = () => sessionStorage.getItem(STORAGE_KEY) ?? newDraft();

/**
 * Return the draft to which a form adds its step. If the user names a page to check, a draft that was not edited loses
 * its example of a probe, which needs a proxy.
 */
export function draftToExtend({ hasPage }) {
  const text = loadDraft();
  if (text.trim() && !isEmptyDraft(text)) return text;
  return hasPage ? draftNamed(newId("draft"), "") : newDraft();
}
export const saveDraft = (text) => sessionStorage.setItem(STORAGE_KEY, text);

/** Return the draft of a form, or null, and a function that applies a change to it. A result of null discards it. */
export function useStoredDraft(storageKey) {
  const [draft, setDraft] = useState(() => JSON.parse(sessionStorage.getItem(storageKey)));
  const latest = useRef(draft);
  const changeDraft = (change) => {
    latest.current = change(latest.current);
    if (latest.current) sessionStorage.setItem(storageKey, JSON.stringify(latest.current));
    else sessionStorage.removeItem(storageKey);
    setDraft(latest.current);
  };
  return [draft, changeDraft];
}
