"""Render a `ScanReport` as `html`, `markdown`, `json`, `junit` or `sarif`. These formats know no check.

The names of requests, calls and dependencies come from the scanned service, so every format escapes them.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Final

from raftchaos.reports.formats import FORMATS

if TYPE_CHECKING:
    from raftchaos.scan.results.report import ScanReport

SCAN_FORMATS: Final = {**FORMATS, "sarif": ".sarif"}
"""The file name extension of each format of a scan's report."""


def render_scan_report(report: ScanReport, form: str) -> str:
    """Render a report in the format named `form`, a key of `SCAN_FORMATS`."""
    text: str = importlib.import_module(f"{__name__}.{form}").render(report)
    return text
