"""Tests of the problems of suites: which are found, when they end, and that each has one notice and one series."""

import json

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.problems import NothingTested, OverdueCause, OverdueSuite, Problem
from raftchaos.cluster.state.suite_runs import MAX_FINISHED_SUITE_RUNS
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply import suite_run_history
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.common.errors import Refused
from raftchaos.experiments.schedules import Freeze
from raftchaos.leader.problem_announcer import next_announcement
from raftchaos.monitoring.metrics.problem_series import problem_families
from raftchaos.monitoring.notifiers.payloads import webhook_body
from raftchaos.suites.problems import (
    START_GRACE_MS,
    STUCK_AFTER_MS,
    UNSAVED_RUN_MS,
    find_problems,
    has_tested_something,
    last_tested_ms,
)
from tests.support.core.owned_work import CELL, TOKEN_MS, WEEK_MS, fire_suite, save_work
from tests.support.core.suite_cluster import FAILS, UNHEALTHY, SuiteCluster, cell_experiment, suite_of

HOUR_MS = 3600_000


@pytest.fixture
def cluster() -> SuiteCluster:
    cluster = SuiteCluster()
    save_work(cluster)
    return cluster


def problems(cluster: SuiteCluster) -> list[Problem]:
    return find_problems(cluster.state, cluster.now_ms)


def series(cluster: SuiteCluster) -> list[tuple[str, ...]]:
    families = problem_families(cluster.state, cluster.now_ms, is_leader=True, is_voter=True)
    return [(family.name, *labels) for family in families for labels, _ in family.samples]


def add_receiver(cluster: SuiteCluster) -> None:
    cluster.nodes["n1"].incarnation += 1
    cluster.must(cluster.registration("n1", notifiers=["chat"]))


def announce(cluster: SuiteCluster) -> list[str]:
    """Let the leader announce the problems, and return the texts of all such notices so far."""
    if command := next_announcement(cluster.state, cluster.now_ms):
        cluster.must(command)
        cluster.must(command)  # A proposal may be repeated.
    assert next_announcement(cluster.state, cluster.now_ms) is None
    notices = [notice for notice in cluster.state.notices.values() if notice.announcement is not None]
    return [json.loads(webhook_body("c", notice))["text"] for notice in notices]


def run_when_due(cluster: SuiteCluster) -> str:
    return cluster.wait(cluster.must(fire_suite(cluster))["suiteRun"]).id


def test_a_suite_that_runs_has_no_problem_even_if_its_cells_fail(cluster: SuiteCluster) -> None:
    cluster.script[CELL] = [FAILS]
    run_id = run_when_due(cluster)
    assert (problems(cluster), series(cluster)) == ([], [])
    assert last_tested_ms(cluster.state, "weekly") == cluster.state.finished_suite_runs[run_id].ended_ms


def test_a_skipped_suite_is_overdue_until_a_run_makes_up_for_it(cluster: SuiteCluster) -> None:
    cluster.must(fire_suite(cluster, "no space"))
    first_due_ms = cluster.now_ms
    cluster.must(fire_suite(cluster, "halted"))
    overdue = OverdueSuite(name="weekly", since_ms=first_due_ms, cause=OverdueCause.SKIPPED, skip_reason="halted")
    assert problems(cluster) == [overdue]
    assert series(cluster) == [("raftchaos_suite_overdue", "weekly", "skipped")]
    cluster.begin(suite_of(CELL), "cancelled")
    cluster.must(c.CancelSuiteRun("cancelled"))
    cluster.wait("cancelled")
    assert problems(cluster) == [overdue]
    cluster.complete(suite_of(CELL))
    assert problems(cluster) == []


def test_a_suite_that_no_leader_starts_is_overdue(cluster: SuiteCluster) -> None:
    due_ms = cluster.now_ms + TOKEN_MS
    cluster.now_ms = due_ms + START_GRACE_MS - 1
    assert problems(cluster) == []
    cluster.now_ms += 1
    assert problems(cluster) == [OverdueSuite(name="weekly", since_ms=due_ms, cause=OverdueCause.NOT_STARTED)]
    cluster.must(c.SuspendSuite("weekly", True, due_ms))
    assert problems(cluster) == []


def test_a_run_that_a_freeze_has_skipped_is_not_overdue_even_after_the_freeze_is_removed(cluster: SuiteCluster) -> None:
    cluster.must(c.AddFreeze(Freeze("sale", 0, cluster.now_ms + WEEK_MS, "")))
    cluster.must(fire_suite(cluster, "no experiment may start now"))
    cluster.must(c.DropFreeze("sale"))
    assert problems(cluster) == []


def test_a_stuck_run_makes_its_suite_and_those_behind_it_overdue() -> None:
    cluster = SuiteCluster()
    save_work(cluster, suite_of(cell_experiment(CELL, require_approval=True)))
    run_id = cluster.must(fire_suite(cluster))["suiteRun"]
    cluster.begin(suite_of(CELL, name="other"), "waiting")
    cluster.advance(5)
    assert problems(cluster) == []
    [task] = cluster.state.tasks.values()
    cluster.now_ms = task.deadline_ms + int(1000 * task.orchestration.recovery_timeout_seconds) + STUCK_AFTER_MS
    assert series(cluster) == [("raftchaos_suite_overdue", name, "stuck") for name in ("other", "weekly")]
    assert {problem.stuck_run for problem in problems(cluster) if isinstance(problem, OverdueSuite)} == {run_id}


def test_a_long_approval_is_not_stuck_before_or_after_it_is_given() -> None:
    cluster = SuiteCluster()
    cluster.begin(suite_of(cell_experiment(CELL, require_approval=True, deadline_seconds=8 * 3600.0)))
    cluster.advance(5)
    cluster.now_ms += 7 * HOUR_MS
    assert problems(cluster) == []
    [task] = cluster.state.tasks
    assert cluster.do(c.ApproveTask(task), by="bob")["ok"]
    cluster.now_ms += 7 * HOUR_MS
    assert problems(cluster) == []


def test_a_run_that_waits_behind_nine_suites_is_not_overdue_even_if_it_is_due_again(cluster: SuiteCluster) -> None:
    long_cell = cell_experiment(CELL, seconds=7200, deadline_seconds=8000.0)
    for number in range(9):
        cluster.begin(suite_of(long_cell, name=f"other-{number}"), f"other-{number}")
    due_ms = cluster.state.suites["weekly"].schedule.next_due_ms
    cluster.now_ms = due_ms
    run_id = cluster.must(c.FireSuite(cluster.term, "weekly", due_ms, due_ms + 12 * HOUR_MS, due_ms))["suiteRun"]
    for number in range(9):
        cluster.advance(5)
        cluster.now_ms += 2 * HOUR_MS
        if number == 5:
            cluster.must(fire_suite(cluster, f"{run_id} is unfinished"))
        assert problems(cluster) == []
        cluster.wait(f"other-{number}")
    assert cluster.wait(run_id).counts.passed == 1
    assert problems(cluster) == []


def test_a_long_task_is_not_stuck() -> None:
    cluster = SuiteCluster()
    cluster.begin(suite_of(cell_experiment(CELL, seconds=7200, deadline_seconds=8000.0)))
    cluster.advance(5)
    cluster.now_ms += 7000_000
    assert problems(cluster) == []


@pytest.mark.parametrize("cause", ["refused", "unhealthy", "cancelled"])
def test_a_scheduled_run_that_tests_nothing_is_a_problem_until_one_tests_something(
    cluster: SuiteCluster, cause: str
) -> None:
    run_when_due(cluster)
    tested_ms = last_tested_ms(cluster.state, "weekly")
    run_id = cluster.must(fire_suite(cluster))["suiteRun"]
    if cause == "refused":
        cluster.lookup_errors[CELL] = [Refused("n1 has a warning")] * 2
    elif cause == "unhealthy":
        cluster.script[CELL] = [UNHEALTHY] * 2
    else:
        cluster.must(c.CancelSuiteRun(run_id))
    view = cluster.wait(run_id)
    cluster.script.clear()
    cluster.lookup_errors.clear()
    expected = NothingTested(name="weekly", since_ms=view.ended_ms, run=run_id)
    assert problems(cluster) == [expected]
    assert series(cluster) == [("raftchaos_suite_tested_nothing", "weekly")]
    assert last_tested_ms(cluster.state, "weekly") == tested_ms
    run_when_due(cluster)
    assert problems(cluster) == []


def test_a_run_without_entries_has_not_tested_the_standing_results(cluster: SuiteCluster) -> None:
    run_id = run_when_due(cluster)
    assert has_tested_something(replace(cluster.state.finished_suite_runs[run_id], entries=()))
    cluster.lookup_errors[CELL] = [Refused("n1 has a warning")] * 2
    run_id = run_when_due(cluster)
    run = cluster.state.finished_suite_runs[run_id]
    assert run.outcome.counts.passed == 1
    assert not has_tested_something(replace(run, entries=()))


def test_an_empty_run_stays_a_problem_when_it_loses_its_details(cluster: SuiteCluster) -> None:
    cluster.script[CELL] = [UNHEALTHY] * 2
    run_id = run_when_due(cluster)
    transaction = Transaction(cluster.state, EntryContext(1, cluster.now_ms, cluster.term))
    assert suite_run_history.drop_details(transaction, wanted_bytes=1)
    state = transaction.commit()
    assert [problem.run for problem in find_problems(state, cluster.now_ms)] == [run_id]
    assert last_tested_ms(state, "weekly") is None


def test_frequent_runs_of_other_suites_do_not_end_a_problem(cluster: SuiteCluster) -> None:
    cluster.script[CELL] = [UNHEALTHY] * 2
    run_id = run_when_due(cluster)
    cluster.check_all = False
    for number in range(MAX_FINISHED_SUITE_RUNS):
        cluster.begin(suite_of(CELL, name=f"other-{number % 10}"), f"other-{number}")
        cluster.must(c.CancelSuiteRun(f"other-{number}"))
        cluster.wait(f"other-{number}")
    assert len(cluster.state.finished_suite_runs) == MAX_FINISHED_SUITE_RUNS
    assert [problem.run for problem in problems(cluster)] == [run_id]


def test_the_empty_run_of_a_suite_that_is_not_saved_counts_for_a_day() -> None:
    cluster = SuiteCluster()
    cluster.lookup_errors[CELL] = [Refused("n1 has a warning")] * 2
    cluster.complete(suite_of(CELL))
    assert [type(problem) for problem in problems(cluster)] == [NothingTested]
    cluster.now_ms += UNSAVED_RUN_MS
    assert problems(cluster) == []


def test_a_problem_has_one_notice_whoever_leads_and_another_when_it_returns(cluster: SuiteCluster) -> None:
    cluster.must(fire_suite(cluster, "halted"))
    assert announce(cluster) == []
    add_receiver(cluster)
    [text] = announce(cluster)
    assert text == (
        "The suite weekly is overdue: its runs have been skipped since 2023-11-14 22:14 UTC (halted). "
        "Remove the cause, and run `raftchaos suite start weekly`."
    )
    cluster.elect()
    cluster.must(fire_suite(cluster, "halted"))
    assert len(announce(cluster)) == 1
    assert snapshot.unpack(cluster.machine.snapshot()).state == cluster.state
    run_when_due(cluster)
    assert len(announce(cluster)) == 1
    cluster.must(fire_suite(cluster, "halted"))
    assert len(announce(cluster)) == 2


def test_a_revocation_has_one_notice_for_all_that_it_suspends(cluster: SuiteCluster) -> None:
    add_receiver(cluster)
    cluster.must(c.RevokeToken("ann"))
    assert announce(cluster) == [
        (
            "The schedule nightly is suspended, because the token of ann was revoked. The same holds for the suite "
            "weekly, the objective queue. `raftchaos status` says how to resume them."
        )
    ]
    assert series(cluster) == [
        ("raftchaos_suite_overdue", "weekly", "revoked"),
        ("raftchaos_schedule_skipping", "nightly"),
    ]
