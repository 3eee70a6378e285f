"""Tests of suite runs that meet a save, an interruption, a wrong clock, a bug or a full state."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.apply import suite_run_history
from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import StopReason, SystemPart
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.suites.planning.discovery_memory import DAY_MS
from raftchaos.suites.report.run_view import matrix_view
from raftchaos.suites.runs.entries import cells_of_suite
from raftchaos.suites.runs.matrix import count_cells
from raftchaos.suites.runs.outcome import run_outcome
from raftchaos.suites.runs.standing import standing_counts, standing_matrix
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
SIX_SERVICES = {f"s{number}": ["db"] for number in range(6)}
ONLY_SLOW = [{"event": "short outage"}, {"event": "long outage"}]


@pytest.fixture
def cluster(caplog: pytest.LogCaptureFixture) -> Iterator[SuiteCluster]:
    cluster = SuiteCluster()
    cluster.service_map = system_of(SHOP)
    yield cluster
    assert not [record for record in caplog.get_records("call") if "could not advance" in record.message]


@pytest.fixture
def nightly(cluster):
    """Return a suite of six cells that have all passed, two in each night."""
    cluster.service_map = system_of(SIX_SERVICES, dict.fromkeys(SIX_SERVICES, "1"))
    cluster.planned_seconds = 35
    suite = planned_suite(SIX_SERVICES, skip=ONLY_SLOW, windowSeconds=110)
    assert [fire(cluster, suite).exit_code for _ in range(3)] == [4, 4, 0]
    return suite


def save_during_task(cluster, before, after):
    """Save a suite during the first task of a run, and return the status with which that task ends."""
    cluster.begin(before)
    cluster.advance_until(lambda: cluster.state.runs)
    [task] = cluster.state.tasks
    save(cluster, after)
    cluster.wait()
    return cluster.result(task).status


# ---- Exit codes


def test_a_run_whose_only_task_was_cut_short_does_not_pass(cluster, nightly):
    cluster.planned_seconds = 200
    view = fire(cluster, nightly)
    assert (view.counts.passed, view.counts.refreshed, view.exit_code) == (6, 0, 4)


def test_an_interrupted_test_of_a_new_release_does_not_revive_the_old_pass(cluster, nightly):
    cluster.service_map = system_of(SIX_SERVICES, {**dict.fromkeys(SIX_SERVICES, "1"), "s0": "2"})
    cluster.planned_seconds = 200
    fire(cluster, nightly)
    cluster.planned_seconds = 35
    view = fire(cluster, nightly)
    assert "s0-db-slow" not in cluster.started
    assert view.exit_code == 4


def test_an_interrupted_test_of_an_edited_cell_does_not_revive_the_old_pass(cluster, nightly):
    services = {**SIX_SERVICES, "s0": {"dependencies": ["db"], "optional": ["db"]}}
    edited = planned_suite(services, skip=ONLY_SLOW, windowSeconds=110)
    cluster.planned_seconds = 200
    fire(cluster, edited)
    cluster.planned_seconds = 35
    view = fire(cluster, edited)
    assert view.exit_code == (0 if "s0-db-slow" in cluster.started else 4)


def test_an_accepted_failure_of_an_earlier_run_counts_while_its_service_is_broken(cluster, nightly):
    accepting = planned_suite(
        SIX_SERVICES, skip=ONLY_SLOW, windowSeconds=110, accepted=[{"service": "s0", "reason": "It is known."}]
    )
    cluster.script["s0-db-slow"] = [results.BREAKS]
    assert fire(cluster, accepting).exit_code == 1
    assert fire(cluster, accepting).exit_code == 1
    cluster.must(c.DeclareRepaired("s0"))
    run = standing_matrix(cluster.state, "weekly", cluster.now_ms).run
    assert run_outcome(cluster.state, replace(run, outcome=None), cluster.now_ms).exit_code == 0


def test_a_resumed_run_keeps_no_pass_that_a_later_task_has_refuted(cluster):
    cluster.script["shop-db-down"] = [results.NO_EVIDENCE]
    cluster.complete(planned_suite(SHOP), "first")
    cluster.script["shop-db-slow"] = 2 * [results.FAILS]
    cluster.accept("alone", cell_experiment("shop-db-slow"))
    cluster.finish("alone")
    assert (cluster.complete(planned_suite(SHOP), resume=True).exit_code, cluster.started) == (1, SHOP_CELLS[1:])


def test_a_chain_of_resumed_runs_remembers_the_release_of_a_handwritten_cell(cluster):
    suite = suite_of("shop-db-slow", "shop-db-down", plan=planned_suite({}).plan)
    cluster.service_map = system_of(SHOP, {"shop": "1"})
    cluster.script["shop-db-down"] = 2 * [results.NO_EVIDENCE]
    cluster.complete(suite, "first")
    assert cluster.complete(suite, "second", resume=True).kept_count == 1
    cluster.service_map = system_of(SHOP, {"shop": "2"})
    assert cluster.complete(suite, resume=True).kept_count == 0


@pytest.mark.parametrize(("never", "untested"), [([], 1), (["mail"], 0)])
def test_the_exit_code_counts_what_a_save_has_left_untested(cluster, never, untested):
    calls = {**SHOP, "mail": ["queue"]}
    cluster.service_map = system_of(calls)
    save_during_task(cluster, planned_suite(SHOP if never else calls), planned_suite(SHOP, never=never))
    view = cluster.view()
    assert (view.counts.untested, view.exit_code) == (untested, 4 if untested else 0)


def test_the_exit_code_counts_a_link_that_a_later_watch_of_the_run_has_seen(cluster):
    cluster.begin(planned_suite(SHOP))
    cluster.advance_until(lambda: cluster.state.runs)
    cluster.service_map = system_of({"shop": ["db", "bank"]})
    cluster.elect()
    view = cluster.wait()
    assert (view.untested, view.counts.untested, view.exit_code) == ((SystemPart("shop", "bank"),), 1, 4)


# ---- Exclusions


def test_a_broken_service_is_not_restarted_if_that_would_cut_off_a_protected_caller(cluster):
    cluster.service_map = system_of({**SHOP, "billing": ["shop"]})
    cluster.script["shop-db-slow"] = [results.BREAKS]
    assert cluster.complete(planned_suite(SHOP, never=["billing"], allow=["restartService"])).restarts == ()


def test_a_save_that_withdraws_a_consent_ends_the_task_that_has_it(cluster):
    consenting = cell_experiment("shop-db-failover", seconds=20, consents=("closeDatabaseConnections",))
    status = save_during_task(cluster, suite_of(consenting), suite_of("shop-db-failover"))
    assert status is TaskStatus.CANCELLED


def test_a_save_that_withdraws_the_consent_ends_the_restart_of_a_broken_service(cluster):
    cluster.script["shop-db-slow"] = [results.BREAKS]
    cluster.begin(planned_suite(SHOP, allow=["restartService"]))
    cluster.advance_until(lambda: "restart-shop" in cluster.started)
    [task] = cluster.state.tasks
    save(cluster, planned_suite(SHOP))
    cluster.wait()
    assert cluster.result(task).status is TaskStatus.CANCELLED


def test_a_save_ends_a_fault_on_something_protected_although_its_experiment_keeps_its_name(cluster):
    def slowing(service):
        fault = ResolvedFault("latency", {"proxy": ["web"], "latencyMs": 100.0, "dependency": service})
        return orchestration("parallel", step("one", 20, faults=(fault,)), name="own")

    protecting = replace(planned_suite({}, never=["billing"]), experiments=(slowing("db"),))
    assert save_during_task(cluster, suite_of(slowing("billing")), protecting) is TaskStatus.CANCELLED


def test_a_save_of_something_else_lets_the_task_end(cluster):
    cluster.planned_seconds = 20
    status = save_during_task(cluster, planned_suite(SHOP), planned_suite(SHOP, never=["billing"]))
    assert status is TaskStatus.COMPLETED


# ---- Progress


def test_a_bug_in_one_cell_does_not_hold_up_the_others(cluster):
    cluster.lookup_errors["shop-db-slow"] = 1000 * [KeyError("a secret")]
    view = cluster.complete(planned_suite(SHOP))
    assert (cluster.started, view.exit_code) == (["shop-db-short-outage", "shop-db-down"], 4)
    assert "KeyError" in view.cells[1].error
    assert "a secret" not in view.cells[1].error


@pytest.mark.parametrize(("refused", "started"), [(c.RecordSeenServices, SHOP_CELLS), (c.StartSuiteTask, [])])
def test_a_run_ends_although_the_log_never_takes_one_of_its_commands(cluster, monkeypatch, refused, started):
    apply = cluster.do

    def refuse(command):
        if isinstance(command, refused):
            raise Refused("the command has too many bytes")
        return apply(command)

    monkeypatch.setattr(cluster, "do", refuse)
    assert cluster.complete(planned_suite(SHOP)).exit_code != 0
    assert cluster.started == started


def test_a_cell_that_always_breaks_its_service_does_not_starve_the_others(cluster):
    cluster.script["shop-db-short-outage"] = 2 * [results.BREAKS]
    cluster.complete(planned_suite(SHOP), "first")
    cluster.complete(planned_suite(SHOP))
    assert cluster.started == [*SHOP_CELLS[1:], SHOP_CELLS[0]]


def test_results_from_the_future_neither_count_nor_starve_their_cells(cluster):
    cluster.service_map = system_of(SIX_SERVICES)
    cluster.planned_seconds = 35
    suite = planned_suite(SIX_SERVICES, skip=ONLY_SLOW, windowSeconds=110)
    cluster.now_ms += 400 * DAY_MS
    fire(cluster, suite)
    cluster.now_ms -= 399 * DAY_MS
    assert standing_counts(cluster.state, "weekly", cluster.now_ms).passed == 0
    started = []
    for _ in range(3):
        view = fire(cluster, suite)
        started += cluster.started
        assert count_cells(view.cells) == view.counts
    assert (len(set(started)), view.exit_code) == (6, 0)


# ---- Views


def test_each_result_has_its_age_at_the_time_that_the_view_shows(cluster):
    ended_ms = fire(cluster, planned_suite(SHOP)).ended_ms
    cluster.now_ms += DAY_MS
    [run] = cluster.state.finished_suite_runs
    matrix = matrix_view(cluster.state, "weekly", cluster.now_ms)
    for view, as_of_ms in ((cluster.view(run), ended_ms), (matrix, cluster.now_ms)):
        assert [cell.age_ms for cell in view.cells] == [as_of_ms - cell.ended_ms for cell in view.cells]


@pytest.mark.parametrize("experiments", [(), ("shop-db-short-outage",)])
def test_the_cells_of_a_finished_run_have_the_acceptance_that_its_counts_have(cluster, experiments):
    cluster.script["shop-db-short-outage"] = [results.FAILS]
    accepting = planned_suite(SHOP, accepted=[{"service": "shop", "reason": "It is known."}])
    before = suite_of(*experiments, plan=planned_suite(SHOP).plan)
    cluster.begin(before)
    cluster.advance_until(lambda: "shop-db-short-outage" in cluster.started)
    save(cluster, replace(before, plan=accepting.plan))
    view = cluster.wait()
    assert (view.exit_code, count_cells(view.cells)) == (0, view.counts)


def test_the_matrix_counts_the_untested_links_after_its_run_has_lost_its_details(cluster, monkeypatch):
    monkeypatch.setattr(suite_run_history, "MAX_FINISHED_SUITE_RUNS_BYTES", 0)
    cluster.service_map = system_of({"shop": ["db", "bank"]})
    fire(cluster, planned_suite(SHOP))
    cluster.complete(suite_of("mail-queue-slow", name="other"))
    counts = standing_counts(cluster.state, "weekly", cluster.now_ms)
    assert (counts.passed, counts.untested) == (3, 1)


def test_the_view_of_a_finished_run_does_not_cost_the_planned_cells_of_the_saved_suite(cluster):
    suite = suite_of("mail-queue-slow", plan=planned_suite(SHOP).plan)
    run = fire(cluster, suite).id
    cells = cells_of_suite(cluster.state, suite)
    cluster.view(run)
    assert cells_of_suite(cluster.state, suite) is cells


# ---- Space


@pytest.mark.parametrize("resume", [False, True])
def test_the_details_of_finished_runs_give_way_to_a_running_one(cluster, monkeypatch, resume):
    calls = {f"service-{number}": ["db"] for number in range(30)}
    cluster.service_map = system_of(calls)
    cluster.script["service-9-db-down"] = [results.NO_EVIDENCE]
    cluster.begin(planned_suite(calls), "first")
    cluster.advance_until(lambda: len(cluster.started) == 90)
    cluster.advance_until(lambda: cluster.state.runs)
    needed_bytes = admission.used_bytes(cluster.state)
    cluster.wait("first")
    cluster.begin(planned_suite(calls), resume=resume)
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", needed_bytes + 12_000)
    view = cluster.wait()
    assert (view.stop_reason, view.exit_code, view.kept_count) == (None, 0, 89 if resume else 0)


def test_a_run_stops_if_the_state_has_no_space_for_its_next_result(cluster, monkeypatch):
    cluster.begin(planned_suite(SHOP))
    cluster.advance_until(lambda: cluster.state.runs)
    monkeypatch.setattr(limits, "MAX_ACTIVE_STATE_BYTES", 0)
    view = cluster.wait(RUN)
    assert (view.stop_reason, view.exit_code) == (StopReason.STATE_FULL, 4)
