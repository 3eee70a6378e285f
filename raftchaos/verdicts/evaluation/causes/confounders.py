"""Find confounders: events other than the intended fault that could explain a breach of a service's expectations.

A breach with a confounder proves nothing about the service. These events are confounders:

- A node was *absent*: its raftchaos process (the peer) restarted, it was lost, drained or removed, or it never
  started its run.
- A target node reported a problem of its own, unless the experiment's faults may have caused that problem.
- The proxy process of any node exited or hung while clients were using it.
- Pods became unready because a fault also affected the kubelet's health probes.
- Faults of other tasks were active, and could have reached the service (see the module `confinement`).
  Those of an independent suite run cannot.
  A task that has seen a recovery and has ended before the baseline began explains only the values of a metric.

These events can explain any kind of failure. The module `overload` finds the confounders that explain
only slow responses.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.registry import PROXY_PROCESS_LOST, NodeIncident
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.records.record import Count, unpack
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.independence import Independence, are_independent
from raftchaos.experiments.reasons.steady_state import (
    Confounder,
    KubeletProbesHit,
    NodeAbsent,
    NodeUnhealthy,
    OtherTasksActive,
)
from raftchaos.probes.catalog.base import EvidenceSource
from raftchaos.proxy.catalog import ALL_PROXY_FAULTS, PROXY_FAULTS
from raftchaos.proxy.results.effects import (
    NOT_READY_MS_COUNTER,
    RESTARTS_COUNTER,
)
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD
from raftchaos.verdicts.evaluation.causes.confinement import confining_namespaces, could_reach

_PROXY_HANG_DETECTION_MS: Final = int((limits.CONTROL_CALL_TIMEOUT + 4) * 1000)
"""The timeout of a ping to the proxy process, plus the waits for that ping and for the report to the leader."""
_DETECTION_DELAY_MS: Final = {
    run_reasons.PEER_RESTARTED: int(limits.NODE_FAILURE_TIMEOUT * 1000),
    run_reasons.NODE_FAILED: int(limits.NODE_FAILURE_TIMEOUT * 1000),
    PROXY_PROCESS_LOST: _PROXY_HANG_DETECTION_MS,
}
"""For each kind of incident, how long it may have lasted before the cluster notices."""
_ABSENCE_REASONS: Final = frozenset(
    {
        run_reasons.PEER_RESTARTED,
        run_reasons.NODE_FAILED,
        run_reasons.LEASE_EXPIRED,
        run_reasons.NODE_DRAINED,
        run_reasons.NODE_REMOVED,
        run_reasons.NOT_REQUESTED,
    }
)
"""The values of `Run.reason` that indicate an absent node."""
_FOREIGN_REVERT_FAILED: Final = "a fault outside this namespace could not be reverted"
_NOTICEABLE_UNREADY_MS: Final = 1000
"""A pod that was unready for less than this time is treated as if it had stayed ready."""
_AFTEREFFECT_MS: Final = 10_000
"""The time for which a fault may still affect a service after it has ended."""


def find_confounder(
    state: ExecutionState,
    task: Task,
    runs: Sequence[Run],
    since_ms: int,
    until_ms: int,
    *,
    probe_names: Collection[str] | None = None,
) -> Confounder | None:
    """Return the first confounder between `since_ms` and `until_ms`, or None if none is known.

    `runs` are the runs whose effect on the service is being evaluated. `probe_names` are the probes whose
    results need an explanation, or None if that may be any of the task's.
    """
    probes = (probe for probe in task.probes if probe_names is None or probe.name in probe_names)
    may_lag = any(probe.traits.source is EvidenceSource.MONITORING for probe in probes)
    confounders: list[Confounder] = [
        *_interrupted_runs(runs, since_ms, until_ms),
        *_node_problems(state, task, runs, since_ms, until_ms),
        *filter(None, [find_kubelet_probes_hit(task, runs)]),
        *_other_tasks(state, task, since_ms, until_ms, may_lag),
    ]
    return confounders[0] if confounders else None


def find_lost_proxy_process(
    state: ExecutionState, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int
) -> NodeUnhealthy | None:
    """Return the first loss of a proxy process that could explain errors in the given period, or None.

    A hanging process is noticed only after its errors have been judged, so ask this again when the task ends.
    """
    for problem in _node_problems(state, task, runs, since_ms, until_ms):
        if isinstance(problem, NodeUnhealthy) and problem.problem == PROXY_PROCESS_LOST:
            return problem
    return None


def find_kubelet_probes_hit(task: Task, runs: Iterable[Run]) -> KubeletProbesHit | None:
    """Return the evidence that a proxy fault also hit the kubelet's probes and took pods out of service, or None.

    A proxy normally exempts the kubelet's probes from faults, but it cannot recognize probes that use TLS. If those
    probes fail, clients encounter missing pods instead of the intended fault. The step then proves nothing, even if no
    expectation was breached.
    """
    for run in runs:
        step = task.orchestration.steps[run.id.step]
        has_tls_probes = any(probe.tls for pod in step.pods_on(run.node) for probe in pod.probes)
        hits_probes = (
            has_tls_probes
            and KUBELET_PROBES_SAFEGUARD not in step.disabled_safeguards
            and any(fault.type in PROXY_FAULTS for fault in step.faults)
        )
        if hits_probes and run.effects:
            not_ready_ms = run.effects[0].get(NOT_READY_MS_COUNTER, 0)
            restarts = run.effects[0].get(RESTARTS_COUNTER, 0)
            if not_ready_ms >= _NOTICEABLE_UNREADY_MS or restarts:
                return KubeletProbesHit(not_ready_ms, restarts)
    return None


def _node_event(event: str, node: str, at_ms: int, runs: Iterable[Run]) -> NodeAbsent | NodeUnhealthy:
    """Return the confounder for a node that was absent or unhealthy for the reason given in `event`.

    The confounder's time is relative to the moment at which the first of the runs became active.
    """
    began_ms = min((run.active_ms for run in runs if run.active_ms), default=0)
    after_ms = max(at_ms - began_ms, 0) if began_ms else None
    if event in _ABSENCE_REASONS:
        return NodeAbsent(node, event, after_ms)
    return NodeUnhealthy(node, event, after_ms)


def _interrupted_runs(runs: Iterable[Run], since_ms: int, until_ms: int) -> Iterator[Confounder]:
    """Yield a confounder for each run that was interrupted or skipped because its node was absent."""
    for run in sorted(runs, key=lambda run: run.ended_ms):
        if not since_ms <= run.ended_ms <= until_ms + _DETECTION_DELAY_MS.get(run.reason, 0):
            continue
        if run.status in (RunStatus.INTERRUPTED, RunStatus.SKIPPED) and run.reason in _ABSENCE_REASONS:
            yield _node_event(run.reason, run.node, run.ended_ms, [run])


def _node_problems(
    state: ExecutionState, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int
) -> Iterator[Confounder]:
    """Yield a confounder for each incident of a node that could explain a breach in the given period.

    An *incident* is a period in which a node was absent or unhealthy. On the task's target nodes, both kinds are
    considered. On other nodes, only absences and lost proxy processes are considered, and only if clients were using
    the node's proxies. A node that was already absent when the task was submitted is no part of the system under test.
    """
    faults_began_ms = min((run.active_ms for run in runs if run.active_ms), default=0)
    incidents_by_node = {name: node.incidents for name, node in state.nodes.items()}
    for name, absence in task.removed_targets.items():
        incidents_by_node[name] = (absence, *incidents_by_node.get(name, ()))
    for name, incidents in sorted(incidents_by_node.items()):
        for incident in incidents:
            began_afterward = incident.since_ms > until_ms + _DETECTION_DELAY_MS.get(incident.reason, 0)
            ended_before = 0 < incident.until_ms < since_ms
            # An incident that began before the faults cannot explain the breach, because the service was healthy
            # despite that incident.
            if began_afterward or ended_before or incident.since_ms < faults_began_ms:
                continue
            is_target = name in task.targets
            if incident.reason in _ABSENCE_REASONS:
                is_confounder = is_target or (incident.had_clients and incident.since_ms >= task.submitted_ms)
            elif incident.reason == PROXY_PROCESS_LOST and not is_target:
                is_confounder = incident.had_clients
            else:
                is_confounder = is_target and not _may_have_stressed(task, runs, name, incident)
            if is_confounder:
                yield _node_event(_visible_reason(state, task, incident), name, incident.since_ms, runs)


def _visible_reason(state: ExecutionState, task: Task, incident: NodeIncident) -> str:
    """Return the reason of an incident, unless that begins with the ID of a run of another namespace."""
    other_id = incident.reason.partition("/")[0]
    is_about_task = other_id in state.tasks or other_id in state.finished_tasks
    if is_about_task and task.orchestration.namespace not in ("", _bounds_of(state, other_id).namespace):
        return _FOREIGN_REVERT_FAILED
    return incident.reason


def _may_have_stressed(task: Task, runs: Iterable[Run], node: str, incident: NodeIncident) -> bool:
    """Return whether the task itself may have overloaded the node, with a fault that does not run in a proxy."""
    return any(
        run.node == node
        and 0 < run.active_ms <= incident.since_ms
        and any(fault.type not in ALL_PROXY_FAULTS for fault in task.orchestration.steps[run.id.step].faults)
        for run in runs
    )


def was_active_between(run: Run, since_ms: int, until_ms: int) -> bool:
    """Return whether the faults of a run were active at any time in the given period."""
    return 0 < run.active_ms <= until_ms and not 0 < run.ended_ms < since_ms


class _EvaluationFields(Struct, rename="camel", frozen=True):
    """The field of a finished task's evaluation that shows whether its service was seen to recover."""

    time_to_recovery_ms: Count | None = None


class _FinishedTaskFields(Struct, rename="camel"):
    """The fields of a finished task (see `cluster.state.task_summary`) that are needed to find overlaps."""

    id: str
    verdict: Verdict
    started_ms: Count
    ended_ms: Count
    recovery_started_ms: Count = 0
    """The time at which the last fault was reverted, or 0 if the task did not wait for the service to recover."""
    services: tuple[str, ...] = ()
    """The services that the task's faults targeted."""
    namespace: str = ""
    confined_to: tuple[str, ...] = ()
    independence: Independence | None = None
    evaluation: _EvaluationFields = _EvaluationFields()

    @property
    def has_seen_recovery(self) -> bool:
        """Whether the service was healthy after the faults, whatever it did under them."""
        has_passed = self.verdict is Verdict.PASSED and self.recovery_started_ms > 0
        return has_passed or self.evaluation.time_to_recovery_ms is not None


def _other_tasks(
    state: ExecutionState, task: Task, since_ms: int, until_ms: int, may_lag: bool
) -> Iterator[Confounder]:
    """Yield a confounder if faults that could reach the task's service were active in the period or shortly before.

    `may_lag` says that the evidence may show an effect long after it has ended.
    """
    since_ms -= _AFTEREFFECT_MS
    baseline_since_ms = max(task.submitted_ms, task.approved_ms, task.baseline_since_ms)
    unreverted_tasks = {record.id.task for record in state.unreverted_runs.values() if record.is_known_active}
    task_ids = unreverted_tasks | {
        run.id.task for run in state.runs.values() if was_active_between(run, since_ms, until_ms)
    }
    for data in reversed(state.finished_tasks.values()):
        finished = unpack(data, _FinishedTaskFields)
        if finished.ended_ms < since_ms:
            break
        if finished.has_seen_recovery and finished.ended_ms <= baseline_since_ms and not may_lag:
            continue
        if (
            finished.services
            and finished.started_ms <= until_ms
            and (finished.recovery_started_ms or finished.ended_ms) >= since_ms
        ):
            task_ids.add(finished.id)
    namespace_by_task = {}
    for task_id in sorted(task_ids - {task.id}):
        other = _bounds_of(state, task_id)
        is_independent = are_independent(other.independence, task.orchestration.independence)
        if not is_independent and could_reach(other.confined_to, task.orchestration):
            namespace_by_task[task_id] = other.namespace
    # Whoever can read the verdict of an experiment in one namespace may have no access to other namespaces.
    own_namespace = task.orchestration.namespace
    visible_ids = [task_id for task_id, namespace in namespace_by_task.items() if own_namespace in ("", namespace)]
    if namespace_by_task:
        yield OtherTasksActive(replace(NameSample.from_names(visible_ids), total=len(namespace_by_task)))


class _Bounds(NamedTuple):
    """A task's own namespace, and what keeps its faults from other tasks."""

    namespace: str = ""
    confined_to: tuple[str, ...] = ()
    independence: Independence | None = None


def _bounds_of(state: ExecutionState, task_id: str) -> _Bounds:
    """Return the bounds of a task. A forgotten one has none."""
    if task := state.tasks.get(task_id):
        experiment = task.orchestration
        return _Bounds(experiment.namespace, confining_namespaces(experiment), experiment.independence)
    if data := state.finished_tasks.get(task_id):
        finished = unpack(data, _FinishedTaskFields)
        return _Bounds(finished.namespace, finished.confined_to, finished.independence)
    return _Bounds()
