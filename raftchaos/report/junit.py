"""The report as JUnit's XML, for the test pages of GitLab, Jenkins, GitHub and others.

There is a test case for the verdict, one for each weak spot, probe, assertion and step. What failed the experiment is a
failure, what nobody could tell is an error, what did not take place is skipped.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final
from xml.etree import ElementTree as XML

from raftchaos.model.api.report import NoteKind, ReportedProbe, TaskReport
from raftchaos.model.api.tasks import StepView
from raftchaos.model.explained import explained
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import Verdict
from raftchaos.report import words
from raftchaos.report.weak_spots import in_a_line

_NO_XML: Final = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that XML does not know."""
_OUTCOMES: Final = {Verdict.FAILED: "failure", Verdict.INCONCLUSIVE: "error"}
_COUNTS: Final = {"tests": None, "failures": "failure", "errors": "error", "skipped": "skipped"}
"""Attributes of a suite, and the element of the cases that each counts; None: all."""
_FAILED: Final = (RunStatus.FAILED, RunStatus.REVERT_FAILED)
_DONE: Final = (RunStatus.SUCCEEDED, RunStatus.DONE)


def render(*reports: TaskReport) -> str:
    """As XML, with a test suite for each report."""
    suites = XML.Element("testsuites", {"name": "raftchaos"})
    suites.extend(map(_suite, reports))
    for count in _COUNTS:
        suites.attrib[count] = str(sum(int(suite.attrib[count]) for suite in suites))
    suites.attrib["time"] = f"{sum(float(suite.attrib['time']) for suite in suites):.3f}"
    XML.indent(suites)
    text = _NO_XML.sub("\ufffd", XML.tostring(suites, encoding="unicode"))
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{text}\n'


def _suite(report: TaskReport) -> XML.Element:
    task = report.task
    cases = [
        _case("verdict", "experiment", (task.ended_ms - task.submitted_ms) / 1000, _verdict(report)),
        *_search(report),
        *(_case(probe.name, "steady state", 0.0, _probe(report, probe)) for probe in report.probes),
        *(
            _case(one.name, "assertions", 0.0, (_OUTCOMES.get(words.OUTCOMES[one.held], ""), one.told))
            for one in words.assertions(report)
        ),
        *(
            _case(step.name, "steps", max(map(words.seconds_on, step.runs), default=0.0), _step(step))
            for step in task.steps
        ),
    ]
    counts = {
        name: str(sum(kind is None or case.find(kind) is not None for case in cases)) for name, kind in _COUNTS.items()
    }
    begun = datetime.fromtimestamp(task.submitted_ms / 1000, UTC)
    told = {"name": task.name, **counts, "time": cases[0].attrib["time"], "timestamp": f"{begun:%Y-%m-%dT%H:%M:%S}"}
    suite = XML.Element("testsuite", told)
    for case in cases:
        case.attrib["classname"] = f"{task.name}.{case.attrib['classname']}"
        suite.append(case)
    XML.SubElement(suite, "system-out").text = f"{task.id}: {words.headline(report)}"
    return suite


def _search(report: TaskReport) -> Iterator[XML.Element]:
    """A weak spot has the same name in each run, so that CI can say since when it fails."""
    if report.search is None:
        return
    for spot in report.search.weak_spots:
        again = f"raftchaos report {report.task.id} --experiment {spot.number}"
        told = f"{spot.name} {spot.effect}: {spot.evidence}. `{again}` writes an experiment that shows it again"
        yield _case(spot.name, "weak spots", 0.0, ("failure", told))
    for note in (*report.search.warnings, *report.search.others):
        unproved = note.kind not in (NoteKind.HELD, NoteKind.RETRIES, NoteKind.WAITS, NoteKind.OUTLOOK)
        case = _case(note.subject, f"search.{note.kind}", 0.0, ("skipped" if unproved else "", in_a_line(note)))
        if not unproved:
            XML.SubElement(case, "system-out").text = in_a_line(note)
        yield case


def _case(name: str, group: str, seconds: float, outcome: tuple[str, str]) -> XML.Element:
    """A test case; its outcome is the name of an element, empty if it passed, and its text."""
    case = XML.Element("testcase", {"name": name, "classname": group, "time": f"{seconds:.3f}"})
    kind, told = outcome
    if kind:
        XML.SubElement(case, kind, {"message": told}).text = told
    return case


def _verdict(report: TaskReport) -> tuple[str, str]:
    return _OUTCOMES.get(report.task.verdict or Verdict.INCONCLUSIVE, ""), words.headline(report)


def _probe(report: TaskReport, probe: ReportedProbe) -> tuple[str, str]:
    if words.blamed(report, probe):
        return _verdict(report)
    return ("", "") if probe.asked or probe.unknown else ("skipped", "it was not asked")


def _step(step: StepView) -> tuple[str, str]:
    why = next((explained(run.reason) for run in step.runs if run.status == step.status and run.reason), "")
    if step.status in _DONE:
        return "", ""
    return "failure" if step.status in _FAILED else "skipped", f"{step.status}: {why}" if why else step.status
