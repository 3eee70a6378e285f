"""Decides which nodes take part in a search for weak spots, and how long to wait for missing nodes.

A *weak spot* is a minimal set of faults that breaks a service, and `Exploration` holds the settings of the search. A
node takes part if it hosts one of the search's proxies. These are the *entry*, which is in front of the service, and
the proxies at which faults may be injected.

A *task* is the cluster's record of the search. A *run* is one attempt by a node to do its part. A node's *slot*
summarizes its attempts, and is *unsettled* if a run is in progress or is still to come.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftchaos.core.fsm import results
from raftchaos.core.fsm.progress import UNSETTLED_STATES, Progress, SlotState
from raftchaos.core.fsm.results import CommandResult
from raftchaos.core.fsm.state import ClusterState
from raftchaos.hints import RunCommand
from raftchaos.model.explore.findings import Exploration
from raftchaos.model.state.nodes import Node
from raftchaos.model.state.runs import PROXY_TARGET_PREFIX, Run, RunStatus
from raftchaos.model.state.statuses import TaskStatus
from raftchaos.model.state.tasks import Task

_RECOVERY_TIMEOUT_MS: Final = 60_000
"""The time allowed for a node to restart, or for a lost node to return."""
_START_TIMEOUT_MS: Final = 10_000
"""The time allowed for a healthy node to start its run."""


def _proxy_names(exploration: Exploration) -> set[str]:
    return {exploration.entry, *(candidate.proxy for candidate in exploration.candidates)}


def participating_nodes(nodes: Mapping[str, Node], names: Sequence[str], exploration: Exploration) -> tuple[str, ...]:
    """Return those of the nodes in `names` that host one of the search's proxies."""
    needed_proxies = _proxy_names(exploration)
    return tuple(name for name in names if not needed_proxies.isdisjoint(nodes[name].proxies))


def check_proxies_exist(
    nodes: Mapping[str, Node], names: Sequence[str], exploration: Exploration
) -> list[CommandResult]:
    """Return a list with one refusal if none of the nodes in `names` hosts a required proxy, or else an empty list."""
    available_proxies = {proxy for name in names for proxy in nodes[name].proxies}
    missing_proxies = sorted(_proxy_names(exploration) - available_proxies)
    if not missing_proxies:
        return []
    alternatives = (
        f"they have: {results.join_names(sorted(available_proxies))}" if available_proxies else "they have none"
    )
    message = f"no target node of the search has the proxy {results.join_names(missing_proxies)} ({alternatives})"
    hint = RunCommand("correct the name or targetNodes, or add the proxy", "raftchaos proxy add")
    return [results.refuse(results.REFUSED, message, hint=hint)]


def absent_proxies(exploration: Exploration, runs: Iterable[Run]) -> tuple[str, ...]:
    """Return the sorted names of the search's proxies that are currently active on no node."""
    active_proxies = {
        name.removeprefix(PROXY_TARGET_PREFIX) for run in runs if run.status is RunStatus.ACTIVE for name in run.targets
    }
    return tuple(sorted(_proxy_names(exploration) - active_proxies))


def may_assign_trials(task: Task, runs: Sequence[Run], now_ms: int) -> bool:
    """Return whether the cluster's leader may now assign trials (requests with chosen faults) to the nodes.

    If trials began while a node was missing, the search would wrongly conclude that no request uses that node's
    proxies. The search therefore waits briefly for a node that is about to start. It waits longer for a lost node if no
    other node hosts the same proxies.
    """
    if (
        task.orchestration.explore is None
        or task.status is not TaskStatus.RUNNING
        or task.exploration_progress.end_reason
    ):
        return False
    starting_runs = (run for run in runs if run.status in (RunStatus.PLANNED, RunStatus.GRANTED))
    if any(now_ms - run.planned_ms < _START_TIMEOUT_MS for run in starting_runs):
        return False
    last_loss_ms = max((run.ended_ms for run in runs), default=0)
    return now_ms - last_loss_ms >= _RECOVERY_TIMEOUT_MS or not absent_proxies(task.orchestration.explore, runs)


def entry_is_gone(state: ClusterState, progress: Progress, now_ms: int) -> bool:
    """Return whether all nodes that host the entry proxy have left the search, and none has returned in time."""
    task = progress.task
    assert task.orchestration.explore is not None
    entry = task.orchestration.explore.entry
    entry_nodes = [name for name in task.targets if name in state.nodes and entry in state.nodes[name].proxies]
    # The search is the task's only step, so its index is 0.
    unsettled_slots = {name: slot for name in entry_nodes if (slot := progress.state(0, name)) in UNSETTLED_STATES}
    # An entry node is still available if its run is in progress (`OPEN`), or if it accepts new runs.
    if any(slot is SlotState.OPEN or state.nodes[name].schedulable for name, slot in unsettled_slots.items()):
        return False
    if not unsettled_slots:
        return True
    run_ends_ms = (run.ended_ms for run in progress.runs if run.node in unsettled_slots)
    # Wait from the latest of these events: the task started, the task began to wait for a healthy service, the current
    # leader took over (`leader_ms`), or a run ended.
    waiting_since_ms = max(task.started_ms, task.awaiting_health_since_ms, state.leader_ms, *run_ends_ms)
    return now_ms - waiting_since_ms >= _RECOVERY_TIMEOUT_MS
