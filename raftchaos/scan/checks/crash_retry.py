"""The crash retry check: a request that a crash has interrupted must be safe to send again.

Unlike a failed call, a crash runs no code that cleans up, and erases what the service keeps in its memory.
"""

from __future__ import annotations

from typing import Final

from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import judge_retry, repetition_check
from raftchaos.scan.checks.framework.repetition_wording import describe_retry
from raftchaos.scan.history.anomalies import Comparison
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.scan_result import Dependency, Description, Finding

RESETS_DATA: Final = NotTested(
    "resets_data", "the service erases or adds data when it starts. Prepare the data before the scan"
)
_ERASING_COMMANDS: Final = ("DROP", "TRUNCATE", "FLUSH")


def judge(comparison: Comparison, settings: ScanSettings) -> Judgment:
    if any(call.name.upper().startswith(_ERASING_COMMANDS) for call in comparison.history.trace):
        return RESETS_DATA
    judgment = judge_retry(comparison, settings)
    if isinstance(judgment, Weakness) and judgment.call is not None and judgment.call.change is not None:
        history = comparison.history
        writes = comparison.total.all_writes
        startup_writes = (each for each in writes if history.responded_at < each.started_at < history.copies[1].sent_at)
        if resource_of(judgment.call) in map(resource_of, startup_writes):
            return RESETS_DATA
    return judgment


def describe(finding: Finding, dependency: Dependency) -> Description:
    interruption = f"The service was killed after the request had sent {finding.site.call} to {dependency.name}."
    return describe_retry(finding, "A retry after a crash", interruption)


CHECK = repetition_check(
    name="crash_retry",
    summary="A request that a crash interrupts and its retry have the effect of one request, or of two in sequence.",
    planner=repetitions.crashes,
    judge=judge,
    describe=describe,
)
