"""The orchestration dashboard: the progress of experiments, their effects, and the reverting of faults."""

from typing import Final

from grafana.source.panels import (
    BAD_IF_ANY,
    GREEN,
    RED,
    YELLOW,
    Row,
    bars,
    heatmap_panel,
    lines,
    look_back,
    number,
    table_panel,
)
from grafana.source.queries import (
    Query,
    cluster,
    cluster_growth,
    cluster_increase,
    growth,
    increase,
    increase_by_fault,
    or_none,
    per_node,
    quantile,
    rate,
    selector,
)
from grafana.source.words import RESULTS, RESULTS_NOTE, STEPS

NAME: Final = "raftchaos-orchestration"
PURPOSE: Final = (
    "Experiments: progress, results of suites, steps, effect of the faults, and whether every fault was reverted."
)
VARIABLES: Final = ("task",)

_NOW: Final = Row(
    "What runs, and is everything under control?",
    (
        number(
            "Active",
            "How many experiments are running?",
            Query(f"sum({cluster('raftchaos_tasks', status='running')})"),
        ),
        number(
            "Orphaned faults",
            "Is any fault active without a lease?",
            Query(f"sum({selector('raftchaos_orphaned_faults')})"),
            thresholds=BAD_IF_ANY,
        ),
        number(
            "Fault mismatches",
            "Is a fault active that should not be, or the reverse?",
            Query(f"sum({selector('raftchaos_fault_mismatches', kind='~missing|leftOver')})"),
            thresholds=BAD_IF_ANY,
        ),
        number(
            "Failed reverts",
            "Did reverting a fault fail in the selected time range?",
            Query(f"sum({increase('raftchaos_revert_failures_total')})"),
            thresholds=BAD_IF_ANY,
        ),
        number(
            "Blast radius used",
            "What share of the allowed number of nodes has faults now?",
            Query(f"max({cluster('raftchaos_blast_radius_nodes')} / {cluster('raftchaos_blast_radius_limit_nodes')})"),
            unit="percentunit",
            thresholds=((None, GREEN), (0.8, YELLOW), (1.01, RED)),
        ),
        number(
            "Oldest lease",
            "How old is the oldest lease of a peer?",
            Query(f"max({selector('raftchaos_lease_age_seconds')} >= 0)"),
            unit="s",
            thresholds=((None, GREEN), (2, YELLOW), (5, RED)),
        ),
        lines(
            "Progress",
            "What is the progress of each task?",
            Query(f"max by (task) ({cluster('raftchaos_orchestration_progress', task='~$task')})", "{{task}}"),
            unit="percentunit",
        ),
        table_panel(
            "Running tasks",
            "Which step and iteration is each task in, and how long has it been running?",
            Query(
                f"max by (task) ({cluster('raftchaos_orchestration_step', task='~$task')})",
                instant=True,
                format="table",
            ),
            Query(
                f"max by (task) ({cluster('raftchaos_orchestration_iteration', task='~$task')})",
                instant=True,
                format="table",
            ),
            Query(
                f"max by (task) ({cluster('raftchaos_orchestration_duration_seconds', task='~$task')})"
                f" and on (task) {selector('raftchaos_orchestration_step')}",
                instant=True,
                format="table",
            ),
            columns={"task": "task", "Value #A": "step", "Value #B": "iteration", "Value #C": "seconds"},
        ),
    ),
)

_STEPS: Final = Row(
    "How are the steps going?",
    (
        lines(
            "Steps by status",
            "How many steps are waiting, running, done or failed?",
            Query(f"sum by (status) ({cluster('raftchaos_step_status', task='~$task')})", "{{status}}"),
            stacked=True,
            colors=STEPS,
        ),
        lines(
            "Failed steps",
            "When did steps fail?",
            Query(f"sum({cluster_growth('raftchaos_failed_steps_total')})", "failed"),
            colors={"failed": RED},
        ),
        lines(
            "Duration of steps",
            "How long do successful and failed steps take?",
            Query(quantile(0.5, "raftchaos_step_duration_seconds", "result"), "{{result}} p50"),
            Query(quantile(0.95, "raftchaos_step_duration_seconds", "result"), "{{result}} p95"),
            unit="s",
            points=True,
        ),
        heatmap_panel(
            "Duration of all steps",
            "Do some steps take much longer than others?",
            Query(f"sum by (le) ({rate('raftchaos_step_duration_seconds_bucket')})", "{{le}}", format="heatmap"),
        ),
        lines(
            "Duration of tasks",
            "How long do whole experiments take?",
            Query(quantile(0.5, "raftchaos_task_duration_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_task_duration_seconds"), "p95"),
            unit="s",
            points=True,
        ),
        bars(
            "Outcomes",
            f"{RESULTS_NOTE} How did the experiments end?",
            Query(
                f"sum by (result) ({cluster_increase('raftchaos_task_completed_total')})",
                "{{result}}",
                instant=True,
            ),
            colors=RESULTS,
            width=6,
        ),
        bars(
            "Parallel and sequential",
            "In which modes were the experiments run?",
            Query(
                f"sum by (mode) ({cluster_increase('raftchaos_task_completed_total')})",
                "{{mode}}",
                instant=True,
            ),
            width=6,
        ),
    ),
)

_FAULTS: Final = Row(
    "What did the faults do, and are they reverted?",
    (
        lines(
            "Active faults",
            "When was each fault active?",
            Query(f"sum by (fault) ({selector('raftchaos_active_faults')}) > 0", "{{fault}}"),
            empty="Waiting for a fault",
            stacked=True,
        ),
        bars(
            "Effect of each fault",
            "How many requests, connections, packets, processes or bytes did the finished faults affect?",
            Query(increase_by_fault("raftchaos_fault_effect_total"), "{{fault}}", instant=True),
            width=12,
        ),
        lines(
            "Expected and observed faults",
            "Do the machines agree with the undo journals?",
            Query(f"sum({selector('raftchaos_desired_faults')})", "desired"),
            Query(f"sum({selector('raftchaos_observed_faults')})", "observed"),
        ),
        lines(
            "Mismatches by kind",
            "Is a fault missing, left over, or unreadable?",
            Query(f"sum by (kind) ({selector('raftchaos_fault_mismatches')})", "{{kind}}"),
        ),
        lines(
            "Nodes with faults and their limit",
            "Does the blast radius stay within its limit?",
            Query(cluster("raftchaos_blast_radius_nodes"), "{{job}} under faults"),
            Query(cluster("raftchaos_blast_radius_limit_nodes"), "{{job}} limit"),
        ),
        lines(
            "Lease age of each peer",
            "Which peer is about to lose its lease, and with it its faults?",
            per_node(f"max by (instance) ({selector('raftchaos_lease_age_seconds')} >= 0)"),
            unit="s",
        ),
        lines(
            "Time to revert",
            "How long does it take to revert a fault?",
            Query(quantile(0.5, "raftchaos_revert_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_revert_seconds"), "p95"),
            unit="s",
            points=True,
        ),
        lines(
            "Time to detect",
            "How long after the start of a fault did the analyst detect its effect?",
            Query(quantile(0.5, "raftchaos_detection_seconds"), "p50"),
            Query(quantile(0.95, "raftchaos_detection_seconds"), "p95"),
            unit="s",
            points=True,
        ),
        lines(
            "Failed reverts by fault",
            "Which faults could not be reverted at the first attempt?",
            Query(or_none(f"sum by (fault) ({growth('raftchaos_revert_failures_total')}) > 0", "fault"), "{{fault}}"),
            stacked=True,
        ),
        bars(
            "Injections",
            "Which faults were injected in the selected time range?",
            Query(f"sum by (fault) ({increase('raftchaos_fault_injections_total')}) > 0", "{{fault}}", instant=True),
            width=12,
        ),
    ),
    open=False,
)

_SHARE: Final = selector("raftchaos_suite_passed_ratio")
_TREND_DAYS: Final = 90
"""Enough for a dozen weekly runs."""
_SUITES: Final = Row(
    "How does the system fare in its suites?",
    (
        bars(
            "Cells that passed",
            "What share of each suite's cells with a current result has passed?",
            Query(f"max by (job, suite) ({_SHARE})", "{{suite}}", instant=True),
            unit="percentunit",
            maximum=1,
        ),
        look_back(
            lines(
                "Trend of the cells that passed",
                f"Prometheus keeps 15 days by default, so raise its retention to see all {_TREND_DAYS}. "
                "Has the system become weaker or stronger from run to run?",
                # The window bridges an election, in which no peer exports the share.
                Query(f"min by (job, suite) (last_over_time({_SHARE}[$__rate_interval]))", "{{suite}}"),
                unit="percentunit",
                soft_max=1,
                width=16,
            ),
            _TREND_DAYS,
        ),
        bars(
            "Cells by result",
            "How many cells have passed or failed, and how many have no current result?",
            Query(
                f"max by (job, suite, result) ({selector('raftchaos_suite_cells')}) > 0",
                "{{suite}}: {{result}}",
                instant=True,
            ),
            width=24,
        ),
    ),
)

ROWS: Final = (_NOW, _SUITES, _STEPS, _FAULTS)
