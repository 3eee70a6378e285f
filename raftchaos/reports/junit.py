"""Test suites, and their form as JUnit XML for the test pages of GitLab, Jenkins and other CI servers."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from enum import StrEnum
from typing import Final
from xml.etree import ElementTree as XML

from msgspec import Struct

from raftchaos.common.verdict import Verdict

_INVALID_XML_CHARACTERS: Final = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


class Status(StrEnum):
    """How a test case has ended. Unless it has passed, the value is the name of its XML element."""

    PASSED = "passed"
    FAILURE = "failure"
    ERROR = "error"
    SKIPPED = "skipped"


STATUS_BY_VERDICT: Final = {
    Verdict.PASSED: Status.PASSED,
    Verdict.OBSERVED: Status.PASSED,
    Verdict.FAILED: Status.FAILURE,
    Verdict.INCONCLUSIVE: Status.ERROR,
}


class Result(Struct, frozen=True):
    """The status of a test case, and the message that is shown unless it has passed."""

    status: Status
    message: str = ""


class Case(Struct, frozen=True):
    """A test case. A CI server recognizes it across builds by its name, its group and the name of its suite."""

    name: str
    group: str
    result: Result
    seconds: float = 0.0


class Suite(Struct, frozen=True, kw_only=True):
    """The test cases of one experiment or scan."""

    name: str
    cases: Sequence[Case]
    seconds: float = 0.0
    """The whole duration. It is not the sum for the cases, which overlap."""
    started_ms: int | None = None
    output_lines: Sequence[str] = ()


def render_junit(suites: Sequence[Suite]) -> str:
    """Return an XML document with the suites and their totals. Characters that XML forbids are replaced."""
    all_cases = [case for suite in suites for case in suite.cases]
    root = XML.Element("testsuites", _totals("raftchaos", all_cases, sum(suite.seconds for suite in suites)))
    root.extend([_suite_element(suite) for suite in suites])
    XML.indent(root)
    text = _INVALID_XML_CHARACTERS.sub("\ufffd", XML.tostring(root, encoding="unicode"))
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{text}\n'


def _totals(name: str, cases: Sequence[Case], seconds: float) -> dict[str, str]:
    statuses = [case.result.status for case in cases]
    return {
        "name": name,
        "tests": str(len(cases)),
        "failures": str(statuses.count(Status.FAILURE)),
        "errors": str(statuses.count(Status.ERROR)),
        "skipped": str(statuses.count(Status.SKIPPED)),
        "time": f"{seconds:.3f}",
    }


def _suite_element(suite: Suite) -> XML.Element:
    element = XML.Element("testsuite", _totals(suite.name, suite.cases, suite.seconds))
    if suite.started_ms is not None:
        element.set("timestamp", f"{datetime.fromtimestamp(suite.started_ms / 1000, UTC):%Y-%m-%dT%H:%M:%S}")
    for case in suite.cases:
        attributes = {"name": case.name, "classname": f"{suite.name}.{case.group}", "time": f"{case.seconds:.3f}"}
        case_element = XML.SubElement(element, "testcase", attributes)
        result = case.result
        if result.status is not Status.PASSED:
            XML.SubElement(case_element, result.status.value, message=result.message).text = result.message
    if suite.output_lines:
        XML.SubElement(element, "system-out").text = "\n".join(suite.output_lines)
    return element
