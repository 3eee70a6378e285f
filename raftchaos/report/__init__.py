"""Render the report of a task (a submitted experiment) as a file for people, for CI, or for other tools.

Every format is a pure function of a `TaskReport`, the record that the API returns.
Each format has a module of the same name with a function `render`, which is imported only when it is needed:

- `html`: a self-contained page, built with `markup` (escaping) and `charts` (the SVG timeline).
- `markdown`: for a pull request or a wiki.
- `junit`: JUnit XML, for the test pages of CI servers.
- `json`: the record itself.

The formats share these modules:

- `text`: the formatting of numbers, durations, runs and tables.
- `advice`: the suggested next steps for each verdict.
- `weak_spots`: the wording of a search for *weak spots*, the minimal sets of faults that break a service. The command
  line, the web console and the MCP server use it too.

`regression` generates an ordinary experiment that reproduces one weak spot.
"""

from __future__ import annotations

import importlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.report import TaskReport

FORMATS: Final = {
    "html": ".html",
    "json": ".json",
    "junit": ".xml",
    "markdown": ".md",
}
"""The file name extension of each format."""


def render_reports(*reports: TaskReport, form: str) -> str:
    """Render a report in `form`, one of the `FORMATS`. Only `junit` accepts more than one report."""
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
