"""The rule that selects the nodes on which a step, a probe or a load runs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.records.record import Record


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
