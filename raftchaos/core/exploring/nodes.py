"""Which nodes take part in a search for weak spots: each with those of its proxies that it has."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftchaos.core import answers
from raftchaos.core.answers import Answer
from raftchaos.core.progress import UNSETTLED, Progress, SlotState
from raftchaos.core.state import ClusterState
from raftchaos.hints import RunCommand
from raftchaos.model.nodes import Node
from raftchaos.model.runs import ON_PROXY, Run, RunStatus
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import Exploration

_PATIENCE: Final = 60_000  # ms in which a peer is restarted, or a node comes back
_JOINING: Final = 10_000  # ms in which a node that can begins its run


def _proxies(exploration: Exploration) -> set[str]:
    return {exploration.entry, *(candidate.proxy for candidate in exploration.candidates)}


def taking_part(nodes: Mapping[str, Node], names: Sequence[str], exploration: Exploration) -> tuple[str, ...]:
    """Those of these nodes that have any of its proxies. An entry has nothing to do without tickets."""
    wanted = _proxies(exploration) - ({exploration.entry} if exploration.one_by_one else set())
    return tuple(name for name in names if not wanted.isdisjoint(nodes[name].proxies))


def refusals(nodes: Mapping[str, Node], names: Sequence[str], exploration: Exploration) -> list[Answer]:
    """Refuses a search with a proxy that none of these nodes has."""
    there = {proxy for name in names for proxy in nodes[name].proxies}
    missing = sorted(_proxies(exploration) - there)
    if not missing:
        return []
    has = f"they have: {answers.listing(sorted(there))}" if there else "they have none"
    told = f"no target of the search has the proxy {answers.listing(missing)} ({has})"
    hint = RunCommand("correct the name or targetNodes, or add the proxy", "raftchaos proxy add")
    return [answers.refuse(answers.REFUSED, told, hint=hint)]


def absent(exploration: Exploration, runs: Iterable[Run]) -> tuple[str, ...]:
    """Its proxies that take part on no node now, sorted."""
    there = {name.removeprefix(ON_PROXY) for run in runs if run.status is RunStatus.ACTIVE for name in run.targets}
    return tuple(sorted(_proxies(exploration) - there))


def may_deal(task: Task, runs: Sequence[Run], now_ms: int) -> bool:
    """Whether requests may get tickets now. The proxies of a node that does not take part would seem to be unused, so
    it is waited for: if it is about to, and for longer if it was lost and no other node has them."""
    if task.orchestration.explore is None or task.status is not TaskStatus.RUNNING or task.searched.over:
        return False
    if any(run.status in (RunStatus.PLANNED, RunStatus.GRANTED) and now_ms - run.planned_ms < _JOINING for run in runs):
        return False
    lost_ms = max((run.ended_ms for run in runs), default=0)
    return now_ms - lost_ms >= _PATIENCE or not absent(task.orchestration.explore, runs)


def entry_is_gone(state: ClusterState, progress: Progress, now_ms: int) -> bool:
    """Whether no node with the entry of a search takes part, and none has come back in time."""
    task = progress.task
    assert task.orchestration.explore is not None
    entry = task.orchestration.explore.entry
    entries = [name for name in task.targets if name in state.nodes and entry in state.nodes[name].proxies]
    waited = {name: found for name in entries if (found := progress.state(0, name)) in UNSETTLED}
    if any(found is SlotState.OPEN or state.nodes[name].schedulable for name, found in waited.items()):
        return False
    ends = (run.ended_ms for run in progress.runs if run.node in waited)
    return not waited or now_ms - max(task.started_ms, task.resting_ms, state.leader_ms, *ends) >= _PATIENCE
