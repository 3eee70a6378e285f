"""The table of nodes that `raftchaos status` and `raftchaos node list` print, and how to start a recovered node.

A *drained* node accepts no new runs.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftchaos.cli.views.output import colorize, escape, table
from raftchaos.common.identity.local_data_dirs import SERVICE_DATA_DIR
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.client.messages.cluster import NodeView
lazy from raftchaos.peer.system_service import unit

_MAX_SUMMARY_ROWS: Final = 8
"""With this many rows, the whole status fits on a screen."""
_MAX_OBSERVER_ROWS: Final = 5
"""The rows that remain beside the usual three voters."""


def nodes_summary(
    nodes: Sequence[NodeView], with_warnings: Collection[str], health_scores: Mapping[str, float]
) -> list[TableContent | str]:
    """Return the table of nodes, with the voters first and the failed observers last.

    For a large cluster, it has only the voters and the observers that need attention.
    """

    def needs_attention(node: NodeView) -> bool:
        return node.status_label != "active" or node.drained or bool(node.live_runs) or node.name in with_warnings

    ordered = sorted(nodes, key=lambda node: (not node.voter, node.is_failed_observer))
    if len(nodes) <= _MAX_SUMMARY_ROWS:
        return [nodes_table(ordered, health_scores)]
    notable = [node for node in ordered if not node.voter and needs_attention(node)]
    notable.sort(
        key=lambda node: (node.is_failed_observer, node.status_label == "active", node.name not in with_warnings)
    )
    shown = [node for node in ordered if node.voter] + notable[:_MAX_OBSERVER_ROWS]
    others = Counter(node.status_label for node in nodes if node not in shown)
    counts = ", ".join(f"{count} {colorize(label)}" for label, count in others.most_common())
    if other_scores := [health_scores[node.name] for node in nodes if node not in shown and node.name in health_scores]:
        counts += f"; lowest health {min(other_scores):.0f}"
    note = f"Other nodes: {counts}. `raftchaos node list` shows all {len(nodes)}."
    return [nodes_table(shown, health_scores), note] if shown else [note]


def nodes_table(nodes: Sequence[NodeView], health_scores: Mapping[str, float] | None = None) -> TableContent:
    """Return a table with one row for each node, and a column for the `health_scores` if they are given."""
    columns = ["node", "status", "role", "API", "labels", "proxies", "live runs"]
    if health_scores is not None:
        columns.append("health")
    rows = table(*columns, right=["live runs", "health"], no_wrap=["node", "API"])
    for node in nodes:
        role = "leader" if node.leader else (node.role or "-")
        entry_noun = "entry" if node.lag_entries == 1 else "entries"
        lag_suffix = f" ({node.lag_entries} log {entry_noun} behind)" if node.lag_entries else ""
        status = colorize(node.status_label)
        if node.drained:
            status += f", {colorize('drained')}"
        if node.reasons:
            status += f" ({escape('; '.join(node.reasons))})"
        labels = ", ".join(f"{key}={value}" for key, value in sorted(node.labels.items()))
        cells = [
            escape(node.name),
            status,
            colorize(role) + lag_suffix,
            escape(node.api_address),
            escape(labels),
            escape(", ".join(node.proxies)),
            str(len(node.live_runs)),
        ]
        if health_scores is not None:
            cells.append(f"{health_scores[node.name]:.0f}" if node.name in health_scores else "-")
        rows.add_row(*cells)
    return rows


def start_advice(name: str, data_dir: Path) -> str:
    """Return the markup that says how to start the peer of a data directory that a command has prepared."""
    if data_dir == SERVICE_DATA_DIR and unit.is_installed():
        return escape(
            f"check that {unit.CONFIG_FILE} has the name {name} and its addresses, and start it: "
            "systemctl enable --now raftchaos"
        )
    return escape(f"start it, with its options for addresses: raftchaos peer --name {name} --data-dir {data_dir}")
