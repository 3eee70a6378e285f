"""Finds the problems that would otherwise go unnoticed, because all that happens is nothing.

`raftchaos status`, the metrics and the notices all take them from `find_problems`.

What a user has asked for is no problem: a suspension by a user, and a run that a freeze has skipped or stopped. A halt
counts, because it is meant to be short.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.problems import (
    BrokenService,
    NothingTested,
    OverdueCause,
    OverdueSuite,
    Problem,
    Suspension,
    SuspensionCause,
    WorkKind,
)
from raftchaos.cluster.state.suite_runs import CONCLUSIVE_EXIT_CODES, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.schedules import SuiteSchedule, is_frozen_at, was_skipped_by_freeze
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import StopReason
from raftchaos.suites.runs.entries import with_all_entries
from raftchaos.suites.runs.order import next_attempt
from raftchaos.suites.runs.turns import awaited_runs

START_GRACE_MS: Final = 5 * 60_000
"""How late a due run may be. That outlasts an election, and the restart of the only voter."""
STUCK_AFTER_MS: Final = 3600_000
"""How long a run may make no progress, beyond the time by which its task must have ended."""
UNSAVED_RUN_MS: Final = 24 * 3600_000
"""How long the run of a suite that is not saved counts. Nothing says that such a suite will ever run again."""

_ENDED_BY_STARTER: Final = (StopReason.CANCELLED, StopReason.ABANDONED)


def find_problems(state: ClusterState, now_ms: int) -> list[Problem]:
    """Return the open problems, beginning with the broken services. No two have the same key."""
    return [
        *_broken_services(state),
        *(state.suspensions[key] for key in sorted(state.suspensions)),
        *_suspended_objectives(state),
        *_overdue_suites(state, now_ms),
        *_untested_suites(state, now_ms),
    ]


def has_tested_something(run: SuiteRun) -> bool:
    """Return whether a run has itself got a conclusive result, for a cell or for another experiment."""
    if run.has_tested is not None:
        return run.has_tested
    if run.entries or run.outcome is None:
        return any(entry.has_new_conclusion for entry in run.entries)
    # An earlier release has finished the run, and it has lost its entries.
    counts = run.outcome.counts
    has_cells = any((counts.applicable, counts.not_applicable, counts.not_run, counts.gone, counts.outdated))
    return counts.tested > 0 if has_cells else run.outcome.exit_code in CONCLUSIVE_EXIT_CODES


def _broken_services(state: ClusterState) -> Iterator[BrokenService]:
    """Yield the broken services, except while a run is finding out by restarts which service that is."""
    runs = state.suite_runs.values() if state.broken_services else ()
    tasks_in_hand = {task for run in runs for task in _tasks_that_restarts_follow(state, run)}
    for key in sorted(state.broken_services):
        broken = state.broken_services[key]
        if broken.task not in tasks_in_hand or broken.key in state.announced_problems:
            yield broken


def _tasks_that_restarts_follow(state: ClusterState, run: SuiteRun) -> Iterator[str]:
    """Yield the tasks after which a run is restarting a service, or may be about to."""
    task = state.tasks.get(run.current_task or "")
    awaits_approval = task is not None and task.status is TaskStatus.AWAITING_APPROVAL
    if run.suite is None or run.stop_reason is not None or awaits_approval:
        return
    attempt = run.current
    if attempt is not None and not attempt.is_restart:
        if run.suite.may_restart_after(attempt.experiment):
            yield attempt.task_id(run.id)
        return
    if attempt is None and any(entry.due_restarts for entry in run.entries):
        attempt = next_attempt(with_all_entries(state, run), run.idle_since_ms)
    entry = run.entry(attempt.experiment) if attempt is not None and attempt.is_restart else None
    if entry is not None and entry.result is not None:
        yield entry.result.task


def _suspended_objectives(state: ClusterState) -> Iterator[Suspension]:
    for name, stored in sorted(state.objectives.items()):
        if stored.is_suspended(state.access):
            owner = stored.saved_by or ""
            yield Suspension(
                name=name, since_ms=None, work=WorkKind.OBJECTIVE, cause=SuspensionCause.REVOKED, owner=owner
            )


def _overdue_suites(state: ClusterState, now_ms: int) -> list[OverdueSuite]:
    overdue = {problem.name: problem for problem in _stuck_suites(state, now_ms)}
    for name, saved in state.suites.items():
        schedule = saved.schedule
        if name in overdue or schedule is None or schedule.suspended:
            continue
        if problem := _skipped_run(state, schedule) or _unstarted_run(state, schedule, now_ms):
            overdue[name] = problem
    return [overdue[name] for name in sorted(overdue)]


def _stuck_suites(state: ClusterState, now_ms: int) -> list[OverdueSuite]:
    """Return the suites of the runs that are stuck, and of those that wait for them."""
    problems: dict[str, OverdueSuite] = {}
    for run in state.suite_runs.values():
        expected_ms = _expected_progress_ms(state, run)
        is_late = now_ms >= expected_ms + STUCK_AFTER_MS
        awaited = awaited_runs(state, run) if run.current is None and (is_late or problems) else []
        if cause := next((problems[other] for other in awaited if other in problems), None):
            problems[run.id] = replace(cause, name=run.name)
        elif is_late and not awaited:
            problems[run.id] = OverdueSuite(
                name=run.name, since_ms=expected_ms, cause=OverdueCause.STUCK, stuck_run=run.id
            )
    return list(problems.values())


def _expected_progress_ms(state: ClusterState, run: SuiteRun) -> int:
    """Return the time by which a run that waits for no other should have made its next step."""
    if run.current_task is None:
        return run.waits_since_ms
    if task := state.tasks.get(run.current_task):  # The deadline also ends a pause, and the wait for an approval.
        return task.deadline_ms + int(1000 * task.orchestration.recovery_timeout_seconds)
    return max(run.idle_since_ms, _end_of_task_ms(state, run.current_task))


def _end_of_task_ms(state: ClusterState, task: str) -> int:
    summary = state.finished_tasks.get(task)
    return 0 if summary is None else decode_summary(summary).ended_ms


def _skipped_run(state: ClusterState, schedule: SuiteSchedule) -> OverdueSuite | None:
    """Return the problem of a suite whose latest runs were skipped, and for which no other run has made up."""
    if any(run.name == schedule.name for run in state.suite_runs.values()):
        return None  # That run is about to make up for them. If it is stuck or tests nothing, that is a problem too.
    covered_until_ms = last_tested_ms(state, schedule.name) or 0
    skipped = []
    for firing in reversed(schedule.firings):
        if firing.task or firing.at_ms <= covered_until_ms:
            break
        if not was_skipped_by_freeze(firing, state.freezes.values()):
            skipped.append(firing)
    if not skipped:
        return None
    return OverdueSuite(
        name=schedule.name, since_ms=skipped[-1].at_ms, cause=OverdueCause.SKIPPED, skip_reason=skipped[0].reason
    )


def last_tested_ms(state: ClusterState, suite: str) -> int | None:
    """Return the end of a suite's latest run that has tested something, or None if no such run is kept."""
    runs = (run for run in reversed(state.finished_suite_runs.values()) if run.name == suite)
    return next((run.ended_ms for run in runs if has_tested_something(run)), None)


def _unstarted_run(state: ClusterState, schedule: SuiteSchedule, now_ms: int) -> OverdueSuite | None:
    due_ms = schedule.next_due_ms
    if not due_ms or now_ms < due_ms + START_GRACE_MS or is_frozen_at(state.freezes.values(), due_ms):
        return None
    return OverdueSuite(name=schedule.name, since_ms=due_ms, cause=OverdueCause.NOT_STARTED)


def _untested_suites(state: ClusterState, now_ms: int) -> Iterator[NothingTested]:
    runs_by_suite: dict[str, list[SuiteRun]] = {}
    for run in (*state.finished_suite_runs.values(), *state.suite_runs.values()):
        runs_by_suite.setdefault(run.name, []).append(run)
    for name, runs in sorted(runs_by_suite.items()):
        empty_run = _latest_empty_run(runs)
        if empty_run is None or empty_run.ended_ms is None:
            continue
        if name in state.suites or (not empty_run.is_scheduled and now_ms < empty_run.ended_ms + UNSAVED_RUN_MS):
            yield NothingTested(name=name, since_ms=empty_run.ended_ms, run=empty_run.id)


def _latest_empty_run(runs: Sequence[SuiteRun]) -> SuiteRun | None:
    """Return the latest run that has ended without testing anything, unless a later one has tested something."""
    for run in reversed(runs):
        if has_tested_something(run):
            return None
        was_ended_by_starter = not run.is_scheduled and run.stop_reason in _ENDED_BY_STARTER
        if run.outcome is not None and run.stop_reason is not StopReason.FROZEN and not was_ended_by_starter:
            return run
    return None
