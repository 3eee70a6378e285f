// Stores the experiment that the user is writing. The draft survives a reload and lasts until the tab is closed.

const STORAGE_KEY = "raftchaos-draft";

/** An experiment that has no steps yet. */
export const EMPTY_DRAFT = `apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: first}
spec:
  description: What do we want to know?
  targetNodes: {percent: 100}
  steadyState: # what must stay true of the service; if it breaks, all faults are reverted at once
    - name: few requests fail
      type: traffic
      expect: {maxErrorRate: 0.05}
  steps: []
`;

export const loadDraft = () => sessionStorage.getItem(STORAGE_KEY) ?? EMPTY_DRAFT;
export const saveDraft = (text) => sessionStorage.setItem(STORAGE_KEY, text);
