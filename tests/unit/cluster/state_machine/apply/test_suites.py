"""Tests of what the state machine enforces for suites, whatever a leader proposes."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.secrets import state_without_secrets
from raftchaos.cluster.state import suite_runs
from raftchaos.cluster.state.notices import NoticeKind
from raftchaos.cluster.state.suite_runs import Attempt, EntryHistory, EntryResult
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply import suite_run_history
from raftchaos.cluster.state_machine.audit import summarize_command
from raftchaos.common.records.record import pack
from raftchaos.experiments.schedules import Freeze, ScheduleTiming, SuiteSchedule
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite, StopReason, SuiteCounts, SuiteOutcome
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.assertions import assert_refused
from tests.support.core.suite_cluster import RUN, SuiteCluster, cell_experiment, suite_of

SLOW = "shop-db-slow"
DOWN = "shop-db-down"
SECRET = "hunter2-hunter2"
WEEK_MS = 7 * 86_400_000
OUTCOME = SuiteOutcome(SuiteCounts(), 0)


@pytest.fixture
def cluster() -> SuiteCluster:
    return SuiteCluster()


def begun(cluster: SuiteCluster, suite: ResolvedSuite, **options: Any) -> None:
    cluster.begin(suite, **options)
    cluster.must(c.BeginSuiteRun(1, RUN, (EntryHistory(),) * len(suite.experiments), None))


def start(cluster: SuiteCluster, name: str, number: int = 1, *, is_restart: bool = False) -> dict[str, Any]:
    return cluster.do(c.StartSuiteTask(1, RUN, Attempt(name, number, is_restart), cell_experiment(name)))


def run_task(cluster: SuiteCluster, name: str, number: int = 1, **result: Any) -> None:
    task = start(cluster, name, number)["task"]
    cluster.finish(task)
    cluster.must(c.RecordSuiteResult(1, RUN, EntryResult(task, cluster.now_ms, 0, **result)))


def save(cluster: SuiteCluster, suite: ResolvedSuite, by: str = "", way: str = "socket") -> int:
    schedule = SuiteSchedule(suite.name, ScheduleTiming("@weekly"), next_due_ms=cluster.now_ms)
    assert cluster.do(c.SaveSuite(SavedSuite(suite, schedule)), by=by, way=way)["ok"]
    return cluster.now_ms


def fire(cluster: SuiteCluster, due_ms: int) -> dict[str, Any]:
    return cluster.do(c.FireSuite(1, "weekly", due_ms, due_ms + WEEK_MS, due_ms))


def test_each_attempt_starts_once_and_one_at_a_time(cluster: SuiteCluster) -> None:
    begun(cluster, suite_of(SLOW, "mail-queue-slow"))
    task = start(cluster, SLOW)["task"]
    assert_refused(start(cluster, "mail-queue-slow"), "conflict")
    assert_refused(cluster.do(c.RecordSuiteResult(1, RUN, EntryResult(task, 0, 0))), "conflict")
    assert_refused(cluster.do(c.FinishSuiteRun(1, RUN, OUTCOME)), "conflict")
    cluster.finish(task)
    cluster.must(c.RecordSuiteResult(1, RUN, EntryResult(task, 0, 0)))
    assert_refused(start(cluster, SLOW), "conflict")
    assert_refused(cluster.do(c.RefuseSuiteTask(1, RUN, Attempt(SLOW, 1), "late")), "conflict")
    run_task(cluster, SLOW, 2)
    assert_refused(start(cluster, SLOW, 3), "conflict")
    assert cluster.started == [SLOW, SLOW]


def test_only_the_oldest_run_begins(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW), "earlier")
    cluster.begin(suite_of(SLOW))
    assert_refused(cluster.do(c.BeginSuiteRun(1, RUN, (EntryHistory(),), None)), "conflict")
    assert_refused(start(cluster, SLOW), "conflict")


def test_no_task_starts_after_the_window(cluster: SuiteCluster) -> None:
    begun(cluster, suite_of(SLOW, window_seconds=60))
    cluster.now_ms += 50_000
    start(cluster, SLOW)
    assert (cluster.started, cluster.view().stop_reason) == ([], StopReason.OUT_OF_TIME)


def test_no_task_starts_without_the_lease_and_a_renewed_run_is_not_abandoned(cluster: SuiteCluster) -> None:
    begun(cluster, suite_of(SLOW), is_attended=True)
    cluster.now_ms += 15_000
    assert_refused(start(cluster, SLOW), "conflict", "lease")
    cluster.must(c.RenewSuiteRun(RUN))
    assert_refused(cluster.do(c.StopSuiteRun(1, RUN, StopReason.ABANDONED)), "conflict")
    assert start(cluster, SLOW)["ok"]


def test_a_command_that_was_on_its_way_starts_nothing_after_a_cancellation(cluster: SuiteCluster) -> None:
    begun(cluster, suite_of(SLOW))
    cluster.must(c.CancelSuiteRun(RUN))
    assert_refused(start(cluster, SLOW), "conflict")
    assert_refused(cluster.do(c.FinishSuiteRun(1, RUN, OUTCOME)), "conflict")


@pytest.mark.parametrize(("has_consent", "broken"), [(False, "shop"), (True, None), (True, "shop")])
def test_a_restart_needs_the_consent_and_a_broken_service(
    cluster: SuiteCluster, has_consent: bool, broken: str | None
) -> None:
    begun(cluster, suite_of(SLOW, may_restart_services=has_consent))
    run_task(cluster, SLOW, broken_service=broken)
    assert start(cluster, SLOW, is_restart=True)["ok"] is (has_consent and broken is not None)


def test_a_submission_is_idempotent_and_refused_by_a_halt_or_a_freeze(cluster: SuiteCluster) -> None:
    cluster.begin(suite_of(SLOW))
    assert cluster.must(c.SubmitSuiteRun(RUN, suite_of(SLOW)))["existing"]
    assert_refused(cluster.do(c.SubmitSuiteRun(RUN, suite_of(SLOW, name="other"))), "conflict")
    cluster.must(c.AddFreeze(Freeze("sale", 0, cluster.now_ms + 1000, "sale")))
    assert_refused(cluster.do(c.SubmitSuiteRun("frozen", suite_of(SLOW))), "refused", "sale")
    cluster.must(c.Halt("halt", "incident", "n1"))
    assert_refused(cluster.do(c.SubmitSuiteRun("halted", suite_of(SLOW))), "halted")


def test_space_is_reserved_only_for_the_next_result(cluster: SuiteCluster) -> None:
    large = suite_of(*(f"service{number}-db-slow" for number in range(300)))
    cluster.check_all = False
    for number in range(10):
        cluster.begin(large, f"run-{number}")
    cluster.advance_until(lambda: len(cluster.started) == 2)
    run = cluster.state.suite_runs["run-0"]
    assert suite_runs.MAX_RESULT_BYTES < run.reserved_bytes - len(pack(run)) < 5 * suite_runs.MAX_RESULT_BYTES


def test_a_run_stops_when_the_state_has_no_space_for_a_result(cluster: SuiteCluster, monkeypatch) -> None:
    cluster.begin(suite_of(SLOW, DOWN))
    cluster.advance_until(lambda: cluster.started)
    monkeypatch.setattr(admission, "free_bytes", lambda state: 0)
    view = cluster.wait()
    assert (cluster.started, view.stop_reason, view.exit_code) == ([SLOW], StopReason.STATE_FULL, 4)
    assert_refused(cluster.do(c.SubmitSuiteRun("second", suite_of(SLOW))), "refused", "bytes")


def test_old_runs_keep_only_their_counts(cluster: SuiteCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suite_run_history, "MAX_KEPT_RUNS_OF_SUITE", 3)
    cluster.complete(suite_of(DOWN, name="other"), "other")
    whole_run = cluster.state.finished_suite_runs["other"]
    # There is room for four runs, of which two have their entries.
    entry_bytes = len(pack(whole_run.entries))
    monkeypatch.setattr(
        suite_run_history, "MAX_FINISHED_SUITE_RUNS_BYTES", 4 * whole_run.reserved_bytes - 3 * entry_bytes // 2
    )
    for number in range(4):
        cluster.complete(suite_of(SLOW), f"run-{number}")
    views = [cluster.view(run_id) for run_id in cluster.state.finished_suite_runs]
    assert [(view.id, view.has_details) for view in views] == [
        ("other", True),
        ("run-1", False),
        ("run-2", False),
        ("run-3", True),
    ]
    assert {view.counts.passed for view in views} == {1}


def test_a_due_suite_starts_once_and_not_beside_its_previous_run(cluster: SuiteCluster) -> None:
    due_ms = save(cluster, suite_of(SLOW, window_seconds=600), by="alice")
    cluster.now_ms += 30_000
    run_id = fire(cluster, due_ms)["suiteRun"]
    run = cluster.state.suite_runs[run_id]
    assert (run.owner, run.window_ends_ms) == ("alice", due_ms + 600_000)
    assert_refused(fire(cluster, due_ms), "conflict")
    assert assert_refused(fire(cluster, due_ms + WEEK_MS), "refused", "unfinished")["cannotStart"]


def test_a_schedule_needs_its_owners_token(cluster: SuiteCluster) -> None:
    cluster.must(c.CreateToken("0" * 16, "ci", "operator", bytes(32), 3600))
    due_ms = save(cluster, suite_of(SLOW), by="ci", way="token:" + "0" * 16)
    cluster.must(c.RevokeToken("ci"))
    assert cluster.state.suites["weekly"].schedule.suspended
    assert_refused(fire(cluster, due_ms), "conflict")
    assert cluster.do(c.SuspendSuite("weekly", False, due_ms), by="alice")["ok"]
    assert fire(cluster, due_ms)["ok"]


def test_the_end_of_a_run_is_a_notice(cluster: SuiteCluster) -> None:
    cluster.nodes["n1"].incarnation += 1
    cluster.must(cluster.registration("n1", notifiers=["chat"]))
    cluster.complete(suite_of(SLOW))
    [notice] = [notice for notice in cluster.state.notices.values() if notice.kind == NoticeKind.SUITE_RUN_ENDED]
    assert (notice.suite_run.id, notice.suite_run.outcome) == (RUN, SuiteOutcome(SuiteCounts(passed=1, refreshed=1), 0))


def test_a_snapshot_holds_the_suites_and_the_order_of_the_runs(cluster: SuiteCluster) -> None:
    save(cluster, suite_of(SLOW))
    cluster.complete(suite_of(SLOW), "finished")
    cluster.begin(suite_of(SLOW), "z")
    cluster.begin(suite_of(SLOW), "a")
    cluster.advance_until(lambda: cluster.state.tasks)
    restored = snapshot.unpack(cluster.machine.snapshot()).state
    assert snapshot.hash_state(restored) == snapshot.hash_state(cluster.state)
    assert (list(restored.suite_runs), restored.suites.keys()) == (["z", "a"], {"weekly"})


def test_a_backup_has_no_secrets_and_its_suites_do_not_run_by_themselves(cluster: SuiteCluster) -> None:
    suite = suite_of(cell_experiment(SLOW, variables={"key": SECRET}, secrets={"KEY": SECRET}))
    save(cluster, suite)
    cluster.complete(suite, "finished")
    cluster.begin(suite)
    for command in (c.SaveSuite(SavedSuite(suite)), c.SubmitSuiteRun(RUN, suite)):
        assert SECRET not in str(summarize_command(command))
    backup = cluster.machine.snapshot(state_without_secrets(cluster.state))
    assert SECRET.encode() not in backup
    restoration = prepare_restored_state(backup, cluster.now_ms)
    assert (restoration.suspended_suites, restoration.missing_suite_secrets) == (("weekly",), {"weekly": ["KEY"]})
    state = snapshot.unpack(restoration.state).state
    assert state.suite_runs[RUN].stop_reason is StopReason.RESTORED
    cluster.machine.state = replace(cluster.state, suites=state.suites)
    assert_refused(cluster.do(c.StartSavedSuite("new", "weekly")), "refused", "KEY")
    assert_refused(cluster.do(c.SuspendSuite("weekly", False, 1)), "refused", "KEY")


def test_the_run_of_a_deleted_suite_goes_on(cluster: SuiteCluster) -> None:
    save(cluster, suite_of(SLOW))
    cluster.must(c.StartSavedSuite(RUN, "weekly"))
    cluster.must(c.DropSuite("weekly"))
    assert not cluster.state.suites
    assert_refused(cluster.do(c.DropSuite("weekly")), "not-found")
    assert cluster.wait().counts.passed == 1


def test_a_suite_takes_over_the_schedule_and_the_runs_of_its_former_name(cluster: SuiteCluster) -> None:
    name = f"{'n' * 63}/{'s' * 63}"
    save(cluster, suite_of(SLOW))
    cluster.complete(suite_of(SLOW), "finished")
    cluster.must(c.StartSavedSuite("unfinished", "weekly"))
    cluster.must(c.SuspendSuite("weekly", True, 0))
    renamed = cluster.state.suites["weekly"].renamed(name)
    renamed = replace(renamed, schedule=replace(renamed.schedule, suspended=False))
    before = cluster.state
    assert_refused(cluster.do(c.SaveSuite(renamed, replaced_revision=7, former_name="weekly")), "conflict")
    assert (cluster.state.suites, cluster.state.finished_suite_runs) == (before.suites, before.finished_suite_runs)

    for _ in range(2):
        cluster.must(c.SaveSuite(renamed, former_name="weekly"))
    assert list(cluster.state.suites) == [name]
    assert cluster.state.suites[name].schedule.suspended
    view = cluster.wait("unfinished")
    assert (view.suite, view.exit_code, [run.id for run in view.earlier_runs]) == (name, 0, ["finished"])

    cluster.must(c.SuspendSuite(name, False, cluster.now_ms))
    fired = cluster.must(c.FireSuite(1, name, cluster.now_ms, cluster.now_ms + WEEK_MS, cluster.now_ms))
    assert cluster.wait(fired["suiteRun"]).exit_code == 0
    assert snapshot.unpack(cluster.machine.snapshot()).state.suites == cluster.state.suites
