"""The sentences of a weakness, and those at the top of a run."""

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suites import OtherExperiment
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    MatrixCell,
    RestartEffect,
    WeaknessCause,
)
from raftchaos.experiments.reasons.assertions import DefectiveWrites, WritesVerified
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SuiteCounts
from raftchaos.suites.judging.judged_cell import Grounds
from raftchaos.suites.report import weakness_text
from raftchaos.suites.report.cell_text import with_words
from tests.support.report.broken_systems import BUILD_RUN
from tests.support.report.suite_runs import HAD_FAILED, HAD_PASSED, cell, failed, recovered, view_of


def test_a_weakness_says_what_was_done_and_what_the_users_met() -> None:
    jobs, _, address = BUILD_RUN.summary.weaknesses
    assert jobs.title == "Jobs stop after a 3\xa0s outage of the database pool"
    assert jobs.action == "The test cut builder off from pool for 3\xa0s."
    assert jobs.impact == (
        "Requests were still answered, but none of 23 jobs finished in the 115\xa0s after the fault. "
        "builder worked again only after a restart."
    )
    assert address.title == "Requests keep failing after builder moves to a new address"
    assert address.impact.startswith("In the next 88\xa0s, 528 of 528 requests to nginx failed.")


@pytest.mark.parametrize(
    ("defect", "words", "fix"), [("lost", "lost", "Acknowledge"), ("duplicated", "repeated", "idempotency")]
)
def test_a_failed_audit_is_told_by_its_counts(defect: str, words: str, fix: str) -> None:
    found = WritesVerified("jobs", 24, 0, 0, complete=True, **{defect: DefectiveWrites(1, ((7, 7),), 0, 0)})
    grounds = Grounds(status=TaskStatus.COMPLETED, verdict=Verdict.FAILED, explanation=Explanation.of(None, found))
    (weakness,) = view_of(
        [with_words(failed("a-b-down", 0, finding=CellFinding.LOST_WRITES), grounds)]
    ).summary.weaknesses
    assert weakness.title == f"Accepted work is {words} after a long outage of b"
    assert weakness.impact == f"Of 24 jobs or writes that the system had accepted, 1 was {words}."
    assert fix in weakness.fix


@pytest.mark.parametrize("fault", FaultKind)
def test_each_event_has_its_own_words(fault: FaultKind) -> None:
    dependency = None if fault in (FaultKind.EVICTION, FaultKind.ROLLOUT) else "b"
    result = replace(failed("a-b-slow", 1), position=CellPosition("a", dependency, fault))
    assert '"' not in weakness_text.title(result) + weakness_text.describe_action(result)


@pytest.mark.parametrize(
    ("cells", "headline"),
    [
        ([recovered("a-b-slow"), recovered("a-b-down")], "No weakness was found: the system has passed all 2 tests."),
        (
            [recovered("a-b-slow"), cell("a-b-down", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE)],
            "No weakness was found, but 1 of 2 tests has no result.",
        ),
        (
            [recovered("a-b-slow"), recovered("a-b-down", is_carried_over=True)],
            "No weakness was found, but 1 of 2 results is from before this run.",
        ),
        ([failed("a-b-slow", 1, acceptance="later")], "No weakness was found besides the accepted ones."),
        (
            [failed("a-b-slow", 1), recovered("a-c-slow", earlier=HAD_FAILED)],
            "Requests fail when b is slow. Since the last test, a → c has become stronger.",
        ),
        (
            BUILD_RUN.cells,
            "Jobs stop after a 3\xa0s outage of the database pool (the worst of 3 weaknesses). "
            "Since the last test, builder → pool has become weaker.",
        ),
    ],
)
def test_the_headline_names_the_worst_weakness_and_the_changes(cells: list[MatrixCell], headline: str) -> None:
    assert view_of(cells).summary.headline == headline


def test_a_run_that_no_longer_has_its_failed_cell_does_not_claim_to_be_without_a_weakness() -> None:
    view = view_of([recovered("a-b-slow")], counts=SuiteCounts(passed=1, failed=1))
    assert view.summary.headline == "1 of 2 tests passed (50\xa0%). 1 failed."


@pytest.mark.parametrize("exit_code", [None, 4])
def test_an_experiment_without_a_cell_and_without_a_result_has_not_passed(exit_code: int | None) -> None:
    other = OtherExperiment(experiment="disk", task=None, exit_code=exit_code, error=None)
    view = view_of([recovered("a-b-slow")], other_experiments=(other,))
    assert view.summary.headline == "No weakness was found, but 1 of 2 tests has no result."


def test_a_run_without_cells_names_its_failed_experiment() -> None:
    other = OtherExperiment(experiment="disk", task="disk-1", exit_code=1, error=None)
    assert view_of([], other_experiments=(other,)).summary.headline == "The system has failed disk."


def test_an_accepted_failure_is_not_new() -> None:
    summary = view_of([failed("a-b-slow", 1, acceptance="later", earlier=HAD_PASSED)]).summary
    assert (summary.weaknesses[0].is_new, summary.failures[0].is_new) == (False, False)


def test_a_rollout_that_has_cost_no_request_does_not_claim_so() -> None:
    result = replace(failed("a-b-slow", 0), position=CellPosition("a", None, FaultKind.ROLLOUT))
    assert weakness_text.title(result) == "a fails its checks during a rollout of a"


@pytest.mark.parametrize(
    ("effect", "words"),
    [
        (RestartEffect.CURED, "The broken service was web"),
        (RestartEffect.STILL_HARMED, "The evidence points to web"),
        (None, "The evidence points to web"),
    ],
)
def test_only_a_restart_that_has_helped_proves_which_service_was_broken(
    effect: RestartEffect | None, words: str
) -> None:
    result = failed("a-b-down", 1, finding=CellFinding.STAYED_BROKEN, blamed_instead="web", restart_effect=effect)
    assert words in weakness_text.describe_evidence(result)


def test_a_title_says_that_a_harm_has_outlasted_a_delay() -> None:
    (weakness,) = view_of([failed("a-b-slow", 1, finding=CellFinding.STAYED_BROKEN)]).summary.weaknesses
    assert weakness.title == "a stays broken after b was slow"


def test_good_requests_do_not_hide_that_other_work_has_stopped() -> None:
    stopped = failed("a-b-down", 0, finding=CellFinding.STAYED_BROKEN, cause=WeaknessCause.WORK_NOT_RESUMED)
    (weakness,) = view_of([stopped]).summary.weaknesses
    assert weakness.impact.startswith("None of 410 requests to a failed or was late, but other work of a stopped.")
