"""The table of nodes that `raftchaos status` and `raftchaos node list` print."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftchaos.cli.output import plain, table, word

if TYPE_CHECKING:
    from raftchaos.cli.output import TableContent
    from raftchaos.model.api.cluster import NodeView


def nodes_table(nodes: Sequence[NodeView]) -> TableContent:
    """Return a table with one row for each node."""
    rows = table(
        "node", "status", "role", "API", "labels", "proxies", "live runs", right=["live runs"], no_wrap=["node", "API"]
    )
    for node in nodes:
        role = "leader" if node.leader else node.role or "-"
        entries = "entry" if node.behind == 1 else "entries"
        behind = f" ({node.behind} log {entries} behind)" if node.behind else ""
        status = word(node.status) + (f", {word('drained')}" if node.drained else "")
        labels = ", ".join(f"{key}={value}" for key, value in sorted(node.labels.items()))
        rows.add_row(
            plain(node.name),
            status + (f" ({plain('; '.join(node.reasons))})" if node.reasons else ""),
            word(role) + behind,
            plain(node.api_address),
            plain(labels),
            plain(", ".join(node.proxies)),
            str(len(node.live_runs)),
        )
    return rows
