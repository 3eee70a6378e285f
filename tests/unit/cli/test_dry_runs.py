"""Tests that `init` leaves out an experiment only if the cluster has really refused it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos.cli.init.service import accepted_experiments
from raftchaos.common.errors import NodeTooSlow, Refused
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance
from raftchaos.onboarding.service_experiments import plan_experiments
from raftchaos.onboarding.service_plan import Dependency, ServicePlan
from raftchaos.verdicts.results.tasks import RefusalView

pytestmark = pytest.mark.usefixtures("virtual_clock")

SHOP = MappedService(
    name="shop", kind=ServiceKind.UNIT, aliases=(), instances=(ServiceInstance(node="a", addresses=()),)
)
PLAN = ServicePlan(SHOP, [Dependency("db", "redis", "a")], has_application=False, objectives=[])
ALL = list(plan_experiments(PLAN))


def client_that_refuses(error: type[Refused], count: int) -> Any:
    """Return a client whose first `count` dry runs are refused."""
    refusals = [RefusalView(error.spec.code, "no")] * count

    async def preview(document: dict[str, Any]) -> SimpleNamespace:
        own = (refusals.pop(),) if refusals else ()
        return SimpleNamespace(name=document["metadata"]["name"], accepted=not own, refusals=own, metric_probes=())

    return SimpleNamespace(preview=preview)


async def test_a_late_dry_run_is_repeated() -> None:
    assert await accepted_experiments(client_that_refuses(NodeTooSlow, 4), PLAN, None) == ALL


async def test_a_node_that_stays_slow_does_not_thin_out_the_table() -> None:
    with pytest.raises(NodeTooSlow, match="could not check"):
        await accepted_experiments(client_that_refuses(NodeTooSlow, 5), PLAN, None)


async def test_a_refused_experiment_is_left_out(capsys: pytest.CaptureFixture[str]) -> None:
    assert await accepted_experiments(client_that_refuses(Refused, 1), PLAN, None) == ALL[1:]
    assert "left out" in capsys.readouterr().err
