"""Tests that a pulsed fault switches on and off at its scheduled times, however the timers fire."""

import asyncio
import time

import pytest
from msgspec import convert

from raftchaos.common.errors import FaultRefused
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.schema.fault_type import Pulse
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.runtime.fault_table import FaultTable, PulseSchedule, pulse_schedule
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec

PULSE = {"activeSeconds": 2.0, "dormantSeconds": 3.0, "initialDelaySeconds": 1.0}


@pytest.mark.parametrize(
    ("now", "on", "then"),
    [(100, False, 101), (101, True, 103), (102.5, True, 103), (103, False, 106), (105.9, False, 106), (106, True, 108)],
)
def test_a_pulse_switches_on_and_off(now: float, on: bool, then: float) -> None:
    schedule = PulseSchedule(101.0, 2.0, 3.0)
    assert schedule.is_on(now) is on
    assert schedule.next_switch_at(now) == pytest.approx(then)


def test_the_next_switch_is_always_later() -> None:
    schedule = PulseSchedule(0.1, 0.1, 0.2)
    now = 0.0
    for _ in range(10_000):
        later = schedule.next_switch_at(now)
        assert later > now
        now = later


def test_a_pulse_begins_after_its_initial_delay() -> None:
    assert pulse_schedule(None, 5.0) is None
    assert pulse_schedule(convert(PULSE, Pulse), 5.0) == PulseSchedule(6.0, 2.0, 3.0)


def test_a_fault_that_is_off_stays_in_the_table() -> None:
    table = FaultTable(FAULTS, lambda proxy: None)
    spec = FaultSpec("r", "latency", "web", {"latencyMs": 5.0, "pulse": PULSE}, 1, 1000.0)
    table.inject(spec, ["web"], 100.0)
    assert table.faults_on("web", 100.0) == []
    assert table.next_switches(100.0) == {"web": 101.0}
    (fault,) = table.faults_on("web", 101.5)
    assert table.faults_on("web", 104.0) == []
    assert table.faults_on("web", 106.5) == [fault]
    assert table.keys() == ["r"]
    table.revert("r")
    assert table.next_switches(107.0) == {}
    with pytest.raises(FaultRefused, match="pulse"):
        table.inject(FaultSpec("s", "latency", "web", {"latencyMs": 5.0, "pulse": 1}, 1, 1000.0), ["web"], 100.0)


def test_a_process_started_during_a_pulse_continues_its_schedule() -> None:
    table = FaultTable(FAULTS, lambda proxy: None)
    spec = FaultSpec("r", "latency", "web", {"latencyMs": 5.0, "pulse": PULSE}, 1, 1000.0, first_injected_at=100.0)
    assert unpack(pack(spec), FaultSpec) == spec
    table.replace_all([spec], ["web"], 104.0)
    assert table.faults_on("web", 104.0) == []
    assert table.next_switches(104.0) == {"web": 106.0}


class LeapingClock:
    """A clock that advances by a fixed amount each time it is read."""

    def __init__(self) -> None:
        self.now = 100.0
        self.leap = 0.0

    def boot(self) -> float:
        self.now += self.leap
        return self.now

    def wall(self) -> float:
        return time.time()


async def test_a_switch_between_two_clock_readings_is_not_missed() -> None:
    clock = LeapingClock()
    plane = DataPlane(clock)
    listener = listen_on("127.0.0.1:0")
    await plane.add_proxy(ProxySpec("web", "127.0.0.1:0", "127.0.0.1:9"), listener)
    pulse = {"activeSeconds": 2.0, "dormantSeconds": 3.0, "initialDelaySeconds": 0.0}
    plane.fault_table.inject(
        FaultSpec("r", "latency", "web", {"latencyMs": 5.0, "pulse": pulse}, 1, 1000.0), ["web"], 100.0
    )
    # The clock is read once before the switch at 102 and once after it.
    clock.now = 101.985
    clock.leap = 0.01
    plane._on_faults_changed("web")
    assert plane.proxies["web"].faults
    assert plane._pulse_timers["web"].when() - asyncio.get_running_loop().time() < 0.5
    await plane.stop()
