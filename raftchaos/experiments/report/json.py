"""Render a report as JSON. Its schema is `TaskReport` or `ScanReport` in openapi.json."""

from __future__ import annotations

import msgspec

from raftchaos.experiments.results.report import TaskReport
from raftchaos.experiments.results.scan_report import ScanReport


def render(report: TaskReport | ScanReport) -> str:
    """Return the report as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(report), indent=2).decode() + "\n"
