"""What a suite run takes from the past: each cell's history, and the results of a run that it resumes."""

from collections.abc import Mapping
from functools import cached_property
from typing import Final

from raftchaos.cluster.state.cells import CellKey, CellResult, StoredCell, cell_key
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.suite_runs import (
    WINDOW_MARGIN_MS,
    EntryHistory,
    EntryResult,
    KeptResult,
    SuiteEntry,
    SuiteRun,
)
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.cells import CellFinding
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.runs.order import CallGraph

MAX_RESUMED_AGE_MS: Final = 24 * 3_600_000
"""A run that ended longer ago is not resumed, since its results say little about today's system."""
MAX_CLOCK_ERROR_MS: Final = 24 * 3_600_000
"""A result that lies further in the future was stamped by a wrong clock, so its age is unknown."""
_BEGINNING_MS: Final = 30_000
"""The time that a run may need for watching the system, before its first cell."""

_ServiceKey = tuple[str, str]
"""An environment and a service."""


class HistoryReader:
    """Finds what the cluster knows of the experiments of a run."""

    def __init__(self, state: ClusterState, run: SuiteRun) -> None:
        self._state = state
        self._run = run
        turn_ms = run.submitted_ms + run.waited_ms
        self._window_ms = None if run.window_ends_ms is None else run.window_ends_ms - turn_ms

    def history(self, entry: SuiteEntry, estimated_ms: int) -> EntryHistory:
        """Return the history of an entry. `estimated_ms` is its time if its last one is no guide."""
        if entry.cell is None:
            last_run_ms = self._last_turns.get(entry.experiment)
            return EntryHistory(expected_ms=estimated_ms, last_run_ms=self._if_plausible(last_run_ms))
        stored = stored_cell(self._state, entry)
        if stored is None or stored.history.latest is None:
            return EntryHistory(expected_ms=estimated_ms)
        past = stored.history
        last_turn = self._last_turn(stored, stored.history.latest)
        is_edited = stored.is_edited_in(entry.cell)
        expected_ms = estimated_ms if is_edited or past.duration_ms is None else past.duration_ms
        if self._window_ms is not None:  # A cell that once took longer than the window must get another turn.
            expected_ms = min(expected_ms, max(estimated_ms, self._window_ms - WINDOW_MARGIN_MS - _BEGINNING_MS))
        return EntryHistory(
            expected_ms=expected_ms,
            is_changed=is_edited or (last_turn is not None and has_new_release(entry, last_turn.release)),
            last_run_ms=None if last_turn is None else self._if_plausible(last_turn.ended_ms),
            earlier=past.conclusive,
        )

    def _if_plausible(self, last_run_ms: int | None) -> int | None:
        """Return the time of a last turn, unless that is in the future and would keep an entry waiting until then."""
        latest_ms = max(self._run.submitted_ms, self._run.idle_since_ms) + MAX_CLOCK_ERROR_MS
        return last_run_ms if last_run_ms is not None and last_run_ms <= latest_ms else None

    def _last_turn(self, stored: StoredCell, latest: CellResult) -> CellResult | None:
        """Return the result with which a cell last had its turn.

        An interrupted task was no turn, unless it had half a window. Otherwise a cell that always overruns the window
        would begin every run.
        """
        if not latest.was_interrupted:
            return latest
        if self._window_ms is not None and latest.task in self._state.finished_tasks:
            summary = decode_summary(self._state.finished_tasks[latest.task])
            if 2 * (summary.ended_ms - summary.submitted_ms) >= self._window_ms:
                return latest
        return stored.history.before_interruption or stored.history.conclusive

    @cached_property
    def _last_turns(self) -> dict[str, int | None]:
        """When each experiment without a cell last ran. Each run passes that on to the next."""
        last_turns: dict[str, int | None] = {}
        for earlier in self._state.finished_suite_runs.values():
            for entry in earlier.entries if earlier.name == self._run.name else ():
                ended_ms = entry.history.last_run_ms if entry.result is None else entry.result.ended_ms
                last_turns[entry.experiment] = ended_ms or last_turns.get(entry.experiment)
        return last_turns


def has_new_release(entry: SuiteEntry, tested_release: str | None) -> bool:
    """Return whether an entry's service is known to run another release than the one that was tested."""
    return None not in (entry.release, tested_release) and entry.release != tested_release


def find_resumed_run(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteRun | None:
    """Return the latest run that has a result for one of a run's cells, if that is recent and has left work to do.

    The name of its suite does not matter, so a part of a folder can continue the run of the whole.
    """
    keys = set(map(key_of, run.entries)) - {None}
    for earlier in reversed(state.finished_suite_runs.values()):
        if any(entry.result is not None and key_of(entry) in keys for entry in earlier.entries):
            is_recent = abs(now_ms - (earlier.ended_ms or earlier.submitted_ms)) <= MAX_RESUMED_AGE_MS
            return earlier if is_recent and not _is_complete(earlier) else None
    return None


def _duration_ms(run: SuiteRun) -> int:
    return (run.ended_ms or run.submitted_ms) - run.submitted_ms


def _is_complete(run: SuiteRun) -> bool:
    has_gone_parts = run.comparison is not None and bool(run.comparison.gone)
    entries = (entry for entry in run.entries if not entry.is_excluded)
    return run.stop_reason is None and not has_gone_parts and all(map(_is_settled, entries))


def _is_settled(entry: SuiteEntry) -> bool:
    if entry.result is None or entry.broken_service is not None:
        return False
    judged = cell_of_entry(entry)
    return judged is None or judged.judgment.is_conclusive or not judged.judgment.is_applicable


def kept_results(state: ClusterState, run: SuiteRun, resumed: SuiteRun, now_ms: int) -> tuple[KeptResult, ...]:
    """Return the results that a run takes over from the one that it resumes. It never takes over a whole pass.

    A result is final if its cell has passed or failed, no later task has, and neither its experiment nor its service's
    release has changed. Any other is kept only while a broken service blocks its cell, and is repeated if a restart
    ends that.
    """
    sources_by_key = {key_of(entry): entry for entry in resumed.entries if entry.result is not None}
    pairs = [(entry, source) for entry in run.entries if entry.cell and (source := sources_by_key.get(key_of(entry)))]
    calls = CallGraph(run.entries)
    tested_ms = _last_tested_ms(state)
    breakers = {
        source.experiment: source.broken_service
        for _, source in pairs
        if _is_still_broken(state, run, source, tested_ms)
    }
    blocked_services = {name for broken in set(breakers.values()) if broken for name in calls.affected_by(broken)}
    # A chain of resumed runs must not keep a result for ever.
    oldest_ms = now_ms - MAX_RESUMED_AGE_MS - _duration_ms(resumed)
    kept = []
    for entry, source in pairs:
        if entry.cell is None or source.cell is None or source.result is None:
            continue
        is_edited = entry.cell.source_digest != source.cell.source_digest
        is_changed = is_edited or has_new_release(entry, source.release)
        is_stale = is_changed or source.result.ended_ms < oldest_ms or _is_superseded(state, entry, source.result)
        is_final = source.result.is_conclusive and not source.result.should_repeat and not is_stale
        is_breaker = entry.experiment in breakers
        if is_final or is_breaker or (entry.cell.service in blocked_services and not is_stale):
            kept.append(KeptResult(entry.experiment, should_repeat=not is_final, is_still_broken=is_breaker))
    leaves_work = len(kept) < len(run.entries) or bool(breakers)
    return tuple(kept) if leaves_work else ()


def _is_superseded(state: ClusterState, entry: SuiteEntry, result: EntryResult) -> bool:
    """Return whether a task has passed or failed an entry's cell since a result."""
    stored = stored_cell(state, entry)
    conclusive = None if stored is None else stored.history.conclusive
    return conclusive is not None and conclusive.ended_ms > result.ended_ms


def _last_tested_ms(state: ClusterState) -> dict[_ServiceKey, int]:
    """Return when a cell of each service has last passed or failed."""
    tested_ms: dict[_ServiceKey, int] = {}
    for stored in state.cells.values():
        if stored.history.conclusive is not None:
            key = stored.environment, stored.definition.service
            tested_ms[key] = max(tested_ms.get(key, 0), stored.history.conclusive.ended_ms)
    return tested_ms


def _is_still_broken(
    state: ClusterState, run: SuiteRun, source: SuiteEntry, tested_ms: Mapping[_ServiceKey, int]
) -> bool:
    """Return whether the service that an entry of the resumed run has left broken must still be spared."""
    if source.cell is None or source.result is None or source.broken_service in (None, *run.options.repaired):
        return False
    cell = cell_of_entry(source)
    finding = None if cell is None else cell.judgment.finding
    if finding is CellFinding.UNHEALTHY_BEFORE:
        return False  # The experiment is repeated, and would notice that again.
    if finding is CellFinding.STAYED_BROKEN and not _counts_as_broken(state, source):
        return False  # The user has declared it repaired, or another task has seen it well.
    # If an experiment has passed or failed on the same service since, the user had repaired it by then.
    return tested_ms.get((source.environment, source.cell.service), 0) <= source.result.ended_ms


def _counts_as_broken(state: ClusterState, entry: SuiteEntry) -> bool:
    """Return whether the cluster still has a record of the service that an entry has left broken."""
    assert entry.result is not None
    name = short_name(entry.broken_service or "")
    return any(
        known.task == entry.result.task or (known.name == name and known.environment in ("", entry.environment))
        for known in state.broken_services.values()
    )


def key_of(entry: SuiteEntry) -> CellKey | None:
    """Return the identity of an entry's cell, if it has one."""
    return None if entry.cell is None else cell_key(entry.experiment, entry.environment, entry.namespace, entry.cell)


def stored_cell(state: ClusterState, entry: SuiteEntry) -> StoredCell | None:
    """Return what the cluster has stored of an entry's cell, if anything."""
    key = key_of(entry)
    return None if key is None else state.cells.get(key)
