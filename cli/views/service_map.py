"""The service map as a table, with what the nodes could not see."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from raftchaos.cli.views.output import TableContent, escape, table
from raftchaos.common.text import format_names, join_names
from raftchaos.faults.results.inventory import OWN_SERVICE, DiscoveryGap, DiscoveryGapKind
from raftchaos.faults.results.service_map import DependencyKind, ServiceLink, ServiceMap

_REMARKS: Final = {
    DependencyKind.EXTERNAL: "(outside)",
    DependencyKind.UNIDENTIFIED: "(unknown program)",
    DependencyKind.NOT_LISTENING: "(nothing listens)",
}


def service_map_view(service_map: ServiceMap) -> list[TableContent | str]:
    """Return the table of links, followed by lines of markup about what it may lack."""
    lines = []
    linked = {link.service for link in service_map.links} | {link.dependency for link in service_map.links}
    linked.add(OWN_SERVICE)
    idle = [service.name for service in service_map.services if service.name not in linked]
    if idle:
        lines.append(f"Listening, with no calls seen: {', '.join(idle)}.")
    if any(link.is_protocol_guessed for link in service_map.links):
        lines.append("A protocol with a ? is guessed from the program or port, because no response has shown it.")
    if service_map.nodes:
        lines.append(
            f"Watched TCP on {format_names([node.name for node in service_map.nodes])} for "
            f"{service_map.watched_seconds:g} s. To find rarer calls, watch longer with --seconds."
        )
    lines += [f"Could not see the node {node.name}: {node.reason}." for node in service_map.missing_nodes]
    nodes_by_gap = defaultdict(list)
    for node in service_map.nodes:
        for gap in node.gaps:
            nodes_by_gap[gap].append(node.name)
    lines += [f"On {format_names(nodes)}, {describe_gap(gap)}." for gap, nodes in nodes_by_gap.items()]
    links = links_table(service_map.links) if service_map.links else "No connections were seen."
    return [links, *map(escape, lines)]


def links_table(links: Iterable[ServiceLink]) -> TableContent:
    """Return a table with one row for each link."""
    rows = table("service", "on", "calls", "at", "port", "protocol", "open", "new", right=["port", "open", "new"])
    for link in links:
        location = f"{format_names(link.dependency_nodes)} {_REMARKS.get(link.dependency_kind, '')}".strip()
        if link.proxy is not None:
            location += f" (through the proxy {link.proxy})"
        rows.add_row(
            escape(link.service or "(unknown)"),
            escape(format_names(link.nodes)),
            escape(link.dependency),
            escape(location),
            str(link.port),
            escape(f"{link.protocol}?" if link.is_protocol_guessed else link.protocol),
            str(link.open_connections),
            str(link.new_connections),
        )
    return rows


def describe_gap(gap: DiscoveryGap) -> str:
    """Return a clause that says what a node could not see."""
    details = join_names(list(gap.details))
    match gap.kind:
        case DiscoveryGapKind.HIDDEN_USERS:
            causes = "the peer is not root, lacks CAP_SYS_PTRACE, or runs in a sandbox"
            return f"some processes of {details or 'other users'} could not be inspected: {causes}"
        case DiscoveryGapKind.NO_TRACING:
            return f"short connections may be missing or lack their service: {details}"
        case DiscoveryGapKind.TRUNCATED:
            return f"there were too many {details or 'connections'} to record them all"
        case DiscoveryGapKind.UNNAMED_CONTAINERS:
            return f"containers are shown by their ID: {details}"
