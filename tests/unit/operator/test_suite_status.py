"""Tests of what `kubectl describe` says about a suite, from the views that a peer serves."""

import json

import pytest
from msgspec import convert, to_builtins

from raftchaos.api.context import Context
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import Refused
from raftchaos.experiments.schedules import ScheduleTiming, SuiteSchedule
from raftchaos.experiments.suites import SavedSuite
from raftchaos.operator.suite_status import MAX_LISTED, SuiteStatus, status_of_saved
from tests.support.core.suite_cluster import FAILS, NO_EVIDENCE, RUN, SuiteCluster, planned_suite, suite_of, system_of
from tests.support.fakes.fake_peer import ServedPeers

NAME = "shop/weekly"
SLOW = "shop-db-slow"
DOWN = "shop-db-down"
WEEK_MS = 7 * 86_400_000


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> SuiteCluster:
    cluster = SuiteCluster()
    monkeypatch.setattr(Context, "now_ms", lambda _: cluster.now_ms)
    return cluster


def save(cluster: SuiteCluster, saved: SavedSuite) -> None:
    cluster.must(c.SaveSuite(saved.renamed(NAME)))


async def status_of(cluster: SuiteCluster, served: ServedPeers) -> SuiteStatus:
    served.peers[0].machine.restore(cluster.machine.snapshot())
    suite = await served.client.suite(NAME)
    matrix = await served.client.suite_matrix(NAME, before_first_run=True)
    status = status_of_saved(suite, matrix, 1, spec_suspends=False)
    assert convert(json.loads(json.dumps(to_builtins(status))), SuiteStatus) == status
    return status


async def test_a_run_shows_its_progress_and_then_its_failures(cluster: SuiteCluster, served: ServedPeers) -> None:
    save(cluster, SavedSuite(suite_of(SLOW, DOWN)))
    cluster.script[SLOW] = [FAILS]
    cluster.script[DOWN] = [NO_EVIDENCE, NO_EVIDENCE]
    cluster.must(c.StartSavedSuite(RUN, NAME))
    cluster.advance_until(lambda: len(cluster.started) == 2)
    status = await status_of(cluster, served)
    assert (status.phase, status.current_run, status.progress) == ("Running", RUN, "1/2")
    assert str(status.message).startswith(f"Testing {cluster.started[1]}, about ")

    (failure,) = cluster.wait().summary.failures
    status = await status_of(cluster, served)
    assert (status.phase, status.current_run, status.progress) == ("Saved", None, None)
    (failed,) = status.failed_cells or ()
    assert (failed.cell, failed.cause, failed.fix) == ("shop → db, slow", failure.text, failure.fix)
    assert str(failed.task).startswith(SLOW)
    assert [remark.cell for remark in status.other_cells or ()] == ["shop → db, long outage"]


async def test_a_suite_that_has_not_run_shows_earlier_failures_and_its_gaps(
    cluster: SuiteCluster, served: ServedPeers
) -> None:
    cluster.service_map = system_of({"shop/web": ["shop/db", "shop/cache"], "bank/api": ["bank/db"]})
    by_hand = planned_suite({"shop/web": {"dependencies": ["shop/db"]}})
    cluster.script["shop-web-shop-db-slow"] = [FAILS]
    cluster.complete(by_hand)
    save(cluster, SavedSuite(by_hand))
    status = await status_of(cluster, served)
    assert (status.phase, status.last_run, status.notes) == ("Saved", None, None)
    assert [remark.cell for remark in status.failed_cells or ()] == ["shop/web → shop/db, slow"]
    assert status.untested == ["shop/web → shop/cache"]


async def test_a_skipped_run_shows_its_reason_until_another_has_run(cluster: SuiteCluster, served: ServedPeers) -> None:
    due_ms = cluster.now_ms
    save(cluster, SavedSuite(suite_of(SLOW), SuiteSchedule(NAME, ScheduleTiming("@weekly"), next_due_ms=due_ms)))
    cluster.must(c.FireSuite(1, NAME, due_ms, due_ms + WEEK_MS, reason="the cluster is halted"))
    status = await status_of(cluster, served)
    assert status.message == "The last run was skipped: the cluster is halted."
    assert status.skipped_run is not None
    assert status.skipped_run.reason == "the cluster is halted"
    cluster.must(c.StartSavedSuite(RUN, NAME))
    cluster.wait()
    assert (await status_of(cluster, served)).skipped_run is None


async def test_a_run_that_has_tested_nothing_says_why(cluster: SuiteCluster, served: ServedPeers) -> None:
    save(cluster, SavedSuite(suite_of(SLOW, DOWN)))
    cluster.lookup_errors[SLOW] = [Refused("the CPU of n1 is at 100 %")] * 2
    cluster.lookup_errors[DOWN] = [Refused("the namespace does not allow faults")] * 2
    cluster.must(c.StartSavedSuite(RUN, NAME))
    cluster.wait()
    status = await status_of(cluster, served)
    assert "the CPU of n1 is at 100 %" in str(status.message)
    assert any("the namespace does not allow faults" in note for note in status.notes or ())


async def test_a_long_list_is_cut_and_still_counted(cluster: SuiteCluster, served: ServedPeers) -> None:
    others = [f"shop/other{number}" for number in range(MAX_LISTED + 5)]
    cluster.service_map = system_of({"shop/web": ["shop/db", *others]})
    suite = planned_suite({"shop/web": {"dependencies": ["shop/db"]}})
    cluster.complete(suite)
    save(cluster, SavedSuite(suite))
    status = await status_of(cluster, served)
    assert status.cells is not None
    assert (len(status.untested or ()), status.cells.untested) == (MAX_LISTED, MAX_LISTED + 5)
