"""Generate docs/reference/resources.md: the resources that `raftchaos objective discover` looks for."""

from raftchaos.analytics.resources.catalog import ResourceEntry, built_in_entries


def resources_page() -> str:
    """Return the text of the page."""
    rows = "\n".join(map(_row, built_in_entries()))
    return f"""# Resources

This page is generated (`make pages`); do not edit it. [`raftchaos objective discover`](../guides/resources.md)
looks for these resources. For each tested one, a test uses the resource up, and sees the kernel or the server refuse
where the series says so.

| name | resource | tested with |
|---|---|---|
{rows}
"""


def _row(entry: ResourceEntry) -> str:
    description = ". ".join(filter(None, (entry.description, entry.note)))
    return f"| `{entry.name}` | {description} | {entry.tested_with or '**untested**'} |"
