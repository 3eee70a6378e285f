"""What broke by our own hand, not by the service: a part of an experiment that broke then proves nothing. Pure.

Covered are: a peer that was restarted, a node that the cluster lost, a node that was drained, removed, or never began
its part; a target that was too busy to be trusted, unless a load of the experiment made it so; pods that were taken out
of their service because a fault met the kubelet's probes; and faults of other experiments at the same time. An answer
that came late because this machine was busy is unknown where it is asked (`probes.serving`), so it never gets here.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import Struct

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.core.state import ClusterState
from raftchaos.model.nodes import Trouble
from raftchaos.model.pod_probes import SPARED
from raftchaos.model.proxy_faults import DONE_BY_PROXIES, PROXY_FAULTS
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.steady_state import (
    Interference,
    KubeletProbesHit,
    NodeAbsent,
    NodeUnhealthy,
    OtherTasksActive,
)
from raftchaos.model.runs import NOT_READY, RESTARTS, Run, RunStatus
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import Exploration
from raftchaos.records.record import Count, unpack

_NOTICED_LATE: Final = dict.fromkeys((reasons.RESTARTED, reasons.NODE_FAILED), int(limits.FAILURE_AFTER * 1000))
"""For how many milliseconds a node may be gone before the cluster knows."""
_ABSENCES: Final = frozenset(
    {
        reasons.RESTARTED,
        reasons.NODE_FAILED,
        reasons.LEASE,
        reasons.NODE_DRAINED,
        reasons.NODE_REMOVED,
        reasons.NOBODY_ASKED,
    }
)
"""The reasons of runs that mean that their node was absent."""
_NOTICEABLE_UNREADY_MS: Final = 1000  # pods that were unready for less than this count as always ready
_EFFECTS: Final = 10_000  # ms for which a service may feel a fault that is over


def own_doing(
    state: ClusterState, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int
) -> Interference | None:
    """What we did to a service from `since_ms` to `until_ms` beside the fault that was asked for; None
    if nothing is known. `runs` are those of the part of the task that is judged, and have ended."""
    found: list[Interference] = [
        *_ended(runs, since_ms, until_ms),
        *_troubled(state, task, runs, since_ms, until_ms),
        *filter(None, [probes_hit(task, runs)]),
        *_others(state, task, since_ms, until_ms),
    ]
    return found[0] if found else None


def probes_hit(task: Task, runs: Iterable[Run]) -> KubeletProbesHit | None:
    """Whether the callers of pods met missing pods in place of the fault that was asked for: it hit the
    kubelet's probes, too, since they are over TLS, which no proxy can read. Then also a part that held proves
    nothing."""
    for run in runs:
        step = task.orchestration.steps[run.id.step]
        blind = any(probe.tls for pod in step.pods_on(run.node) for probe in pod.probes)
        hit = blind and SPARED not in step.disarm and any(fault.type in PROXY_FAULTS for fault in step.faults)
        if hit and run.effects:
            not_ready_ms = run.effects[0].get(NOT_READY, 0)
            restarts = run.effects[0].get(RESTARTS, 0)
            if not_ready_ms >= _NOTICEABLE_UNREADY_MS or restarts:
                return KubeletProbesHit(not_ready_ms, restarts)
    return None


def _node_event(event: str, node: str, at_ms: int, runs: Iterable[Run]) -> NodeAbsent | NodeUnhealthy:
    """Return the absence or the problem of a node, timed from when the first of the runs became active."""
    began_ms = min((run.active_ms for run in runs if run.active_ms), default=0)
    after_ms = max(at_ms - began_ms, 0) if began_ms else None
    if event in _ABSENCES:
        return NodeAbsent(node, event, after_ms)
    return NodeUnhealthy(node, event, after_ms)


def _ended(runs: Iterable[Run], since_ms: int, until_ms: int) -> Iterator[Interference]:
    """The runs that ended by us."""
    for run in sorted(runs, key=lambda run: run.ended_ms):
        if not since_ms <= run.ended_ms <= until_ms + _NOTICED_LATE.get(run.reason, 0):
            continue
        if run.status in (RunStatus.INTERRUPTED, RunStatus.SKIPPED) and run.reason in _ABSENCES:
            yield _node_event(run.reason, run.node, run.ended_ms, [run])


def _troubled(
    state: ClusterState, task: Task, runs: Sequence[Run], since_ms: int, until_ms: int
) -> Iterator[Interference]:
    """The nodes that take part and were not healthy; of all others, those that were gone and through whose proxies
    clients had called."""
    began_ms = min((run.active_ms for run in runs if run.active_ms), default=0)
    for name, node in sorted(state.nodes.items()):
        for one in node.troubles:
            late = one.since_ms > until_ms + _NOTICED_LATE.get(one.what, 0) or 0 < one.until_ms < since_ms
            if late or one.since_ms < began_ms:  # the service was healthy in spite of it
                continue
            absent = one.what in _ABSENCES
            if (absent and one.called) or (name in task.targets and (absent or not _loads(task, runs, name, one))):
                yield _node_event(one.what, name, one.since_ms, runs)


def _loads(task: Task, runs: Iterable[Run], node: str, trouble: Trouble) -> bool:
    """Whether a fault of the task may be why its machine was busy: one that no proxy does."""
    return any(
        run.node == node
        and 0 < run.active_ms <= trouble.since_ms
        and any(fault.type not in DONE_BY_PROXIES for fault in task.orchestration.steps[run.id.step].faults)
        for run in runs
    )


def there(run: Run, since_ms: int, until_ms: int) -> bool:
    """Whether its faults were active at any time between these."""
    return 0 < run.active_ms <= until_ms and not 0 < run.ended_ms < since_ms


class _Finished(Struct, rename="camel"):
    """What is asked of a task that has ended (`core.history.FinishedTask`)."""

    id: str
    started_ms: Count
    ended_ms: Count
    recovering_ms: Count = 0
    services: tuple[str, ...] = ()
    exploration: Exploration | None = None


def _others(state: ClusterState, task: Task, since_ms: int, until_ms: int) -> Iterator[Interference]:
    """The other tasks whose faults were active, or had been just before."""
    since_ms -= _EFFECTS
    stuck = {run.id.task for run in state.unreverted.values()}
    found = stuck | {run.id.task for run in state.runs.values() if there(run, since_ms, until_ms)}
    for data in reversed(state.finished.values()):
        ended = unpack(data, _Finished)
        if ended.ended_ms < since_ms:
            break
        if ended.exploration and ended.exploration.look_only:  # the dry run that most searches follow: it had no fault
            continue
        if ended.services and ended.started_ms <= until_ms and (ended.recovering_ms or ended.ended_ms) >= since_ms:
            found.add(ended.id)
    if found := found - {task.id}:
        yield OtherTasksActive(NameSample.of(sorted(found)))
