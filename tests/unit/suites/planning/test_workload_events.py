"""Tests of which workloads get an eviction and a rollout, and of their experiments."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.cells import WORKLOAD_FAULTS, FaultKind
from raftchaos.experiments.suite_plan import CheckSettings
from raftchaos.faults.results.inventory import PodController, ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.left_out_events import LeftOut
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Caller, ServicePlan
from raftchaos.suites.planning.workload_events import why_no_replacement
from tests.support.service_maps import resolved_experiments, seen_service

WEB = replace(seen_service("shop/web"), kind=ServiceKind.WORKLOAD, controller=PodController.DEPLOYMENT, listens=True)
PLAN = ServicePlan(WEB, [], consents=frozenset({Consent.REPLACE_PODS}))


def events(plan: ServicePlan) -> list[FaultKind]:
    return [position.fault for position, _ in plan_experiments(plan) if position.fault in WORKLOAD_FAULTS]


@pytest.mark.parametrize(
    ("controller", "replicas", "expected"),
    [
        (PodController.DEPLOYMENT, 1, ["eviction", "rollout"]),
        (PodController.STATEFUL_SET, 3, ["eviction", "rollout"]),
        (PodController.DAEMON_SET, 3, ["rollout"]),
        (PodController.ARGO_ROLLOUT, 2, ["eviction", "rollout"]),
        (PodController.ARGO_ROLLOUT, 1, ["eviction"]),
        (PodController.OTHER, 2, ["eviction"]),
        (None, 2, []),
    ],
)
def test_a_workload_gets_what_can_happen_to_it(
    controller: PodController | None, replicas: int, expected: list[str]
) -> None:
    plan = PLAN._replace(service=replace(WEB, controller=controller, instance_count=replicas))
    assert (events(plan), why_no_replacement(plan)) == (expected, None)


@pytest.mark.parametrize(
    ("plan", "reason"),
    [
        (PLAN._replace(consents=frozenset(Consent) - PLAN.consents), LeftOut.REPLACEMENT_WITHOUT_CONSENT),
        (PLAN._replace(service=replace(WEB, has_volumes=True)), LeftOut.REPLACEMENT_WITH_VOLUMES),
        (PLAN._replace(service=replace(WEB, listens=False)), LeftOut.REPLACEMENT_WITHOUT_REQUESTS),
    ],
)
def test_the_reason_for_leaving_them_out_is_known(plan: ServicePlan, reason: LeftOut) -> None:
    assert (events(plan), why_no_replacement(plan)) == ([], reason)


def test_the_experiments_have_the_callers_dense_checks_and_only_the_needed_consents() -> None:
    plan = PLAN._replace(
        service=replace(WEB, has_volumes=True),
        consents=frozenset(Consent),
        callers=[Caller("shop/front", "shop/web")],
        checks=[CheckSettings("http://web.shop/"), CheckSettings.of({"url": "http://web.shop/", "method": "POST"})],
    )
    experiments = resolved_experiments(plan)
    assert list(experiments) == ["shop-web-instance-eviction", "shop-web-instance-rollout"]
    for experiment in experiments.values():
        assert experiment.steps[0].replaced_services == {"shop/web"}
        assert set(experiment.consents) == {Consent.REPLACE_PODS, Consent.RESTART_DEPENDENCY}
        assert [probe.watched_service for probe in experiment.watchers] == ["shop/front"]
        assert [probe.interval_seconds for probe in experiment.steady_state if probe.sends_requests] == [0.2, 1.0]
