"""Render the report of a task as a file for people, for CI, or for other tools.

Each format has a module of the same name, which is imported only when it is needed. The module's `render` function is a
pure function of a `TaskReport`, the object that the API returns.

- `html`: a self-contained page, built with `html_page` (the frame), `markup` (escaping) and `charts` (the timeline).
- `markdown`: for a pull request or a wiki.
- `junit`: JUnit XML, for the test pages of CI servers.
- `json`: the `TaskReport` itself.

The formats share these modules:

- `text`: the formatting of numbers, durations and table rows.
- `tables`: the tables of what clients saw, and of the calls to each dependency. The command line shows them too.
- `diagnosis` derives from the evidence why a service failed, and `diagnosis_text` words the result.
- `moved_text` words the metrics that moved, and `moved_html` draws them.
- `advice`: the suggested next steps for each verdict. `fixes`: how to fix each kind of weakness of a service.

The package `scan` has the same formats for the report of a scan, and `matrix` for the dependency matrix.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftchaos.common.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.experiments.report.junit import MissingReport
    from raftchaos.experiments.results.report import TaskReport
    from raftchaos.experiments.results.scan_report import ScanReport

FORMATS: Final = {
    "html": ".html",
    "json": ".json",
    "junit": ".xml",
    "markdown": ".md",
}
"""The file name extension of each format."""
SCAN_FORMATS: Final = {**FORMATS, "sarif": ".sarif"}
"""The formats of `raftchaos scan`. SARIF needs source locations, which no peer has."""


def render_reports(*reports: TaskReport | ScanReport | MissingReport, form: str) -> str:
    """Render the reports in the format named `form`, a key of `FORMATS`.

    Only `junit` accepts more than one report, or a `MissingReport`. The report of a scan must be the only one.
    """
    from raftchaos.experiments.results.report import TaskReport
    from raftchaos.experiments.results.scan_report import ScanReport

    module_name = f"raftchaos.experiments.report.{form}"
    # JSON is the report as it was given, so a task's report has the same schema whether or not the task is a scan.
    if len(reports) == 1 and form != "json":
        scan_report = reports[0].scan if isinstance(reports[0], TaskReport) else reports[0]
        if isinstance(scan_report, ScanReport):
            module_name = f"raftchaos.experiments.report.scan.{form}"
            reports = (scan_report,)
    text: str = importlib.import_module(module_name).render(*reports)
    return text


def format_for_path(path: Path, formats: Mapping[str, str] = FORMATS) -> str:
    """Return the format that the extension of a file name selects.

    Raises:
        UsageError: No format has that extension.
    """
    matches = [
        (len(extension), format_name) for format_name, extension in formats.items() if path.name.endswith(extension)
    ]
    if not matches:
        expected = ", ".join(f"{extension} ({format_name})" for format_name, extension in formats.items())
        raise UsageError(f"unknown report format for {path.name!r}: expected a name that ends with {expected}")
    _, format_name = max(matches)  # The longest matching extension wins.
    return format_name
