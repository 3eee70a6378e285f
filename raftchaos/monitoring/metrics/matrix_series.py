"""The metric families for the standing result matrix: the cells that need attention, and each suite's results.

Only the leader has any series, because cells and peers both grow with the system, and copies would multiply them.

Building the matrix of a large suite takes a noticeable time, so each result is kept for as long as the records that it
follows from are the same objects.
"""

import operator
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.experiments.suites import SuiteCounts
from raftchaos.monitoring.metrics.catalog.orchestration import CELL_COUNTS, CELL_RESULTS
from raftchaos.monitoring.metrics.families import Family, Sample, by_label, family
from raftchaos.suites.problems import last_tested_ms
from raftchaos.suites.runs.standing import alerting_cells, latest_run, standing_matrix, suite_cell_keys

_MAX_AGE_MS: Final = 3600_000
"""How long counts are kept although nothing has changed, since results become outdated by the passing of time."""


class _Counted(NamedTuple):
    """The counts and the results of a suite, and what they follow from."""

    counts: SuiteCounts
    results: Sequence[Sample]
    at_ms: int
    sources: Sequence[object]
    """The saved suite, its latest run, and what discovery has seen."""
    keys: Sequence[CellKey]
    cells: Sequence[StoredCell | None]
    """The stored cell of each key."""


class MatrixSeries:
    """A builder of the metric families for the result matrix."""

    def __init__(self) -> None:
        self._counted: dict[str, _Counted] = {}
        self._alerting: list[StoredCell] = []
        self._alerting_sources: Sequence[object] = ()

    def families(self, state: ClusterState, now_ms: int, *, is_leader: bool) -> Iterator[Family]:
        """Yield the families of the cells and the suites."""
        if not is_leader:
            state = ClusterState()
        cells = self._alerting_cells(state)
        failing = [(cell, cell.history.failing_since_ms) for cell in cells]
        yield family("raftchaos_cell_failing_since_timestamp_seconds", _since_samples(failing))
        weaker = [(cell, cell.history.weaker_since_ms) for cell in cells]
        yield family("raftchaos_cell_weaker_since_timestamp_seconds", _since_samples(weaker))
        names = sorted({*state.suites, *(run.name for run in state.finished_suite_runs.values())})
        self._counted = {name: self._count(state, name, now_ms) for name in names}
        yield from _count_families({name: counted.counts for name, counted in self._counted.items()})
        results = (sample for counted in self._counted.values() for sample in counted.results)
        yield family("raftchaos_suite_cell_result", results)
        tested_ms = {name: last_tested_ms(state, name) for name in names}
        yield by_label(
            "raftchaos_suite_last_tested_timestamp_seconds",
            {name: at_ms / 1000 for name, at_ms in tested_ms.items() if at_ms is not None},
        )

    def _alerting_cells(self, state: ClusterState) -> list[StoredCell]:
        troubled = (
            cell for cell in state.cells.values() if cell.history.failing_since_ms or cell.history.weaker_since_ms
        )
        sources = [*state.suites.values(), state.seen_services, *troubled]
        if not _are_same_objects(sources, self._alerting_sources):
            self._alerting = list(alerting_cells(state))
            self._alerting_sources = sources
        return self._alerting

    def _count(self, state: ClusterState, name: str, now_ms: int) -> _Counted:
        sources = (state.suites.get(name), latest_run(state, name), state.seen_services)
        known = self._counted.get(name)
        if (
            known is not None
            and 0 <= now_ms - known.at_ms < _MAX_AGE_MS
            and _are_same_objects(sources, known.sources)
            and _are_same_objects(list(map(state.cells.get, known.keys)), known.cells)
        ):
            return known
        matrix = standing_matrix(state, name, now_ms)
        counts = SuiteCounts() if matrix is None else matrix.counts
        keys = list(suite_cell_keys(state, name))
        results = _result_samples(name, () if matrix is None else matrix.cells)
        return _Counted(counts, results, now_ms, sources, keys, list(map(state.cells.get, keys)))


def _are_same_objects(first: Sequence[object], second: Sequence[object]) -> bool:
    return len(first) == len(second) and all(map(operator.is_, first, second, strict=True))


def _result_samples(suite: str, cells: Sequence[MatrixCell]) -> list[Sample]:
    codes: dict[tuple[str, ...], int] = {}
    for cell in cells:
        code = CELL_RESULTS.index("weaker" if cell.status is CellStatus.PASSED and cell.is_weaker else cell.status)
        labels = (suite, cell.position.service, cell.position.dependency or "", str(cell.position.fault))
        # Cells of several environments share a series, which has the most urgent result.
        codes[labels] = min(codes.get(labels, code), code)
    return sorted(codes.items())


def _since_samples(times_ms: Sequence[tuple[StoredCell, int | None]]) -> list[Sample]:
    since_by_labels: dict[tuple[str, ...], float] = {}
    for cell, since_ms in times_ms:
        if since_ms is not None:
            definition = cell.definition
            dependency = definition.dependency or ""
            labels = (cell.experiment, definition.service, dependency, definition.fault, cell.environment)
            # Cells that differ only in their namespace share a series, which has the later time.
            since_by_labels[labels] = max(since_by_labels.get(labels, 0.0), since_ms / 1000)
    return [(labels, since_by_labels[labels]) for labels in sorted(since_by_labels)]


def _count_families(counts_by_suite: dict[str, SuiteCounts]) -> Iterator[Family]:
    shares = {name: counts.passed_share for name, counts in counts_by_suite.items()}
    yield by_label("raftchaos_suite_passed_ratio", {name: share for name, share in shares.items() if share is not None})
    yield family(
        "raftchaos_suite_cells",
        [
            ((name, result), getattr(counts, result))
            for name, counts in counts_by_suite.items()
            for result in CELL_COUNTS
        ],
    )
