"""Tests that each of the fault table's two leases ends only its own faults."""

import math

import pytest

from raftchaos.common.errors import FaultRefused
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.runtime.fault_table import FaultTable
from raftchaos.proxy.spec.proxy_spec import MAIN_LEASE, NODE_LEASE, FaultSpec


def spec(run: str, end: float, lease: str) -> FaultSpec:
    return FaultSpec(run, "latency", "web", {"latencyMs": 5.0}, 1, end, lease=lease)


def test_each_lease_ends_only_its_own_faults() -> None:
    changes: list[str] = []
    table = FaultTable(FAULTS, changes.append)
    assert table.next_expiry == math.inf
    table.inject(spec("run", 103.0, NODE_LEASE), ["web"], 100.0)
    table.inject(spec("own", 102.0, MAIN_LEASE), ["web"], 100.0)
    assert (table.next_expiry, table.lease_end) == (102.0, 103.0)
    table.extend_lease(110.0, 101.0, MAIN_LEASE)
    assert table.next_expiry == 103.0
    assert table.expire(104.0)
    assert (table.keys(), table.next_expiry) == (["own"], 110.0)
    table.extend_lease(120.0, 104.0)
    with pytest.raises(FaultRefused, match="has already ended"):
        table.inject(spec("run", 120.0, NODE_LEASE), ["web"], 104.0)
    table.extend_lease(130.0, 111.0, MAIN_LEASE)
    assert table.keys() == [], "a lease that has ended is not extended"
    assert not table.expire(112.0)
    assert len(changes) == 4


def test_replacing_the_table_refuses_only_faults_with_an_expired_lease() -> None:
    table = FaultTable(FAULTS, lambda proxy: None)
    refused = table.replace_all([spec("run", 99.0, NODE_LEASE), spec("own", 103.0, MAIN_LEASE)], ["web"], 100.0)
    assert list(refused) == ["run"]
    assert table.keys() == ["own"]
