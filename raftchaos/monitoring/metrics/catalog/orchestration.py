"""Metrics about tasks, their steps and their blast radius.

Some metric names call a task an *orchestration*.
"""

from typing import Final

from raftchaos.cluster.admission.estimate import StepStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.monitoring.metrics.catalog.metric import OTHER, DynamicLabel, LabelValues, Metric

TASK_STATUSES: Final = tuple(str(status) for status in TaskStatus)
CELL_COUNTS: Final = ("passed", "failed", "accepted", "could_not_tell", "not_applicable", "not_run", "gone", "outdated")
"""The fields of `SuiteCounts` that add up to all cells."""
CELL_RESULTS: Final = (
    "failed",
    "weaker",
    "accepted",
    "couldNotTell",
    "notRun",
    "outdated",
    "gone",
    "passed",
    "doesNotApply",
)
"""The standing results of a cell, most urgent first: a `CellStatus`, or a pass with clearly worse figures."""
_RESULT_CODES: Final = ", ".join(f"{code} {name}" for code, name in enumerate(CELL_RESULTS))
_CELL_LABELS: Final[dict[str, LabelValues]] = {
    "experiment": DynamicLabel.CELLS,
    "caller": DynamicLabel.CELL_SERVICE,
    "dependency": DynamicLabel.CELL_DEPENDENCY,
    "event": DynamicLabel.CELL_FAULT,
    "target_environment": DynamicLabel.CELL_ENVIRONMENT,
}
"""Scrapers often attach the labels `service` and `environment` to a target, so these have other names."""
MODES: Final = tuple(str(mode) for mode in CoordinationMode)
RESULTS: Final = (
    *(str(verdict) for verdict in Verdict),
    str(TaskStatus.ABORTED),
    str(TaskStatus.CANCELLED),
    str(TaskStatus.HALTED),
    str(TaskStatus.REVERT_FAILED),
    OTHER,
)
"""The values of a finished task's `result` label: the task's verdict, or else the status with which it ended."""
STEP_STATUSES: Final = tuple(str(status) for status in StepStatus)
STEP_RESULTS: Final = tuple(str(status) for status in (StepStatus.SUCCEEDED, StepStatus.FAILED, StepStatus.SKIPPED))
DURATION_BUCKETS: Final = (1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0, 21600.0, 86400.0)

METRICS: Final = (
    Metric(
        name="raftchaos_tasks",
        type="gauge",
        unit="tasks",
        description="Unfinished and finished tasks in the replicated state, by status",
        labels={"status": TASK_STATUSES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_task_status",
        type="gauge",
        unit="0 or 1",
        description="Whether the task has this status",
        labels={"task": DynamicLabel.TASKS, "status": TASK_STATUSES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_running_tasks",
        type="gauge",
        unit="tasks",
        description="Tasks that are running, paused, reverting or recovering",
        labels={"mode": MODES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_task_completed_total",
        type="counter",
        unit="tasks",
        description="Finished tasks of the cluster, as counted in the replicated state: completed ones by verdict, "
        "and the others by status",
        labels={"result": RESULTS, "mode": MODES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_task_duration_seconds",
        type="histogram",
        unit="seconds",
        description="Time from the submission of a task to its end",
        labels={"mode": MODES},
        cluster_wide=True,
        buckets=DURATION_BUCKETS,
    ),
    Metric(
        name="raftchaos_orchestration_progress",
        type="gauge",
        unit="ratio",
        description="Estimated progress of the task, 0 to 1",
        labels={"task": DynamicLabel.RUNNING},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_orchestration_step",
        type="gauge",
        unit="steps",
        description="The task's current step, counted from 1; 0 before the first step",
        labels={"task": DynamicLabel.RUNNING},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_orchestration_iteration",
        type="gauge",
        unit="iterations",
        description="The task's current iteration, counted from 1; 0 before the first iteration",
        labels={"task": DynamicLabel.RUNNING},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_orchestration_duration_seconds",
        type="gauge",
        unit="seconds",
        description="Running time of the task so far, or in total if it has ended; 0 before its first run was planned",
        labels={"task": DynamicLabel.TASKS},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_step_status",
        type="gauge",
        unit="steps",
        description="Number of the task's steps that have this status",
        labels={"task": DynamicLabel.RUNNING, "status": STEP_STATUSES},
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_step_duration_seconds",
        type="histogram",
        unit="seconds",
        description="Time from when a step's first run was planned until its last run ended, by the step's result",
        labels={"result": STEP_RESULTS},
        cluster_wide=True,
        buckets=DURATION_BUCKETS,
    ),
    Metric(
        "raftchaos_failed_steps_total",
        "counter",
        "steps",
        "Steps that have failed since this peer started",
        cluster_wide=True,
    ),
    Metric(
        name="raftchaos_cell_failing_since_timestamp_seconds",
        type="gauge",
        unit="seconds",
        description="When a cell of the result matrix began to fail, unless accepted or excluded; exported only by "
        "the leader",
        labels=_CELL_LABELS,
    ),
    Metric(
        name="raftchaos_cell_weaker_since_timestamp_seconds",
        type="gauge",
        unit="seconds",
        description="When a repetition confirmed that a cell's figures are worse; exported only by the leader",
        labels=_CELL_LABELS,
    ),
    Metric(
        name="raftchaos_suite_cell_result",
        type="gauge",
        unit="code",
        description=f"A cell's standing result ({_RESULT_CODES}); exported only by the leader",
        labels={
            "suite": DynamicLabel.SUITES,
            "caller": DynamicLabel.CELL_SERVICE,
            "dependency": DynamicLabel.CELL_DEPENDENCY,
            "event": DynamicLabel.CELL_FAULT,
        },
    ),
    Metric(
        name="raftchaos_suite_cells",
        type="gauge",
        unit="cells",
        description="Cells of a suite by their standing result; exported only by the leader",
        labels={"suite": DynamicLabel.SUITES, "result": CELL_COUNTS},
    ),
    Metric(
        name="raftchaos_suite_last_tested_timestamp_seconds",
        type="gauge",
        unit="seconds",
        description="When a suite's latest run with a conclusive result ended; exported only by the leader",
        labels={"suite": DynamicLabel.SUITES},
    ),
    Metric(
        name="raftchaos_suite_passed_ratio",
        type="gauge",
        unit="0 to 1",
        description="Share of a suite's cells with a current result that passed; absent if there are none, "
        "and exported only by the leader",
        labels={"suite": DynamicLabel.SUITES},
    ),
    Metric(
        name="raftchaos_suite_overdue",
        type="gauge",
        unit="0 or 1",
        description="1 for a suite whose due run has not taken place, or that the cluster has suspended; exported by "
        "the voters",
        labels={"suite": DynamicLabel.SUITES, "cause": DynamicLabel.OVERDUE_CAUSE},
    ),
    Metric(
        name="raftchaos_suite_tested_nothing",
        type="gauge",
        unit="0 or 1",
        description="1 for a suite whose latest run got no conclusive result; exported by the voters",
        labels={"suite": DynamicLabel.SUITES},
    ),
    Metric(
        name="raftchaos_service_broken",
        type="gauge",
        unit="0 or 1",
        description="1 for a service that a task has left broken; exported by the voters",
        labels={"broken_service": DynamicLabel.BROKEN_SERVICES, "target_environment": DynamicLabel.CELL_ENVIRONMENT},
    ),
    Metric(
        name="raftchaos_schedule_skipping",
        type="gauge",
        unit="0 or 1",
        description="1 for a schedule that has skipped its last two runs, apart from freezes, or that the cluster "
        "has suspended; exported only by the leader",
        labels={"schedule": DynamicLabel.SCHEDULES},
    ),
    Metric(
        "raftchaos_blast_radius_nodes",
        "gauge",
        "nodes",
        "Nodes on which a task's fault is or may be active, including nodes where a fault could not be reverted",
        cluster_wide=True,
    ),
    Metric(
        "raftchaos_blast_radius_limit_nodes",
        "gauge",
        "nodes",
        "Maximum number of nodes with faults: the strictest limit of any running task, capped at the number of nodes",
        cluster_wide=True,
    ),
)
