"""The overview dashboard, which shows whether it is safe to start an experiment, and what the suites have found."""

from typing import Final

from grafana.source.panels import (
    BAD_IF_ANY,
    GOOD_IF_ONE,
    GREEN,
    GREY,
    RED,
    YELLOW,
    Row,
    bars,
    lines,
    matrix_panel,
    number,
    states,
    table_panel,
)
from grafana.source.queries import Query, cluster, cluster_increase, growth, increase, per_node, rate, selector
from grafana.source.words import (
    CELLS,
    HEALTH_NOTE,
    NODE,
    RESULTS,
    RESULTS_NOTE,
    STATUSES,
    YES_IS_BAD,
    YES_IS_GOOD,
    node_states,
)
from raftchaos.analytics.health import COMPONENT_SCALES, MIN_HEALTHY_SCORE, SATURATED_SHARE
from raftchaos.experiments.suite_plan import EVENTS_OF_FAULTS, CellEvent
from raftchaos.monitoring.metrics.catalog.analytics import WarningLevel

UNFINISHED: Final = "~awaitingApproval|pending|running|paused|reverting|recovering"

NAME: Final = "raftchaos-overview"
PURPOSE: Final = "Whether an experiment can be started now, and whether the last one left everything as it was."
VARIABLES: Final = ("node",)

_PROCESS_PANEL_HEIGHT: Final = 11
"""Enough for a legend with all processes of three peers."""
_UPTIME_PANEL_HEIGHT: Final = 14
"""Enough for a bar for each process that three peers usually run."""

_SERVICE_HEALTH: Final = (
    f"{selector('raftchaos_health_score', component='total')}"
    f" and ignoring (component) {selector('raftchaos_health_score', component='availability')} >= 0"
)
"""The health of the nodes with traffic. The score of a host alone says nothing about the service."""
_SATURATED_WITHOUT_FORECAST: Final = (
    f"{selector('raftchaos_health_score', component='saturation')}"
    f" <= {COMPONENT_SCALES['saturation'].points(SATURATED_SHARE):.2f}"
    f" unless on (job, instance) {selector('raftchaos_limit_warning', metric='cpu_percent')}"
)
"""The hosts that have almost used up a resource before their first insights."""
_UNKNOWN_OBJECTIVES: Final = (
    f"{cluster('raftchaos_objective_series')} unless on (job, objective) "
    f"{selector('raftchaos_objective_status', status='~ok|faultActive|tooFewReadings')}"
)
"""The condition of the alert RaftchaosObjectiveUnknown. Unlike `status`, it also counts objectives without a limit."""


def _never(condition: str) -> str:
    """Return 1 for each job in which no series satisfies a condition, and 0 for the others."""
    return f"(0 * group by (job) ({condition}) or group by (job) ({selector('raftchaos_is_leader')}))"


_MISSING_VOTERS: Final = f"{selector('raftchaos_raft_voters')} - {selector('raftchaos_raft_voters_reachable')}"
_SAFE: Final = " * ".join(
    (
        f"(sum by (job) ({selector('raftchaos_is_leader')}) == bool 1)",
        f"(min by (job) ({selector('raftchaos_raft_quorum')}) == bool 1)",
        f"(max by (job) ({selector('raftchaos_halted')}) == bool 0)",
        _never(f"min by (job) ({_MISSING_VOTERS}) > 0"),
        f"(sum by (job) ({selector('raftchaos_orphaned_faults')}) == bool 0)",
        f"(sum by (job) ({selector('raftchaos_active_faults')}) == bool 0)",
        f"(sum by (job) ({selector('raftchaos_unconfirmed_reverts', status='~revertFailed|nodeLost')}) == bool 0)",
        _never(f"({_SERVICE_HEALTH}) < {MIN_HEALTHY_SCORE}"),
        _never(f"{selector('raftchaos_limit_warning')} == {WarningLevel.IMMINENT}"),
        _never(f"{selector('raftchaos_analyst_stuck')} == 1"),
        _never(f"{selector('raftchaos_raft_state_differs')} == 1"),
        _never(_SATURATED_WITHOUT_FORECAST),
        _never(_UNKNOWN_OBJECTIVES),
    )
)

_RESULTS: Final = selector("raftchaos_suite_cell_result")
_CELLS: Final = f'label_replace({_RESULTS}, "dependency", "{CellEvent.ONE_INSTANCE}", "dependency", "")'
_MATRIX: Final = f'sort(min by (link, event) (label_join({_CELLS}, "link", " → ", "caller", "dependency")))'
"""The most urgent result of each link under each event in any suite, with the most urgent first."""

ROWS: Final = (
    Row(
        "Is it safe to start an experiment?",
        (
            number(
                "Safe to start",
                "Is there one leader, a quorum, no halt, missing voter, active fault, unconfirmed revert, stuck "
                "analyst, differing state, unknown objective, saturated host without a forecast or warning about the "
                f"next hour, and no node with traffic and a health below {MIN_HEALTHY_SCORE}?",
                Query(f"min({_SAFE})"),
                thresholds=GOOD_IF_ONE,
                texts=YES_IS_GOOD,
            ),
            number(
                "Halted",
                "Is the cluster halted?",
                Query(f"max({selector('raftchaos_halted')})"),
                thresholds=BAD_IF_ANY,
                texts=YES_IS_BAD,
            ),
            number(
                "Voters to spare",
                "How many more voters may fail before the cluster loses its quorum?",
                Query(f"min(max by (job) ({selector('raftchaos_raft_quorum_margin')}))"),
                thresholds=((None, RED), (1, GREEN)),
            ),
            number(
                "Active faults",
                "Is any fault active right now?",
                Query(f"sum({selector('raftchaos_active_faults')})"),
                thresholds=((None, GREEN), (1, YELLOW)),
            ),
            number(
                "Faults without a lease",
                "Is any fault active that no experiment controls?",
                Query(f"sum({selector('raftchaos_orphaned_faults')})"),
                thresholds=BAD_IF_ANY,
            ),
            number(
                "Worst health",
                "What is the health of the least healthy peer (traffic and machine), from 0 to 100?",
                Query(f"min({selector('raftchaos_health_score', component='total')} >= 0)"),
                thresholds=((None, RED), (MIN_HEALTHY_SCORE, YELLOW), (80, GREEN)),
            ),
        ),
    ),
    Row(
        "What have the suites found?",
        (
            matrix_panel(
                "Standing matrix",
                "The worst link comes first. What is the latest result of each link under each event?",
                _MATRIX,
                row_label="link",
                column_label="event",
                headings={str(fault): str(event) for fault, event in EVENTS_OF_FAULTS.items()},
                texts=CELLS,
                width=24,
            ),
            number(
                "Time since the last test",
                "A run without a conclusive result does not count. How old is the last run of each suite?",
                Query(
                    f"time() - max by (job, suite) ({selector('raftchaos_suite_last_tested_timestamp_seconds')})",
                    "{{suite}}",
                ),
                unit="s",
                width=24,
                height=3,
            ),
        ),
    ),
    Row(
        "What runs, and where",
        (
            states(
                "Nodes",
                "When was each node healthy?",
                Query(node_states(), "{{node}}"),
                texts=NODE,
            ),
            lines(
                "Unfinished tasks",
                "When did tasks run, and do any wait?",
                Query(
                    f"sum by (status) ({cluster('raftchaos_tasks', status=UNFINISHED)})",
                    "{{status}}",
                ),
                stacked=True,
                colors=STATUSES,
            ),
            bars(
                "Ended tasks",
                f"{RESULTS_NOTE} How did the experiments in the selected time range end?",
                Query(
                    f"sum by (result) ({cluster_increase('raftchaos_task_completed_total')})",
                    "{{result}}",
                    instant=True,
                ),
                colors=RESULTS,
            ),
            lines(
                "Health of each peer",
                f"{HEALTH_NOTE} Which peer's traffic or machine has problems?",
                per_node(f"min by (instance) ({selector('raftchaos_health_score', component='total')} >= 0)"),
                thresholds=((None, RED), (MIN_HEALTHY_SCORE, YELLOW), (80, GREEN)),
                width=16,
            ),
        ),
    ),
    Row(
        "Do notifications reach their receivers?",
        (
            number(
                "Notifications pending",
                "Are there notifications that a receiver has not confirmed?",
                Query(f"sum({cluster('raftchaos_notifications_pending')})"),
                thresholds=((None, GREEN), (1, YELLOW)),
                height=8,
            ),
            number(
                "Notifications lost",
                "Were notifications dropped for newer ones before every receiver had them?",
                Query(f"sum({cluster_increase('raftchaos_notifications_dropped_total')})"),
                thresholds=BAD_IF_ANY,
                height=8,
            ),
            number(
                "Audit lines lost",
                "Could any lines not be written to an audit trail?",
                Query(f"sum({increase('raftchaos_audit_lines_lost_total')})"),
                thresholds=BAD_IF_ANY,
                height=8,
            ),
            lines(
                "Notifications sent",
                "Do receivers accept the leader's notifications?",
                Query(
                    f"sum by (notifier, result) ({growth('raftchaos_notification_attempts_total')})",
                    "{{notifier}} {{result}}",
                ),
            ),
        ),
        open=False,
    ),
    Row(
        "Which peers are there, and are they healthy?",
        (
            table_panel(
                "Peers",
                "Which peers are there, and which release do they run?",
                Query(selector("raftchaos_build_info"), instant=True, format="table"),
                columns={"node": "node", "instance": "peer", "version": "release", "python": "Python"},
            ),
            states(
                "Ready",
                "Has each peer caught up, and does it know a leader?",
                per_node(f"min by (instance) ({selector('raftchaos_ready')})"),
                texts=YES_IS_GOOD,
            ),
            number(
                "Voters",
                "How many peers vote?",
                Query(f"max({selector('raftchaos_raft_voters')})"),
            ),
            number(
                "Reached voters",
                "How many voters can the worst connected peer reach?",
                Query(f"min({selector('raftchaos_raft_voters_reachable')})"),
            ),
            number(
                "Observers",
                "How many peers receive the log without voting?",
                Query(f"max({selector('raftchaos_raft_observers')})"),
            ),
            number(
                "Drained nodes",
                "How many nodes accept no new runs?",
                Query(f"sum({cluster('raftchaos_node_drained')})"),
                thresholds=((None, GREEN), (1, YELLOW)),
            ),
            number(
                "Insecure peers",
                "Does a peer accept requests without certificate or token?",
                Query(f"sum({selector('raftchaos_insecure')})"),
                thresholds=BAD_IF_ANY,
            ),
            number(
                "First certificate to expire",
                "When does the first certificate of a peer expire?",
                Query(f"min({selector('raftchaos_certificate_expiration_timestamp_seconds')} > 0) * 1000 or vector(0)"),
                unit="dateTimeFromNow",
                texts={"0": ("no certificates", GREY)},
            ),
            lines(
                "Log and commit index",
                "Do the peers' logs grow at the same rate?",
                per_node(f"max by (instance) ({selector('raftchaos_raft_log_index')})", "log"),
                per_node(f"max by (instance) ({selector('raftchaos_raft_commit_index')})", "committed"),
                per_node(f"max by (instance) ({selector('raftchaos_raft_applied_index')})", "applied"),
                height=_PROCESS_PANEL_HEIGHT,
            ),
            lines(
                "CPU of each process",
                "Which process of a peer is busy?",
                per_node(
                    f"sum by (instance, component) ({rate('raftchaos_process_cpu_seconds_total')})", "{{component}}"
                ),
                unit="percentunit",
                height=_PROCESS_PANEL_HEIGHT,
            ),
            lines(
                "Memory of each process",
                "Does a peer's process use more and more memory?",
                per_node(
                    f"sum by (instance, component) ({selector('raftchaos_process_resident_memory_bytes')})",
                    "{{component}}",
                ),
                unit="bytes",
                height=_PROCESS_PANEL_HEIGHT,
            ),
            lines(
                "Open descriptors",
                "Does a peer's process leak file descriptors?",
                per_node(f"sum by (instance, component) ({selector('raftchaos_process_open_fds')})", "{{component}}"),
                height=_PROCESS_PANEL_HEIGHT,
            ),
            lines(
                "Restarted processes",
                "Did a peer have to restart one of its processes?",
                per_node(
                    f"sum by (instance, component) ({growth('raftchaos_process_restarts_total')})", "{{component}}"
                ),
                height=_UPTIME_PANEL_HEIGHT,
            ),
            bars(
                "Uptime of each process",
                "How long has each process been running?",
                per_node(
                    f"time() - min by (instance, component) ({selector('raftchaos_process_start_time_seconds')} > 0)",
                    "{{component}}",
                    instant=True,
                ),
                unit="s",
                width=12,
                height=_UPTIME_PANEL_HEIGHT,
            ),
        ),
        open=False,
    ),
)
