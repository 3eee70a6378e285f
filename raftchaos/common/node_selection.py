"""The rule that selects the nodes on which a step, a probe or a load runs."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final
lazy import hashlib

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.records.record import Record

NODE_LABEL: Final = "kubernetes-node"
"""The label on a peer whose value is the name of the Kubernetes node that the peer runs on."""
CONTROL_PLANE_LABEL: Final = "raftchaos.io/control-plane"
"""The label that a peer on a control-plane node of Kubernetes gives itself. Its value is a `ControlPlane`."""
_NODE_DIGEST_DIGITS: Final = 10  # Two of 5,000 nodes share a digest in one of about 90,000 clusters.


def peer_name_of(kubernetes_node: str) -> str:
    """Return the name of the peer on a Kubernetes node: the node's name, with hyphens in place of dots.

    A node's name may have 253 characters. One that is too long for a peer is cut, and ends in a digest of the whole.
    """
    name = kubernetes_node.replace(".", "-")
    if len(name) <= limits.MAX_NAME_LENGTH:
        return name
    suffix = "-" + hashlib.sha256(kubernetes_node.encode()).hexdigest()[:_NODE_DIGEST_DIGITS]
    return name[: limits.MAX_NAME_LENGTH - len(suffix)] + suffix


class ControlPlane(StrEnum):
    """How a Kubernetes node hosts the control plane. Either way, a fault on the node itself needs the node's name."""

    DEDICATED = "dedicated"
    """A taint keeps applications off the node, so the pods that do run there are spared too."""
    SHARED = "shared"
    """The node also runs applications, as in a cluster of one node. Their pods are targets like any other."""


class TargetRule(Record, frozen=True, omit_defaults=True):
    """A selection of nodes: those in `names`, those with all labels of `selector`, or otherwise all active nodes.

    Either `count` or `percent` can limit the number of selected nodes. A percentage is converted to a number of nodes
    by rounding up, and selects at least one. In the coordination mode `peerToPeer`, `count` is instead the number of
    nodes that run each step, and None means one.
    """

    names: tuple[str, ...] = ()
    selector: Mapping[str, str] = field(default_factory=dict)
    count: Annotated[int, Meta(ge=1, le=limits.MAX_NODES)] | None = None
    percent: Annotated[int, Meta(ge=1, le=100)] | None = None
