"""The table of nodes that `raftchaos status` and `raftchaos node list` print.

A *run* is one step of an experiment on one node, and it is *live* while its faults may be active. A *drained* node
accepts no new runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftchaos.cli.views.output import colorize, escape, table

if TYPE_CHECKING:
    from raftchaos.cli.views.output import TableContent
    from raftchaos.model.api.cluster import NodeView


def nodes_table(nodes: Sequence[NodeView]) -> TableContent:
    """Return a table with one row for each node."""
    rows = table(
        "node", "status", "role", "API", "labels", "proxies", "live runs", right=["live runs"], no_wrap=["node", "API"]
    )
    for node in nodes:
        role = "leader" if node.leader else (node.role or "-")
        # `node.behind` is the number of committed Raft log entries that the node has not acknowledged.
        entry_noun = "entry" if node.behind == 1 else "entries"
        lag_suffix = f" ({node.behind} log {entry_noun} behind)" if node.behind else ""
        status = colorize(node.status)
        if node.drained:
            status += f", {colorize('drained')}"
        if node.reasons:
            status += f" ({escape('; '.join(node.reasons))})"
        labels = ", ".join(f"{key}={value}" for key, value in sorted(node.labels.items()))
        rows.add_row(
            escape(node.name),
            status,
            colorize(role) + lag_suffix,
            escape(node.api_address),
            escape(labels),
            escape(", ".join(node.proxies)),
            str(len(node.live_runs)),
        )
    return rows
