"""Tests of suites whose cells the leader plans, and of the matrix that outlives their runs."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import ChangeKind
from raftchaos.cluster.admission import admission
from raftchaos.cluster.state.suite_runs import Attempt
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import Refused
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.experiments.cells import CellFigures, CellOutcome
from raftchaos.experiments.schedules import ScheduleTiming, SuiteSchedule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SavedSuite, StopReason, SystemPart
from raftchaos.suites.planning.discovery_memory import DAY_MS
from raftchaos.suites.report.formats import render_suite_run
from raftchaos.suites.report.run_view import matrix_view
from raftchaos.suites.runs.standing import alerting_cells, standing_counts
from tests.support.core import suite_cluster as results
from tests.support.core.state_machine_driver import orchestration, step
from tests.support.core.suite_cluster import (
    RUN,
    SuiteCluster,
    cell_experiment,
    fire,
    planned_suite,
    save,
    suite_of,
    system_of,
)

SHOP = {"shop": ["db"]}
SHOP_CELLS = ["shop-db-short-outage", "shop-db-slow", "shop-db-down"]
ONLY_SLOW = [{"event": "short outage"}, {"event": "long outage"}]


@pytest.fixture
def cluster(caplog: pytest.LogCaptureFixture) -> Iterator[SuiteCluster]:
    cluster = SuiteCluster()
    cluster.service_map = system_of(SHOP)
    yield cluster
    assert not [record for record in caplog.get_records("call") if "could not advance" in record.message]


def test_only_the_listed_links_get_faults_and_the_others_are_untested(cluster):
    cluster.service_map = system_of({"shop": ["db", "bank"], "mail": ["db"]})
    view = cluster.complete(planned_suite(SHOP))
    assert cluster.started == SHOP_CELLS
    assert (view.untested, view.exit_code) == ((SystemPart("mail"), SystemPart("shop", "bank")), 4)
    excluding = planned_suite(SHOP, never=["bank"], skip=[{"service": "mail"}])
    assert cluster.complete(excluding, "second").exit_code == 0


def test_what_one_watch_has_seen_is_planned_in_later_runs(cluster):
    cluster.service_map = system_of(SHOP, protocol="http", open_connections=1, host_names=("db.internal",))
    cluster.complete(planned_suite(SHOP), "first")
    first = list(cluster.started)
    assert {"shop-db-errors", "shop-db-failover", "shop-db-new-address", "shop-db-dns-failure"} < set(first)
    cluster.service_map = system_of({"shop": [], "db": []})
    cluster.elect()
    assert (cluster.complete(planned_suite(SHOP)).exit_code, cluster.started) == (0, first)


def test_the_cells_run_although_the_system_cannot_be_watched(cluster):
    cluster.service_map = OSError("no discovery")
    assert (cluster.complete(planned_suite(SHOP)).exit_code, cluster.started) == (4, SHOP_CELLS)


def test_a_refused_step_that_needs_a_consent_does_not_cost_the_other_steps(cluster):
    cluster.service_map = system_of(SHOP, protocol="redis", open_connections=1)
    cluster.lookup_errors["shop-db-failover"] = [Refused("no redirect is possible")]
    cluster.complete(planned_suite(SHOP, allow=["closeDatabaseConnections"]))
    [failover] = [experiment for experiment in cluster.lookups if experiment.name == "shop-db-failover"]
    assert ([each.name for each in failover.steps], failover.consents) == (["old connections are silent"], ())
    assert "no redirect is possible" in failover.description


def test_a_saved_exclusion_ends_the_current_fault_and_spares_the_other_cells(cluster):
    calls = {"mail": ["queue"], "shop": ["db"]}
    cluster.service_map = system_of(calls)
    cluster.planned_seconds = 20
    cluster.begin(planned_suite(calls))
    cluster.advance_until(lambda: cluster.state.runs)
    [task] = cluster.state.tasks
    save(cluster, planned_suite(calls, never=["queue"]))
    view = cluster.wait()
    assert cluster.result(task).status is TaskStatus.CANCELLED
    assert cluster.started == ["mail-queue-short-outage", *SHOP_CELLS]
    assert ([cell.experiment for cell in view.cells], view.exit_code) == (SHOP_CELLS, 0)


def test_a_failure_counts_although_its_cell_is_no_longer_planned(cluster):
    cluster.script["shop-db-slow"] = [results.FAILS]
    cluster.begin(planned_suite(SHOP))
    cluster.advance_until(lambda: "shop-db-down" in cluster.started)
    shop = cluster.state.seen_services["shop"]
    cluster.must(c.RecordSeenServices((replace(shop, links=(replace(shop.links[0], is_idle=True),)),)))
    view = cluster.wait()
    assert (sorted(cell.experiment for cell in view.cells), view.exit_code) == (sorted(SHOP_CELLS), 1)


def test_a_running_suite_gets_the_cells_and_the_experiments_that_a_save_adds(cluster):
    cluster.begin(suite_of("mail-queue-slow", "mail-queue-down"))
    cluster.advance_until(lambda: cluster.state.runs)
    suite = planned_suite(SHOP, skip=ONLY_SLOW)
    save(cluster, suite_of("mail-queue-slow", "mail-queue-errors", plan=suite.plan))
    cluster.wait()
    assert cluster.started == ["mail-queue-slow", "shop-db-slow", "mail-queue-errors"]


def test_a_task_that_was_planned_before_a_save_does_not_start(cluster):
    cluster.begin(suite_of("shop-db-slow"))
    cluster.advance_until(lambda: cluster.state.suite_runs[RUN].began_ms)
    save(cluster, suite_of("mail-queue-slow"))
    stale = c.StartSuiteTask(cluster.term, RUN, Attempt("mail-queue-slow", 1), cell_experiment("shop-db-slow"))
    assert not cluster.do(stale)["ok"]


def test_of_two_edits_of_one_version_the_second_is_refused(cluster):
    save(cluster, planned_suite(SHOP))
    edits = [c.SaveSuite(SavedSuite(planned_suite(SHOP, never=[name])), 0) for name in ("bank", "billing")]
    assert [cluster.do(edit)["ok"] for edit in edits] == [True, False]
    assert cluster.state.suites["weekly"].suite.plan.never == ("bank",)


@pytest.mark.parametrize("reason", StopReason)
def test_the_report_says_why_a_run_has_stopped(cluster, reason):
    view = replace(cluster.complete(planned_suite(SHOP)), stop_reason=reason)
    assert "because" in render_suite_run(view, "markdown", [])


def test_saving_does_not_end_a_suspension(cluster):
    schedule = SuiteSchedule("weekly", ScheduleTiming("@daily"), next_due_ms=cluster.now_ms + DAY_MS)
    cluster.must(c.SaveSuite(SavedSuite(planned_suite(SHOP), schedule)))
    cluster.must(c.SuspendSuite("weekly", True, 0))
    cluster.must(c.SaveSuite(SavedSuite(planned_suite(SHOP, never=["bank"]), schedule)))
    assert cluster.state.suites["weekly"].schedule.suspended


@pytest.mark.parametrize(("consenting", "restarts"), [("shop", 1), ("mail", 0)])
def test_a_service_is_restarted_only_with_its_own_consent(cluster, consenting, restarts):
    calls = {"mail": ["queue"], "shop": ["db"]}
    cluster.service_map = system_of(calls)
    cluster.script["shop-db-slow"] = [results.BREAKS]
    services = {**calls, consenting: {"dependencies": calls[consenting], "allow": ["restartService"]}}
    assert len(cluster.complete(planned_suite(services)).restarts) == restarts


@pytest.mark.parametrize(("allow", "exit_code"), [([], 1), (["restartService"], 0)])
def test_an_accepted_failure_fails_the_run_if_its_service_stays_broken(cluster, allow, exit_code):
    cluster.script["shop-db-slow"] = [results.BREAKS]
    accepted = [{"service": "shop", "reason": "It is known."}]
    assert cluster.complete(planned_suite(SHOP, skip=ONLY_SLOW, accepted=accepted, allow=allow)).exit_code == exit_code


def test_a_planned_run_is_resumed_where_it_stopped(cluster):
    cluster.begin(planned_suite(SHOP), "first")
    cluster.advance_until(lambda: len(cluster.started) == 2)
    cluster.must(c.CancelSuiteRun("first"))
    assert [cell.experiment for cell in cluster.wait("first").cells] == SHOP_CELLS
    view = cluster.complete(planned_suite(SHOP), resume=True)
    assert (cluster.started, view.kept_count, view.exit_code) == (SHOP_CELLS[1:], 1, 0)


@pytest.mark.parametrize("change", ["a new release", "two days"])
def test_a_resumed_run_keeps_no_result_of_another_release_or_day(cluster, change):
    cluster.service_map = system_of(SHOP, {"shop": "1"})
    cluster.script["shop-db-down"] = [results.NO_EVIDENCE]
    cluster.complete(planned_suite(SHOP), "first")
    if change == "two days":
        cluster.now_ms += 2 * DAY_MS
    else:
        cluster.service_map = system_of(SHOP, {"shop": "2"})
    assert (cluster.complete(planned_suite(SHOP), resume=True).kept_count, cluster.started) == (0, SHOP_CELLS)


def test_an_interrupted_cell_keeps_its_result_and_is_no_change(cluster):
    cluster.complete(planned_suite(SHOP), "first")
    cluster.begin(planned_suite(SHOP))
    cluster.advance_until(lambda: cluster.state.runs)
    cluster.must(c.CancelSuiteRun(RUN))
    view = cluster.wait()
    assert (view.counts.passed, view.summary.changes, view.exit_code) == (3, (), 4)


def test_a_complete_run_is_not_resumed(cluster):
    cluster.complete(planned_suite(SHOP), "first")
    assert (cluster.complete(planned_suite(SHOP), resume=True).resumed_run, cluster.started) == (None, SHOP_CELLS)


# ---- The standing matrix

SIX_SERVICES = {f"s{number}": ["db"] for number in range(6)}


@pytest.fixture
def nightly(cluster):
    """Return a suite of six cells, whose window has room for two or three."""
    cluster.service_map = system_of(SIX_SERVICES, dict.fromkeys(SIX_SERVICES, "1"))
    cluster.planned_seconds = 35
    return planned_suite(SIX_SERVICES, skip=ONLY_SLOW, windowSeconds=110)


def test_nightly_runs_test_every_cell_in_turn_and_the_matrix_stays_complete(cluster, nightly):
    views = []
    started = []
    for _ in range(6):
        views.append(fire(cluster, nightly))
        started += cluster.started
    assert started == 2 * [f"{service}-db-slow" for service in SIX_SERVICES]
    assert [(view.counts.passed, view.counts.not_run) for view in views] == [(2, 4), (4, 2), *4 * [(6, 0)]]
    assert [view.exit_code for view in views] == [4, 4, 0, 0, 0, 0]
    assert [point.passed_share for point in views[-1].summary.trend] == 6 * [1]
    assert [cell.is_carried_over for cell in views[-1].cells] == 4 * [True] + 2 * [False]


def test_a_run_that_is_started_by_hand_gets_no_exit_code_from_earlier_runs(cluster, nightly):
    for _ in range(3):
        fire(cluster, nightly)
    view = cluster.complete(nightly)
    assert (view.counts.passed, view.counts.refreshed, view.exit_code) == (6, 2, 4)


def test_a_standing_failure_counts_until_the_file_accepts_it(cluster, nightly):
    cluster.script["s0-db-slow"] = [results.FAILS]
    assert [fire(cluster, nightly).exit_code for _ in range(3)] == [1, 1, 1]
    assert [cell.experiment for cell in alerting_cells(cluster.state)] == ["s0-db-slow"]
    save(cluster, planned_suite(SIX_SERVICES, skip=ONLY_SLOW, accepted=[{"service": "s0", "reason": "It is known."}]))
    counts = matrix_view(cluster.state, "weekly", cluster.now_ms).counts
    assert (counts.passed, counts.accepted, list(alerting_cells(cluster.state))) == (5, 1, [])


def test_a_resource_silences_no_alert_outside_its_namespace(cluster):
    cluster.script["shop-db-slow"] = [results.FAILS]
    cluster.accept("alone", cell_experiment("shop-db-slow"))
    cluster.finish("alone")
    cluster.record_cells()
    suite = planned_suite({"team/web": ["team/db"]}, never=["shop"])
    save(cluster, replace(suite, plan=replace(suite.plan, namespace="team"), impersonation=Impersonation("bob")))
    assert [cell.experiment for cell in alerting_cells(cluster.state)] == ["shop-db-slow"]
    save(cluster, suite)
    assert not list(alerting_cells(cluster.state))


def test_old_passes_are_counted_apart_but_an_old_failure_stays(cluster):
    cluster.script["shop-db-slow"] = [results.FAILS]
    fire(cluster, planned_suite(SHOP, maxResultAgeDays=7))
    counts = standing_counts(cluster.state, "weekly", cluster.now_ms + 8 * DAY_MS)
    assert (counts.outdated, counts.failed, counts.passed_share) == (2, 1, 0)


def test_the_task_of_a_single_file_refreshes_the_matrix(cluster):
    fire(cluster, planned_suite(SHOP))
    cluster.script["shop-db-slow"] = [results.FAILS]
    cluster.accept("alone", cell_experiment("shop-db-slow"))
    cluster.finish("alone")
    cluster.record_cells()
    assert standing_counts(cluster.state, "weekly", cluster.now_ms).failed == 1


def test_a_new_release_goes_first_but_daily_releases_starve_nothing(cluster, nightly):
    for _ in range(3):
        fire(cluster, nightly)
    started = []
    for night in range(4):
        releases = {**dict.fromkeys(SIX_SERVICES, "1"), "s4": f"2.{night}", "s5": f"2.{night}"}
        cluster.service_map = system_of(SIX_SERVICES, releases)
        assert fire(cluster, nightly).exit_code == 4
        assert cluster.started[0] in ("s4-db-slow", "s5-db-slow")
        started += cluster.started
    assert set(started) == {f"{service}-db-slow" for service in SIX_SERVICES}


def costing(failed_requests):
    figures = CellFigures(failed_requests=failed_requests, requests=600, counted_ms=60_000)
    return results.PASSES._replace(outcome=CellOutcome.DEGRADED, figures=figures)


@pytest.mark.parametrize(("repetition", "changes"), [(293, [ChangeKind.WEAKER]), (40, [])])
def test_a_weaker_cell_is_repeated_within_the_window_before_it_is_reported(cluster, nightly, repetition, changes):
    cluster.script["s0-db-slow"] = [costing(37), costing(293), costing(repetition)]
    for _ in range(3):
        fire(cluster, nightly)
    view = fire(cluster, nightly)
    assert cluster.started == 2 * ["s0-db-slow"]
    assert ([change.kind for change in view.summary.changes], view.counts.weaker) == (changes, len(changes))


@pytest.mark.simulation
@pytest.mark.timeout(900)
def test_the_nights_of_fifty_services_cover_their_thousand_cells_in_turn(cluster):
    calls = {
        f"checkout-service-{number}": [f"store-{(number + each) % 20}" for each in range(4)] for number in range(50)
    }
    cluster.service_map = system_of(calls, protocol="http", open_connections=1)
    cluster.check_all = False
    suite = planned_suite(calls, windowSeconds=380)
    started = []
    while len(started) < 1300:
        cluster.now_ms += DAY_MS
        counts = fire(cluster, suite).counts
        started += cluster.started
        assert (counts.passed, counts.not_run) == (len(set(started)), 1000 - len(set(started)))
    assert counts.passed == 1000


def test_ten_suites_that_are_due_together_each_get_their_whole_window(cluster):
    cluster.planned_seconds = 30
    for number in range(10):
        cluster.begin(planned_suite(SHOP, f"suite-{number}", skip=ONLY_SLOW, windowSeconds=70), f"run-{number}")
    assert [cluster.wait(f"run-{number}").exit_code for number in range(10)] == 10 * [0]


def test_experiments_without_a_cell_take_turns_with_the_others(cluster):
    own = [orchestration("parallel", step("one", 20), name=name) for name in ("first", "second")]
    suite = suite_of(*own, cell_experiment("shop-db-slow", seconds=20), window_seconds=60)
    turns = []
    for number in range(6):
        cluster.complete(suite, f"run-{number}")
        turns.append(cluster.started[0])
    assert turns[:3] == ["first", "second", "shop-db-slow"]
    assert {"first", "second"} <= set(turns[3:])


def test_a_cell_that_always_overruns_the_window_does_not_begin_every_run(cluster):
    cluster.planned_seconds = 200
    suite = planned_suite(SHOP, skip=[{"event": "long outage"}], windowSeconds=80)
    first_cells = []
    for _ in range(2):
        assert fire(cluster, suite).stop_reason is StopReason.OUT_OF_TIME
        first_cells += cluster.started
    assert first_cells == SHOP_CELLS[:2]


def test_ten_suites_of_2000_cells_leave_most_of_the_state_free(cluster):
    services = {f"checkout-service-{number}": [f"database-{each}" for each in range(7)] for number in range(95)}
    free_bytes = admission.free_bytes(cluster.state)
    for number in range(10):
        save(cluster, planned_suite(services, f"suite-{number}"))
    for number in range(8):
        cluster.must(c.StartSavedSuite(f"run-{number}", f"suite-{number}"))
    assert standing_counts(cluster.state, "suite-0", cluster.now_ms).not_run == 1995
    assert admission.free_bytes(cluster.state) > 0.75 * free_bytes
