"""The metric families for tasks.

To bound the number of series, per-task series are exported only for the newest active tasks and the newest finished
tasks.

The `catalog` package declares and describes each family.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from raftchaos.cluster.admission.blast_radius import nodes_of, runs_in_blast_radius
from raftchaos.cluster.admission.estimate import ProgressEstimate, current_step, estimate_progress
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.monitoring.metrics.catalog.metric import OTHER
from raftchaos.monitoring.metrics.catalog.orchestration import MODES, RESULTS, STEP_STATUSES, TASK_STATUSES
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family, Sample, by_label, family, histograms, unlabeled

ACTIVE_STATUSES = frozenset({TaskStatus.RUNNING, TaskStatus.PAUSED, TaskStatus.REVERTING, TaskStatus.RECOVERING})


@dataclass(frozen=True, slots=True)
class _FinishedTaskStats:
    """The values that the metrics need from the summary of a finished task."""

    data: bytes
    """The encoded summary from which the other fields were decoded.

    Those fields are up to date as long as `ClusterState.finished_tasks` holds this very bytes object.
    """
    status: str
    seconds: float
    """The time from the task's start to its end, or 0 if it never started."""


class TaskSeries:
    """A builder of the metric families for tasks. It caches the decoded summaries of finished tasks between scrapes."""

    def __init__(self) -> None:
        self._finished_stats: dict[str, _FinishedTaskStats] = {}

    def families(self, state: ClusterState, now_ms: int) -> Iterator[Family]:
        """Yield the families about tasks that follow from the replicated state."""
        finished_stats = self._refresh_finished_stats(state)
        newest_finished = dict(islice(reversed(finished_stats.items()), limits.MAX_TASK_SERIES))
        active_tasks = _newest_active_tasks(state)
        runs = _runs_by_task(state, active_tasks)
        yield by_label("raftchaos_tasks", _count_by_status(state, finished_stats))
        yield family("raftchaos_task_status", _status_samples(active_tasks, newest_finished))
        modes = Counter(str(task.orchestration.mode) for task in state.tasks.values() if task.status in ACTIVE_STATUSES)
        yield by_label("raftchaos_running_tasks", {mode: modes[mode] for mode in MODES})
        yield family("raftchaos_task_completed_total", _completed_samples(state))
        yield from _progress_families(active_tasks, runs, newest_finished, now_ms)
        yield unlabeled("raftchaos_blast_radius_nodes", len(nodes_of(runs_in_blast_radius(state))))
        node_limits = [task.max_nodes for task in state.tasks.values() if task.status is TaskStatus.RUNNING]
        yield unlabeled("raftchaos_blast_radius_limit_nodes", min([len(state.nodes), *node_limits]))

    def _refresh_finished_stats(self, state: ClusterState) -> dict[str, _FinishedTaskStats]:
        """Return the stats of all finished tasks, oldest first. Only new or changed summaries are decoded."""
        cache = self._finished_stats
        self._finished_stats = {}
        for task_id, encoded_summary in state.finished_tasks.items():
            stats = cache.get(task_id)
            if stats is None or stats.data is not encoded_summary:
                stats = _decode_stats(encoded_summary)
            self._finished_stats[task_id] = stats
        return self._finished_stats


def task_counter_families(counts: PeerCounters) -> Iterator[Family]:
    """Yield the families about tasks that this peer has counted since its start."""
    yield histograms(
        "raftchaos_task_duration_seconds", {(mode,): buckets for mode, buckets in counts.task_durations.items()}
    )
    yield histograms(
        "raftchaos_step_duration_seconds", {(result,): buckets for result, buckets in counts.step_durations.items()}
    )
    yield unlabeled("raftchaos_failed_steps_total", counts.failed_steps)


def _decode_stats(data: bytes) -> _FinishedTaskStats:
    summary = decode_summary(data)
    seconds = max(0, summary.ended_ms - summary.started_ms) / 1000 if summary.started_ms else 0.0
    return _FinishedTaskStats(data, str(summary.status), seconds)


def _newest_active_tasks(state: ClusterState) -> list[Task]:
    """Return the newest tasks that are running, paused, reverting or recovering."""
    active_tasks = [task for task in state.tasks.values() if task.status in ACTIVE_STATUSES]
    return sorted(active_tasks, key=lambda task: (task.submitted_ms, task.id))[-limits.MAX_TASK_SERIES :]


def _runs_by_task(state: ClusterState, tasks: list[Task]) -> dict[str, list[Run]]:
    runs: dict[str, list[Run]] = {task.id: [] for task in tasks}
    for run in state.runs.values():
        if run.id.task in runs and not run.id.is_redirect:
            runs[run.id.task].append(run)
    return runs


def _count_by_status(state: ClusterState, finished: dict[str, _FinishedTaskStats]) -> dict[str, float]:
    counts = Counter(str(task.status) for task in state.tasks.values())
    counts.update(stats.status for stats in finished.values())
    return {status: counts[status] for status in TASK_STATUSES}


def _status_samples(active_tasks: list[Task], newest_finished: dict[str, _FinishedTaskStats]) -> list[Sample]:
    statuses = {task.id: str(task.status) for task in active_tasks} | {
        task_id: stats.status for task_id, stats in newest_finished.items()
    }
    return [
        ((task_id, status), float(status == current_status))
        for task_id, current_status in statuses.items()
        for status in TASK_STATUSES
    ]


def _progress_families(
    active_tasks: list[Task], runs: dict[str, list[Run]], newest_finished: dict[str, _FinishedTaskStats], now_ms: int
) -> Iterator[Family]:
    estimates: dict[str, ProgressEstimate] = {
        task.id: estimate_progress(task, runs[task.id], now_ms) for task in active_tasks
    }
    step_counts = {task.id: Counter(map(str, estimates[task.id].steps)) for task in active_tasks}
    elapsed_seconds = {
        task.id: max(0, now_ms - task.started_ms) / 1000 if task.started_ms else 0.0 for task in active_tasks
    }
    yield by_label(
        "raftchaos_orchestration_progress", {task_id: estimate.fraction for task_id, estimate in estimates.items()}
    )
    current_steps = {task.id: current_step(task, runs[task.id]) for task in active_tasks}
    yield by_label("raftchaos_orchestration_step", current_steps)
    iterations = {
        task_id: max((run.id.iteration for run in task_runs), default=0) for task_id, task_runs in runs.items()
    }
    yield by_label("raftchaos_orchestration_iteration", iterations)
    durations = elapsed_seconds | {task_id: stats.seconds for task_id, stats in newest_finished.items()}
    yield by_label("raftchaos_orchestration_duration_seconds", durations)
    yield family(
        "raftchaos_step_status",
        [((task_id, status), counts[status]) for task_id, counts in step_counts.items() for status in STEP_STATUSES],
    )


def _completed_samples(state: ClusterState) -> list[Sample]:
    counts = {(result, mode): 0 for result in RESULTS for mode in MODES}
    # Each key has the form "RESULT/MODE".
    for key, count in state.outcome_counts.items():
        result, _, mode = key.partition("/")
        labels = (result if result in RESULTS else OTHER, mode)
        counts[labels] = counts.get(labels, 0) + count
    return [((result, mode), float(count)) for (result, mode), count in counts.items()]
