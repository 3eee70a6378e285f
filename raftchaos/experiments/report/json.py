"""Render a report as JSON. Its schema is `TaskReport` in openapi.json."""

from __future__ import annotations

import msgspec

from raftchaos.experiments.results.report import TaskReport


def render(report: TaskReport) -> str:
    """Return the report as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(report), indent=2).decode() + "\n"
