"""Say what the report of a scan contains. `raftchaos.reports` writes that in each format, and escapes it.

`document` has the content for HTML and Markdown, `junit` the test cases, and `sarif` the log for code hosts. The JSON
form is the `ScanReport` itself. None of these modules knows a check.
"""

from typing import Final

from raftchaos.reports.formats import FORMATS
lazy from raftchaos.reports.json import render_json
lazy from raftchaos.reports.writers import render_format
lazy from raftchaos.scan.reports.document import scan_document
lazy from raftchaos.scan.reports.junit import scan_suite
lazy from raftchaos.scan.reports.sarif import sarif_log
lazy from raftchaos.scan.results.report import ScanReport

SCAN_FORMATS: Final = {**FORMATS, "sarif": ".sarif"}
"""The file name extension of each format of a scan's report."""


def render_scan_report(report: ScanReport, form: str) -> str:
    """Render a report in the format named `form`, a key of `SCAN_FORMATS`."""
    if form == "sarif":
        return render_json(sarif_log(report))
    return render_format(
        form,
        build_data=lambda: report,
        build_document=lambda: scan_document(report),
        build_suites=lambda: [scan_suite(report)],
    )
