"""Tests of the events that `init` leaves out because they can show nothing, and of the time that the others take."""

from raftchaos.experiments.cells import FaultKind
from raftchaos.faults.results.service_map import ServiceLink
from raftchaos.suites.planning.estimate import estimate_seconds
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import ServicePlan
from tests.support.service_maps import map_of_links, plan_of, resolved_experiments, service_link

IDLE = service_link("shop", "db", idle_connections=1)


def plan_for(*links: ServiceLink) -> ServicePlan:
    return plan_of(map_of_links(*links), "shop")


def events_of(plan: ServicePlan) -> set[FaultKind]:
    return {experiment.position.fault for experiment in plan_experiments(plan)}


def test_a_request_under_way_is_no_lasting_connection() -> None:
    plan = plan_for(service_link("shop", "db", brief_connections=1, new_connections=20))
    assert FaultKind.FAILOVER not in events_of(plan)
    assert LeftOut.FAILOVER_WITHOUT_CONNECTIONS in left_out_events(plan, *plan.dependencies)


def test_an_idle_link_keeps_only_its_short_outage() -> None:
    plan = plan_for(IDLE)
    assert events_of(plan) == {FaultKind.SHORT_OUTAGE}
    assert left_out_events(plan, *plan.dependencies) == {LeftOut.EVENTS_WITHOUT_TRAFFIC}


def test_one_connection_in_use_is_traffic() -> None:
    assert FaultKind.DOWN in events_of(plan_for(service_link("shop", "db", open_connections=5, idle_connections=4)))
    assert FaultKind.DOWN in events_of(plan_for(IDLE, service_link("shop", "db", port=2)))


def test_an_audit_gives_traffic_to_an_idle_worker() -> None:
    assert FaultKind.DOWN in events_of(plan_for(IDLE)._replace(audit_load={"url": "http://shop.example/{record}"}))


def test_the_estimate_does_not_count_the_upper_limit_of_a_failover() -> None:
    experiments = resolved_experiments(plan_for(service_link("shop", "db")))
    seconds = {name: estimate_seconds(experiment) for name, experiment in experiments.items()}
    assert 15 < seconds["shop-db-slow"] < seconds["shop-db-failover"] < 65 + 20 < seconds["shop-db-down"]
