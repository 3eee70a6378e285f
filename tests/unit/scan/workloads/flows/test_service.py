"""Tests of the names of a service's flows."""

import contextlib

from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.workloads.flows.service import ServiceFlows


async def test_flows_that_differ_only_in_hidden_arguments_get_numbers() -> None:
    flows = ServiceFlows(None, [], tuple, ScanSettings(), lambda event: None, TrafficGuard(ScanPlan()))
    async with contextlib.AsyncExitStack() as stack:
        await flows.open(["forum vote", "shop", "forum reply"], stack)
        assert flows.program_names == ["forum", "shop", "forum (2)"]
