"""The cluster dashboard: nodes, leader, tasks and the Raft log."""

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
    number,
    states,
    table_panel,
)
from grafana.source.queries import (
    Query,
    cluster,
    cluster_growth,
    cluster_increase,
    per_node,
    quantile,
    rate,
    rise,
    selector,
)
from grafana.source.words import LEADS, NODE, STATUSES, TASK, YES_IS_GOOD, node_states, task_states

NAME: Final = "raftchaos-distributed"
PURPOSE: Final = "The cluster itself: nodes, leader, quorum, Raft log, and the tasks that it coordinates."
VARIABLES: Final = ("node", "task")

_HEALTH_ROW: Final = Row(
    "Is the cluster healthy?",
    (
        number(
            "Active nodes",
            "How many nodes respond and are healthy?",
            Query(f"sum({cluster('raftchaos_node_status', status='active', node='~$node')})"),
            thresholds=((None, RED), (1, GREEN)),
        ),
        number(
            "Leaders",
            "Is there exactly one leader?",
            Query(f"sum by (job) ({selector('raftchaos_is_leader')})", "{{job}}"),
            thresholds=((None, RED), (1, GREEN), (2, RED)),
        ),
        number(
            "Leader",
            "Which peer is the leader?",
            per_node(f"{selector('raftchaos_is_leader')} == 1"),
            thresholds=((None, GREEN),),
            texts={"1": ("leads", GREEN)},
            empty="Waiting for a leader",
        ),
        number(
            "Term",
            "In which Raft term is the cluster?",
            Query(f"max({selector('raftchaos_leader_term')})"),
        ),
        number(
            "Quorum margin",
            "How many more voters may fail before the cluster loses its quorum?",
            Query(f"min(max by (job) ({selector('raftchaos_raft_quorum_margin')}))"),
            thresholds=((None, RED), (1, GREEN)),
        ),
        number(
            "Success rate",
            "What share of the tasks that ended in the selected time range passed, not counting observe-only tasks?",
            Query(
                f"sum({cluster_increase('raftchaos_task_completed_total', result='passed')})"
                f" / sum({cluster_increase('raftchaos_task_completed_total', result='!observed')} > 0)"
            ),
            unit="percentunit",
            thresholds=((None, RED), (0.9, YELLOW), (1, GREEN)),
            empty="Waiting for an experiment to end",
        ),
        states("Node status", "When was each node healthy?", Query(node_states(), "{{node}}"), texts=NODE),
        states(
            "Who leads",
            "When did the leader change, and to whom?",
            per_node(selector("raftchaos_is_leader")),
            texts=LEADS,
        ),
    ),
)

_TASKS: Final = Row(
    "Which tasks does it coordinate?",
    (
        number(
            "Running tasks",
            "How many experiments are running?",
            Query(f"sum({cluster('raftchaos_tasks', status='~running|paused|reverting')})"),
            width=6,
            height=8,
        ),
        bars(
            "Nodes by status",
            "How many nodes are active, degraded, failed?",
            Query(f"sum by (status) ({cluster('raftchaos_node_status', node='~$node')})", "{{status}}", instant=True),
            colors=STATUSES,
            width=6,
        ),
        bars(
            "Running by mode",
            "In which coordination modes do tasks run right now?",
            Query(f"sum by (mode) ({cluster('raftchaos_running_tasks')})", "{{mode}}", instant=True),
            width=6,
        ),
        bars(
            "Tasks by mode",
            "In which coordination modes did tasks end?",
            Query(
                f"sum by (mode) ({cluster_increase('raftchaos_task_completed_total')})",
                "{{mode}}",
                instant=True,
            ),
            width=6,
        ),
        states("Task time-line", "When was each task in which state?", Query(task_states(), "{{task}}"), texts=TASK),
        table_panel(
            "Tasks",
            "Which tasks are there, and what is their status?",
            Query(f"{cluster('raftchaos_task_status', task='~$task')} == 1", instant=True, format="table"),
            columns={"task": "task", "status": "status"},
        ),
        lines(
            "Task duration",
            "How long do tasks take?",
            Query(quantile(0.5, "raftchaos_task_duration_seconds", "mode"), "{{mode}} p50"),
            Query(quantile(0.95, "raftchaos_task_duration_seconds", "mode"), "{{mode}} p95"),
            unit="s",
            points=True,
            width=24,
        ),
    ),
)

_RAFT: Final = Row(
    "Does the log keep up?",
    (
        lines(
            "Commit latency",
            "How long does it take to commit and apply a command?",
            Query(quantile(0.5, "raftchaos_raft_commit_seconds"), "p50"),
            Query(quantile(0.99, "raftchaos_raft_commit_seconds"), "p99"),
            unit="s",
            points=True,
        ),
        heatmap_panel(
            "Distribution of commit latency",
            "Do some commits take much longer than others?",
            Query(f"sum by (le) ({rate('raftchaos_raft_commit_seconds_bucket')})", "{{le}}", format="heatmap"),
        ),
        lines(
            "Leader changes",
            "How often did the leader change?",
            Query(f"sum({cluster_growth('raftchaos_leader_changes_total')})", "changes"),
        ),
        lines(
            "Apply lag",
            "Does a peer lag in applying committed entries?",
            per_node(f"max by (instance) ({selector('raftchaos_raft_apply_lag_entries')})"),
        ),
        lines(
            "Members behind the leader",
            "Which members lack committed entries?",
            Query(f"max by (node) ({selector('raftchaos_raft_member_lag_entries', node='~$node')})", "{{node}}"),
        ),
        lines(
            "Raft timer lag and election timeout",
            "Is a peer's timer so late that it may cause a needless election?",
            per_node(quantile(0.99, "raftchaos_raft_tick_lag_seconds", "instance"), "p99"),
            Query(f"min({selector('raftchaos_raft_election_timeout_seconds')})", "election timeout"),
            unit="s",
            colors={"election timeout": RED},
        ),
        lines(
            "Event loop lag",
            "Does anything block a peer's main process?",
            per_node(quantile(0.99, "raftchaos_event_loop_lag_seconds", "instance"), "p99"),
            unit="s",
        ),
        lines(
            "Heartbeats",
            "Does the leader receive pings from every node?",
            Query(f"sum by (node) ({rate('raftchaos_node_heartbeat_total', node='~$node')})", "{{node}}"),
            unit="ops",
        ),
    ),
    open=False,
)

_AGREEMENT: Final = Row(
    "Do the peers agree, and reach each other?",
    (
        number(
            "Peers whose state differs",
            "How many peers have another replicated state than the others at the same index?",
            Query(f"sum({selector('raftchaos_raft_state_differs')})"),
            thresholds=BAD_IF_ANY,
            height=8,
        ),
        states(
            "Links between voters",
            "Which peer cannot reach which?",
            Query(f"max by (node, peer) ({selector('raftchaos_raft_peer_connected')})", "{{node}} to {{peer}}"),
            texts=YES_IS_GOOD,
            width=20,
        ),
        lines(
            "Log entries",
            "Is the log of a peer compacted?",
            per_node(f"max by (instance) ({selector('raftchaos_raft_log_entries')})"),
        ),
        lines(
            "Snapshots",
            "When did a peer write its state to disk, and how long did it take?",
            per_node(f"sum by (instance) ({rise('raftchaos_raft_snapshot_seconds_sum')})"),
            unit="s",
        ),
    ),
    open=False,
)

ROWS: Final = (_HEALTH_ROW, _TASKS, _RAFT, _AGREEMENT)
