"""The rules of a suite run: which experiment is next, which are skipped, and which are repeated.

The rules have no memory. They derive everything from the replicated run, so a new leader reaches the same decisions.

Experiments run one at a time. Outside of Kubernetes, the cluster counts every overlapping task as a confounder, so even
two experiments without a common dependency could turn each other's failures into inconclusive verdicts.
"""

from collections.abc import Collection
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import MAX_ATTEMPTS, Attempt, SuiteEntry, SuiteRun
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SystemPart

QUIET_BEFORE_REPETITION_MS: Final = 10_000
"""The time for which the faults of a finished task count as a confounder of the next one."""


def next_attempt(run: SuiteRun, now_ms: int) -> Attempt | None:
    """Return what a run that has begun does next, or None if nothing is left that fits into its time window."""
    for entry in run.entries:
        if _awaits_restart(run, entry):
            return Attempt(entry.experiment, entry.attempts, is_restart=True)
    for entry in pending_entries(run):
        if run.stops_ms is None or now_ms + entry.history.expected_ms <= run.stops_ms:
            return Attempt(entry.experiment, entry.attempts + 1)
    return None


def earliest_start_ms(run: SuiteRun, attempt: Attempt) -> int:
    """Return the time before which an attempt must not start.

    The run's own previous task may be the reason why a cell could not tell, so it must not spoil the repetition too.
    """
    entry = run.entry(attempt.experiment)
    is_repetition = not attempt.is_restart and attempt.number > 1 and entry is not None and entry.result is not None
    return run.idle_since_ms + QUIET_BEFORE_REPETITION_MS if is_repetition else 0


def pending_entries(run: SuiteRun) -> list[SuiteEntry]:
    """Return the entries that may still start, in their order. Repetitions come after all first attempts."""
    blockers = find_blockers(run)
    pending = [
        entry
        for entry in _in_order(run)
        if _needs_attempt(entry) and entry.experiment not in blockers and not is_gone(run, entry)
    ]
    return sorted(pending, key=lambda entry: entry.attempts)


def _needs_attempt(entry: SuiteEntry) -> bool:
    if entry.attempts >= MAX_ATTEMPTS:
        return False
    # A refusal has injected nothing, and its cause may be gone by the end, as when a service was moving.
    return entry.result is None or entry.result.should_repeat or entry.refusal is not None


def _in_order(run: SuiteRun) -> list[SuiteEntry]:
    """Return the entries in the order of their first attempts. Those of one service keep the order of their files.

    Callers come before the services that they call, so a service that stays broken blocks few experiments. Restarts
    come last, because they reach all clients of a dependency. A run with a time window may not reach its end, so there
    the cells that have changed come first, followed by those that have waited longest.
    """
    cells = _cells_of(run)
    services = {cell.service for cell in cells}
    caller_counts = {service: len(affected_services(service, cells)) for service in services}

    def rank(entry: SuiteEntry) -> tuple[bool, int]:
        if entry.cell is None or len(services) < 2:
            return False, 0
        return entry.cell.fault == FaultKind.RESTART, caller_counts[entry.cell.service]

    entries = sorted(run.entries, key=rank)
    return entries if run.window_ends_ms is None else sorted(entries, key=_urgency)


def _urgency(entry: SuiteEntry) -> tuple[bool, int]:
    if entry.history.is_changed:
        return False, 0
    return True, entry.history.last_run_ms or 0


def is_gone(run: SuiteRun, entry: SuiteEntry) -> bool:
    """Return whether the service or the dependency of an entry ran nowhere when the run began."""
    if entry.cell is None or run.comparison is None:
        return False
    parts = (SystemPart(entry.cell.service), SystemPart(entry.cell.service, entry.cell.dependency))
    return any(part in run.comparison.gone for part in parts)


def find_blockers(run: SuiteRun) -> dict[str, str]:
    """Return, for each experiment that must not run, the broken service that it needs."""
    cells = _cells_of(run)
    blockers: dict[str, str] = {}
    for breaker in run.entries:
        if breaker.broken_service is None or _awaits_restart(run, breaker):
            continue
        affected = affected_services(breaker.broken_service, cells)
        for entry in run.entries:
            is_exempt = entry is breaker and _may_check_again(entry)
            if entry.cell is not None and entry.cell.service in affected and not is_exempt:
                blockers.setdefault(entry.experiment, breaker.broken_service)
    return blockers


def _may_check_again(entry: SuiteEntry) -> bool:
    """Return whether an entry may be repeated although it could not tell whether it has broken its service.

    The repetition injects nothing unless its baseline finds the service healthy, with everything that was missing.
    """
    return entry.attempts > 0 and entry.result is not None and entry.result.should_repeat


def _awaits_restart(run: SuiteRun, entry: SuiteEntry) -> bool:
    is_curable = entry.broken_service is not None and entry.result is not None and entry.result.may_restart
    may_restart = is_curable and run.suite is not None and run.suite.may_restart_after(entry.experiment)
    return may_restart and entry.restart is None and not is_gone(run, entry)


def affected_services(broken_service: str, cells: Collection[CellDefinition]) -> set[str]:
    """Return a service together with all that call it, directly or through others."""
    affected = {broken_service}
    while callers := {cell.service for cell in cells if cell.dependency in affected} - affected:
        affected |= callers
    return affected


def overlapping_task(state: ClusterState, entry: SuiteEntry) -> str | None:
    """Return a task that has begun and tests the same service or dependency as an entry, or None."""
    for task_id, task in sorted(state.tasks.items()):
        cell = task.orchestration.cell
        if cell is None or task.status is TaskStatus.AWAITING_APPROVAL:
            continue
        if entry.environment == task.orchestration.environment and entry.cell and entry.cell.overlaps(cell):
            return task_id
    return None


def _cells_of(run: SuiteRun) -> list[CellDefinition]:
    return [entry.cell for entry in run.entries if entry.cell is not None]
