"""Render the reports of experiments as JUnit XML, for the test pages of GitLab, Jenkins and other CI servers.

There is one test case for the verdict, and one for each assertion, step and probe. A fault that was left behind
adds another.

A test case contains a `failure` element if it failed, `error` if it was inconclusive, and `skipped` if it did not run.
An experiment without a report gets a suite too, so that a CI page never shows only the experiments that ran.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple
from xml.etree import ElementTree as XML

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.report import moved_text, tables
from raftchaos.experiments.report import text as report_text
from raftchaos.experiments.results.explanations import explain_run_reason
from raftchaos.experiments.results.report import ReportedProbe, TaskReport
from raftchaos.experiments.results.tasks import StepView
from raftchaos.experiments.results.unconfirmed import describe_faults, left_behind

_INVALID_XML_CHARACTERS: Final = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
CaseOutcome = tuple[str | None, str]
"""The name of a test case's result element, or None if it passed, and the message."""

ELEMENT_BY_VERDICT: Final = {Verdict.FAILED: "failure", Verdict.INCONCLUSIVE: "error"}
_COUNTED_ELEMENTS: Final = {"tests": None, "failures": "failure", "errors": "error", "skipped": "skipped"}
"""Maps each count attribute of a suite to the child element that a case must have to be counted (None: all cases)."""
_FAILED_STATUSES: Final = (RunStatus.FAILED, RunStatus.REVERT_FAILED)
_SUCCESS_STATUSES: Final = (RunStatus.SUCCEEDED, RunStatus.DONE)


class MissingReport(NamedTuple):
    """An experiment that should have run, but has no report."""

    experiment: str
    error: RaftchaosError | None = None
    """The error that prevented the experiment or its report. None if the command ended before submitting it."""


def render(*reports: TaskReport | MissingReport) -> str:
    """Return an XML document with one test suite for each experiment."""
    return render_suites([experiment_suite(report) for report in reports])


def experiment_suite(report: TaskReport | MissingReport) -> XML.Element:
    """Return the test suite of one experiment."""
    return _missing_suite(report) if isinstance(report, MissingReport) else _report_suite(report)


def render_suites(suite_elements: Sequence[XML.Element]) -> str:
    """Return an XML document with the suites and their totals."""
    suites = XML.Element("testsuites", {"name": "raftchaos"})
    suites.extend(suite_elements)
    for attribute in _COUNTED_ELEMENTS:
        suites.attrib[attribute] = str(sum(int(suite.attrib[attribute]) for suite in suites))
    suites.attrib["time"] = f"{sum(float(suite.attrib['time']) for suite in suites):.3f}"
    XML.indent(suites)
    text = _INVALID_XML_CHARACTERS.sub("\ufffd", XML.tostring(suites, encoding="unicode"))
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{text}\n'


def _report_suite(report: TaskReport) -> XML.Element:
    task = report.task
    cases = [
        build_case("verdict", "experiment", (task.ended_ms - task.submitted_ms) / 1000, _verdict_outcome(report)),
        *(build_case(probe.name, "steady state", 0.0, _probe_outcome(report, probe)) for probe in report.probes),
        *(
            build_case(
                assertion.name,
                "assertions",
                0.0,
                (
                    ELEMENT_BY_VERDICT.get(report_text.VERDICT_BY_ASSERTION_RESULT[assertion.passed]),
                    assertion.message,
                ),
            )
            for assertion in report_text.assertion_results(report)
        ),
        *(
            build_case(
                step.name, "steps", max(map(report_text.active_seconds, step.runs), default=0.0), _step_outcome(step)
            )
            for step in task.steps
        ),
    ]
    if left_behind(task.unconfirmed_faults):  # The verdict may be "passed" all the same.
        cases.append(
            build_case("reverts", "experiment", 0.0, ("error", "\n".join(describe_faults(task.unconfirmed_faults))))
        )
    summary_lines = [
        f"{task.id}: {report_text.headline(report)}",
        *tables.clients_table(report).as_lines(),
        *tables.dependencies_table(report).as_lines(),
    ]
    if (moved := report.moved_metrics) is not None:
        summary_lines += [moved.summary, *map(moved_text.metric_line, moved.metrics), *moved.notes]
    submitted_at = datetime.fromtimestamp(task.submitted_ms / 1000, UTC)
    suite = build_suite(task.name, cases, summary_lines)
    suite.attrib["timestamp"] = f"{submitted_at:%Y-%m-%dT%H:%M:%S}"
    return suite


def _missing_suite(missing: MissingReport) -> XML.Element:
    if missing.error is None:
        outcome = ("skipped", "not run, because the command ended before it submitted this experiment")
    else:
        outcome = ("error", f"no verdict: {missing.error.message}; {missing.error.hint}")
    return build_suite(missing.experiment, [build_case("verdict", "experiment", 0.0, outcome)])


def build_suite(experiment: str, cases: Sequence[XML.Element], output_lines: Sequence[str] = ()) -> XML.Element:
    """Return the suite of an experiment. The first case must be the verdict, which covers the whole duration."""
    counts = {
        name: str(sum(element is None or case.find(element) is not None for case in cases))
        for name, element in _COUNTED_ELEMENTS.items()
    }
    suite = XML.Element("testsuite", {"name": experiment, **counts, "time": cases[0].attrib["time"]})
    for case in cases:
        case.attrib["classname"] = f"{experiment}.{case.attrib['classname']}"
        suite.append(case)
    if output_lines:
        XML.SubElement(suite, "system-out").text = "\n".join(output_lines)
    return suite


def build_case(name: str, group: str, seconds: float, outcome: CaseOutcome) -> XML.Element:
    """Return a test case."""
    case = XML.Element("testcase", {"name": name, "classname": group, "time": f"{seconds:.3f}"})
    element, message = outcome
    if element is not None:
        XML.SubElement(case, element, {"message": message}).text = message
    return case


def _verdict_outcome(report: TaskReport) -> CaseOutcome:
    lines = [report_text.headline(report), *(f"{diagnosis.text} {diagnosis.advice}" for diagnosis in report.diagnoses)]
    return ELEMENT_BY_VERDICT.get(report.task.verdict or Verdict.INCONCLUSIVE), "\n".join(lines)


def _probe_outcome(report: TaskReport, probe: ReportedProbe) -> CaseOutcome:
    if report_text.caused_verdict(report, probe):
        return _verdict_outcome(report)
    has_run = probe.total or probe.not_run
    return (None, "") if has_run else ("skipped", "the probe did not run")


def _step_outcome(step: StepView) -> CaseOutcome:
    if step.status in _SUCCESS_STATUSES:
        return None, ""
    reason = next((explain_run_reason(run.reason) for run in step.runs if run.status == step.status and run.reason), "")
    element = "failure" if step.status in _FAILED_STATUSES else "skipped"
    message = f"{step.status}: {reason}" if reason else step.status
    return element, message
