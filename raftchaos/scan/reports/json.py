"""Render the report of a scan as JSON."""

from __future__ import annotations

import msgspec

from raftchaos.scan.results.report import ScanReport


def render(report: ScanReport) -> str:
    """Return the report as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(report), indent=2).decode() + "\n"
