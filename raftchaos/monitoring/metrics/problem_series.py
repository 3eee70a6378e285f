"""The metric families for the problems of suites, schedules and services."""

from collections.abc import Iterator
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.problems import (
    BrokenService,
    NothingTested,
    OverdueSuite,
    Suspension,
    WorkKind,
)
from raftchaos.experiments.schedules import Schedule, was_skipped_by_freeze
from raftchaos.monitoring.metrics.families import Family, Sample, family
from raftchaos.suites.problems import find_problems

_REPEATED_SKIPS: Final = 2
"""One skipped run can have a passing cause. Waiting for a third would hide a weekly schedule for another week."""


def problem_families(state: ClusterState, now_ms: int, *, is_leader: bool, is_voter: bool) -> Iterator[Family]:
    """Yield a series for each open problem. Every voter has them, because a cluster without a leader runs no suite."""
    overdue: list[Sample] = []
    untested: list[Sample] = []
    broken: list[Sample] = []
    stopped_schedules = {name for name, schedule in state.schedules.items() if _is_skipping(schedule, state)}
    for problem in find_problems(state, now_ms) if is_voter else ():
        match problem:
            case OverdueSuite() | Suspension(work=WorkKind.SUITE):
                overdue.append(((problem.name, str(problem.cause)), 1))
            case Suspension(work=WorkKind.SCHEDULE):
                stopped_schedules.add(problem.name)
            case Suspension():
                pass  # `raftchaos_objective_status` has the suspended objectives.
            case NothingTested():
                untested.append(((problem.name,), 1))
            case BrokenService():
                broken.append(((problem.name, problem.environment), 1))
    yield family("raftchaos_suite_overdue", overdue)
    yield family("raftchaos_suite_tested_nothing", untested)
    yield family("raftchaos_service_broken", broken)
    yield family("raftchaos_schedule_skipping", [((name,), 1) for name in sorted(stopped_schedules) if is_leader])


def _is_skipping(schedule: Schedule, state: ClusterState) -> bool:
    """Return whether the latest firings were skipped, although no user has asked for that."""
    if schedule.suspended or any(firing.task in state.tasks for firing in schedule.firings):
        return False
    firings = [firing for firing in schedule.firings if not was_skipped_by_freeze(firing, state.freezes.values())]
    count = min(_REPEATED_SKIPS, schedule.history_limit)
    return len(firings) >= count and not any(firing.task for firing in firings[-count:])
