"""Derives the periods and the reach of all nodes' faults from the replicated state, also of those a peer never saw.

A redirect counts as a fault, because its start and its end close connections, which can fail requests.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from raftchaos.analytics.objectives.hosts import host_key
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.faults.spec.registry import storage_moved_by, traits_of
from raftchaos.verdicts.evaluation.causes.confinement import confining_namespaces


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
                previous[task] = _faults_of_finished_task(decode_summary(summary), state.nodes)
                await asyncio.sleep(0)  # A thousand summaries in a row would delay Raft's heartbeats.
            self._faults_by_finished_task[task] = previous[task]
            faults += previous[task]
        for task in state.tasks:
            faults += _faults_of_unfinished_task(state, task)
        for unreverted in state.unreverted_runs.values():
            if unreverted.is_known_active:
                run = replace(unreverted.run, ended_ms=0)
                faults += _faults_of_step([run], unreverted.fault_types, (), state.nodes)
        faults_by_id = {fault.id: fault for fault in faults if fault.end is None or fault.end >= since}
        return tuple(sorted(faults_by_id.values(), key=lambda fault: fault.start))


def _faults_of_unfinished_task(state: ClusterState, task_id: str) -> list[KnownFault]:
    orchestration = state.tasks[task_id].orchestration
    namespaces = confining_namespaces(orchestration)
    faults = []
    for steps, runs in (
        (orchestration.redirects, state.redirects_of(task_id)),
        (orchestration.steps, state.runs_of(task_id)),
    ):
        for index, step_runs in _by_step(runs).items():
            fault_types = [fault.type for fault in steps[index].faults]
            faults += _faults_of_step(step_runs, fault_types, namespaces, state.nodes)
    return faults


def _faults_of_finished_task(task: FinishedTask, nodes: Mapping[str, Node]) -> list[KnownFault]:
    """Return the faults of a summary. Where it has dropped details, they count as longer and as reaching further."""
    types_by_step = {step.index: step.faults for step in task.steps}
    faults = []
    for index, runs in _by_step(map(task.expand_run, task.runs)).items():
        faults += _faults_of_step(runs, types_by_step.get(index, ()), task.confined_to, nodes)
    all_types = [] if "steps" in task.omitted_details else [name for step in task.steps for name in step.faults]
    targets = () if task.nodes_omitted > 0 else task.nodes
    if "runs" in task.omitted_details and task.started_ms:
        whole = KnownFault(task.id, task.started_ms / 1000, (task.recovery_started_ms or task.ended_ms) / 1000)
        faults.append(_with_reach(whole, all_types, task.confined_to, hosts_of(targets, nodes)))
    if task.redirected_since_ms is not None:
        redirect = KnownFault(f"{task.id}/redirect", task.redirected_since_ms / 1000, task.ended_ms / 1000)
        redirect = _with_reach(redirect, all_types, task.confined_to, hosts_of(targets, nodes))
        faults.append(replace(redirect, moved_storage=frozenset()))
    return faults


def _by_step(runs: Iterable[Run]) -> dict[int, list[Run]]:
    runs_by_step: dict[int, list[Run]] = {}
    for run in runs:
        if run.granted_ms:
            runs_by_step.setdefault(run.id.step, []).append(run)
    return runs_by_step


def _faults_of_step(
    runs: Sequence[Run], fault_types: Collection[str], namespaces: Collection[str], nodes: Mapping[str, Node]
) -> list[KnownFault]:
    hosts = hosts_of({run.node for run in runs}, nodes)
    return [_with_reach(fault, fault_types, namespaces, hosts) for fault in _faults_of_runs(runs)]


def _with_reach(
    fault: KnownFault, fault_types: Collection[str], namespaces: Collection[str], hosts: frozenset[str]
) -> KnownFault:
    """Narrow a fault to what the traits of its types allow. Without types, it can have moved anything."""
    if not fault_types:
        return fault
    stays_on_host = all(traits_of(name).stays_on_host for name in fault_types)
    return replace(
        fault,
        moved_storage=storage_moved_by(fault_types),
        hosts=hosts if stays_on_host else frozenset(),
        namespaces=frozenset(namespaces),
    )


def hosts_of(names: Iterable[str], nodes: Mapping[str, Node]) -> frozenset[str]:
    """Return the names and addresses of the hosts of some nodes, or nothing if one of them has been removed."""
    texts = []
    for name in names:
        if name not in nodes:
            return frozenset()
        node = nodes[name]
        if NODE_LABEL in node.labels:
            texts.append(node.labels[NODE_LABEL])  # The name and the addresses are those of the peer's pod.
        else:
            texts += [name, node.api_address, node.raft_address]
    return frozenset(filter(None, map(host_key, texts)))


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
