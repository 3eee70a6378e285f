"""The invariants of the replicated state, which hold after any sequence of commands.

Tests and simulations check all invariants after every command. A peer checks the referential integrity of each snapshot
that it restores.

A run is *open* until it has ended. A slot has at most one open run.
"""

from collections.abc import Iterable, Iterator
from itertools import combinations, product

from raftchaos.cluster.admission import suite_space
from raftchaos.cluster.admission.blast_radius import fault_keys, nodes_of, pods_of, runs_in_blast_radius
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import MAX_DISMISSALS
from raftchaos.cluster.state.objectives import MAX_CANDIDATES, is_live
from raftchaos.cluster.state.open_warnings import MAX_OPEN_WARNINGS
from raftchaos.cluster.state.ownership import MAX_OWNING_TOKENS
from raftchaos.cluster.state.problems import MAX_ANNOUNCED_PROBLEMS, MAX_BROKEN_SERVICES
from raftchaos.cluster.state.progress import Progress, slot_of
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.runs import ANY_NODE, Run
from raftchaos.cluster.state.suite_runs import MAX_FINISHED_SUITE_RUNS, MAX_SUITES, MAX_UNFINISHED_SUITE_RUNS
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.independence import are_independent
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus

_STARTED_STATUSES = (RunStatus.GRANTED, RunStatus.ACTIVE)


def check(state: ClusterState) -> list[str]:
    """Return a message for each invariant that the state violates."""
    return [
        *check_integrity(state),
        *_check_live_runs(state),
        *_check_blast_radius(state),
        *_check_tasks(state),
        *_check_halts(state),
        *_check_objectives(state),
        *_check_suite_runs(state),
        *_check_sizes(state),
    ]


def check_integrity(state: ClusterState) -> list[str]:
    """Return a message for each inconsistent key or dangling reference. A snapshot with such a defect is rejected."""
    return [*_check_keys(state), *_check_references(state), *_check_suite_entries(state)]


def _check_keys(state: ClusterState) -> Iterator[str]:
    ids_by_kind: Iterable[tuple[str, dict[object, object]]] = (
        ("node", {key: node.name for key, node in state.nodes.items()}),
        ("task", {key: task.id for key, task in state.tasks.items()}),
        ("run", {key: run.id for key, run in state.runs.items()}),
        ("unreverted run", {key: record.id for key, record in state.unreverted_runs.items()}),
        ("halt", {key: record.id for key, record in state.halts.items()}),
        ("schedule", {key: schedule.name for key, schedule in state.schedules.items()}),
        ("suite", {key: saved.name for key, saved in state.suites.items()}),
        ("suite run", {key: run.id for key, run in (state.suite_runs | state.finished_suite_runs).items()}),
        ("freeze", {key: freeze.id for key, freeze in state.freezes.items()}),
        ("objective", {key: stored.name for key, stored in state.objectives.items()}),
    )
    for kind, id_by_key in ids_by_kind:
        yield from (
            f"the {kind} {record_id} is stored under the key {key}"
            for key, record_id in id_by_key.items()
            if key != record_id
        )
    if state.access.signer and state.access.signer not in state.access.authorities:
        yield "the signing CA is not trusted"
    yield from (
        f"the task {key} is both unfinished and finished" for key in sorted(state.tasks) if key in state.finished_tasks
    )
    yield from (
        f"the halt {key} is both lifted and in effect" for key in sorted(state.halts) if key in state.lifted_halts
    )


def _check_references(state: ClusterState) -> Iterator[str]:
    for key in sorted(state.runs):
        run = state.runs[key]
        task = state.tasks.get(key.task)
        if task is None:
            yield f"the run {key} belongs to no unfinished task"
        elif not task.orchestration.has_step_of(key):
            yield f"the run {key} belongs to no step"
        elif run.node != ANY_NODE and run.node not in task.targets:
            yield f"the run {key} is on {run.node}, which is not a target"
        elif key.node != ANY_NODE and key.node != run.node:
            yield f"the run {key} is on {run.node}, not on the node in its id"
    for task_id in sorted(state.task_revisions.keys() - state.tasks.keys()):
        yield f"the task {task_id} has a revision, but is not unfinished"
    for key in sorted(state.unreverted_runs):
        record = state.unreverted_runs[key]
        run = record.run
        if run.status not in (RunStatus.REVERT_FAILED, RunStatus.INTERRUPTED):
            yield f"the unreverted run {key} is {run.status}"
        if not record.is_node_removed and run.node not in state.nodes:
            yield f"the unreverted run {key} is on {run.node}, which is not a node"


def _check_live_runs(state: ClusterState) -> Iterator[str]:
    for key in sorted(state.runs):
        run = state.runs[key]
        if not run.live:
            continue
        node = state.nodes.get(run.node)
        if node is None or node.incarnation != run.incarnation:
            yield f"the run {key} is {run.status} on an incarnation of {run.node} that is not registered"
        elif node.status is NodeStatus.FAILED:
            yield f"the run {key} is {run.status} on {run.node}, which has failed"
        if not run.granted_ms:
            yield f"the run {key} is {run.status} and was never granted"


def _runs_under_limits(state: ClusterState) -> list[Run]:
    """Return the runs that have counted toward the limits ever since they were granted.

    A lost run counts again once its node reports a failed revert, but other runs may have taken its place by then.
    """
    late_failures = {record.id for record in state.unreverted_runs.values() if record.is_late_failure}
    return [run for run in runs_in_blast_radius(state) if run.id not in late_failures]


def _check_blast_radius(state: ClusterState) -> Iterator[str]:
    """Check the limits on simultaneous faults (guarantees G5 and G7 of `docs/explanations/guarantees.md`).

    A sequential task has faults on at most one node. No two runs inject the same fault into one target. The number of
    affected nodes and pods in the whole cluster stays within each task's limits. A task's limits are checked only while
    the task has faults of its own, because a waiting task affects nothing.
    """
    runs = _runs_under_limits(state)
    affected_nodes = nodes_of(runs)
    affected_pods = pods_of(state, runs)
    for key in sorted(state.tasks):
        task = state.tasks[key]
        task_runs = [run for run in runs if run.id.task == key]
        has_started = any(run.status in _STARTED_STATUSES for run in task_runs)
        if has_started and len(affected_nodes) > task.max_nodes:
            yield f"{len(affected_nodes)} nodes have faults, but the task {key} allows {task.max_nodes}"
        max_pods = task.orchestration.limits.max_pods
        if max_pods is not None and has_started and len(affected_pods) > max_pods:
            yield f"{len(affected_pods)} pods have faults, but the task {key} allows {max_pods}"
        if task.orchestration.mode is CoordinationMode.SEQUENTIAL and len(nodes_of(task_runs)) > 1:
            yield f"the sequential task {key} is on several nodes at once: {sorted(nodes_of(task_runs))}"
    run_by_injection: dict[tuple[str, str, str], str] = {}
    for run in sorted(runs, key=lambda run: run.id):
        for target, fault in product(run.targets, sorted(fault_keys(state, run))):
            first_run_id = run_by_injection.setdefault((run.node, target, fault), str(run.id))
            if first_run_id != str(run.id):
                yield f"both {first_run_id} and {run.id} inject {fault} into {target} of {run.node}"


def _check_tasks(state: ClusterState) -> Iterator[str]:
    runs_by_task: dict[str, list[Run]] = {key: [] for key in state.tasks}
    for run in state.runs.values():
        runs_by_task.get(run.id.task, []).append(run)
    for key in sorted(state.tasks):
        progress = Progress(state.tasks[key], runs_by_task[key])
        yield from _check_task(progress.task, progress.runs)
        yield from _check_redirects(progress, is_halted=state.halted)


def _check_redirects(progress: Progress, *, is_halted: bool) -> Iterator[str]:
    """Check that a task's redirects begin before its faults, and last no longer than its verdict needs them."""
    task = progress.task
    if task.orchestration.redirects and task.may_have_injected and not task.baseline_since_ms:
        yield f"the task {task.id} has injected a fault before its service had recovered from the redirect"
    are_needed = task.redirect and not task.redirect.ending_since_ms and task.awaits_verdict and not is_halted
    for run in progress.redirects:
        if run.status in (RunStatus.PLANNED, *_STARTED_STATUSES) and not are_needed:
            yield f"the redirect {run.id} is {run.status}, although its task no longer needs it"
        if not run.ended and run != progress.last_redirect(run.id.step, run.node):
            yield f"the redirect {run.id} is {run.status}, although a later run has replaced it"


def _check_task(task: Task, runs: list[Run]) -> Iterator[str]:
    statuses = {run.status for run in runs}
    running_statuses = {RunStatus.PLANNED, RunStatus.GRANTED, RunStatus.ACTIVE}
    if task.status is not TaskStatus.RUNNING and statuses & running_statuses:
        yield f"the task {task.id} is {task.status} and has runs that are {sorted(statuses & running_statuses)}"
    if not task.unfinished:
        yield f"the task {task.id} is {task.status} but is listed as unfinished"
    is_reverting = task.status is TaskStatus.REVERTING
    has_final_status = task.final_status is not None
    if task.status is not TaskStatus.RECOVERING and is_reverting != has_final_status:
        yield f"the task {task.id} is {task.status} but its final status is {task.final_status}"
    open_slots: set[tuple[int, str]] = set()
    live_step_nodes: set[tuple[int, str]] = set()
    for run in runs:
        if run.ended:
            continue
        slot = (run.id.step, slot_of(task, run.id))
        if slot in open_slots:
            yield f"the task {task.id} has two open runs in the slot {slot}"
        open_slots.add(slot)
        if run.live and (run.id.step, run.node) in live_step_nodes:
            yield f"the task {task.id} has two live runs of the step {run.id.step} on {run.node}"
        if run.live:
            live_step_nodes.add((run.id.step, run.node))


def _check_halts(state: ClusterState) -> Iterator[str]:
    if not state.halted:
        return
    for key in sorted(state.tasks):
        if state.tasks[key].status is not TaskStatus.REVERTING:
            yield f"the cluster is halted and the task {key} is {state.tasks[key].status}"


def _check_objectives(state: ClusterState) -> Iterator[str]:
    """Check that each objective is on a live node, and on one that can run its query if there is any."""
    live_nodes = [name for name, node in state.nodes.items() if is_live(node)]
    for name, stored in sorted(state.objectives.items()):
        if len(stored.candidates) > MAX_CANDIDATES or not state.nodes.keys() >= set(stored.candidates):
            yield f"the objective {name} has too many or unknown candidates: {stored.candidates}"
        if stored.is_suspended(state.access) or not live_nodes:
            if stored.node is not None:
                yield f"the objective {name} is on {stored.node}, although no node may query it"
        elif stored.node not in (stored.live_candidates(state.nodes) or live_nodes):
            yield f"the objective {name} is on {stored.node}, which cannot query it"


def _check_suite_entries(state: ClusterState) -> Iterator[str]:
    for run in state.suite_runs.values():
        names = [entry.experiment for entry in run.entries]
        if run.suite is None or len(set(names)) < len(names):
            yield f"the suite run {run.id} has no suite, or two entries for one experiment"
        elif not {experiment.name for experiment in run.suite.experiments} <= set(names):
            yield f"the suite run {run.id} lacks an entry for an experiment of its suite"
        if run.current is not None and run.current.experiment not in names:
            yield f"the current attempt of the suite run {run.id} has no entry"
        if run.outcome is not None or run.id in state.finished_suite_runs:
            yield f"the suite run {run.id} is both unfinished and finished"
    for run in state.finished_suite_runs.values():
        if run.outcome is None or run.suite is not None or run.current is not None:
            yield f"the suite run {run.id} is listed as finished, but is {run.status} or has kept its experiments"


def _check_suite_runs(state: ClusterState) -> Iterator[str]:
    """Check that only independent suite runs test at once, and that all stop with a halt and stay in their space."""
    testing_runs = (run for run in state.suite_runs.values() if run.current and not run.current.is_restart)
    tasks = [state.tasks[task] for run in testing_runs if (task := run.current_task) and task in state.tasks]
    for first, second in combinations(tasks, 2):
        if not are_independent(first.orchestration.independence, second.orchestration.independence):
            yield f"the tasks {first.id} and {second.id} of two suite runs are not independent"
    for run in state.suite_runs.values():
        if state.halted and run.stop_reason is None:
            yield f"the cluster is halted and the suite run {run.id} is {run.status}"
    for run in (*state.suite_runs.values(), *state.finished_suite_runs.values()):
        if (size := suite_space.run_bytes(run)) > run.reserved_bytes:
            yield f"the suite run {run.id} takes {size} bytes, but has reserved {run.reserved_bytes}"


def _check_sizes(state: ClusterState) -> Iterator[str]:
    bounds = (
        ("nodes", len(state.nodes), limits.MAX_NODES),
        ("unfinished tasks", len(state.tasks), limits.MAX_UNFINISHED_TASKS),
        ("finished tasks", len(state.finished_tasks), limits.MAX_FINISHED_TASKS),
        ("forgotten tasks", len(state.retired_task_hashes), limits.MAX_RETIRED_TASK_IDS),
        ("objectives", len(state.objectives), limits.MAX_CLUSTER_OBJECTIVES),
        ("open warnings", len(state.open_warnings), MAX_OPEN_WARNINGS),
        ("suites", len(state.suites), MAX_SUITES),
        ("unfinished suite runs", len(state.suite_runs), MAX_UNFINISHED_SUITE_RUNS),
        ("finished suite runs", len(state.finished_suite_runs), MAX_FINISHED_SUITE_RUNS),
        ("halts", len(state.halts), limits.MAX_ACTIVE_HALTS),
        ("lifted halts", len(state.lifted_halts), limits.MAX_LIFTED_HALTS),
        ("broken services", len(state.broken_services), MAX_BROKEN_SERVICES),
        ("dismissals", len(state.dismissals), MAX_DISMISSALS),
        ("announced problems", len(state.announced_problems), MAX_ANNOUNCED_PROBLEMS),
        # Expired tokens are kept too, up to the same limit as unexpired ones. So is each token that owned something
        # when the latest one was created.
        ("API tokens", len(state.access.tokens), 2 * limits.MAX_API_TOKENS + MAX_OWNING_TOKENS),
        ("join tokens", len(state.access.join_tokens), 2 * limits.MAX_JOIN_TOKENS),
        ("trusted CAs", len(state.access.authorities), limits.MAX_TRUSTED_AUTHORITIES),
        ("revoked data directories", len(state.access.revoked_directories), limits.MAX_REVOKED_DIRECTORIES),
    )
    yield from (
        f"there are {size} {label}, but the limit is {max_size}" for label, size, max_size in bounds if size > max_size
    )
    yield from (
        f"the finished task {key} takes {len(data)} bytes, but the limit is {limits.MAX_FINISHED_TASK_BYTES}"
        for key, data in state.finished_tasks.items()
        if len(data) > limits.MAX_FINISHED_TASK_BYTES
    )
