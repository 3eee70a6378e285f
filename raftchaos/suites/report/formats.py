"""Render a suite run in each format: its own results, and then the reports of its experiments."""

from collections.abc import Sequence
from typing import Any

import msgspec

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.reports.writers import render_format
from raftchaos.suites.report.document import run_document
from raftchaos.suites.report.junit import run_suites
from raftchaos.verdicts.results.report import FORMAT_VERSION, TaskReport


def render_suite_run(view: SuiteRunView, form: str, reports: Sequence[TaskReport] = ()) -> str:
    """Return one document in the format named `form`, a key of `raftchaos.reports.formats.FORMATS`.

    `reports` add the details of the run's tasks. Only the charts and those details need them.
    """
    return render_format(
        form,
        build_data=lambda: _data(view, reports),
        build_document=lambda: run_document(view, reports),
        build_suites=lambda: run_suites(view, reports),
    )


def _data(view: SuiteRunView, reports: Sequence[TaskReport]) -> dict[str, Any]:
    run = msgspec.to_builtins(view)
    cells = run.pop("cells")
    return {"formatVersion": FORMAT_VERSION, "suiteRun": run, "matrix": cells, "reports": reports}
