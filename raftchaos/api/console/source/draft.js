// Stores the experiment that the user is writing. The draft survives a reload and lasts until the tab is closed.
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
