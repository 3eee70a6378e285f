"""The status of a case follows from its plan and its judgments."""

import dataclasses
from types import SimpleNamespace

import pytest

from raftchaos.scan.checks import timeout
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.engine.coverage import Coverage, Plans
from raftchaos.scan.engine.trial_log import Confirmed, Judged, conclude
from raftchaos.scan.model.cases import CaseStatus, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.repetitions import UNREADABLE_WRITE
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.workloads.base import TrialTraits
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import call, profile

CART = profile("GET /cart", [call("redis", "GET")] * 2)
FIRST, LAST = faults.held_calls(CART, CART.calls[0])
WEAKNESS = Weakness(Severity.MEDIUM, timeout.StillWaiting(10.0))
IRRELEVANT = NotApplicable("irrelevant", "it cannot happen")


def coverage_of(plan, judgments) -> Coverage:
    plans = Plans()
    plans.add("timeout", FIRST.site, plan)
    entries = [
        (Confirmed if isinstance(judgment, Weakness) else Judged)(timeout.CHECK, trial, judgment)
        for trial, judgment in zip((FIRST, LAST), judgments, strict=False)
    ]
    return Coverage(plans, conclude(entries), Gap.OUT_OF_TIME)


@pytest.mark.parametrize(
    ("plan", "judgments", "status", "reason"),
    [
        ([], [], CaseStatus.NOT_TESTED, Gap.NOT_PLANNED),
        ([], [None], CaseStatus.NOT_TESTED, Gap.NOT_PLANNED),
        ([IRRELEVANT], [], CaseStatus.NOT_APPLICABLE, "irrelevant"),
        ([FIRST, LAST], [None], CaseStatus.NOT_TESTED, Gap.OUT_OF_TIME),
        ([FIRST, LAST], [None, Gap.CALL_NOT_HIT], CaseStatus.NOT_TESTED, Gap.CALL_NOT_HIT),
        ([FIRST, LAST], [Gap.SIMILAR_FINDING, Gap.CALL_NOT_HIT], CaseStatus.NOT_TESTED, Gap.CALL_NOT_HIT),
        ([FIRST, LAST], [Gap.SIMILAR_FINDING], CaseStatus.NOT_TESTED, Gap.OUT_OF_TIME),
        ([FIRST, NotTested("guess", "it is a guess")], [None], CaseStatus.NOT_TESTED, "guess"),
        ([FIRST, LAST], [None, Gap.NOT_REPRODUCED], CaseStatus.NOT_TESTED, Gap.NOT_REPRODUCED),
        ([FIRST], [None, WEAKNESS], CaseStatus.FINDING, ""),
        ([FIRST, LAST], [None, None], CaseStatus.PASSED, ""),
    ],
)
def test_a_case_passes_only_if_all_of_its_trials_have(plan, judgments, status, reason):
    (case,) = coverage_of(plan, judgments).cases()
    assert (case.status, case.reason) == (status, reason)
    assert bool(case.trials) is not bool(reason)


UNKNOWN_WRITE = NotTested("unknown", "it is unknown", needs_verification=True)


def reasons_of_sites(plan, judgments, kind=SiteKind.COMMIT_POINT, *, is_verified=False):
    planner = SimpleNamespace(
        counted_site=lambda site, _: CountedSite(kind, site),
        traits_of=lambda trial: TrialTraits(kind="hold", is_slow=trial == LAST),
    )
    sites = coverage_of(plan, judgments).sites(planner, is_verified=is_verified)
    return [counted.reason for counted in sites]


@pytest.mark.parametrize(
    ("plan", "judgments", "reasons"),
    [
        ([], [], [Gap.NOT_PLANNED]),
        ([IRRELEVANT], [], []),
        ([Gap.NOT_CONCURRENT], [], []),
        ([Gap.UNREADABLE_PROTOCOL], [], [Gap.UNREADABLE_PROTOCOL]),
        ([FIRST], [Gap.CANNOT_KILL], []),
        ([FIRST], [Gap.SIMILAR_FINDING], []),
        ([FIRST], [NotTested("guess", "it is a guess", GapKind.NOTE)], [None]),
        ([FIRST], [NotTested("guess", "it is a guess")], ["guess"]),
        ([FIRST, Gap.NOT_CONCURRENT], [None], [None]),
        ([FIRST, UNKNOWN_WRITE], [None], ["unknown"]),
        ([FIRST, UNREADABLE_WRITE], [UNREADABLE_WRITE], [UNREADABLE_WRITE.code]),
        ([FIRST, UNREADABLE_WRITE], [], [Gap.OUT_OF_TIME]),
        ([FIRST, LAST], [None], [Gap.OUT_OF_TIME]),
        ([FIRST, LAST], [None, Gap.CALL_NOT_HIT], [Gap.CALL_NOT_HIT]),
        ([FIRST, LAST], [None, Gap.ONE_AT_A_TIME], [Gap.ONE_AT_A_TIME]),
        ([FIRST, LAST], [WEAKNESS, Gap.SIMILAR_FINDING], [None]),
    ],
)
def test_a_site_is_tested_if_all_of_its_possible_trials_are_decided(plan, judgments, reasons):
    assert reasons_of_sites(plan, judgments) == reasons


@pytest.mark.parametrize(
    ("plan", "judgments", "reason"),
    [
        ([FIRST, LAST], [None], None),
        ([FIRST, LAST], [None, Gap.NO_OUTCOME], None),
        ([FIRST, LAST], [Gap.NO_OUTCOME, None], Gap.NO_OUTCOME),
        ([FIRST, LAST], [], Gap.OUT_OF_TIME),
        ([LAST], [], Gap.OUT_OF_TIME),
        ([FIRST, LAST], [None, Gap.CALL_NOT_HIT], Gap.CALL_NOT_HIT),
    ],
)
def test_a_call_with_a_decided_trial_needs_no_time_for_its_slow_one(plan, judgments, reason):
    assert reasons_of_sites(plan, judgments, SiteKind.CALL) == [reason]


def test_a_verification_decides_an_unknown_write():
    assert reasons_of_sites([FIRST, UNKNOWN_WRITE], [UNKNOWN_WRITE], is_verified=True) == [None]


@pytest.mark.parametrize(
    ("judgments", "reason"),
    [
        ([Gap.CALL_NOT_HIT, None], None),
        ([Gap.CALL_NOT_HIT, Gap.NO_OUTCOME], Gap.CALL_NOT_HIT),
        ([None], Gap.OUT_OF_TIME),
        ([None, UNKNOWN_WRITE], UNKNOWN_WRITE.code),
    ],
)
def test_a_trial_of_a_dependency_replaces_only_one_that_could_not_be_decided(judgments, reason):
    assert reasons_of_sites([FIRST, LAST], judgments, SiteKind.DEPENDENCY) == [reason]


def test_one_root_cause_is_one_finding():
    trials = [dataclasses.replace(FIRST, request=request) for request in ("GET /product", "GET /cart")]
    (finding,) = confirmed_findings((timeout.CHECK, trial, WEAKNESS) for trial in trials)
    assert (finding.fingerprint, finding.requests) == ("timeout:redis", ("GET /product", "GET /cart"))


@pytest.mark.parametrize(("symptom_trials", "checks"), [([FIRST], ["cause"]), ([FIRST, LAST], ["cause", "timeout"])])
def test_a_symptom_joins_its_cause_unless_it_also_occurs_alone(symptom_trials, checks):
    cause = dataclasses.replace(timeout.CHECK, name="cause", explains=("timeout",))
    weaknesses = [(cause, FIRST, WEAKNESS), *((timeout.CHECK, trial, WEAKNESS) for trial in symptom_trials)]
    assert [finding.check for finding in confirmed_findings(weaknesses)] == checks
    cases = Coverage(Plans(), conclude(Confirmed(*weakness) for weakness in weaknesses)).cases()
    assert {key for case in cases for key in case.fingerprints} == {f"{check}:redis" for check in checks}
