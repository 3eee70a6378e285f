"""Plain-language explanations of finished tasks, built from their API views.

A task lists the reasons for its verdict, and `raftchaos.verdicts.wording.sentences` provides a sentence for each
reason. This module joins those sentences into one line, and puts a heading in front of them.

When a run ends early, it records the cause as a keyword, such as `nodeFailed`. `explain_run_reason` translates that
keyword into plain words.
"""

from typing import Final, NamedTuple

from raftchaos.cluster.state.run_reasons import REDIRECT_ENDED
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.steady_state import NotRecovered, NotRecoveredUnderFault
from raftchaos.experiments.statuses import NODE_DRAINED, NODE_REMOVED, InterruptReason, ReasonCategory, TaskStatus
from raftchaos.verdicts.results.tasks import ReasonView, RunView, TaskRow

_RUN_REASON_TEXTS: Final[dict[str, str]] = {
    InterruptReason.STEADY_STATE: "the service failed",
    InterruptReason.UNHEALTHY_BASELINE: "the service was not healthy before the first fault, so none was injected",
    InterruptReason.UNKNOWN: "it is unknown whether the service is healthy",
    InterruptReason.BROKE: "the service did not survive the fault",
    InterruptReason.LEASE: "the node's lease was not renewed in time, so its faults were reverted automatically",
    InterruptReason.NODE_FAILED: "the node failed, or lost contact with the cluster",
    InterruptReason.RESTART: "the node's peer was stopped or restarted",
    InterruptReason.STEP_FAILED: "a step failed",
    NODE_DRAINED: "the node was drained",
    NODE_REMOVED: "the node was removed",
    REDIRECT_ENDED: "the task no longer needs the interception",
}
CATEGORY_HEADINGS: Final = {
    ReasonCategory.STEADY_STATE: _RUN_REASON_TEXTS[InterruptReason.STEADY_STATE],
    ReasonCategory.UNHEALTHY_BASELINE: _RUN_REASON_TEXTS[InterruptReason.UNHEALTHY_BASELINE],
    ReasonCategory.UNKNOWN: _RUN_REASON_TEXTS[InterruptReason.UNKNOWN],
    ReasonCategory.ASSERTION: "an assertion does not hold",
    ReasonCategory.UNDECIDED: "it is unknown whether an assertion holds",
    ReasonCategory.NO_EVIDENCE: "",  # These reasons are clear without a heading.
    ReasonCategory.STEP_FAILED: _RUN_REASON_TEXTS[InterruptReason.STEP_FAILED],
    ReasonCategory.DEADLINE: "deadline",
    ReasonCategory.HOOK: "hook",
}
"""The heading that introduces a task's reasons, for each category of reasons."""


class VerdictFacts(NamedTuple):
    """The parts of a `TaskRow` from which its verdict is explained."""

    status: TaskStatus
    verdict: Verdict | None
    reason: str
    reason_category: ReasonCategory | None
    reasons: tuple[ReasonView, ...]
    assertion_count: int
    has_probes: bool
    time_to_recovery_ms: int | None


def status_label(task: TaskRow) -> str:
    """Return the status of a task as users read it.

    The status `aborted` sounds like an error of raftchaos, but means that the faults were ended early on purpose,
    because the service was unhealthy or could not be observed. The status `failed` sounds like the verdict of that
    name, but means that the task could not carry out all its steps.
    """
    return {TaskStatus.ABORTED: "stopped early", TaskStatus.FAILED: "incomplete"}.get(task.status, task.status)


def explain_run_reason(run_reason: str) -> str:
    """Translate a run's keyword into plain words. Any other text, such as an error message, is returned as is."""
    return _RUN_REASON_TEXTS.get(run_reason, run_reason)


def explain_run(run: RunView) -> str:
    """Return in plain words what happened to a run's targets, and why the run waits or has ended. It may be empty."""
    loss = f"lost a target: {run.target_loss_cause}" if run.target_loss_cause else ""
    return "; ".join(filter(None, (loss, explain_run_reason(run.reason))))


def explain_task(task: TaskRow | VerdictFacts) -> str:
    """Return the reasons of a task in plain words, after the heading of their category."""
    heading = CATEGORY_HEADINGS[task.reason_category] if task.reason_category else ""
    return ": ".join(filter(None, (heading, _reason_texts(task))))


def _reason_texts(task: TaskRow | VerdictFacts) -> str:
    """Join the reasons. If a service has never recovered, the evidence from the time under the fault is given once."""
    final_observations = [reason.facts["observation"] for reason in task.reasons if reason.is_of(NotRecovered)]
    return "; ".join(
        reason.text
        for reason in task.reasons
        if not (reason.is_of(NotRecoveredUnderFault) and reason.facts["observation"] in final_observations)
    )


def explain_verdict(task: TaskRow) -> str:
    """Return one line that explains the verdict of a finished task."""
    service = task.service
    facts = VerdictFacts(
        status=task.status,
        verdict=task.verdict,
        reason=task.reason,
        reason_category=task.reason_category,
        reasons=task.reasons,
        assertion_count=len(service.assertions) if service else 0,
        has_probes=bool(service and service.probes),
        time_to_recovery_ms=service.time_to_recovery_ms if service else None,
    )
    return describe_verdict(facts)


def describe_verdict(task: VerdictFacts) -> str:
    """Return the line of `explain_verdict` for a task of which only these facts are at hand."""
    # The verdict "failed" makes the heading "the service failed" redundant.
    clauses = [_reason_texts(task) if task.reason_category is ReasonCategory.STEADY_STATE else explain_task(task)]
    if task.status is TaskStatus.CANCELLED and task.reason != task.status:
        # In this case, `task.reason` holds the message that was given when the task was cancelled.
        clauses = [f"{task.status}: {task.reason}"]
    if task.verdict is Verdict.PASSED and task.assertion_count:
        clauses.insert(0, "all assertions hold" if task.assertion_count > 1 else "its assertion holds")
    if task.verdict is Verdict.PASSED and not task.reason and (task.has_probes or not task.assertion_count):
        clauses.insert(0, "the service kept its steady state")
    if task.time_to_recovery_ms:
        seconds = f"{task.time_to_recovery_ms / 1000:.1f}".removesuffix(".0")
        clauses.append(f"it recovered {seconds} s after the last fault")
    return "; ".join(filter(None, clauses))
