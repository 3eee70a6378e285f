"""Chooses the one thing that a user should do after a scan. Nothing here performs I/O.

`Action` lists the possible steps in their order of precedence. A new finding comes first. The obstacles to a pass
follow, beginning with those whose removal changes what another scan would see. After a pass, the step is to cover what
this scan has left out.
"""

from collections import Counter
from collections.abc import Iterator
from enum import StrEnum

from raftchaos.common.verdict import Verdict
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.report import ReasonKind
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Decision, Reason, Requirement


class Action(StrEnum):
    """A kind of next step. A scan recommends the first one that applies."""

    FIX_FINDING = "fix_finding"

    # These remove an obstacle to a pass.
    COMPLETE_SCAN = "complete_scan"
    """The scan was interrupted, was set up wrongly, or has ended with a broken service."""
    LOG_IN = "log_in"
    ALLOW_MORE_TIME = "allow_more_time"
    EXAMINE_SUSPICION = "examine_suspicion"
    CLOSE_GAP = "close_gap"

    # These extend a scan that has passed.
    MERGE_SHARDS = "merge_shards"
    RUN_FULL_SCAN = "run_full_scan"
    """The user has chosen a replay, some checks or some trials."""
    ALLOW_WRITES = "allow_writes"
    ALLOW_HOST = "allow_host"
    SCAN_OTHER_PROGRAM = "scan_other_program"
    TEST_REMAINING_CALLS = "test_remaining_calls"
    """The time has been enough for a pass, but not for every trial."""


def next_action(result: ScanResult, decision: Decision) -> Action | None:
    """Return what to do next, or None after a pass that has left nothing out."""
    if decision.verdict is Verdict.FAILED:
        return Action.FIX_FINDING
    if obstacles := main_obstacles(result, decision):
        return _action_against(obstacles[0])
    return next(_extensions(result, decision), None)


def main_obstacles(result: ScanResult, decision: Decision) -> list[Reason]:
    """Return the most important obstacle to a pass, and the others with the same code. It is empty if there is none.

    Among obstacles that call for the same action, the reason why the scan has ended comes first. The others follow in
    the order of `Requirement`, and then by their frequency.
    """
    obstacles = decision.obstacles
    frequencies = Counter(reason.code for reason in obstacles)

    def rank(reason: Reason) -> tuple[int, bool, int, int]:
        assert reason.requirement is not None, "a reason prevents a pass only if it misses a requirement"
        return (
            list(Action).index(_action_against(reason)),
            reason.code != result.stopped_by,
            list(Requirement).index(reason.requirement),
            -frequencies[reason.code],
        )

    ranked = sorted(obstacles, key=rank)
    return [reason for reason in ranked if reason.code == ranked[0].code]


def _action_against(obstacle: Reason) -> Action:
    if obstacle.code == Gap.OUT_OF_TIME:
        return Action.ALLOW_MORE_TIME
    if obstacle.requirement is Requirement.COMPLETE_SCAN and obstacle.code != Gap.NOTHING_DECIDED:
        return Action.COMPLETE_SCAN
    if obstacle.requirement is Requirement.LOGIN:
        return Action.LOG_IN
    return Action.EXAMINE_SUSPICION if obstacle.kind is ReasonKind.SUSPICIOUS else Action.CLOSE_GAP


def _extensions(result: ScanResult, decision: Decision) -> Iterator[Action]:
    codes = {reason.code for reason in decision.reasons}
    if result.shard is not None:
        yield Action.MERGE_SHARDS
    if result.is_replay or result.selected_trials or result.skipped_checks:
        yield Action.RUN_FULL_SCAN
    if Gap.WRITES_NOT_ALLOWED in codes:
        yield Action.ALLOW_WRITES
    if Gap.REMOTE_DESTINATION in codes:
        yield Action.ALLOW_HOST
    if Gap.OTHER_PROGRAM in codes:
        yield Action.SCAN_OTHER_PROGRAM
    lacks_site = any(reason.code == Gap.OUT_OF_TIME and reason.site is not None for reason in decision.reasons)
    if lacks_site or result.missed_trials:
        yield Action.TEST_REMAINING_CALLS
