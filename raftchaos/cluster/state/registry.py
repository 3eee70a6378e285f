"""The entries of the node registry, which is `ExecutionState.nodes` in the module `execution`.

`admit_node` and the other handlers that change it are in `raftchaos.cluster.state_machine.apply.nodes`.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from msgspec import field

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.common.text import shorten_message

PROXY_PROCESS_LOST: Final = "the proxy process is restarting"
"""The reason why a node is degraded after its proxy process has exited or hung. Clients may have failed meanwhile."""


class NodeStatus(StrEnum):
    """The health of a node as the leader sees it."""

    ACTIVE = "active"
    DEGRADED = "degraded"
    FAILED = "failed"


def fit_degraded_reasons(reasons: Sequence[str]) -> tuple[str, ...]:
    """Return the reasons why a node is degraded as they can be stored. They share their space equally."""
    kept_reasons = reasons[: limits.MAX_DEGRADED_REASONS]
    return tuple(
        shorten_message(reason, limits.MAX_DEGRADED_REASONS_BYTES // len(kept_reasons)) for reason in kept_reasons
    )


class NodeIncident(Record, frozen=True, array_like=True):
    """A period in which a node was unhealthy, or the instant at which the node's peer restarted."""

    reason: str
    """The reason why the node was degraded, or why its runs were ended (see `run_reasons`)."""
    since_ms: Count
    """The time at which the cluster learned of the incident."""
    until_ms: Count = 0
    """The time at which the incident ended, or 0 if it is ongoing."""
    had_clients: bool = False
    """Whether clients had been using the node's proxies before the incident."""


class Node(Record, frozen=True):
    """A registered peer. Its name is its identity, while its addresses may change."""

    name: str
    incarnation: Count
    """A number that increases with every start of the peer, and is never reused."""
    data_directory_id: str
    """The ID of the peer's data directory. A peer that has lost its data directory counts as a new member."""
    raft_address: str
    api_address: str
    status: NodeStatus = NodeStatus.ACTIVE
    drained: bool = False
    """Whether the node has been drained, so that it gets no new runs."""
    labels: dict[str, str] = field(default_factory=dict)
    capabilities: tuple[str, ...] = ()
    """The features that the node's host provides. Each fault type lists the features that it requires in `needs`."""
    proxies: tuple[str, ...] = ()
    """The names of the node's proxies."""
    recently_used_proxies: tuple[str, ...] = ()
    """The proxies that clients have used recently."""
    version: str = ""
    failed_index: Count = 0
    """The log index of the latest command that declared this node failed.

    The node must apply the log up to this index before it can become active again.
    """
    reasons: tuple[str, ...] = ()
    """The reasons why the node is degraded, as it has reported them."""
    notifiers: tuple[str, ...] = ()
    """The names of the notification receivers, such as webhooks, that the node calls while it is the leader."""
    environment: str = ""
    """The deployment environment, such as "prod". If it is set, the node accepts only experiments for it."""
    incidents: tuple[NodeIncident, ...] = ()
    """The most recent incidents, oldest first."""
    failed_ms: Count = 0
    """The time at which the node was declared failed or admitted. It has a meaning only with the status `FAILED`."""
    observer_only: bool = False
    """Whether the peer was started with `--observer`. Only a user can then promote it, which also clears this field."""

    @property
    def status_reasons(self) -> tuple[str, ...]:
        """The reasons why the node is degraded or failed, for messages."""
        if self.status is not NodeStatus.FAILED:
            return self.reasons
        if not self.incarnation:
            return ("the peer has not yet started as a member of the cluster",)
        return ("the peer has stopped, or cannot reach the leader",)

    @property
    def schedulable(self) -> bool:
        """Whether new runs may be assigned to the node."""
        return self.status is NodeStatus.ACTIVE and not self.drained

    def was_absent_since(self, wall_ms: int) -> bool:
        """Return whether the node has been failed without a break since that time, or has never started."""
        if self.status is not NodeStatus.FAILED:
            return False
        return not self.incidents or self.incidents[-1].since_ms <= wall_ms

    def serves(self, environment: str) -> bool:
        """Return whether the node takes part in the tasks of an environment. "" stands for tasks that name none."""
        return self.environment in ("", environment)
