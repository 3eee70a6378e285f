"""Render the report of a task (a submitted experiment) as a file for people, for CI, or for other tools.

Each format has a module of the same name, which is imported only when it is needed. The module's `render` function is a
pure function of a `TaskReport`, the object that the API returns.

- `html`: a self-contained page, built with `markup` (escaping) and `charts` (the SVG timeline).
- `markdown`: for a pull request or a wiki.
- `junit`: JUnit XML, for the test pages of CI servers.
- `json`: the `TaskReport` itself.

The formats share these modules:

- `text`: the formatting of numbers, durations and table rows.
- `tables`: the tables of what clients saw, and of the calls to each dependency. The command line shows them too.
- `diagnosis` derives from the evidence why a service failed, and `diagnosis_text` words the result.
- `advice`: the suggested next steps for each verdict.
- `weak_spots`: the text that describes the results of a search for *weak spots*, the minimal sets of faults that break
  a service. The command line, the web console and the MCP server use this module too.

`regression` generates an experiment that reproduces one weak spot without searching for it again.
"""

from __future__ import annotations

import importlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.report import TaskReport
    from raftchaos.report.junit import MissingReport

FORMATS: Final = {
    "html": ".html",
    "json": ".json",
    "junit": ".xml",
    "markdown": ".md",
}
"""The file name extension of each format."""


def render_reports(*reports: TaskReport | MissingReport, form: str) -> str:
    """Render the reports in the format named `form`, a key of `FORMATS`.

    Only `junit` accepts more than one report, or a `MissingReport`.
    """
    text: str = importlib.import_module(f"raftchaos.report.{form}").render(*reports)
    return text


def format_for_path(path: Path) -> str:
    """Return the format that the extension of a file name selects.

    Raises:
        UsageError: No format has that extension.
    """
    matches = [
        (len(extension), format_name) for format_name, extension in FORMATS.items() if path.name.endswith(extension)
    ]
    if not matches:
        expected = ", ".join(f"{extension} ({format_name})" for format_name, extension in FORMATS.items())
        raise UsageError(f"unknown report format for {path.name!r}: expected a name that ends with {expected}")
    _, format_name = max(matches)  # The longest matching extension wins.
    return format_name
