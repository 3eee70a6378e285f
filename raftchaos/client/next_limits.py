"""Says what the list of the resources that run out next leaves out, so that "unknown" never looks like "nothing"."""

from typing import Final

from raftchaos.analytics.results.views import LISTED_NEXT_LIMITS, InsightStatus
from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.common.text import format_names

_LEAK_CAVEAT: Final = "a leak shows once it has come a quarter of the way to its limit"
"""The reason why an empty list is no all-clear: a disk may be filling steadily, and not be listed yet."""


def next_limits_note(status: ClusterStatus) -> str | None:
    """Return the clause that follows the list, or None if the list has entries and leaves nothing out."""
    next_limits = status.next_limits[:LISTED_NEXT_LIMITS]
    unchecked_nodes = [unchecked.node for unchecked in status.unchecked_nodes]
    unknown = []
    for node, metrics in status.unknown_resources.items():
        if node not in (*status.nodes_without_forecasts, *unchecked_nodes):
            unknown += [f"{metric} at {node}" for metric in metrics]
    unknown += [summary.name for summary in status.objectives if summary.is_unknown]
    listed = {(next_limit.node, next_limit.insight.metric) for next_limit in next_limits}
    has_unlisted_breach = any(
        warning.status is InsightStatus.BREACHED and (warning.node, warning.metric) not in listed
        for warning in status.warnings
    )

    parts = []
    if status.nodes_without_forecasts:
        parts.append(f"no forecast yet at {format_names(status.nodes_without_forecasts)}")
    if unchecked_nodes:
        parts.append(f"unknown at {format_names(unchecked_nodes)}")
    if unknown:
        parts.append(f"unknown for {format_names(unknown)}")
    if not next_limits and not parts:
        parts.append(f"nothing {'else ' if has_unlisted_breach else ''}so far ({_LEAK_CAVEAT})")
    if has_unlisted_breach:
        parts.insert(0, "something is already past its limit (see the warnings)")
    return "; ".join(parts) or None
