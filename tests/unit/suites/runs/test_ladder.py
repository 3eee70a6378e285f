"""Tests of the ladder after a fault that has broken the dependency, from the services' traffic to the report."""

from typing import Any

import pytest

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.experiments.cells import CellStatus, RestartEffect
from raftchaos.experiments.suites import ResolvedSuite
from tests.support.core.suite_cluster import suite_of
from tests.support.core.watched_system import Service, WatchedSystem, watching
from tests.support.service_records import WORKER, activity, link, page

pytestmark = pytest.mark.simulation

OUTAGE = "front-app-down"
NEXT = "front-app-errors"
APP_CELL = "app-db-slow"
ANSWERED = activity(page(), link((40,), (60,), answered_calls=10))
LOSING = activity(page(), link((40,), (60,), answered_calls=8, lost_calls=2))


def system(*, loses_calls: bool) -> WatchedSystem:
    """Return a front whose users are harmed from the first fault on, until the app behind it is restarted."""
    front = Service(ANSWERED, LOSING if loses_calls else None, ANSWERED, cured_by="app")
    cluster = WatchedSystem(front=front, app=Service(WORKER))
    cluster.are_users_well = lambda: is_app_well(cluster)
    return cluster


def is_app_well(cluster: WatchedSystem) -> bool:
    return not cluster.activated_runs or cluster.system["app"].started_ms > 0


def suite(*, may_restart_app: bool = True) -> ResolvedSuite:
    consent: dict[str, Any] = {"consents": ("restartService",)}
    return suite_of(
        watching(OUTAGE, has_check=True, **consent),
        watching(NEXT, has_check=True, **consent),
        watching(APP_CELL, has_check=True, **(consent if may_restart_app else {})),
    )


def effects(view: SuiteRunView) -> list[tuple[str, RestartEffect | None]]:
    return [(restart.service, restart.effect) for restart in view.restarts]


def test_a_dependency_that_goes_on_failing_calls_is_restarted_first_and_named() -> None:
    cluster = system(loses_calls=True)
    view = cluster.complete(suite())
    assert effects(view) == [("app", RestartEffect.CURED)]
    assert [cell.status for cell in view.cells] == [CellStatus.FAILED, CellStatus.PASSED, CellStatus.PASSED]
    (weakness,) = view.summary.weaknesses
    assert (view.cells[0].blamed_service, weakness.service, cluster.state.broken_services) == ("app", "app", {})
    assert "app worked again only after a restart" in view.summary.failures[0].text
    assert "The broken service was app, on which front depends." in str(weakness.evidence)
    assert "the log of app" in weakness.fix


def test_without_that_evidence_the_dependency_is_restarted_last() -> None:
    view = system(loses_calls=False).complete(suite())
    assert effects(view) == [("front", RestartEffect.STILL_HARMED), ("app", RestartEffect.CURED)]
    assert (view.cells[0].blamed_service, view.counts.passed) == ("app", 2)


@pytest.mark.parametrize(("loses_calls", "restarted", "blamed"), [(True, [], "app"), (False, ["front"], "front")])
def test_a_dependency_is_not_restarted_without_its_own_consent(
    loses_calls: bool, restarted: list[str], blamed: str
) -> None:
    cluster = system(loses_calls=loses_calls)
    view = cluster.complete(suite(may_restart_app=False))
    assert [restart.service for restart in view.restarts] == restarted
    assert [known.name for known in cluster.state.broken_services.values()] == [blamed]
    assert (view.cells[0].blamed_service, view.cells[1].blocked_by) == (blamed, blamed)


def test_a_pause_of_an_intermittent_harm_is_no_cure() -> None:
    cluster = system(loses_calls=False)

    def are_users_well() -> bool:
        restarted_ms = cluster.system["front"].started_ms
        is_lucky = restarted_ms > 0 and cluster.now_ms < restarted_ms + 14_000
        return is_lucky or is_app_well(cluster) or cluster.now_ms % 16_000 < 8000

    cluster.are_users_well = are_users_well
    view = cluster.complete(suite())
    assert effects(view) == [("front", RestartEffect.STILL_HARMED), ("app", RestartEffect.CURED)]
    assert (view.cells[0].blamed_service, view.counts.passed) == ("app", 2)


@pytest.mark.parametrize(("may_restart_app", "restarted"), [(True, ["front", "app"]), (False, ["front"])])
def test_a_relapse_continues_the_ladder_and_repeats_no_restart(may_restart_app: bool, restarted: list[str]) -> None:
    cluster = system(loses_calls=False)
    cluster.are_users_well = lambda: is_app_well(cluster) or cluster.started[-1] == "restart-front"
    view = cluster.complete(suite(may_restart_app=may_restart_app))
    assert [restart.service for restart in view.restarts] == restarted
    assert view.counts.passed == (2 if may_restart_app else 0)
