"""Generate docs/reference/scan-json.md from the docstrings of the types in the JSON report of a scan."""

from enum import StrEnum
from typing import Final

from msgspec import Struct

from docs.pages.docstrings import type_sections
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.results import report
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.sites import SiteCount

_HEAD: Final = f"""# The JSON report of a scan

This page is generated (`make pages`); do not edit it.

A [scan](scan.md) gives this object with `-o json` or `--report scan.json`.
Its `formatVersion` is {report.FORMAT_VERSION}.
Fields may be added, and sentences may be reworded. Any other change raises that version.

`raftchaos scan` and `raftchaos merge` add the fields [`coverage`](#coverage) and [`result`](#result). In `result`, each
case, gap and suspicion has an `explanation`. If its check has given a remedy or a remark, `explanationParts` has the
`cause`, the `remedy` and the `remark` separately.
"""

_SECTIONS: Final[dict[str, type[Struct | StrEnum]]] = {
    "The report": report.ScanReport,
    "ending": report.Ending,
    "findings": report.ReportedFinding,
    "findings: details": FindingDetails,
    "findings: variants": report.ReportedVariant,
    "reasons": report.ReportedReason,
    "reasons: kind": report.ReasonKind,
    "reasons: status": report.ReasonStatus,
    "matrix": report.DependencyMatrix,
    "matrix: rows": report.MatrixRow,
    "matrix: rows.cells": report.MatrixCell,
    "matrix: rows.cells.criticality": Criticality,
    "coverage": SiteCount,
    "result": ScanResult,
}
"""The type at each place in the report."""


def scan_json_page() -> str:
    """Return the text of the page."""
    sections = type_sections(_SECTIONS)
    return "\n".join([_HEAD, *sections])
