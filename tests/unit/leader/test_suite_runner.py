"""Tests of the rules of suite runs, as the leader applies them to the real state machine."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftchaos.analytics.results.views import UncheckedCause, UncheckedNode
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.suite_runs import Comparison
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import NodeTooSlow, Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.service import Suspect
from raftchaos.experiments.schedules import Freeze, ScheduleTiming, SuiteSchedule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SavedSuite, StopReason, SuiteCounts, SuiteRunStatus, SystemPart
from tests.support.core import suite_cluster as results
from tests.support.core.state_machine_driver import orchestration, step
from tests.support.core.suite_cluster import RUN, Scripted, SuiteCluster, cell_experiment, suite_of

SLOW = "shop-db-slow"
DOWN = "shop-db-down"
CALLER = "front-shop-slow"
OTHER = "mail-queue-slow"


@pytest.fixture
def cluster(caplog: pytest.LogCaptureFixture) -> Iterator[SuiteCluster]:
    yield SuiteCluster()
    assert not [record for record in caplog.get_records("call") if "could not advance" in record.message]


def current_task(cluster: SuiteCluster) -> str:
    cluster.advance_until(lambda: cluster.state.runs)
    return str(cluster.state.suite_runs[RUN].current_task)


def test_callers_run_first_and_restarts_last(cluster: SuiteCluster) -> None:
    names = ["shop-db-restart", SLOW, DOWN, CALLER]
    view = cluster.complete(suite_of(*names))
    assert cluster.started == [CALLER, SLOW, DOWN, "shop-db-restart"]
    assert [cell.experiment for cell in view.cells] == names
    assert (view.status, view.exit_code, view.counts) == (
        SuiteRunStatus.FINISHED,
        0,
        SuiteCounts(passed=4, refreshed=4),
    )


@pytest.mark.parametrize(
    ("result", "acceptance", "exit_code", "counts"),
    [
        (results.FAILS, None, 1, SuiteCounts(passed=1, failed=1, refreshed=2)),
        (results.FAILS, "known", 0, SuiteCounts(passed=1, accepted=1, refreshed=2)),
        (results.NO_EVIDENCE, "known", 4, SuiteCounts(passed=1, could_not_tell=1, refreshed=2)),
        (results.NOT_APPLICABLE, None, 0, SuiteCounts(passed=1, not_applicable=1, refreshed=2)),
    ],
)
def test_the_exit_code_is_that_of_the_worst_cell(
    cluster: SuiteCluster, result: Scripted, acceptance: str | None, exit_code: int, counts: SuiteCounts
) -> None:
    cluster.script[SLOW] = [result]
    view = cluster.complete(suite_of(cell_experiment(SLOW, acceptance=acceptance), DOWN))
    assert (view.exit_code, view.counts, cluster.started) == (exit_code, counts, [SLOW, DOWN])


def test_a_fault_that_is_left_behind_gives_exit_code_6(cluster: SuiteCluster) -> None:
    cluster.nodes["n1"].stuck = True
    assert cluster.complete(suite_of(SLOW)).exit_code == 6


def test_an_experiment_without_a_cell_runs_and_counts(cluster: SuiteCluster) -> None:
    cluster.script["own"] = [results.FAILS]
    view = cluster.complete(suite_of(SLOW, orchestration("parallel", step("one", 1), name="own")))
    assert (view.exit_code, [other.experiment for other in view.other_experiments if other.task]) == (1, ["own"])


def test_a_run_shows_its_progress_its_changes_and_the_earlier_counts(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.FAILS]
    cluster.script[DOWN] = [results.PASSES, results.FAILS]
    cluster.complete(suite_of(SLOW, DOWN), "first")
    cluster.begin(suite_of(SLOW, DOWN))
    task = current_task(cluster)
    progress = cluster.view().progress
    assert progress is not None
    assert (progress.done, progress.total, progress.task, progress.experiment) == (0, 2, task, SLOW)
    assert progress.remaining_seconds
    view = cluster.wait()
    assert view.counts == SuiteCounts(passed=1, failed=1, newly_failed=1, newly_passed=1, refreshed=2)
    assert [(row.id, row.counts) for row in view.earlier_runs] == [
        ("first", SuiteCounts(passed=1, failed=1, refreshed=2))
    ]


def test_a_broken_service_blocks_itself_and_its_callers(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.BREAKS]
    view = cluster.complete(suite_of(SLOW, DOWN, "front-shop-restart", OTHER))
    assert cluster.started == [OTHER, SLOW]
    assert [cell.blocked_by for cell in view.cells] == [None, "shop", "shop", None]


def test_a_task_without_a_report_spares_its_service_unless_it_passed(cluster: SuiteCluster) -> None:
    cluster.has_reports = False
    cluster.script[SLOW] = [results.FAILS]
    view = cluster.complete(suite_of(SLOW, DOWN))
    assert (cluster.started, view.exit_code, view.cells[1].blocked_by) == ([SLOW], 1, "shop")


def test_with_consent_a_broken_service_is_restarted_and_the_run_goes_on(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.BREAKS]
    view = cluster.complete(suite_of(SLOW, DOWN, may_restart_services=True))
    assert cluster.started == [SLOW, "restart-shop", DOWN]
    assert [(restart.service, restart.has_succeeded) for restart in view.restarts] == [("shop", True)]
    assert view.exit_code == 1


@pytest.mark.parametrize("opted_in", [SLOW, DOWN])
def test_an_experiment_opts_in_to_a_restart_only_after_itself(cluster: SuiteCluster, opted_in: str) -> None:
    cluster.script[SLOW] = [results.BREAKS]
    experiments = [
        results.cell_experiment(name, consents=("restartService",) if name == opted_in else ()) for name in (SLOW, DOWN)
    ]
    cluster.complete(suite_of(*experiments))
    assert cluster.started == ([SLOW, "restart-shop", DOWN] if opted_in == SLOW else [SLOW])


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_restart_that_does_not_cure_is_not_repeated(cluster: SuiteCluster, is_refused: bool) -> None:
    cluster.script[SLOW] = [results.BREAKS]
    cluster.script["restart-shop"] = [results.FAILS]
    cluster.lookup_errors["restart-shop"] = [Refused("shop has no supervisor")] if is_refused else []
    view = cluster.complete(suite_of(SLOW, DOWN, may_restart_services=True))
    [restart] = view.restarts
    assert (restart.has_succeeded, restart.error is not None, view.cells[1].blocked_by) == (False, is_refused, "shop")


@pytest.mark.parametrize("result", [results.UNHEALTHY, results.STAYS_DOWN])
def test_nothing_is_restarted_that_no_experiment_has_broken(cluster: SuiteCluster, result: Scripted) -> None:
    cluster.script[SLOW] = [result, result]
    view = cluster.complete(suite_of(SLOW, DOWN, may_restart_services=True))
    assert (set(cluster.started), view.restarts) == ({SLOW}, ())


def test_a_service_that_is_unhealthy_after_an_earlier_cell_is_restarted(cluster: SuiteCluster) -> None:
    cluster.script[DOWN] = [results.UNHEALTHY]
    assert cluster.complete(suite_of(SLOW, DOWN, may_restart_services=True)).exit_code == 0
    assert cluster.started == [SLOW, DOWN, "restart-shop", DOWN]


def test_a_failover_whose_silent_connections_were_not_used_is_repeated(cluster: SuiteCluster) -> None:
    evaluation = Evaluation(service_suspect=Suspect.OLD_CONNECTIONS_UNUSED)
    cluster.script[SLOW] = [results.NO_EVIDENCE._replace(evaluation=evaluation)]
    assert cluster.complete(suite_of(SLOW, DOWN)).exit_code == 0
    assert cluster.started == [SLOW, DOWN, SLOW]


def test_a_disturbed_cell_is_repeated_once_at_the_end_after_a_quiet_time(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.DISTURBED] * 3
    view = cluster.complete(suite_of(SLOW, DOWN))
    assert (cluster.started, view.cells[0].attempts, view.exit_code) == ([SLOW, DOWN, SLOW], 2, 4)
    assert cluster.started_ms[2] - (view.cells[1].ended_ms or 0) >= 10_000


def test_a_crash_that_the_previous_cell_may_explain_is_repeated(cluster: SuiteCluster) -> None:
    cluster.script[DOWN] = [results.MAY_HAVE_STOPPED, results.FAILS]
    view = cluster.complete(suite_of(SLOW, DOWN, "shop-db-errors"))
    assert cluster.started == [SLOW, DOWN, DOWN, "shop-db-errors"]
    assert view.counts == SuiteCounts(passed=2, failed=1, refreshed=3)


def test_a_busy_node_is_asked_again_and_a_refused_cell_is_tried_at_the_end(cluster: SuiteCluster) -> None:
    cluster.lookup_errors[SLOW] = [NodeTooSlow("n1 is busy")] * 4
    cluster.lookup_errors[DOWN] = [NodeTooSlow("n1 is busy")] * 5
    view = cluster.complete(suite_of(SLOW, DOWN, "shop-db-errors"))
    assert (cluster.started, view.exit_code) == ([SLOW, "shop-db-errors", DOWN], 0)


def test_a_refused_cell_has_its_reason_without_secrets(cluster: SuiteCluster) -> None:
    cluster.lookup_errors[SLOW] = [Refused("cannot log in with hunter2-hunter2")] * 2
    elsewhere = cell_experiment(DOWN, targets=TargetRule(names=("n9",)))
    view = cluster.complete(suite_of(cell_experiment(SLOW, secrets={"KEY": "hunter2-hunter2"}), elsewhere, OTHER))
    assert "cannot log in" in str(view.cells[0].error)
    assert "hunter2" not in str(view)
    assert "n9" in str(view.cells[1].error)
    assert view.exit_code == 4
    assert cluster.complete(suite_of(elsewhere), "only-refusals").exit_code == 5


def test_a_cell_waits_for_a_task_on_the_same_dependency(cluster: SuiteCluster) -> None:
    cluster.accept("other", cell_experiment("mail-db-slow", seconds=20))
    cluster.begin(suite_of(SLOW))
    cluster.advance(10)
    progress = cluster.view().progress
    assert progress is not None
    assert progress.waiting_for_task == "other"
    assert (cluster.wait().cells[0].attempts, cluster.started) == (1, ["mail-db-slow", SLOW])


def test_runs_take_turns(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW, DOWN))
    cluster.begin(suite_of(OTHER, name="second"), "second-1")
    progress = cluster.view("second-1").progress
    assert progress is not None
    assert progress.waiting_for_run == RUN
    cluster.wait("second-1")
    assert cluster.started == [SLOW, DOWN, OTHER]


def test_each_new_leader_continues_the_run(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW, DOWN, OTHER))
    for _ in range(60):
        cluster.elect()
        cluster.advance(0.5)
    assert (cluster.view().exit_code, cluster.started) == (0, [SLOW, DOWN, OTHER])


def test_what_is_gone_does_not_run(cluster: SuiteCluster) -> None:
    cluster.comparison = Comparison(gone=(SystemPart("mail"), SystemPart("shop", "cache")))
    view = cluster.complete(suite_of(SLOW, "shop-cache-slow", OTHER))
    assert (cluster.started, view.exit_code, view.counts) == ([SLOW], 4, SuiteCounts(passed=1, gone=2, refreshed=1))


@pytest.mark.parametrize("comparison", [Comparison((SystemPart("shop", "search"),), 1), None])
@pytest.mark.parametrize(("known", "exit_code"), [(None, 0), ((), 4)])
def test_something_untested_counts_only_for_a_suite_of_the_whole_system(
    cluster: SuiteCluster, comparison: Comparison | None, known: tuple[()] | None, exit_code: int
) -> None:
    cluster.comparison = comparison
    assert cluster.complete(suite_of(SLOW, known=known)).exit_code == exit_code


# ---- Resuming


def test_a_resumed_run_keeps_the_unchanged_results_whatever_its_name(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.FAILS]
    cluster.script[DOWN] = [results.NO_EVIDENCE]
    cluster.complete(suite_of(SLOW, DOWN, OTHER), "first")
    view = cluster.complete(suite_of(SLOW, DOWN, cell_experiment(OTHER, digest="2"), name="part"), resume=True)
    assert (cluster.started, view.resumed_run, view.kept_count, view.exit_code) == ([DOWN, OTHER], "first", 1, 1)
    assert view.cells[0].earlier is None


def test_a_kept_pass_does_not_hide_that_its_service_is_gone(cluster: SuiteCluster) -> None:
    suite = suite_of(SLOW, DOWN, OTHER)
    cluster.script[DOWN] = [results.NO_EVIDENCE]
    cluster.complete(suite, "first")
    cluster.comparison = Comparison(gone=(SystemPart("mail"),))
    view = cluster.complete(suite, "second", resume=True)
    assert (view.exit_code, view.counts, view.kept_count) == (4, SuiteCounts(passed=2, gone=1, refreshed=2), 1)
    cluster.comparison = Comparison()
    # Keeping every result would give the exit code of an old run.
    assert (cluster.complete(suite, resume=True).exit_code, cluster.started) == (0, [SLOW, DOWN, OTHER])


def test_a_kept_failure_still_counts_if_its_service_is_gone(cluster: SuiteCluster) -> None:
    cluster.script[OTHER] = [results.FAILS]
    cluster.script[SLOW] = [results.NO_EVIDENCE]
    cluster.complete(suite_of(SLOW, OTHER), "first")
    cluster.comparison = Comparison(gone=(SystemPart("mail"),))
    view = cluster.complete(suite_of(SLOW, OTHER), resume=True)
    assert (view.exit_code, view.counts) == (1, SuiteCounts(passed=1, failed=1, refreshed=2))


def test_without_an_earlier_run_all_experiments_run(cluster: SuiteCluster) -> None:
    assert cluster.complete(suite_of(SLOW), resume=True).resumed_run is None
    assert cluster.started == [SLOW]


@pytest.mark.parametrize(("result", "later"), [(results.BREAKS, [DOWN]), (results.MAY_HAVE_STOPPED, [SLOW, DOWN])])
def test_a_broken_service_stays_skipped_until_it_is_repaired(
    cluster: SuiteCluster, result: Scripted, later: list[str]
) -> None:
    suite = suite_of(SLOW, DOWN)
    cluster.script[SLOW] = [result, result]
    cluster.complete(suite, "first")
    assert cluster.complete(suite, "second", resume=True).cells[1].blocked_by == "shop"
    assert cluster.started == []
    view = cluster.complete(suite, resume=True, repaired=("shop",))
    assert (cluster.started, view.earlier_runs) == (later, ())


def test_a_later_result_of_the_service_shows_that_it_was_repaired(cluster: SuiteCluster) -> None:
    cluster.script[SLOW] = [results.BREAKS]
    cluster.complete(suite_of(SLOW, DOWN), "first")
    cluster.accept("alone", cell_experiment("shop-db-errors"))
    cluster.finish("alone")
    cluster.complete(suite_of(SLOW, DOWN), resume=True)
    assert cluster.started == [DOWN]


# ---- Ending early


def test_a_run_with_a_window_begins_with_what_has_changed_or_waited_longest(cluster: SuiteCluster) -> None:
    cluster.complete(suite_of(DOWN, SLOW, OTHER), "first")
    cluster.complete(suite_of(SLOW, DOWN, cell_experiment(OTHER, digest="2"), window_seconds=600))
    assert cluster.started == [OTHER, DOWN, SLOW]


def test_a_cell_that_does_not_fit_into_the_window_is_left_for_the_next_run(cluster: SuiteCluster) -> None:
    suite = suite_of(cell_experiment(SLOW, seconds=20), cell_experiment(DOWN, seconds=20), OTHER, window_seconds=60)
    view = cluster.complete(suite, "first")
    assert (cluster.started, view.stop_reason, view.exit_code) == ([SLOW, OTHER], StopReason.OUT_OF_TIME, 4)
    cluster.complete(suite)
    assert cluster.started[0] == DOWN


def test_a_task_that_overruns_the_window_is_cancelled_in_time(cluster: SuiteCluster) -> None:
    longer_than_expected = replace(cell_experiment(SLOW), steps=(step("one", 1), step("two", 100)))
    view = cluster.complete(suite_of(longer_than_expected, window_seconds=60))
    assert view.stop_reason is StopReason.OUT_OF_TIME
    assert (view.ended_ms or 0) <= view.submitted_ms + 60_000
    assert not cluster.state.tasks


def test_an_attended_run_starts_nothing_without_its_lease(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(*(cell_experiment(name, seconds=20) for name in (SLOW, DOWN, OTHER))), is_attended=True)
    while len(cluster.started) < 2:
        cluster.must(c.RenewSuiteRun(RUN))
        cluster.advance(3)
    view = cluster.wait()
    assert (cluster.started, view.stop_reason, view.counts.passed) == ([SLOW, DOWN], StopReason.ABANDONED, 2)


def test_a_task_that_awaits_approval_ends_with_the_lease(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(cell_experiment(SLOW, require_approval=True)), is_attended=True)
    cluster.advance(30)
    assert (cluster.view().stop_reason, cluster.state.tasks) == (StopReason.ABANDONED, {})


def test_a_kept_task_awaits_its_approval_without_the_lease(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(cell_experiment(SLOW, require_approval=True)), is_attended=True)
    cluster.advance(5)
    cluster.must(c.CancelSuiteRun(RUN, keeps_task=True))
    cluster.advance(30)
    assert [task.status for task in cluster.state.tasks.values()] == [TaskStatus.AWAITING_APPROVAL]


def test_a_lease_that_expired_without_a_leader_can_still_be_renewed(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW), is_attended=True)
    cluster.now_ms += 60_000
    cluster.elect()
    cluster.advance(5)
    assert not cluster.started
    cluster.must(c.RenewSuiteRun(RUN))
    assert cluster.wait().exit_code == 0


@pytest.mark.parametrize(("keeps_task", "status"), [(False, TaskStatus.CANCELLED), (True, TaskStatus.COMPLETED)])
def test_a_cancelled_run_starts_no_further_task(cluster: SuiteCluster, keeps_task: bool, status: TaskStatus) -> None:
    cluster.begin(suite_of(cell_experiment(SLOW, seconds=10), DOWN))
    task = current_task(cluster)
    cluster.must(c.CancelSuiteRun(RUN, "enough", keeps_task))
    view = cluster.wait()
    assert (cluster.started, cluster.result(task).status) == ([SLOW], status)
    assert (view.stop_reason, view.exit_code) == (StopReason.CANCELLED, 4)


def test_a_halt_ends_all_runs_even_if_it_is_lifted_at_once(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(cell_experiment(SLOW, seconds=10), DOWN))
    cluster.begin(suite_of(OTHER), "waiting")
    current_task(cluster)
    cluster.must(c.Halt("halt", "incident", "n1"))
    cluster.must(c.Resume(["halt"]))
    for view in (cluster.wait(), cluster.wait("waiting")):
        assert (view.stop_reason, view.exit_code) == (StopReason.HALTED, 5)
    assert cluster.started == [SLOW]


def test_a_freeze_lets_the_current_task_end_and_stops_the_run(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(cell_experiment(SLOW, seconds=5), DOWN))
    current_task(cluster)
    cluster.must(c.AddFreeze(Freeze("sale", 0, cluster.now_ms + 3_600_000, "")))
    view = cluster.wait()
    assert (view.stop_reason, view.counts) == (StopReason.FROZEN, SuiteCounts(passed=1, not_run=1, refreshed=1))


def test_the_tasks_are_those_of_the_owner_and_end_with_the_owners_token(cluster: SuiteCluster) -> None:
    token = "0" * 16
    cluster.must(c.CreateToken(token, "ci", "operator", bytes(32), 3600))
    suite = suite_of(cell_experiment(SLOW, require_approval=True), cell_experiment(DOWN, seconds=10), OTHER)
    assert cluster.do(c.SubmitSuiteRun(RUN, suite), by="ci", way=f"token:{token}")["ok"]
    cluster.advance(5)
    [task] = cluster.state.tasks
    assert not cluster.do(c.ApproveTask(task), by="ci")["ok"]
    assert cluster.do(c.ApproveTask(task), by="colleague")["ok"]
    cluster.advance_until(lambda: DOWN in cluster.started)
    cluster.must(c.RevokeToken(token))
    view = cluster.wait()
    assert (view.stop_reason, cluster.started) == (StopReason.TOKEN_INVALID, [SLOW, DOWN])
    assert [cell.verdict for cell in view.cells] == [Verdict.PASSED, Verdict.INCONCLUSIVE, None]


@pytest.mark.parametrize(("despite_warnings", "started"), [(False, []), (True, [SLOW])])
def test_a_scheduled_run_spares_a_target_in_an_unknown_state(
    cluster: SuiteCluster, despite_warnings: bool, started: list[str]
) -> None:
    cluster.warnings.unchecked_nodes = [UncheckedNode("n1", UncheckedCause.ANALYST_DOWN)]
    due_ms = cluster.now_ms
    schedule = SuiteSchedule(
        "weekly", ScheduleTiming("@weekly"), next_due_ms=due_ms, run_despite_warnings=despite_warnings
    )
    cluster.must(c.SaveSuite(SavedSuite(suite_of(SLOW), schedule)))
    view = cluster.wait(cluster.must(c.FireSuite(cluster.term, "weekly", due_ms, 0, due_ms))["suiteRun"])
    assert (cluster.started, view.is_scheduled) == (started, True)
