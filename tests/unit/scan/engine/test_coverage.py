"""The status of a case follows from its plan and its judgments."""

from __future__ import annotations

import dataclasses

import pytest

from raftchaos.experiments.results.scan_report import CaseStatus, Severity
from raftchaos.scan.checks import timeout
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.engine.coverage import Coverage
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.planning import faults
from tests.support.scan_traces import call, profile

CART = profile("GET /cart", [call("redis", "GET")] * 2)
FIRST, LAST = faults.held_calls(CART, CART.calls[0])
WEAKNESS = Weakness(Severity.MEDIUM, timeout.StillWaiting(10.0))
IRRELEVANT = NotApplicable("irrelevant", "it cannot happen")


@pytest.mark.parametrize(
    ("plan", "judgments", "status", "reason"),
    [
        ([], [], CaseStatus.NOT_TESTED, Gap.NOT_PLANNED),
        ([], [None], CaseStatus.NOT_TESTED, Gap.NOT_PLANNED),
        ([IRRELEVANT], [], CaseStatus.NOT_APPLICABLE, "irrelevant"),
        ([FIRST, LAST], [None], CaseStatus.NOT_TESTED, Gap.OUT_OF_TIME),
        ([FIRST, LAST], [None, Gap.CALL_NOT_HIT], CaseStatus.NOT_TESTED, Gap.CALL_NOT_HIT),
        ([FIRST, LAST], [Gap.SHARED_CALL, Gap.CALL_NOT_HIT], CaseStatus.NOT_TESTED, Gap.CALL_NOT_HIT),
        ([FIRST, LAST], [Gap.SIMILAR_FINDING], CaseStatus.NOT_TESTED, Gap.OUT_OF_TIME),
        ([FIRST, NotTested("guess", "it is a guess")], [None], CaseStatus.NOT_TESTED, "guess"),
        ([FIRST], [None, Gap.NOT_REPRODUCED], CaseStatus.NOT_TESTED, Gap.NOT_REPRODUCED),
        ([FIRST], [None, WEAKNESS], CaseStatus.FINDING, ""),
        ([FIRST, LAST], [None, None], CaseStatus.PASSED, ""),
    ],
)
def test_a_case_passes_only_if_all_of_its_trials_have(plan, judgments, status, reason):
    coverage = Coverage()
    coverage.plan("timeout", FIRST.site, plan)
    for trial, judgment in zip((FIRST, LAST), judgments, strict=False):
        coverage.conclude(timeout.CHECK, trial, judgment)
    (case,) = coverage.cases(Gap.OUT_OF_TIME)
    assert (case.status, case.reason) == (status, reason)
    assert bool(case.trials) is not bool(reason)


def test_one_root_cause_is_one_finding():
    coverage = Coverage()
    for request in ("GET /product", "GET /cart"):
        coverage.conclude(timeout.CHECK, dataclasses.replace(FIRST, request=request), WEAKNESS)
    (finding,) = coverage.findings([])
    assert (finding.fingerprint, finding.requests) == ("timeout:redis", ("GET /product", "GET /cart"))


@pytest.mark.parametrize(("symptom_trials", "checks"), [([FIRST], ["cause"]), ([FIRST, LAST], ["cause", "timeout"])])
def test_a_symptom_joins_its_cause_unless_it_also_occurs_alone(symptom_trials, checks):
    coverage = Coverage()
    coverage.conclude(dataclasses.replace(timeout.CHECK, name="cause", explains=("timeout",)), FIRST, WEAKNESS)
    for trial in symptom_trials:
        coverage.conclude(timeout.CHECK, trial, WEAKNESS)
    assert [finding.check for finding in coverage.findings([])] == checks
    assert {key for case in coverage.cases() for key in case.fingerprints} == {f"{check}:redis" for check in checks}
