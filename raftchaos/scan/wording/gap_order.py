"""The order in which a report lists the reasons why cases were not tested. The terminal shows only the first ones."""

from __future__ import annotations

from enum import IntEnum, auto
from typing import Final

from raftchaos.scan.model.cases import Gap


class Importance(IntEnum):
    """How much a reason deserves the reader's attention, from most to least."""

    POSSIBLE_DAMAGE = auto()
    """A trial has shown something that may be damaged data, and only the user can tell."""
    ENDED_SCAN = auto()
    NEEDS_ACTION = auto()
    """The user can remedy it, or should look at it. This includes all reasons that this module does not list."""
    NO_REMEDY = auto()
    ROUTINE = auto()
    """The scan has left the cases out on purpose, to save time."""


REASONS: Final[dict[Importance, tuple[str, ...]]] = {
    Importance.POSSIBLE_DAMAGE: (
        Gap.INVARIANT_BROKEN,
        Gap.STORED_DAMAGE,
        "both_succeeded",
        "may_be_best_effort",
        "may_be_follow_up",
        "may_be_harmless",
        "may_be_harmless_difference",
        "may_be_intended",
        "may_be_lease",
        "may_be_repeatable",
        "may_be_shown_later",
        "may_fail_open",
        "may_record_failure",
        "may_report_error",
        "may_resume_later",
        "not_used_again",
        "nothing_stored",
        "retry_not_seen",
        "still_pending",
        "tolerated_difference",
    ),
    Importance.NO_REMEDY: (
        Gap.CALL_NOT_HIT,
        Gap.CHANGES_AT_START,
        Gap.PROGRAM_EXITED,
        Gap.NO_EFFECT,
        Gap.UNREADABLE_PROTOCOL,
        Gap.UNUSED_BY_JOBS,
        "blocking_call",
        "ended_early",
        "freed_by_revert",
        "later_work",
        "may_be_counter",
        "may_be_separate_calls",
        "may_be_valid",
        "may_need_writes",
        "never_committed",
        "not_comparable",
        "only_write",
        "partly_needed",
        "too_few_failures",
        "unknown_result",
    ),
    Importance.ROUTINE: (
        Gap.ENOUGH_CRASHES,
        Gap.ENOUGH_LOAD,
        Gap.NOT_CONCURRENT,
        Gap.NOT_SAMPLED,
        Gap.SHARED_CALL,
        Gap.SIMILAR_FINDING,
        Gap.TOO_MANY_CALLS,
    ),
}
"""Each reason is a `Gap`, or the code of a check's own `NotTested`."""


def importance_of(reason: str, stopped_by: Gap | None) -> Importance:
    """Return the importance of a case's reason, in a scan that has ended early for the reason `stopped_by`, if any."""
    importance = next((level for level, reasons in REASONS.items() if reason in reasons), Importance.NEEDS_ACTION)
    return min(importance, Importance.ENDED_SCAN) if reason == stopped_by else importance
