"""The table of nodes that `raftchaos status` and `raftchaos node list` print.

A run is *live* while its faults may be active. A *drained* node accepts no new runs.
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
        entry_noun = "entry" if node.lag_entries == 1 else "entries"
        lag_suffix = f" ({node.lag_entries} log {entry_noun} behind)" if node.lag_entries else ""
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
