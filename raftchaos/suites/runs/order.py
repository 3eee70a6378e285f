"""The rules of a suite run: which experiment is next, which are skipped, and which are repeated.

The rules have no memory. They derive everything from a run that has all its entries (see `entries`), so a new leader
reaches the same decisions.

The experiments of one run take turns, since they share its checks.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import MAX_ATTEMPTS, Attempt, SuiteEntry, SuiteRun
from raftchaos.experiments.cells import CellOutcome, FaultKind
from raftchaos.experiments.statuses import TaskStatus

QUIET_BEFORE_REPETITION_MS: Final = 10_000
"""The time for which the faults of a finished task count as a confounder of the next one."""
_SUSPICION_TEST_MS: Final = 60_000
"""The time that a restart needs to show whether missing work returns."""


class CallGraph:
    """Which of the services of some entries call which."""

    def __init__(self, entries: Iterable[SuiteEntry]) -> None:
        self._callers: dict[str | None, set[str]] = defaultdict(set)
        for entry in entries:
            if entry.cell is not None:
                self._callers[entry.cell.dependency].add(entry.cell.service)

    def affected_by(self, broken_service: str) -> set[str]:
        """Return a service together with all that call it, directly or through others."""
        affected = {broken_service}
        latest = {broken_service}
        while latest := {caller for name in latest for caller in self._callers.get(name, ())} - affected:
            affected |= latest
        return affected


def next_attempt(run: SuiteRun, now_ms: int) -> Attempt | None:
    """Return what a run that has begun does next, or None if nothing is left that fits into its time window."""
    gone = gone_experiments(run)
    for entry in run.entries:
        if service := _next_restart(run, entry, gone):
            # A restart that is cut short may still cure harm. Of a suspicion, it would only destroy the evidence.
            if entry.broken_service is None and run.is_out_of_time(now_ms + _SUSPICION_TEST_MS):
                return None
            return Attempt(entry.experiment, entry.attempts, is_restart=True, service=service)
    pending = pending_entries(run)
    if run.stops_ms is not None:
        pending = _choose_for_window(run, pending, run.stops_ms - now_ms)
    return Attempt(pending[0].experiment, pending[0].attempts + 1) if pending else None


def _choose_for_window(run: SuiteRun, pending: Sequence[SuiteEntry], remaining_ms: int) -> list[SuiteEntry]:
    """Return the entries that fit into the rest of a window, beginning with the most urgent.

    The cells that have changed come first, followed by those that have waited longest. So that daily releases starve
    nothing, the changed ones go first only in the first half of the window, and only while the cell that has waited
    longest still fits after them. A cell that may be weaker keeps room for its repetition.
    """
    assert run.stops_ms is not None
    fitting = [entry for entry in pending if entry.history.expected_ms <= remaining_ms]
    repetitions = [entry for entry in fitting if entry.attempts]
    suspects = [entry for entry in repetitions if entry.result is not None and entry.result.may_be_weaker]
    free_ms = remaining_ms - sum(entry.history.expected_ms + QUIET_BEFORE_REPETITION_MS for entry in suspects)
    waiting = [entry for entry in fitting if not entry.attempts and entry.history.expected_ms <= free_ms]
    waiting.sort(key=lambda entry: entry.history.last_run_ms or 0)
    changed = []
    if waiting and 2 * remaining_ms > run.stops_ms - (run.began_ms or run.submitted_ms):
        room_ms = free_ms - waiting[0].history.expected_ms
        changed = [entry for entry in waiting if entry.history.is_changed and entry.history.expected_ms <= room_ms]
    return [*changed, *waiting, *suspects, *repetitions]


def earliest_start_ms(run: SuiteRun, attempt: Attempt) -> int:
    """Return the time before which an attempt must not start.

    The run's own previous task may be the reason why a cell could not tell, so it must not spoil the repetition too.
    """
    entry = run.entry(attempt.experiment)
    is_repetition = not attempt.is_restart and attempt.number > 1 and entry is not None and entry.result is not None
    return run.idle_since_ms + QUIET_BEFORE_REPETITION_MS if is_repetition else 0


def pending_entries(run: SuiteRun) -> list[SuiteEntry]:
    """Return the entries that may still start, in their order. Repetitions come after all first attempts."""
    skipped = find_blockers(run).keys() | gone_experiments(run)
    pending = [entry for entry in _in_order(run) if _needs_attempt(entry) and entry.experiment not in skipped]
    return sorted(pending, key=lambda entry: entry.attempts)


def _needs_attempt(entry: SuiteEntry) -> bool:
    if entry.attempts >= MAX_ATTEMPTS or entry.is_excluded:
        return False
    # A refusal has injected nothing, and its cause may be gone by the end, as when a service was moving.
    return entry.result is None or entry.result.should_repeat or entry.refusal is not None


def _in_order(run: SuiteRun) -> list[SuiteEntry]:
    """Return the entries in the order of their first attempts. Those of one service keep the order of their files.

    Callers come before the services that they call, so a service that stays broken blocks few experiments. Restarts
    follow the other events, because they reach all clients of a dependency. A cell that has last left its service
    broken comes at the very end, or it would block the same cells in every run.
    """
    calls = CallGraph(run.entries)
    services = {entry.cell.service for entry in run.entries if entry.cell is not None}
    caller_counts = {service: len(calls.affected_by(service)) for service in services}

    def rank(entry: SuiteEntry) -> tuple[bool, bool, int]:
        earlier = entry.history.earlier
        has_broken_service = earlier is not None and earlier.outcome == CellOutcome.NOT_RECOVERED
        if entry.cell is None or len(services) < 2:
            return has_broken_service, False, 0
        return has_broken_service, entry.cell.fault == FaultKind.RESTART, caller_counts[entry.cell.service]

    return sorted(run.entries, key=rank)


def gone_experiments(run: SuiteRun) -> set[str]:
    """Return the experiments whose service or dependency ran nowhere when the run began."""
    gone = set() if run.comparison is None else {(part.service, part.dependency) for part in run.comparison.gone}
    return {
        entry.experiment
        for entry in (run.entries if gone else ())
        if entry.cell is not None and gone & {(entry.cell.service, None), (entry.cell.service, entry.cell.dependency)}
    }


def find_blockers(run: SuiteRun) -> dict[str, str]:
    """Return, for each experiment that must not run, the broken service that it needs or watches."""
    gone = gone_experiments(run)
    breakers_by_service: dict[str, list[SuiteEntry]] = defaultdict(list)
    entries_by_service: dict[str, list[SuiteEntry]] = defaultdict(list)
    for entry in run.entries:
        if entry.broken_service is not None and _next_restart(run, entry, gone) is None:
            breakers_by_service[entry.broken_service].append(entry)
        if entry.cell is not None:
            entries_by_service[entry.cell.service].append(entry)
    calls = CallGraph(run.entries)
    blockers: dict[str, str] = {}
    for broken_service, breakers in breakers_by_service.items():
        exempt = breakers[0] if len(breakers) == 1 and _may_check_again(breakers[0]) else None
        callers = (entry for service in calls.affected_by(broken_service) for entry in entries_by_service[service])
        watching = (entry for entry in run.entries if broken_service in entry.watched_callers)
        for entry in (*callers, *watching):
            if entry is not exempt:
                blockers.setdefault(entry.experiment, broken_service)
    return blockers


def _may_check_again(entry: SuiteEntry) -> bool:
    """Return whether an entry may be repeated although it could not tell whether it has broken its service.

    The repetition injects nothing unless its baseline finds the service healthy, with everything that was missing.
    """
    return entry.attempts > 0 and entry.result is not None and entry.result.should_repeat


def _next_restart(run: SuiteRun, entry: SuiteEntry, gone: Collection[str]) -> str | None:
    if entry.experiment in gone:
        return None
    return next((service for service in entry.due_restarts if may_restart(run, entry, service)), None)


def may_restart(run: SuiteRun, entry: SuiteEntry, service: str) -> bool:
    """Return whether a run may restart a service after an entry. Any but its own must be tested, with the consent."""
    if entry.cell is None or entry.is_excluded:
        return False
    if service == entry.cell.service:
        return entry.may_restart_service
    if run.suite is None or not run.suite.may_restart_after(entry.experiment):
        return False
    neighbors = (other for other in run.entries if other.environment == entry.environment and other.may_restart_service)
    return any(other.cell is not None and other.cell.service == service for other in neighbors)


def overlapping_task(state: ClusterState, entry: SuiteEntry) -> str | None:
    """Return a task that has begun and tests the same service or dependency as an entry, or None."""
    for task_id, task in sorted(state.tasks.items()):
        cell = task.orchestration.cell
        if cell is None or task.status is TaskStatus.AWAITING_APPROVAL:
            continue
        if entry.environment == task.orchestration.environment and entry.cell and entry.cell.overlaps(cell):
            return task_id
    return None
