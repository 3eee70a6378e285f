"""Connects the parts that a peer has only in Kubernetes."""

import contextlib
from collections.abc import Coroutine, Iterator
from typing import Any

from raftchaos.common.errors import UsageError
from raftchaos.common.identity.service_accounts import PodAccount
from raftchaos.common.network.kubernetes import Kubernetes, in_cluster_url
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.kubernetes.account_review import AccountReviewer
from raftchaos.node.kubernetes.authority_publisher import keep_authorities_published
from raftchaos.node.kubernetes.node_role import NodeRole
from raftchaos.node.kubernetes.orphan_cleanup import revert_for_lost_nodes
from raftchaos.node.kubernetes.user_review import UserReviewer
from raftchaos.node.kubernetes.voter_count import follow_stateful_set


class KubernetesDuties:
    """The duties of a voter with `--kubernetes-auth`, and those of the peer of a node. Any other peer has none."""

    def __init__(self, settings: PeerSettings, peer: PeerContext) -> None:
        self._peer = peer
        self._voter_account: PodAccount | None = None
        self.account_reviewer: AccountReviewer | None = None
        self.user_reviewer: UserReviewer | None = None
        self.node_role: NodeRole | None = None
        if settings.kubernetes_auth and not settings.observer:
            self._voter_account = PodAccount.of_this_pod()
            self.account_reviewer = AccountReviewer(self._voter_account.server, peer.clock)
            self.user_reviewer = UserReviewer(self._voter_account.server, peer.clock)
        if NODE_LABEL in settings.label:
            with contextlib.suppress(UsageError):  # Outside a pod, it is a label like any other.
                self.node_role = NodeRole(Kubernetes(in_cluster_url()), settings.label[NODE_LABEL])

    @property
    def labels(self) -> dict[str, str]:
        """The labels that the peer registers in addition to those of its settings."""
        return {} if self.node_role is None else self.node_role.labels

    def background_tasks(self) -> Iterator[Coroutine[Any, Any, None]]:
        """Yield the coroutines that run as long as the peer."""
        peer = self._peer
        if self._voter_account is not None:
            yield keep_authorities_published(peer, self._voter_account)
            yield follow_stateful_set(peer, self._voter_account.server)
        if self.node_role is not None:
            yield revert_for_lost_nodes(peer.name, lambda: peer.state.nodes, peer.log.read_barrier)
