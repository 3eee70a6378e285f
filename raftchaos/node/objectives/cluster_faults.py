"""Derives the periods of all nodes' faults from the replicated state, so that a peer also knows those it never saw.

A redirect counts as a fault, because its start and its end close connections, which can fail requests.
"""

import asyncio
from collections.abc import Iterable

from msgspec.structs import replace

from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary


class ClusterFaultHistory:
    """Finds the faults in a state. It decodes the summary of each finished task only once."""

    def __init__(self) -> None:
        self._faults_by_finished_task: dict[str, list[KnownFault]] = {}

    async def faults(self, state: ClusterState, since: float) -> tuple[KnownFault, ...]:
        """Return the faults that had not ended before `since`, in seconds since the epoch, ordered by their start."""
        previous = self._faults_by_finished_task
        self._faults_by_finished_task = {}
        faults = []
        for task, summary in state.finished_tasks.items():
            if task not in previous:
                previous[task] = _faults_of_finished_task(decode_summary(summary))
                await asyncio.sleep(0)  # A thousand summaries in a row would delay Raft's heartbeats.
            self._faults_by_finished_task[task] = previous[task]
            faults += previous[task]
        for task in state.tasks:
            faults += _faults_of_runs([*state.redirects_of(task), *state.runs_of(task)])
        for unreverted in state.unreverted_runs.values():
            if unreverted.is_known_active:
                faults += _faults_of_runs([replace(unreverted.run, ended_ms=0)])
        faults_by_id = {fault.id: fault for fault in faults if fault.end is None or fault.end >= since}
        return tuple(sorted(faults_by_id.values(), key=lambda fault: fault.start))


def _faults_of_finished_task(task: FinishedTask) -> list[KnownFault]:
    if task.redirected_since_ms is not None:
        return [KnownFault(task.id, task.redirected_since_ms / 1000, task.ended_ms / 1000)]
    if "runs" in task.omitted_details and task.started_ms:
        return [KnownFault(task.id, task.started_ms / 1000, (task.recovery_started_ms or task.ended_ms) / 1000)]
    return _faults_of_runs(map(task.expand_run, task.runs))


def _faults_of_runs(runs: Iterable[Run]) -> list[KnownFault]:
    """Merge overlapping runs into one fault, named after the first. A run may inject as soon as it is granted."""
    faults: list[KnownFault] = []
    granted_runs = [run for run in runs if run.granted_ms]
    for run in sorted(granted_runs, key=lambda run: run.granted_ms):
        start = run.granted_ms / 1000
        end = run.ended_ms / 1000 if run.ended_ms else None
        if not faults:
            faults.append(KnownFault(str(run.id), start, end))
        elif (previous_end := faults[-1].end) is None:
            break
        elif start > previous_end:
            faults.append(KnownFault(str(run.id), start, end))
        elif end is None or end > previous_end:
            faults[-1] = replace(faults[-1], end=end)
    return faults
