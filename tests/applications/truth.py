"""Derive the right verdict from what the independent client observed, and grade the verdict of raftchaos against it.

The rule is the same for every experiment. The first line that applies decides:

1. If the pages were not healthy before the fault, nothing can be concluded.
2. If they clearly failed during the fault, did not recover, or a record was stored twice, the experiment has failed.
3. If no page uses the dependency, nothing can be concluded.
4. Otherwise the experiment has passed.

The client and raftchaos send different requests, so they can disagree about an application that is close to a limit.
Such a truth is *borderline*: it has more than one acceptable verdict, and is counted separately.
"""

import enum
from collections.abc import Sequence
from dataclasses import dataclass

from tests.applications.client import INTERVAL_SECONDS, Observation
from tests.applications.experiments import MAX_OUTAGE_SECONDS, RECOVERY_SECONDS, TIME_LIMIT_SECONDS

_BASELINE_SECONDS = 7.0
"""How long raftchaos promises to check an application before the first fault."""
_LATENCY_MARGIN = 0.25
"""A response time within this share of the time limit is neither clearly good nor clearly bad."""
_DURATION_MARGIN_SECONDS = 3 * INTERVAL_SECONDS
"""Either client can miss one interval of an outage, and the tolerated share of errors amounts to one more."""
_GOOD_RESPONSES_FOR_RECOVERY = 4
"""A page has recovered when this many requests in a row have succeeded."""


class Verdict(enum.StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"


class Usage(enum.StrEnum):
    """How often a page waited for a dependency whose server was paused."""

    NEVER = "never"
    SOMETIMES = "sometimes"
    ALWAYS = "always"


class Grade(enum.StrEnum):
    """How a verdict compares with the truth."""

    RIGHT = "right"
    BORDERLINE = "borderline"
    """The verdict is one of several acceptable ones."""
    FALSE_PASSED = "false passed"
    FALSE_FAILED = "false failed"
    NEEDLESSLY_INCONCLUSIVE = "needlessly inconclusive"


@dataclass(frozen=True)
class FaultPeriod:
    """When the fault was active, in Unix time."""

    start: float
    end: float


@dataclass(frozen=True)
class PageEvidence:
    """The client's view of one page. The `doubtful` values also count responses close to the time limit."""

    usage: Usage
    doubtful_seconds_before: float
    bad_seconds: float
    """For how long requests clearly failed during the fault."""
    doubtful_seconds: float
    recovery_seconds: float | None
    """The time from the end of the fault to the recovery, or None if the page did not recover."""


def _is_clearly_good(observation: Observation) -> bool:
    """Return whether a response was right, and well within the time limit."""
    return observation.problem is None and observation.seconds < TIME_LIMIT_SECONDS * (1 - _LATENCY_MARGIN)


def _is_clearly_bad(observation: Observation) -> bool:
    return observation.problem is not None or observation.seconds > TIME_LIMIT_SECONDS * (1 + _LATENCY_MARGIN)


def page_evidence(observations: Sequence[Observation], fault: FaultPeriod, usage: Usage) -> PageEvidence:
    """Summarize the observations of one page, which are in the order of their requests."""
    before = [request for request in observations if fault.start - _BASELINE_SECONDS <= request.sent_at < fault.start]
    # A request that was still waiting for its response when the fault began says nothing about the time before.
    before = [request for request in before if request.sent_at + request.seconds < fault.start]
    during = [request for request in observations if fault.start <= request.sent_at < fault.end]
    return PageEvidence(
        usage=usage,
        doubtful_seconds_before=INTERVAL_SECONDS * sum(not _is_clearly_good(request) for request in before),
        bad_seconds=INTERVAL_SECONDS * sum(map(_is_clearly_bad, during)),
        doubtful_seconds=INTERVAL_SECONDS * sum(not _is_clearly_good(request) for request in during),
        recovery_seconds=recovery_time(observations, fault),
    )


def recovery_time(observations: Sequence[Observation], fault: FaultPeriod) -> float | None:
    """Return the seconds from the end of the fault until a page worked again, or None if it has not recovered."""
    after = [request for request in observations if request.sent_at >= fault.end]
    for first in range(len(after) - _GOOD_RESPONSES_FOR_RECOVERY + 1):
        if not any(map(_is_clearly_bad, after[first : first + _GOOD_RESPONSES_FOR_RECOVERY])):
            return round(after[first].sent_at - fault.end, 1)
    return None


def acceptable_verdicts(
    pages: Sequence[PageEvidence], *, must_work_during_fault: bool, duplicate_rows: int = 0
) -> frozenset[Verdict]:
    """Return the truth: the right verdict, or several verdicts if the evidence is borderline."""
    unhealthy_seconds = max(page.doubtful_seconds_before for page in pages)
    if unhealthy_seconds > MAX_OUTAGE_SECONDS + _DURATION_MARGIN_SECONDS:
        return frozenset({Verdict.INCONCLUSIVE})
    verdicts = set()
    if unhealthy_seconds > 0:
        verdicts.add(Verdict.INCONCLUSIVE)

    # Each value says by how many seconds a limit was exceeded. It is negative if the limit was kept.
    least_excess = max(_recovery_excess(page) for page in pages)
    greatest_excess = least_excess
    if must_work_during_fault:
        least_excess = max(least_excess, *(page.bad_seconds - MAX_OUTAGE_SECONDS for page in pages))
        greatest_excess = max(greatest_excess, *(page.doubtful_seconds - MAX_OUTAGE_SECONDS for page in pages))
    if duplicate_rows or least_excess > _DURATION_MARGIN_SECONDS:
        return frozenset({*verdicts, Verdict.FAILED})
    if greatest_excess > -_DURATION_MARGIN_SECONDS:
        verdicts |= {Verdict.FAILED, Verdict.INCONCLUSIVE}

    usages = {page.usage for page in pages}
    if Usage.ALWAYS not in usages:
        verdicts.add(Verdict.INCONCLUSIVE)
    if usages != {Usage.NEVER}:
        verdicts.add(Verdict.PASSED)
    return frozenset(verdicts)


def _recovery_excess(page: PageEvidence) -> float:
    if page.recovery_seconds is None:
        return float("inf")
    return page.recovery_seconds - RECOVERY_SECONDS


def grade(verdict: Verdict, truth: frozenset[Verdict]) -> Grade:
    """Compare the verdict of raftchaos with the acceptable verdicts."""
    if verdict in truth:
        return Grade.RIGHT if len(truth) == 1 else Grade.BORDERLINE
    return {
        Verdict.PASSED: Grade.FALSE_PASSED,
        Verdict.FAILED: Grade.FALSE_FAILED,
        Verdict.INCONCLUSIVE: Grade.NEEDLESSLY_INCONCLUSIVE,
    }[verdict]
