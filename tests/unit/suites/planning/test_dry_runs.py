"""Tests that `init` leaves out an experiment only if the cluster has really refused it."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos.common.errors import NodeTooSlow, Refused
from raftchaos.suites.planning.dry_runs import DryRunResult, try_experiments
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from raftchaos.verdicts.results.tasks import RefusalView
from tests.support.service_maps import seen_service

pytestmark = pytest.mark.usefixtures("virtual_clock")

SHOP = seen_service("shop")
PLAN = ServicePlan(SHOP, [Dependency("db", "redis", "a")], objectives=[])
ALL = list(plan_experiments(PLAN))


async def try_with_refusals(error: type[Refused], count: int) -> DryRunResult:
    """Try the experiments at a cluster that refuses the first `count` dry runs."""
    refusals = [RefusalView(error.spec.code, "no")] * count

    async def preview(document: dict[str, Any]) -> Any:
        own = (refusals.pop(),) if refusals else ()
        return SimpleNamespace(name=document["metadata"]["name"], accepted=not own, refusals=own, metric_probes=())

    return await try_experiments(PLAN, None, preview, on_pause=lambda *_: None)


async def test_a_late_dry_run_is_repeated() -> None:
    assert (await try_with_refusals(NodeTooSlow, 4)).accepted == ALL


async def test_a_node_that_stays_slow_does_not_thin_out_the_table() -> None:
    with pytest.raises(NodeTooSlow, match="could not check"):
        await try_with_refusals(NodeTooSlow, 5)


async def test_a_refused_experiment_is_left_out() -> None:
    result = await try_with_refusals(Refused, 1)
    assert result.accepted == ALL[1:]
    assert result.refused == [(ALL[0].document["metadata"]["name"], RefusalView(Refused.spec.code, "no"), False)]
