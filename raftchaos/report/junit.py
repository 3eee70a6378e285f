"""Render reports as JUnit XML, for the test pages of GitLab, Jenkins, GitHub and other CI servers.

There is a test case for the verdict, and one for each weak spot, probe, assertion and step. A breach becomes a
*failure*, an inconclusive result an *error*, and anything that did not take place is *skipped*.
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
_OUTCOMES: Final = {Verdict.FAILED: "failure", Verdict.INCONCLUSIVE: "error"}
_COUNTS: Final = {"tests": None, "failures": "failure", "errors": "error", "skipped": "skipped"}
"""For each count attribute of a suite, the element that marks the cases to count. None counts all cases."""
_FAILED: Final = (RunStatus.FAILED, RunStatus.REVERT_FAILED)
_DONE: Final = (RunStatus.SUCCEEDED, RunStatus.DONE)


def render(*reports: TaskReport) -> str:
    """Return an XML document with one test suite for each report."""
    suites = XML.Element("testsuites", {"name": "raftchaos"})
    suites.extend(map(_suite, reports))
    for attribute in _COUNTS:
        suites.attrib[attribute] = str(sum(int(suite.attrib[attribute]) for suite in suites))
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
            _case(
                assertion.name, "assertions", 0.0, (_OUTCOMES.get(words.OUTCOMES[assertion.held], ""), assertion.told)
            )
            for assertion in words.assertions(report)
        ),
        *(
            _case(step.name, "steps", max(map(words.seconds_on, step.runs), default=0.0), _step(step))
            for step in task.steps
        ),
    ]
    counts = {
        name: str(sum(element is None or case.find(element) is not None for case in cases))
        for name, element in _COUNTS.items()
    }
    submitted_at = datetime.fromtimestamp(task.submitted_ms / 1000, UTC)
    attributes = {
        "name": task.name,
        **counts,
        "time": cases[0].attrib["time"],
        "timestamp": f"{submitted_at:%Y-%m-%dT%H:%M:%S}",
    }
    suite = XML.Element("testsuite", attributes)
    for case in cases:
        case.attrib["classname"] = f"{task.name}.{case.attrib['classname']}"
        suite.append(case)
    XML.SubElement(suite, "system-out").text = f"{task.id}: {words.headline(report)}"
    return suite


def _search(report: TaskReport) -> Iterator[XML.Element]:
    """Yield the test cases of a search. A weak spot has a stable name, so that CI can track it across runs."""
    if report.search is None:
        return
    for spot in report.search.weak_spots:
        command = f"raftchaos report {report.task.id} --experiment {spot.number}"
        message = f"{spot.name} {spot.effect}: {spot.evidence}. `{command}` writes an experiment that reproduces it"
        yield _case(spot.name, "weak spots", 0.0, ("failure", message))
    for note in (*report.search.warnings, *report.search.others):
        is_skipped = note.kind not in (NoteKind.HELD, NoteKind.RETRIES, NoteKind.WAITS, NoteKind.OUTLOOK)
        case = _case(note.subject, f"search.{note.kind}", 0.0, ("skipped" if is_skipped else "", in_a_line(note)))
        if not is_skipped:
            XML.SubElement(case, "system-out").text = in_a_line(note)
        yield case


def _case(name: str, group: str, seconds: float, outcome: tuple[str, str]) -> XML.Element:
    """Return a test case. `outcome` is the name of the result element (empty for a pass) and its message."""
    case = XML.Element("testcase", {"name": name, "classname": group, "time": f"{seconds:.3f}"})
    element, message = outcome
    if element:
        XML.SubElement(case, element, {"message": message}).text = message
    return case


def _verdict(report: TaskReport) -> tuple[str, str]:
    return _OUTCOMES.get(report.task.verdict or Verdict.INCONCLUSIVE, ""), words.headline(report)


def _probe(report: TaskReport, probe: ReportedProbe) -> tuple[str, str]:
    if words.blamed(report, probe):
        return _verdict(report)
    return ("", "") if probe.asked or probe.unknown else ("skipped", "the probe did not run")


def _step(step: StepView) -> tuple[str, str]:
    if step.status in _DONE:
        return "", ""
    reason = next((explained(run.reason) for run in step.runs if run.status == step.status and run.reason), "")
    element = "failure" if step.status in _FAILED else "skipped"
    message = f"{step.status}: {reason}" if reason else step.status
    return element, message
