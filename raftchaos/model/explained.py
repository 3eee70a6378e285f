"""Reasons and verdicts of tasks in plain words."""

from __future__ import annotations

from typing import Final

from raftchaos.model.api.tasks import TaskRow
from raftchaos.model.statuses import (
    ASSERTION,
    NO_EVIDENCE,
    NODE_DRAINED,
    NODE_REMOVED,
    UNDECIDED,
    InterruptReason,
    TaskStatus,
    Verdict,
)

_EXPLAINED: Final[dict[str, str]] = {
    ASSERTION: "an assertion does not hold",
    UNDECIDED: "it is unknown whether an assertion holds",
    NO_EVIDENCE: "",  # what follows says it
    InterruptReason.STEADY_STATE: "the service failed",
    InterruptReason.NOT_WELL: "the service was not healthy before the first fault, so none was injected",
    InterruptReason.UNKNOWN: "it is unknown whether the service is healthy",
    InterruptReason.BROKE: "the service did not survive it",
    InterruptReason.LEASE: "the node could not reach a majority, so its faults ended by themselves",
    InterruptReason.NODE_FAILED: "the node failed, or could not reach a majority",
    InterruptReason.RESTART: "its peer was restarted",
    InterruptReason.STEP_FAILED: "a step failed",
    NODE_DRAINED: "the node was drained",
    NODE_REMOVED: "the node was removed",
}


def explained(reason: str) -> str:
    """The reason of a task or a run for people: `steadyState: …` and `…: leaseEnded` in plain words."""
    return ": ".join(filter(None, (_EXPLAINED.get(part, part) for part in reason.split(": "))))


def verdict_words(task: TaskRow) -> str:
    """Why a task that has ended has its verdict, for people."""
    service = task.service
    asserted, probes = (len(service.assertions), service.probes) if service else (0, ())
    parts = [explained(task.reason.removeprefix(f"{InterruptReason.STEADY_STATE}: "))]  # the verdict says as much
    if task.status is TaskStatus.CANCELLED and task.reason != task.status:  # these are the caller's own words
        parts = [f"{task.status}: {task.reason}"]
    if task.verdict is Verdict.PASSED and asserted:
        parts.insert(0, "all assertions hold" if asserted > 1 else "its assertion holds")
    if task.verdict is Verdict.PASSED and not task.reason and (probes or not asserted):
        parts.insert(0, "the service kept its steady state")
    if service and service.recovered_ms:
        seconds = f"{service.recovered_ms / 1000:.1f}".removesuffix(".0")
        parts.append(f"it recovered {seconds} s after the last fault")
    return "; ".join(filter(None, parts))
