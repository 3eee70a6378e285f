"""Say what the report of a task contains. `raftchaos.reports` writes that in each format.

The content is a pure function of a `TaskReport`, the object that the API returns, which is also the JSON form.

- `document`: the content for HTML and Markdown, with `charts` (the timeline) and `moved_section`.
- `junit`: the test cases, for the test pages of CI servers.

Both use these modules:

- `text`: phrases and table rows.
- `tables`: the tables of what clients saw, and of the calls to each dependency. The command line shows them too.
- `diagnosis` derives from the evidence why a service failed, and `diagnosis_text` words the result.
- `moved_text` words the metrics that moved.
- `advice`: the suggested next steps for each verdict.

`raftchaos.suites.report` does the same for several tasks.
"""

lazy from raftchaos.reports.writers import render_format
lazy from raftchaos.verdicts.report.document import experiment_document
lazy from raftchaos.verdicts.report.junit import MissingReport, experiment_suite
lazy from raftchaos.verdicts.results.report import TaskReport


def render_reports(*reports: TaskReport | MissingReport, form: str) -> str:
    """Render the reports in the format named `form`, a key of `FORMATS`.

    Only `junit` accepts more than one report, or a `MissingReport`.
    """

    def only_report() -> TaskReport:
        (report,) = reports
        assert not isinstance(report, MissingReport)
        return report

    return render_format(
        form,
        build_data=only_report,
        build_document=lambda: experiment_document(only_report()),
        build_suites=lambda: [experiment_suite(report) for report in reports],
    )
