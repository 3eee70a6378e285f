"""The text of `raftchaos objective discover`."""

import math
from collections.abc import Iterator
from typing import Final

lazy from rich.console import RenderableType

from raftchaos.analytics.results.resources import DiscoveredResource, Discovery, ResourceOutcome
from raftchaos.cli.views.output import escape, table
from raftchaos.common import limits

_SHOWN_SERIES: Final = 3
"""The number of series that are listed for each resource. JSON has all of them."""


def describe_discovery(discovery: Discovery) -> list[RenderableType]:
    """Return a table of the resources with their usage, and lines about what was left out."""
    rows = table("resource", "now", "limit", "where", right=["now", "limit"], no_wrap=["resource"])
    for resource in discovery.resources:
        name = resource.name if resource.tested_with else f"{resource.name} (untested)"
        for series in resource.series[:_SHOWN_SERIES]:
            labels = " ".join(f"{label}={value}" for label, value in sorted(series.labels.items()))
            rows.add_row(escape(name), _format_value(resource, series.value), _format_limit(resource), escape(labels))
        if len(resource.series) > _SHOWN_SERIES:
            rows.add_row(escape(name), "", "", f"and {len(resource.series) - _SHOWN_SERIES:,} more")
    series_count = sum(len(resource.series) for resource in discovery.resources)
    lines = [remark for resource in discovery.resources for remark in _remarks(resource)]
    lines += [
        f"{objective.name}: Kept, although this catalog has no entry for it. {_removal_advice(objective.name)}"
        for objective in discovery.without_entry
    ]
    absent = [
        resource.name
        for resource in discovery.resources
        if resource.outcome is ResourceOutcome.NOT_FOUND and not resource.count
    ]
    if absent:
        lines.append(f"Prometheus has no metrics of: {', '.join(absent)}.")
    if series_count > limits.MAX_PEER_SERIES:
        peer_count = math.ceil(series_count / limits.MAX_PEER_SERIES)
        lines.append(f"These {series_count:,} series need at least {peer_count} peers that reach Prometheus.")
    if not series_count:
        return [
            "Found no resource that can run out. Check that Prometheus scrapes their exporters.",
            *map(escape, lines),
        ]
    return [rows, *map(escape, lines)]


def _remarks(resource: DiscoveredResource) -> Iterator[str]:
    """Yield one line with all that the table does not say about a resource, if there is anything."""
    sentences = []
    if resource.count_without_limit:
        sentences.append(f"Left out {resource.count_without_limit:,} of {resource.count:,}, for lack of a maximum.")
    if resource.count and resource.note:
        sentences.append(resource.note)
    if resource.series and resource.tested_with is None:
        sentences.append("This entry was not tested against a real server, so check that its values are right.")
    match resource.outcome:
        case ResourceOutcome.FOUND if len(resource.objectives) > 1:
            sentences.append(f"Its {len(resource.series):,} series take {len(resource.objectives)} objectives.")
        case ResourceOutcome.MISSING:
            sentences.append("Its objective is kept, but is unknown for as long as Prometheus has no series for it.")
            sentences.append(_removal_advice(resource.objectives[0].name))
        case ResourceOutcome.NAME_TAKEN:
            sentences.append("Not saved, because an objective outside this group has that name.")
            sentences.append("Remove that one, or give these other names with --group.")
        case ResourceOutcome.TOO_MANY:
            sentences.append(f"Not saved, because {resource.count:,} series are too many to divide among objectives.")
            sentences.append("Select fewer in an entry of your own, with --catalog.")
    if sentences:
        yield f"{resource.name}: {' '.join(sentences)}"


def _removal_advice(name: str) -> str:
    return f"If it is no longer needed, run `raftchaos objective remove {name}`."


def _format_value(resource: DiscoveredResource, value: float) -> str:
    if not resource.is_countdown:
        return f"{value:.0%}"
    return f"{value:,.1f} days left" if value > 0 else "expired"


def _format_limit(resource: DiscoveredResource) -> str:
    if resource.limit is None:
        return "-"
    return f"{resource.limit:g} days" if resource.is_countdown else f"{100 * resource.limit:g}%"
