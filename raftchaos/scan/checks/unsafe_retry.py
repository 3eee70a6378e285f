"""The unsafe retry check: when a client sends a failed request again, its work must be done completely, and once.

A transaction protects a request only up to its first commit. So each commit and each outside write fails in turn, or
loses its reply, and the scan then retries as a client does.
"""

from __future__ import annotations

from raftchaos.scan.checks.framework.repetition_check import RepetitionAnomalies, judge_retry, repetition_check
from raftchaos.scan.checks.framework.repetition_wording import describe_retry
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: RepetitionAnomalies = finding.evidence
    failure = "got no reply from" if evidence.fault_type == "lose_reply" else "failed at"
    outcome = describe_outcome(evidence.outcomes[0])
    return describe_retry(
        finding, "A retry", f"When {finding.site.call} {failure} {dependency.name}, the request {outcome}."
    )


CHECK = repetition_check(
    name="unsafe_retry",
    summary="A failed request and the retry of its client have the effect of one request, or of two in sequence.",
    planner=repetitions.retries,
    judge=judge_retry,
    describe=describe,
)
