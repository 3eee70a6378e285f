"""Tests of how a proxy's refusals get into the records of a `service` probe."""

import pytest

from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.measurements.call_log import CallLog, CallSlot
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.node.agent.refused_calls import RefusedCalls
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.service_records import SHOP


@pytest.mark.parametrize(("is_failover", "expected"), [(True, (4, 2)), (False, (0, 0))])
def test_only_the_refusals_of_a_failover_are_counted_and_each_once(
    is_failover: bool, expected: tuple[int, int]
) -> None:
    driver = StateMachineDriver(nodes=1, check_all=False)
    fault = ResolvedFault("latency", {"onlyOpenConnections": is_failover})
    driver.accept("t", orchestration("parallel", step("one", faults=(fault,))))
    driver.until(lambda: bool(driver.activated_runs))
    slots = [CallSlot(5, calls=3, overlapping=0, affected=2)]
    bucket = TrafficBucket(0, call_log=CallLog(0, 1000, {"web": slots, "other": slots})).encode()
    calls = RefusedCalls("n1")
    for _ in range(2):
        calls.on_bucket(driver.state, bucket, [("t/0", "t")])
    record = calls.add_to(SHOP, "t/0")
    assert (record.refused_calls, record.accepted_calls) == expected
    assert calls.add_to(SHOP, "t/0") == SHOP
