"""Tests of the hints that say which request to probe when the probed ones evade a fault."""

import asyncio
from typing import Any

import pytest

from raftchaos.cli.tasks.hints import collect_corrections, unreached_request_hints
from raftchaos.client.api_client import Client
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.execution import (
    AmountNotReached,
    DependencyNotUsed,
    FaultAffectedNothing,
    FaultFellShort,
    FaultMissedService,
)
from raftchaos.verdicts.assembly.task_views import reason_view
from tests.support.api.task_views import step, task


def test_a_page_that_does_not_use_the_dependency_is_to_be_replaced() -> None:
    reason = DependencyNotUsed("latency", "slow", NameSample(("redis",), 1), NameSample(("GET /",), 1))
    (hint,) = unreached_request_hints(task(reasons=[reason_view(reason)]))
    assert "a URL that needs redis" in hint


@pytest.mark.parametrize(
    ("fault", "parameters", "affects_only_writes"),
    [
        ("postgresql_error", {"error": "read_only_sql_transaction"}, True),
        ("postgresql_error", {"error": "admin_shutdown"}, False),
        ("http_error", {"match": {"method": ["POST", "PUT"]}}, True),
        ("http_error", {"match": {"method": ["GET", "PUT"]}}, False),
    ],
)
def test_a_fault_on_writes_needs_a_request_that_writes(
    fault: str, parameters: dict[str, Any], affects_only_writes: bool
) -> None:
    view = task(
        steps=[step(name="one", faults=[{"type": fault, "parameters": parameters}])],
        reasons=[reason_view(FaultAffectedNothing(fault, "one"))],
    )
    assert any("a request that writes" in hint for hint in unreached_request_hints(view)) is affects_only_writes


async def test_a_fault_that_was_too_weak_is_not_said_to_have_affected_nothing() -> None:
    reason = FaultFellShort("disk_fill", "one", "node-1", AmountNotReached("diskSpace", 0.6))
    view = task(verdict="inconclusive", reasonCategory="noEvidence", reasons=[reason_view(reason)])
    async with Client(["127.0.0.1:1"]) as client:
        assert await collect_corrections(client, asyncio.sleep(0), [view]) == []


async def test_a_fault_that_missed_the_service_gets_a_clause_for_its_cause() -> None:
    reason = FaultMissedService("dead_connections", "one", "hasNoConnection")
    view = task(verdict="inconclusive", reasonCategory="noEvidence", reasons=[reason_view(reason)])
    async with Client(["127.0.0.1:1"]) as client:
        (hint,) = await collect_corrections(client, asyncio.sleep(0), [view])
    assert hint == "put the service under load, so that it holds a connection to the dependency"


async def test_a_fault_on_a_discovered_dependency_gets_no_hint_about_proxies() -> None:
    fault = {"type": "network_delay", "parameters": {"service": "shop", "dependency": "redis"}}
    view = task(
        verdict="inconclusive",
        reasonCategory="noEvidence",
        steps=[step(name="slow", faults=[fault])],
        reasons=[reason_view(FaultAffectedNothing("network_delay", "slow"))],
    )
    async with Client(["127.0.0.1:1"], timeout=0.1) as client:
        (hint,) = await collect_corrections(client, asyncio.sleep(0), [view])
    assert "calls the dependency" in hint
