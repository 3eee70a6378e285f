"""Reverts the Kubernetes faults that a lost node has left behind, such as a Deployment that is still scaled.

A node is *lost* if the raftchaos cluster has marked it as failed or has removed it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common.errors import NoQuorum, RaftchaosError
from raftchaos.common.network.kubernetes import Kubernetes, in_cluster_url
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.faults.kubernetes import remote_journal

_POLL_INTERVAL_SECONDS: Final = 10.0
_READ_TIMEOUT_SECONDS: Final = 3.0

log = logging.getLogger(__name__)


async def revert_for_lost_nodes(
    name: str, nodes: Callable[[], Mapping[str, Node]], read_barrier: Callable[..., Awaitable[object]]
) -> None:
    """Revert the faults of lost nodes until cancelled.

    Every node that runs in Kubernetes calls this function, but only one of them reverts faults: the active node whose
    name sorts first.

    Args:
        name: The name of this node.
        nodes: Returns the cluster's nodes by name. The cluster marks a node as failed only after the deadline by which
            that node should have reverted its own faults.
        read_barrier: See `ReplicatedLog.read_barrier`. Without it, `nodes` may be outdated, and a node that seems lost
            may have rejoined and injected new faults.
    """
    while True:
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        if name != _responsible_node(nodes()):
            continue
        try:
            await read_barrier(timeout=_READ_TIMEOUT_SECONDS)
        except NoQuorum:
            continue
        registry = nodes()
        if name != _responsible_node(registry):
            continue
        live_directories = {
            node.data_directory_id for node in registry.values() if node.status is not NodeStatus.FAILED
        }
        try:
            for undo_record, problem in (await asyncio.to_thread(_revert, live_directories)).items():
                if problem:
                    log.warning("cannot revert a lost node's change (undo record %s): %s", undo_record, problem)
                else:
                    log.info("reverted a lost node's change (undo record %s)", undo_record)
        except (RaftchaosError, OSError) as error:  # The next iteration retries.
            log.warning("cannot list the changes that lost nodes have left in Kubernetes: %s", error)


def _responsible_node(registry: Mapping[str, Node]) -> str | None:
    active_kubernetes_members = (
        node for node in registry.values() if node.status is NodeStatus.ACTIVE and NODE_LABEL in node.labels
    )
    return min((node.name for node in active_kubernetes_members), default=None)


def _revert(live_directories: set[str]) -> dict[str, str | None]:
    """Revert the faults of all nodes except those with these data directory IDs.

    Returns:
        An error message for each undo record, by the record's name. The message is None if the revert succeeded.
    """
    return remote_journal.revert_for_lost_nodes(Kubernetes(in_cluster_url()), live_directories)
