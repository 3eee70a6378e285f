"""Tests of combined and successive TCP faults: each respects the data that another delays, and nothing is lost."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.toxics.delay_queue import BufferBudget
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, dropping_blackhole, fault


def test_replacing_a_blackhole_closes_nothing_and_loses_nothing() -> None:
    old, new = (fault("blackhole", afterwards="close") for _ in range(2))
    driver = EngineDriver([old])
    driver.service(b"\x00held")
    old.on_replaced()
    driver.set_faults(old, new)
    driver.set_faults(new)
    assert (driver.over, driver.sent[DOWNSTREAM]) == (None, b"")
    driver.set_faults()
    assert driver.over is Close


def test_limit_data_ends_after_what_another_fault_still_holds() -> None:
    driver = EngineDriver([fault("limit_data", limitBytes=10), fault("latency", latencyMs=100)])
    driver.service(OPAQUE_DATA)
    assert driver.over is None
    driver.advance(0.2)
    assert driver.sent[DOWNSTREAM] == OPAQUE_DATA[:10]
    assert driver.over is Close


DELAY_PARAMETERS = {
    "latency": {"latencyMs": 100},
    "bandwidth": {"kilobytesPerSecond": 1},
    "slicer": {"averageBytes": 3, "delayMs": 10},
}


@pytest.mark.parametrize("slow", DELAY_PARAMETERS)
@pytest.mark.parametrize("size", [10, 50])
def test_limit_data_behind_a_delay_ends_the_connection(slow: str, size: int) -> None:
    driver = EngineDriver([fault(slow, **DELAY_PARAMETERS[slow]), fault("limit_data", limitBytes=10)])
    driver.service(b"\x00" * size)
    assert driver.over is None
    driver.advance(1)
    assert (driver.sent[DOWNSTREAM], driver.over) == (b"\x00" * 10, Close)


FIRST_BYTE = {"since": "firstByte", "direction": "downstream", "afterMs": 500}


@pytest.mark.parametrize(
    ("order", "seconds", "close_command"),
    [
        ([fault("limit_data", limitBytes=10), fault("slow_close", delayMs=600)], 0.6, Close),
        ([fault("slow_close", delayMs=600), fault("limit_data", limitBytes=10)], 0, Close),
        ([dropping_blackhole(closeAfterMs=500), fault("slow_close", delayMs=600)], 1.1, Close),
        ([fault("reset_peer", **FIRST_BYTE), fault("slow_close", delayMs=600)], 1.1, Reset),
        ([fault("latency", latencyMs=400), dropping_blackhole(closeAfterMs=500)], 0.9, Close),
        (
            [fault("slow_close", delayMs=300), fault("slow_close", delayMs=300), dropping_blackhole(closeAfterMs=1)],
            0.001,
            Close,
        ),
    ],
)
def test_each_fault_acts_on_the_close_that_the_previous_fault_passes_on(
    order: list[TrafficFault], seconds: float, close_command: type[Close | Reset]
) -> None:
    driver = EngineDriver(order)
    driver.service(b"\x00" * 50)
    if seconds:
        driver.advance(seconds - 0.0005)
        assert driver.over is None
        driver.advance(0.001)
    assert driver.over is close_command
    assert driver.budget.queued_bytes == 0


def test_a_replaced_fault_keeps_its_position_and_its_count() -> None:
    def limit(size: int) -> TrafficFault:
        return FAULTS["limit_data"].from_parameters({"limitBytes": size, "order": 1}, 1)

    first = limit(100)
    second = limit(200)
    slow = FAULTS["slow_close"].from_parameters({"delayMs": 600, "order": 2}, 1)
    driver = EngineDriver([first, slow])
    driver.service(b"\x00" * 60)
    driver.set_faults(first, second, slow)
    driver.set_faults(second, slow)
    driver.service(b"\x00" * 300)
    assert (len(driver.sent[DOWNSTREAM]), driver.over) == (200, None), "the other one still holds the end"
    driver.advance(0.601)
    assert driver.over is Close


def test_close_delays_add_up_and_end_with_their_fault() -> None:
    first, second = (fault("slow_close", delayMs=300) for _ in range(2))
    driver = EngineDriver([first, second])
    driver.eof(DOWNSTREAM)
    driver.advance(0.5)
    assert not driver.shut[DOWNSTREAM]
    driver.advance(0.101)
    assert driver.shut[DOWNSTREAM]
    driver = EngineDriver([first, second])
    driver.eof(DOWNSTREAM)
    driver.set_faults(second)
    driver.advance(0.29)
    assert not driver.shut[DOWNSTREAM]
    driver.advance(0.02)
    assert driver.shut[DOWNSTREAM]


@pytest.mark.parametrize(
    "order", [("latency", "blackhole"), ("blackhole", "latency"), ("latency", "slicer", "blackhole")]
)
def test_ending_one_fault_keeps_the_data_that_others_hold(order: tuple[str, ...]) -> None:
    """In any order, the blackhole holds data after the other faults end, and releases all of it when it ends."""
    faults = {kind: fault(kind) for kind in order}
    driver = EngineDriver(list(faults.values()))
    driver.service(OPAQUE_DATA)
    driver.advance(0.05)
    for kind in order:
        if kind != "blackhole":
            del faults[kind]
            driver.set_faults(*faults.values())
            assert driver.sent[DOWNSTREAM] == b""
            driver.service(OPAQUE_DATA)
            driver.advance(5)
            assert driver.sent[DOWNSTREAM] == b"", kind
    driver.set_faults()
    assert driver.sent[DOWNSTREAM] == OPAQUE_DATA * len(order)
    assert driver.budget.queued_bytes == 0


DELAYING_FAULT_TYPES = st.lists(
    st.sampled_from(["latency", "bandwidth", "slicer", "slow_close", "blackhole", "limit_time"]),
    unique=True,
    max_size=4,
)


@given(
    DELAYING_FAULT_TYPES,
    DELAYING_FAULT_TYPES,
    st.lists(st.tuples(st.booleans(), st.binary(min_size=1, max_size=400)), max_size=20),
    st.data(),
)
@settings(max_examples=150, deadline=None)
def test_faults_that_only_hold_lose_nothing(first, second, pieces, data) -> None:
    """Whichever faults start and end, every byte eventually arrives once and in order."""
    faults = {kind: fault(kind, direction="both") for kind in ("latency", "bandwidth", "slicer", "slow_close")}
    faults["blackhole"] = fault("blackhole", direction="both")
    faults["limit_time"] = fault("limit_time", limitMs=600_000)
    driver = EngineDriver([faults[kind] for kind in first])
    expected = [b"", b""]
    for down, piece in pieces:
        driver.data(DOWNSTREAM if down else UPSTREAM, b"\x00" + piece)
        expected[down] += b"\x00" + piece
        driver.advance(data.draw(st.floats(0, 0.2)))
        if data.draw(st.integers(0, 3)) == 0:
            driver.set_faults(*[faults[kind] for kind in second])
    driver.eof(UPSTREAM)
    driver.eof(DOWNSTREAM)
    driver.set_faults()
    assert driver.sent == expected
    assert driver.over is Close
    assert driver.budget.queued_bytes == 0


def test_the_shared_buffer_budget_is_released() -> None:
    budget = BufferBudget()
    assert budget.queued_bytes == 0
    driver = EngineDriver([fault("blackhole")])
    driver.service(OPAQUE_DATA)
    assert driver.budget.queued_bytes == len(OPAQUE_DATA)
    driver.execute(driver.engine.on_error(UPSTREAM, driver.now))
    assert driver.budget.queued_bytes == 0
