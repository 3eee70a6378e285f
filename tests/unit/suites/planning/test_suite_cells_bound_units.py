"""Tests of the restarts that a suite plans if systemd restarts some services together with others."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.discovery_memory import SeenSystem, remember
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.suite_cells import resolve_cell, service_plans, suite_cells
from raftchaos.suites.runs.restarts import restart_after
from tests.support.service_maps import NOW_MS, map_of_links
from tests.support.suite_specs import suite_with

BOTH = ["restartDependency", "restartService"]
SHOP = {"dependencies": ["db"], "allow": BOTH}
MAILER = {"dependencies": ["smtp"], "allow": ["restartService"]}
RESTARTS = {"db": "shop-db-restart", "shop": "shop-db-start-during-outage"}
"""The cell that restarts each service."""


def seen_with(earlier: SeenServices | None = None, **bound: tuple[str, ...]) -> SeenServices:
    service_map = map_of_links("shop db", "mailer smtp", "billing mailer")
    services = tuple(replace(each, bound_services=bound.get(each.name)) for each in service_map.services)
    return remember(earlier or {}, replace(service_map, services=services), NOW_MS)


def planned(seen: SeenServices, name: str, **spec: Any) -> ResolvedOrchestration | None:
    suite = suite_with(**spec)
    return next((resolve_cell(suite, cell) for cell in suite_cells(suite, seen, {}) if cell.name == name), None)


def test_a_service_that_requires_its_dependency_is_restarted_only_with_consent() -> None:
    seen = seen_with(db=("shop",))
    assert planned(seen, RESTARTS["db"], services={"shop": {**SHOP, "allow": ["restartDependency"]}}) is None
    experiment = planned(seen, RESTARTS["db"], services={"shop": {**SHOP, "optional": ["db"]}})
    assert experiment is not None
    assert (experiment.steps[0].also_restarted, set(experiment.consents)) == ({"shop"}, set(BOTH))
    assert not any(probe.judges_fault_windows for probe in experiment.steady_state)


@pytest.mark.parametrize("restarted", RESTARTS)
@pytest.mark.parametrize(
    ("spec", "is_allowed"),
    [
        pytest.param({"services": {"shop": SHOP, "mailer": MAILER}}, True, id="own consent"),
        pytest.param({"services": {"shop": SHOP, "mailer": {}}, "allow": BOTH}, True, id="consent of the suite"),
        pytest.param({"services": {"shop": SHOP, "mailer": {"dependencies": ["smtp"]}}}, False, id="no consent"),
        pytest.param({"services": {"shop": SHOP}, "allow": BOTH}, False, id="not listed"),
        pytest.param({"services": {"shop": SHOP, "mailer": MAILER}, "never": ["mailer"]}, False, id="never"),
        pytest.param({"services": {"shop": SHOP, "mailer": MAILER}, "never": ["billing"]}, False, id="its caller"),
        pytest.param({"services": {"shop": SHOP, "mailer": MAILER}, "skip": [{"service": "mailer"}]}, False, id="skip"),
    ],
)
def test_another_service_goes_down_only_if_the_suite_may_restart_it(
    restarted: str, spec: dict[str, Any], is_allowed: bool
) -> None:
    seen = seen_with(None, **{restarted: ("mailer",)})
    experiment = planned(seen, RESTARTS[restarted], **spec)
    assert (experiment and experiment.steps[0].also_restarted) == ({"mailer"} if is_allowed else None)

    entry = SuiteEntry("shop-db-slow", cell=CellDefinition("shop", "db", "slow"))
    run = SuiteRun("run", "weekly", 0, suite_with(**spec), (entry,))
    (repair,) = restart_after(ClusterState(seen_services=seen), run, entry, "shop").steps
    assert repair.also_restarted == ({"mailer"} if is_allowed and restarted == "shop" else set())


def test_the_plan_says_why_the_restarts_are_left_out() -> None:
    system = SeenSystem(seen_with(db=("mailer", "shop"), shop=("mailer",)))
    (plan,) = service_plans(suite_with(services={"shop": SHOP}).plan, system, {})
    assert left_out_events(plan, *plan.dependencies) >= {
        LeftOut.RESTART_TAKES_DOWN_OTHERS,
        LeftOut.START_TAKES_DOWN_OTHERS,
    }


def test_the_consent_of_a_bound_service_is_none_for_the_tested_one() -> None:
    suite = suite_with(services={"shop": {**SHOP, "allow": ["restartDependency"]}, "mailer": MAILER})
    (cell,) = (cell for cell in suite_cells(suite, seen_with(db=("mailer",)), {}) if cell.name == RESTARTS["db"])
    assert Consent.RESTART_SERVICE in cell.consents
    assert not cell.may_restart_service


@pytest.mark.parametrize(
    ("parameters", "is_excluded"),
    [
        ({"dependency": "db"}, True),
        ({"unit": "db.service"}, True),
        ({"unit": "billing@1.service"}, True),
        ({"service": "shop", "alsoRestarts": ["billing"]}, True),
        ({"service": "shop", "alsoRestarts": ["mailer"]}, True),
        ({"service": "shop", "alsoRestarts": ["worker"]}, False),
        ({"unit": "shop.service"}, False),
    ],
)
def test_never_stops_a_handwritten_restart(parameters: dict[str, Any], is_excluded: bool) -> None:
    step = {"name": "restart", "scenario": "process_restart", "durationSeconds": 30, "parameters": parameters}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "restart"},
        "spec": {"steps": [step], "safety": {"allow": BOTH}},
    }
    experiment = planned(seen_with(db=("billing",)), "restart", services={}, experiments=[document], never=["billing"])
    assert (experiment is None) is is_excluded


def test_the_latest_answer_of_systemd_is_remembered() -> None:
    seen = seen_with(db=("shop",))
    assert seen_with(seen)["db"].bound_services == ("shop",)
    assert seen_with(seen, db=())["db"].bound_services == ()


def test_a_bound_service_without_connections_is_no_unknown_name() -> None:
    assert SeenSystem(seen_with(db=("backup",))).knows("backup")
