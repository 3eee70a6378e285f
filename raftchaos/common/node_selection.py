"""The rule that selects the nodes on which a step, a probe or a load runs."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.records.record import Record

NODE_LABEL: Final = "kubernetes-node"
"""The label on a peer whose value is the name of the Kubernetes node that the peer runs on."""
CONTROL_PLANE_LABEL: Final = "raftchaos.io/control-plane"
"""The label that a peer on a control-plane node of Kubernetes gives itself. Its value is a `ControlPlane`."""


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
