"""The space that suites and their runs may take in a snapshot."""

from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import (
    MAX_ATTEMPTS,
    MAX_COMPARISON_BYTES,
    MAX_NEW_ENTRY_BYTES,
    MAX_RESULT_BYTES,
    SuiteRun,
)
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.experiments.suite_plan import SuitePlan
from raftchaos.experiments.suites import SavedSuite

MAX_RESTART_REFUSAL_BYTES: Final = 256
_OVERHEAD_BYTES: Final = 1024 + 2 * limits.MAX_CALLER_LENGTH
"""The size of the owner, and of the keys, times and counts that a suite or a run gets later."""
_FIRING_BYTES: Final = limits.MAX_TASK_ID_LENGTH + limits.MAX_REASON_LENGTH
_HISTORY_BYTES: Final = 384
"""The size of an `EntryHistory`, and of the other keys and numbers that an entry gets later."""
_RESTART_BYTES: Final = limits.MAX_TASK_ID_LENGTH + MAX_RESTART_REFUSAL_BYTES + 32
_MAX_RESTARTS: Final = MAX_ATTEMPTS + 1  # One may follow the result that a resumed run has kept.
_ENTRY_GROWTH_BYTES: Final = (
    _HISTORY_BYTES + MAX_RESULT_BYTES + limits.MAX_REASON_LENGTH + _MAX_RESTARTS * _RESTART_BYTES
)
_COUNTS_SINCE_0_6_BYTES: Final = sum(map(len, map(pack, ("outdated", 0, "weaker", 0, "refreshed", None))))
"""The size of the fields that the counts of an earlier release's run get when they are read."""
_RESULT_SINCE_0_6_BYTES: Final = 2
"""The size of the two fields that each of its `CellResult`s gets."""


def max_saved_bytes(saved: SavedSuite) -> int:
    """Return the worst-case size of a saved suite."""
    firing_count = 0 if saved.schedule is None else saved.schedule.history_limit
    experiment_bytes = sum(len(experiment.packed) for experiment in saved.suite.experiments)
    other_bytes = len(pack((saved.suite.description, saved.suite.known)))
    if saved.suite.plan != SuitePlan():
        other_bytes += len(pack((saved.suite.plan, saved.suite.impersonation)))
    return _OVERHEAD_BYTES + experiment_bytes + other_bytes + firing_count * _FIRING_BYTES


def max_run_bytes(run: SuiteRun) -> int:
    """Return the worst-case size of a run until its next attempt has a result, without the size of its task."""
    size = _OVERHEAD_BYTES + len(pack(run)) + MAX_NEW_ENTRY_BYTES + _ENTRY_GROWTH_BYTES
    return size if run.began_ms is not None else size + MAX_COMPARISON_BYTES + len(run.entries) * _HISTORY_BYTES


def max_run_bytes_before_0_6(new_run: SuiteRun) -> int:
    """Return what earlier releases have reserved for a new run: the worst case of all its entries."""
    return _OVERHEAD_BYTES + len(pack(new_run)) + MAX_COMPARISON_BYTES + len(new_run.entries) * _ENTRY_GROWTH_BYTES


def run_bytes(run: SuiteRun) -> int:
    """Return the size of a run. One that an earlier release has finished counts with the size that it had there."""
    size = len(pack(run))
    if run.outcome is None or run.outcome.counts.refreshed is not None:
        return size
    earlier_result_count = sum(entry.history.earlier is not None for entry in run.entries)
    return size - _COUNTS_SINCE_0_6_BYTES - earlier_result_count * _RESULT_SINCE_0_6_BYTES


def used_bytes(state: ClusterState) -> int:
    """Return how many bytes are used or reserved for all suites and their runs."""
    runs = (*state.suite_runs.values(), *state.finished_suite_runs.values())
    return sum(map(max_saved_bytes, state.suites.values())) + sum(run.reserved_bytes for run in runs)
