"""Tests of the restarts that test a suspicion or find the broken caller, from the services' traffic to the matrix."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.suite_runs import WINDOW_MARGIN_MS
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import Refused
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellStatus, RestartEffect
from raftchaos.experiments.suites import ResolvedSuite, StopReason
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.judging.standing import standing_cell
from raftchaos.suites.problems import find_problems
from raftchaos.suites.runs.standing import alerting_cells
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from tests.support.core.suite_cluster import RUN, save, suite_of
from tests.support.core.watched_system import Service, WatchedSystem, watching
from tests.support.service_records import FAILING_SHOP, SHOP, WORKER, activity, link

pytestmark = pytest.mark.simulation

IDLE = activity(link((6,), (7,)))
"""A worker that is connected, and only sends heartbeats."""
OUTAGE = "shop-db-down"
SLOW = "shop-db-slow"
POOL_OUTAGE = "pool-db-down"
CALLER_CELLS = ("shop-pool-restart", "front-shop-restart")
"""They make the callers services that the suite tests. As restarts of dependencies, they run last."""


def stopping_worker(*, returns: bool = True) -> WatchedSystem:
    return WatchedSystem(shop=Service(WORKER, after_fault=IDLE, after_restart=WORKER if returns else None))


def with_consent(*names: str) -> ResolvedSuite:
    return suite_of(*map(watching, names), may_restart_services=True)


def broken(cluster: WatchedSystem) -> list[str]:
    return [known.name for known in cluster.state.broken_services.values()]


def effects(view: SuiteRunView) -> list[tuple[str, RestartEffect | None]]:
    return [(restart.service, restart.effect) for restart in view.restarts]


@pytest.mark.parametrize("changes_leader", [False, True])
def test_work_that_returns_only_after_a_restart_fails_the_cell(changes_leader: bool) -> None:
    cluster = stopping_worker()
    cluster.begin(with_consent(OUTAGE, SLOW))
    cluster.advance_until(lambda: "restart-shop" in cluster.started)
    assert (broken(cluster), list(alerting_cells(cluster.state))) == ([], [])
    assert cluster.view().progress.task.startswith("restart-shop-")
    if changes_leader:
        cluster.advance(10)
        cluster.elect()
    view = cluster.wait()
    assert (cluster.started, view.exit_code) == ([OUTAGE, "restart-shop", SLOW], 1)
    cell = view.cells[0]
    assert (cell.status, cell.outcome) == (CellStatus.FAILED, CellOutcome.NOT_RECOVERED)
    (alerting,) = alerting_cells(cluster.state)
    assert standing_cell(cluster.state, alerting).judgment.restart_effect is RestartEffect.WORK_RETURNED
    assert (alerting.history.conclusive.verdict, alerting.history.previous) == (Verdict.FAILED, None)
    (failure,) = view.summary.failures
    assert "shop worked again only after a restart" in failure.text
    assert "Restart shop" not in failure.fix
    assert (broken(cluster), cluster.state.damage, cluster.state.dismissals) == ([], {}, {})


def test_work_that_a_restart_does_not_bring_back_is_no_longer_expected() -> None:
    cluster = stopping_worker(returns=False)
    shop = cluster.system["shop"]
    shop.activity = activity(link((30, 900), (200,)))
    shop.after_fault = WORKER
    view = cluster.complete(with_consent(OUTAGE))
    assert (cluster.started, view.exit_code) == ([OUTAGE, "restart-shop", OUTAGE], 0)
    assert cluster.started_ms[2] - cluster.started_ms[1] < 60_000
    assert effects(view) == [("shop", RestartEffect.WORK_NOT_BACK)]
    assert snapshot.unpack(cluster.machine.snapshot()).state.dismissals == cluster.state.dismissals != {}

    shop.activity = activity(link((30, 900), (200,)))
    shop.after_fault = WORKER
    assert cluster.complete(with_consent(OUTAGE), "again").exit_code == 0
    assert cluster.started == [OUTAGE]


def test_without_the_consent_a_suspicion_holds_back_the_cells_until_the_service_is_replaced() -> None:
    cluster = stopping_worker()
    suite = suite_of(*map(watching, (OUTAGE, SLOW, "shop-db-errors", "shop-db-failover")))
    view = cluster.complete(suite)
    assert (view.exit_code, set(cluster.started)) == (4, {OUTAGE, SLOW})
    assert (view.cells[0].finding, view.cells[0].broken_service) == (CellFinding.WORK_NOT_SEEN, None)
    assert broken(cluster) == []
    assert cluster.complete(suite_of(watching(SLOW)), "again").exit_code == 4

    shop = cluster.system["shop"]
    shop.activity = activity(link((900,), (3000,)))
    shop.started_ms = cluster.now_ms
    assert cluster.complete(suite_of(watching(SLOW)), "replaced").exit_code == 0
    assert cluster.state.damage == {}


def chain(shop: Service) -> WatchedSystem:
    return WatchedSystem(pool=Service(WORKER), shop=shop, front=Service(SHOP))


def chain_suite(*, consents: tuple[str, ...] = ("pool", "shop", "front")) -> ResolvedSuite:
    def allowed(name: str) -> tuple[str, ...]:
        return ("restartService",) if name.partition("-")[0] in consents else ()

    outage = watching(POOL_OUTAGE, "shop", "front", has_check=True, consents=allowed(POOL_OUTAGE))
    return suite_of(outage, *(watching(name, consents=allowed(name)) for name in CALLER_CELLS))


def test_a_restart_that_brings_back_no_work_dismisses_none_if_another_service_was_broken() -> None:
    cluster = chain(Service(WORKER, IDLE, WORKER))
    cluster.system["pool"].after_fault = IDLE
    cluster.begin(chain_suite())
    cluster.advance_until(lambda: "restart-shop" in cluster.started)
    assert cluster.state.dismissals
    view = cluster.wait()
    assert effects(view) == [("pool", RestartEffect.WORK_NOT_BACK), ("shop", RestartEffect.WORK_RETURNED)]
    assert (view.cells[0].status, view.cells[0].blamed_instead) == (CellStatus.FAILED, "shop")
    assert (cluster.started.count(POOL_OUTAGE), cluster.state.dismissals) == (1, {})


def harm_users_until_restart(cluster: WatchedSystem, service: str | None) -> None:
    def is_cured() -> bool:
        return service is not None and cluster.system[service].started_ms > 0

    cluster.are_users_well = lambda: not cluster.activated_runs or is_cured()


def restarts_of(cluster: WatchedSystem) -> list[str]:
    return [name.removeprefix("restart-") for name in cluster.started if name.startswith("restart-")]


@pytest.mark.parametrize(
    "shop", [Service(WORKER, IDLE, WORKER), Service(SHOP, FAILING_SHOP, SHOP)], ids=["suspicion", "answers"]
)
def test_the_caller_that_the_evidence_points_to_is_restarted_first(shop: Service) -> None:
    cluster = chain(shop)
    harm_users_until_restart(cluster, "shop")
    cluster.begin(chain_suite())
    cluster.advance_until(lambda: restarts_of(cluster))
    assert broken(cluster) == ["shop"]
    view = cluster.wait()
    assert effects(view) == [("shop", RestartEffect.CURED)]
    assert (view.cells[0].blamed_instead, view.counts.failed, view.counts.passed) == ("shop", 1, 2)
    assert "shop worked again only after a restart" in view.summary.failures[0].text
    assert (broken(cluster), cluster.state.damage) == ([], {})


def test_without_evidence_the_service_and_then_its_callers_are_restarted_until_the_users_are_well() -> None:
    cluster = chain(Service(WORKER))
    harm_users_until_restart(cluster, "shop")
    cluster.begin(chain_suite())
    cluster.advance_until(lambda: restarts_of(cluster))
    assert find_problems(cluster.state, cluster.now_ms) == []
    view = cluster.wait()
    assert effects(view) == [("pool", RestartEffect.STILL_HARMED), ("shop", RestartEffect.CURED)]
    assert cluster.started_ms[2] - cluster.started_ms[1] < 47_000  # That includes the restart itself.
    assert (view.cells[0].blamed_instead, broken(cluster)) == ("shop", [])
    (alerting,) = alerting_cells(cluster.state)
    assert alerting.history.previous is None


def test_restarts_that_do_not_help_are_not_repeated_by_a_resumed_run() -> None:
    cluster = chain(Service(WORKER))
    harm_users_until_restart(cluster, None)
    view = cluster.complete(chain_suite(consents=("pool", "front")))
    assert restarts_of(cluster) == ["pool", "front"]
    assert [problem.name for problem in find_problems(cluster.state, cluster.now_ms)] == ["pool"]
    assert [cell.blocked_by for cell in view.cells] == [None, "pool", "pool"]
    assert "Restart" not in view.summary.failures[0].fix
    cluster.complete(chain_suite(consents=("pool", "front")), "resumed", resume=True)
    assert cluster.started == []


@pytest.mark.parametrize("is_refused", [False, True])
def test_no_healthy_service_is_restarted_in_place_of_the_broken_caller(is_refused: bool) -> None:
    cluster = chain(Service(SHOP, FAILING_SHOP, SHOP))
    harm_users_until_restart(cluster, "shop")
    cluster.lookup_errors["restart-shop"] = [Refused("shop has no supervisor")]
    suite = chain_suite() if is_refused else chain_suite(consents=("pool", "front"))
    view = cluster.complete(suite_of(*suite.experiments, watching("pool-db-restart", "shop", "front")))
    assert (cluster.started, broken(cluster)) == ([POOL_OUTAGE], ["shop"])
    assert view.summary.failures[0].fix.startswith("Restart shop now.")
    assert [cell.blocked_by for cell in view.cells] == [None, "shop", "shop", "shop"]


def test_damage_that_outlasts_its_restart_gets_no_second_one() -> None:
    cluster = WatchedSystem(shop=Service(SHOP, after_fault=FAILING_SHOP))
    assert effects(cluster.complete(with_consent(OUTAGE))) == [("shop", RestartEffect.STILL_HARMED)]
    view = cluster.complete(with_consent(OUTAGE), "again")
    assert (view.restarts, view.exit_code, broken(cluster)) == ((), 4, ["shop"])


def test_a_stop_during_the_restart_leaves_the_suspicion_open() -> None:
    cluster = stopping_worker()
    cluster.begin(with_consent(OUTAGE))
    cluster.advance_until(lambda: "restart-shop" in cluster.started)
    cluster.advance(8)
    cluster.must(c.CancelSuiteRun(RUN))
    view = cluster.wait()
    assert (effects(view), view.cells[0].status) == ([("shop", RestartEffect.UNKNOWN)], CellStatus.COULD_NOT_TELL)
    assert (broken(cluster), cluster.state.dismissals) == ([], {})


HALT = c.Halt("halt", "an incident", "n1")


def test_a_restart_that_has_seen_nothing_ends_no_mark() -> None:
    cluster = chain(Service(WORKER, IDLE, WORKER))
    cluster.system["pool"].after_fault = IDLE
    cluster.begin(chain_suite())
    cluster.advance_until(lambda: cluster.system["pool"].started_ms)
    cluster.services = SteadyStateEvaluator()  # A new leader does not have the samples yet.
    cluster.must(HALT)
    view = cluster.wait()
    assert (effects(view), cluster.state.dismissals) == ([("pool", RestartEffect.UNKNOWN)], {})
    assert "shop" in {stored.damage.service for stored in cluster.state.damage.values()}


@pytest.mark.parametrize("seconds_left", [5, 20])
def test_a_suspicion_gets_no_restart_that_the_window_would_cut_short(seconds_left: int) -> None:
    trial = stopping_worker()
    start_ms = trial.now_ms
    trial.begin(with_consent(OUTAGE))
    trial.advance_until(lambda: restarts_of(trial))
    window_seconds = (trial.now_ms - start_ms + WINDOW_MARGIN_MS) / 1000 + seconds_left
    cluster = stopping_worker()
    view = cluster.complete(replace(with_consent(OUTAGE, SLOW), window_seconds=window_seconds))
    assert (cluster.started, view.exit_code, view.stop_reason) == ([OUTAGE], 4, StopReason.OUT_OF_TIME)
    assert cluster.state.damage


def test_the_end_of_the_window_ends_the_search_for_the_broken_caller() -> None:
    cluster = chain(Service(WORKER))
    harm_users_until_restart(cluster, "front")
    cluster.begin(replace(chain_suite(), window_seconds=3600))
    cluster.advance_until(lambda: cluster.system["pool"].started_ms)
    cluster.advance(5)
    window_seconds = (cluster.now_ms - cluster.state.suite_runs[RUN].submitted_ms + WINDOW_MARGIN_MS) / 1000
    save(cluster, replace(chain_suite(), window_seconds=window_seconds))
    view = cluster.wait()
    assert (effects(view), view.exit_code) == ([("pool", RestartEffect.UNKNOWN)], 1)
    assert broken(cluster) == ["pool"]


@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_resumed_run_restarts_a_service_only_while_it_counts_as_broken(is_repaired: bool) -> None:
    cluster = WatchedSystem(shop=Service(SHOP, FAILING_SHOP, SHOP))
    cluster.complete(suite_of(watching(OUTAGE), watching(SLOW)))
    if is_repaired:
        cluster.system["shop"].activity = SHOP
        cluster.must(c.DeclareRepaired("shop"))
    cluster.complete(with_consent(OUTAGE, SLOW), "resumed", resume=True)
    assert cluster.started == ([SLOW] if is_repaired else ["restart-shop", SLOW])


def test_the_work_of_a_service_that_is_declared_repaired_is_expected_again() -> None:
    cluster = stopping_worker(returns=False)
    cluster.complete(with_consent(OUTAGE))
    assert cluster.state.dismissals
    cluster.must(c.DeclareRepaired("shop"))
    assert cluster.state.dismissals == {}


@pytest.mark.parametrize(
    ("consents", "after_restart"), [((), None), (("restartService",), FAILING_SHOP)], ids=["untested", "harmful"]
)
def test_an_accepted_failure_does_not_excuse_a_suspicion(consents: tuple[str, ...], after_restart: Any) -> None:
    cluster = WatchedSystem(shop=Service(WORKER, IDLE, after_restart))
    cluster.are_users_well = lambda: not any(run.live for run in cluster.state.runs.values())
    experiment = watching(OUTAGE, has_check=True, consents=consents, acceptance="known")
    *watchers, check = experiment.steady_state
    steps = tuple(replace(step, duration_seconds=10) for step in experiment.steps)
    experiment = replace(experiment, steps=steps, steady_state=(*watchers, replace(check, during=tuple(ProbePhase))))
    view = cluster.complete(suite_of(experiment))
    assert view.cells[0].status is CellStatus.ACCEPTED
    assert cluster.state.damage or broken(cluster)
    assert view.exit_code == 4


@pytest.mark.parametrize("seed", range(8))
def test_restarts_stay_safe_among_elections_halts_and_stops(seed: int) -> None:
    choices = random.Random(seed)
    cluster = chain(Service(WORKER, IDLE, WORKER))
    if seed % 2:
        harm_users_until_restart(cluster, choices.choice(["shop", "front", None]))
    else:
        cluster.system["pool"].after_fault = IDLE
    consents = choices.choice([("pool", "shop"), ("pool", "shop", "front")])
    cluster.begin(chain_suite(consents=consents))
    cluster.advance_until(lambda: cluster.state.finished_tasks)
    for _ in range(choices.randrange(4)):
        cluster.advance(choices.choice([0.5, 1, 3, 10, 25]))
        cluster.elect()
    started_before_end = list(cluster.started)
    cluster.must(choices.choice([HALT, c.CancelSuiteRun(RUN), c.CancelSuiteRun(RUN, keeps_task=True)]))
    cluster.advance(0.5)
    cluster.elect()
    view = cluster.wait()

    restarts = restarts_of(cluster)
    assert cluster.started == started_before_end
    assert sorted(restarts) == sorted(set(restarts) & set(consents))
    assert [service for service, _ in effects(view)] == restarts
    assert view.exit_code != 0
    if cluster.system["shop"].activity is IDLE:
        assert "shop" in {stored.damage.service for stored in cluster.state.damage.values()}
    assert view.cells[0].blamed_instead in (None, "shop") or cluster.system["front"].started_ms
    follower = ReplicatedState()
    for entry in cluster.log:
        follower.apply(entry)
    assert follower.snapshot() == cluster.machine.snapshot()
