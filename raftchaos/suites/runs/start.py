"""What a suite run takes from the past when it begins: each cell's history, and the results of a resumed run."""

from collections.abc import Callable

from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import EntryHistory, KeptResult, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.experiments.cells import CellFinding
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.runs.order import affected_services


def entry_histories(
    state: ClusterState, run: SuiteRun, suite: ResolvedSuite, estimate_seconds: Callable[[ResolvedOrchestration], float]
) -> tuple[EntryHistory, ...]:
    """Return the history of each entry. `estimate_seconds` is asked for an experiment whose last time is no guide."""
    return tuple(
        _history(state, entry, int(1000 * estimate_seconds(experiment)))
        for entry, experiment in zip(run.entries, suite.experiments, strict=True)
    )


def _history(state: ClusterState, entry: SuiteEntry, estimated_ms: int) -> EntryHistory:
    stored = _stored_cell(state, entry)
    if entry.cell is None or stored is None or stored.history.latest is None:
        return EntryHistory(expected_ms=estimated_ms, is_changed=entry.cell is not None)
    # The task of a schedule or of a single file has no digest.
    is_changed = stored.definition.source_digest not in (None, entry.cell.source_digest)
    summary = _summary(state, stored.history.latest.task)
    was_cut_short = summary is not None and summary.status in (TaskStatus.CANCELLED, TaskStatus.HALTED)
    expected_ms = estimated_ms
    if summary is not None and stored.history.latest == stored.history.conclusive and not is_changed:
        # A task that has waited for its approval was submitted long before it began.
        began_ms = summary.started_ms if summary.approved_by else summary.submitted_ms
        expected_ms = max(summary.ended_ms - began_ms, 0)
    return EntryHistory(
        expected_ms=expected_ms,
        is_changed=is_changed,
        last_run_ms=None if was_cut_short else stored.history.latest.ended_ms,
        earlier=stored.history.conclusive,
    )


def find_resumed_run(state: ClusterState, run: SuiteRun) -> SuiteRun | None:
    """Return the latest finished run that has a result for one of a run's cells, whatever the name of its suite."""
    keys = {_cell_key(entry) for entry in run.entries} - {None}
    for earlier in reversed(state.finished_suite_runs.values()):
        if any(entry.result is not None and _cell_key(entry) in keys for entry in earlier.entries):
            return earlier
    return None


def kept_results(state: ClusterState, run: SuiteRun, resumed: SuiteRun) -> tuple[KeptResult, ...]:
    """Return the results that a run takes over from the one that it resumes.

    A result is final if its cell has passed or failed, and its experiment is unchanged. Any other is kept only while a
    broken service blocks its cell, and is repeated if a restart ends that.
    """
    sources_by_key = {_cell_key(entry): entry for entry in resumed.entries if entry.result is not None}
    pairs = [
        (entry, source) for entry in run.entries if entry.cell and (source := sources_by_key.get(_cell_key(entry)))
    ]
    cells = [entry.cell for entry in run.entries if entry.cell is not None]
    breakers = {source.experiment: source.broken_service for _, source in pairs if _is_still_broken(state, run, source)}
    blocked_services = {name for broken in breakers.values() if broken for name in affected_services(broken, cells)}
    kept = []
    for entry, source in pairs:
        if entry.cell is None or source.cell is None or source.result is None:
            continue
        is_edited = entry.cell.source_digest != source.cell.source_digest
        is_final = source.result.is_conclusive and not source.result.should_repeat and not is_edited
        is_breaker = entry.experiment in breakers
        if is_final or is_breaker or (entry.cell.service in blocked_services and not is_edited):
            kept.append(KeptResult(entry.experiment, should_repeat=not is_final, is_still_broken=is_breaker))
    return tuple(kept)


def _is_still_broken(state: ClusterState, run: SuiteRun, source: SuiteEntry) -> bool:
    """Return whether the service that an entry of the resumed run has left broken must still be spared."""
    if source.cell is None or source.result is None or source.broken_service in (None, *run.options.repaired):
        return False
    cell = cell_of_entry(source)
    if cell is not None and cell.judgment.finding is CellFinding.UNHEALTHY_BEFORE:
        return False  # The experiment is repeated, and would notice that again.
    # If an experiment has passed or failed on the same service since, the user had repaired it by then.
    return not any(
        (stored.environment, stored.definition.service) == (source.environment, source.cell.service)
        and stored.history.conclusive is not None
        and stored.history.conclusive.ended_ms > source.result.ended_ms
        for stored in state.cells.values()
    )


def _cell_key(entry: SuiteEntry) -> CellKey | None:
    if entry.cell is None:
        return None
    return StoredCell(entry.experiment, entry.environment, entry.namespace, entry.cell, task="").key


def _stored_cell(state: ClusterState, entry: SuiteEntry) -> StoredCell | None:
    key = _cell_key(entry)
    return None if key is None else state.cells.get(key)


def _summary(state: ClusterState, task: str) -> FinishedTask | None:
    return decode_summary(state.finished_tasks[task]) if task in state.finished_tasks else None
