"""Render the report of a task as a file for people, for CI, or for other tools.

Each format has a module of the same name, which is imported only when it is needed. The module's `render` function is a
pure function of a `TaskReport`, the object that the API returns.

- `html`: a self-contained page, built with `html_page` (the frame), `markup` (escaping) and `charts` (the timeline).
- `markdown`: for a pull request or a wiki.
- `junit`: JUnit XML, for the test pages of CI servers.
- `json`: the `TaskReport` itself.

The formats share these modules:

- `text`: phrases and table rows.
- `tables`: the tables of what clients saw, and of the calls to each dependency. The command line shows them too.
- `diagnosis` derives from the evidence why a service failed, and `diagnosis_text` words the result.
- `moved_text` words the metrics that moved, and `moved_html` draws them.
- `advice`: the suggested next steps for each verdict.

The package `matrix` has the same formats for the dependency matrix.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftchaos.experiments.report.junit import MissingReport
    from raftchaos.experiments.results.report import TaskReport


def render_reports(*reports: TaskReport | MissingReport, form: str) -> str:
    """Render the reports in the format named `form`, a key of `FORMATS`.

    Only `junit` accepts more than one report, or a `MissingReport`.
    """
    text: str = importlib.import_module(f"{__name__}.{form}").render(*reports)
    return text
