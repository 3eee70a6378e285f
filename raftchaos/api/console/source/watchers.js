// Reads the record of a task's watchers (`timeline` in its report). Nothing here counts as good without evidence.
import { formatCount, formatNumber } from "./format.js";

// A state that is older than this, such as that of the last request before a silence, says nothing about the present.
const RECENT_MS = 10_000;
const ROLE_REMARKS = { caller: "a caller", otherInstances: "other instances" };

const sum = (counts) => counts.reduce((total, count) => total + (count ?? 0), 0);
export const hasRequests = ({ good, late, failed }) => sum(good) + sum(late) + sum(failed) > 0;

/**
 * Return the watchers of a report, each with the `probe` of its name, which a load may have too.
 *
 * If no watcher has counted a request and none watches a service, the report's `traffic` is added as the last one. That
 * is all there is of a task without probes, and of one that a release before 0.6.0 has recorded.
 */
export function watchersOf({ timeline, probes, traffic }) {
  // Without a watched service, an audit may read its writes only at the end, and so does not know when they finished.
  const followsJobs = timeline?.watchers.some((watcher) => watcher.service);
  const watchers = (timeline?.watchers ?? []).map((watcher) => ({
    ...watcher,
    done: followsJobs || sum(watcher.done) ? watcher.done : [],
    probe: probes.find(({ name }) => name === watcher.name),
    // Those releases have called a service good whenever it could be observed.
    states: watcher.service && !sum(watcher.good) ? watcher.states.map(withoutOk) : watcher.states,
  }));
  if (watchers.some((watcher) => watcher.service || hasRequests(watcher)) || !sum(traffic.requests)) return watchers;
  const sinceFault = [traffic.phases.faults, traffic.phases.after].filter(Boolean);
  const allTraffic = {
    isAllTraffic: true,
    name: traffic.subject || "traffic",
    states: [],
    good: traffic.requests.map((count, index) => count && count - traffic.failed[index]),
    late: traffic.requests.map((count) => count && 0),
    failed: traffic.failed,
    done: [],
    longestWaitMs: traffic.p99,
    requestsSinceFault: {
      total: sum(sinceFault.map((phase) => phase.requests)),
      failed: sum(sinceFault.map((phase) => phase.failed)),
    },
  };
  return [...watchers, allTraffic];
}

const withoutOk = (state) => (state === "ok" ? "quiet" : state);

export function describeWatcher({ name, service, role }) {
  return (service ?? name) + (role in ROLE_REMARKS ? ` (${ROLE_REMARKS[role]})` : "");
}

/** Say what a watcher has counted since the first fault. */
export function describeSinceFault({ requestsSinceFault: { total = 0, failed = 0, late = 0 }, done }, report) {
  const bad = [failed && `${formatNumber(failed)} failed`, late && `${formatNumber(late)} late`].filter(Boolean);
  const requests = total
    ? `${formatCount(total, "request")}, ${bad.join(", ") || "none failed"}`
    : "no request was recorded";
  if (!done.length) return requests;
  const firstIndex = Math.floor((report.timeline.faults[0].startMs - report.startMs) / report.intervalMs);
  return `${requests}; ${formatCount(sum(done.slice(Math.max(firstIndex, 0))), "job or write", "jobs or writes")} finished`;
}

/** Return the state of a probe at the end of a report: its last result, unless only silence has followed that. */
export function latestState(probe, report) {
  const { observed } = report.task.service ?? {};
  if (observed?.probe === probe.name && observed.result === "notRecovered") return "bad";
  const { states } = watchersOf(report).find((watcher) => watcher.probe === probe) ?? probe;
  const index = states.findLastIndex((state) => state && state !== "quiet");
  if (index < 0) return states.includes("quiet") ? "quiet" : "unknown";
  const resultMs = report.startMs + (index + 1) * report.intervalMs;
  const silenceMs = (states.findLastIndex(Boolean) - index) * report.intervalMs;
  const isStale = silenceMs > RECENT_MS || resultMs <= report.timeline?.faults.at(-1)?.startMs;
  return states[index] === "ok" && isStale ? "quiet" : states[index];
}
