"""Tests of each TCP-level fault in the sans-I/O engine, with a simulated clock."""

import itertools
import math
import statistics

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import limits
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from raftchaos.proxy.toxics.hash_random import ByteCorruptor
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, dropping_blackhole, fault


def delays(**parameters: object) -> list[float]:
    """Return the delays, in milliseconds, that a latency fault draws for 4000 bursts."""
    slow = fault("latency", seed=5, **parameters)
    return [1000 * slow.draw_delay(0, number) for number in range(4000)]  # type: ignore[attr-defined]


def test_latency_follows_its_distribution() -> None:
    uniform = delays(latencyMs=100, jitterMs=40)
    assert 60 <= min(uniform) < 62
    assert 138 < max(uniform) <= 140
    for name in ("normal", "pareto"):
        drawn = delays(latencyMs=100, jitterMs=20, distribution=name)
        assert abs(statistics.mean(drawn) - 100) < 2, name
    normal = delays(latencyMs=100, jitterMs=20, distribution="normal")
    assert abs(statistics.stdev(normal) - 20) < 1
    pareto = sorted(delays(latencyMs=100, jitterMs=20, distribution="pareto"))
    assert abs(min(pareto) - (100 - 20 / math.sqrt(3))) < 1, "a pareto distribution has a shortest value"
    assert pareto[2000] < 97, "most are shorter than the mean"
    assert pareto[-4] > 250, "few are very long"


def test_latency_follows_measured_quantiles() -> None:
    points = [{"percent": 50, "latencyMs": 10}, {"percent": 90, "latencyMs": 50}, {"percent": 99, "latencyMs": 400}]
    drawn = sorted(delays(quantiles=points))
    assert (drawn[0], drawn[-1]) == (10, 400)
    assert abs(drawn[2000] - 10) < 2
    assert abs(drawn[3600] - 50) < 5
    assert abs(drawn[2800] - 30) < 3, "evenly between two points"


def test_bandwidth_is_kept_within_three_percent_and_holds_the_sender_back() -> None:
    driver = EngineDriver([fault("bandwidth", kilobytesPerSecond=100)])
    remaining = 200 * 1024
    while remaining or driver.wake_at is not None:
        while remaining and not driver.paused[DOWNSTREAM]:
            driver.service(b"x" * 4096)
            remaining -= 4096
        assert driver.budget.queued_bytes <= limits.MAX_SHAPED_BYTES
        driver.advance(0.005)
    elapsed = driver.times[-1][0] - 1000
    assert abs(elapsed - 200 * 1024 / 100_000) < 0.03 * elapsed
    gaps = [b - a for (a, _, _), (b, _, _) in itertools.pairwise(driver.times)]
    assert max(gaps) < 0.03, "it flows evenly"
    driver.client(b"at once")
    assert driver.sent[UPSTREAM] == b"at once"


def test_bandwidth_may_be_shared_as_a_link_is() -> None:
    link = fault("bandwidth", kilobytesPerSecond=10, sharedBy="proxy")
    first = EngineDriver([link])
    second = EngineDriver([link])
    first.service(b"x" * 5_000)
    second.service(b"y" * 5_000)
    for driver in (first, second):
        driver.advance(1.001)
    assert first.times[-1][0] - 1000 <= 0.51
    assert 0.95 < second.times[-1][0] - 1000 <= 1.001


@pytest.mark.parametrize(
    ("name", "parameters"),
    [
        ("bandwidth", {"kilobytesPerSecond": 1_000_000}),  # No client sends this fast.
        ("latency", {"quantiles": [{"percent": 100, "latencyMs": 0}]}),
        ("slicer", {"averageBytes": 1_000, "delayMs": 0}),
        ("slicer", {"averageBytes": 1_000}),
        ("slow_close", {"delayMs": 0}),
    ],
)
def test_a_fault_that_changes_nothing_reports_no_effect(name: str, parameters: dict[str, object]) -> None:
    idle = fault(name, **parameters)
    driver = EngineDriver([idle])
    driver.client(b"\x00asks")
    driver.service(b"\x00answers")
    driver.advance(0.01)
    driver.eof(DOWNSTREAM)
    assert driver.sent[DOWNSTREAM] == b"\x00answers"
    assert idle.effect.report()["affected"] == 0


def test_slow_close_delays_the_close_until_its_time_or_its_revert() -> None:
    slow = fault("slow_close", delayMs=500)
    driver = EngineDriver([slow])
    driver.service(b"\x00last")
    driver.eof(DOWNSTREAM)
    driver.eof(UPSTREAM)
    assert driver.sent[DOWNSTREAM] == b"\x00last"
    assert driver.shut == [True, False], "only the service's end is late"
    driver.advance(0.49)
    assert not driver.shut[DOWNSTREAM]
    driver.advance(0.02)
    assert driver.over is Close
    assert slow.effect.report() == {"affected": 1, "ends": 1}
    held = EngineDriver([slow])
    held.eof(DOWNSTREAM)
    held.set_faults()
    assert held.shut[DOWNSTREAM]


def test_blackhole_holds_data_and_releases_it_on_revert() -> None:
    blackhole = fault("blackhole", direction="both")
    driver = EngineDriver([blackhole])
    driver.client(b"\x00question")
    driver.service(OPAQUE_DATA)
    driver.eof(DOWNSTREAM)
    driver.advance(3600)
    assert driver.sent == [b"", b""]
    assert driver.over is None
    driver.set_faults()
    assert driver.sent == [b"\x00question", OPAQUE_DATA]
    assert driver.shut == [False, True]
    assert blackhole.effect.report() == {"affected": 1, "connections": 1, "bytes": 9 + len(OPAQUE_DATA)}


def test_blackhole_applies_backpressure() -> None:
    driver = EngineDriver([fault("blackhole")])
    sent = 0
    while not driver.paused[DOWNSTREAM]:
        driver.service(OPAQUE_DATA)
        sent += len(OPAQUE_DATA)
    assert sent < limits.MAX_SHAPED_BYTES + 2 * len(OPAQUE_DATA)
    driver.set_faults()
    assert not driver.paused[DOWNSTREAM]
    assert len(driver.sent[DOWNSTREAM]) == sent


def test_blackhole_closes_after_its_timeout_or_on_revert() -> None:
    driver = EngineDriver([fault("blackhole", closeAfterMs=700)])
    driver.service(b"\x00lost")
    driver.advance(0.69)
    assert driver.over is None
    driver.advance(0.02)
    assert driver.over is Close
    assert driver.sent[DOWNSTREAM] == b""
    closing = EngineDriver([fault("blackhole", afterwards="close")])
    closing.service(b"\x00lost")
    closing.set_faults()
    assert closing.over is Close
    assert closing.sent[DOWNSTREAM] == b""


def test_reset_peer_may_wait_for_the_first_byte() -> None:
    driver = EngineDriver([fault("reset_peer", afterMs=100, since="firstByte")])
    driver.advance(10)
    assert driver.over is None
    driver.client(b"\x00")
    driver.advance(0.09)
    assert driver.over is None
    driver.advance(0.02)
    assert driver.over is Reset
    assert driver.sent == [b"", b""], "what it waited for does not arrive"


def test_reset_peer_may_wait_for_the_first_byte_of_one_side() -> None:
    driver = EngineDriver([fault("reset_peer", since="firstByte", direction="downstream")])
    driver.client(b"\x00asked")
    driver.advance(10)
    assert (driver.over, driver.sent[UPSTREAM]) == (None, b"\x00asked")
    driver.service(b"\x00answer")
    assert driver.over is Reset
    assert driver.sent[DOWNSTREAM] == b""


def test_slicer_cuts_into_pieces_with_pauses() -> None:
    slicer = fault("slicer", averageBytes=100, variationBytes=50, delayMs=2)
    driver = EngineDriver([slicer])
    driver.service(OPAQUE_DATA[:5000])
    driver.advance(2)
    sizes = [len(piece) for _, _, piece in driver.times]
    assert driver.sent[DOWNSTREAM] == OPAQUE_DATA[:5000]
    assert all(50 <= size <= 150 for size in sizes[:-1])
    assert len(set(sizes)) > 10
    starts = [sent_at for sent_at, _, _ in driver.times]
    assert all(b - a > 0.0019 for a, b in itertools.pairwise(starts))
    assert slicer.effect.report() == {"affected": len(sizes), "pieces": len(sizes), "connections": 1}


@pytest.mark.parametrize("pieces", [1, 3, 977])
def test_limit_data_lets_exactly_so_much_through(pieces: int) -> None:
    limit = fault("limit_data", limitBytes=1000)
    driver = EngineDriver([limit])
    for start in range(0, 1954, 1954 // pieces):
        if driver.over is None:
            driver.service(OPAQUE_DATA[start : start + 1954 // pieces])
    assert driver.sent[DOWNSTREAM] == OPAQUE_DATA[:1000]
    assert driver.over is Close
    assert limit.effect.report() == {"affected": 1, "connections": 1, "bytes": 1000}


def test_a_dropping_blackhole_times_out_from_the_last_data() -> None:
    driver = EngineDriver([dropping_blackhole(closeAfterMs=700)])
    for _ in range(10):
        driver.service(OPAQUE_DATA * 100)
        driver.advance(0.2)
    assert (driver.over, driver.paused[DOWNSTREAM], driver.budget.queued_bytes) == (None, False, 0)
    driver.advance(0.51)
    assert (driver.over, driver.sent[DOWNSTREAM]) == (Close, b"")
    quiet = EngineDriver([dropping_blackhole(closeAfterMs=700)])
    quiet.advance(0.71)
    assert quiet.over is Close


def test_limit_time_counts_from_the_first_byte() -> None:
    driver = EngineDriver([fault("limit_time", limitMs=300)])
    driver.advance(5)
    driver.client(b"\x00")
    driver.advance(0.29)
    driver.service(OPAQUE_DATA)
    assert driver.sent[DOWNSTREAM] == OPAQUE_DATA
    driver.advance(0.02)
    assert driver.over is Close


@given(st.floats(0, 1), st.lists(st.integers(1, 300), max_size=30), st.integers(0, 1 << 32))
@settings(max_examples=60, deadline=None)
def test_damage_does_not_depend_on_how_a_stream_is_cut(rate: float, sizes: list[int], seed: int) -> None:
    chunked = ByteCorruptor(rate, "randomBytes", seed, 3)
    unchunked = ByteCorruptor(rate, "randomBytes", seed, 3)
    parts = [chunked.apply(bytes(size)) for size in sizes]
    data, count = unchunked.apply(bytes(sum(sizes)))
    assert b"".join(part for part, _ in parts) == data
    assert sum(number for _, number in parts) == count == len(data) - data.count(0)
    assert rate > 0 or count == 0
    assert rate < 1 or count == len(data)


@pytest.mark.parametrize("mode", ["bitFlips", "randomBytes"])
def test_corrupt_changes_the_configured_share_of_bytes(mode: str) -> None:
    damage = fault("corrupt", mode=mode, rate=0.02)
    driver = EngineDriver([damage])
    for _ in range(10):
        driver.service(OPAQUE_DATA)
    pairs = list(zip(driver.sent[DOWNSTREAM], OPAQUE_DATA * 10, strict=True))
    changed = [(a, b) for a, b in pairs if a != b]
    assert abs(len(changed) / len(pairs) - 0.02) < 0.003
    assert damage.effect.report() == {"affected": len(changed), "bytes": len(changed), "connections": 1}
    if mode == "bitFlips":
        assert all((a ^ b).bit_count() == 1 for a, b in changed)


def test_corrupt_may_lose_data() -> None:
    driver = EngineDriver([fault("corrupt", mode="truncation", rate=1)])
    driver.service(b"\x00123456789")
    driver.service(b"abcd")
    assert driver.sent[DOWNSTREAM] == b"\x001234ab"


def test_connection_refused_resets_new_matching_connections() -> None:
    refusal = fault("connection_refused", match={"clientAddress": "192.0.2.0/24"})
    assert EngineDriver([refusal]).over is Reset
    assert EngineDriver([refusal], address="198.51.100.1").over is None
    existing = EngineDriver()
    existing.set_faults(refusal)
    existing.client(b"\x00")
    assert existing.sent[UPSTREAM] == b"\x00", "open connections live on"
    assert refusal.effect.report() == {"affected": 1, "connections": 1, "unmatched": 1}


def test_connection_refused_misses_the_open_connections_that_are_served_until_its_end() -> None:
    refusal = fault("connection_refused")
    served = EngineDriver()
    idle = EngineDriver()
    for driver in (served, idle):
        driver.set_faults(refusal)
    served.client(b"\x00")
    served.service(b"\x01")
    assert served.sent[DOWNSTREAM] == b"\x01"
    for driver in (served, idle):
        driver.set_faults()
    assert Coverage.from_effect(refusal.effect.report()).could_not_be_affected == (
        Miss(MissCause.ALREADY_CONNECTED, 1),
    )


@pytest.mark.parametrize(
    ("fault_type", "first_bytes", "cause"),
    [
        ("postgresql_error", b"\x16\x03\x01\x02\x00\x01", MissCause.TLS),
        ("redis_error", b"get cart\r\n", MissCause.UNKNOWN_BYTES),
        ("redis_error", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", None),
        ("http_error", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", MissCause.HTTP2),
        ("http_error", b"*1\r\n$4\r\nPING\r\n", None),
        ("http_error", b"PING\r\n", None),
    ],
)
def test_a_connection_is_a_miss_unless_it_is_known_to_use_another_protocol(
    fault_type: str, first_bytes: bytes, cause: MissCause | None
) -> None:
    protocol_fault = fault(fault_type)
    EngineDriver([protocol_fault]).client(first_bytes)
    expected = Coverage(0, 0, (Miss(cause, 1),)) if cause else Coverage(0, 1, ())
    assert Coverage.from_effect(protocol_fault.effect.report()) == expected


def test_connection_limit_counts_those_that_are_open() -> None:
    limit = fault("connection_limit", maxConnections=2)
    before = [EngineDriver(), EngineDriver(), EngineDriver()]
    for driver in before:
        driver.set_faults(limit)
    assert all(driver.over is None for driver in before), "open connections survive even above the limit"
    assert EngineDriver([limit]).over is Reset
    before[0].eof(UPSTREAM)
    before[0].eof(DOWNSTREAM)
    assert EngineDriver([limit]).over is Reset
    before[1].execute(before[1].engine.on_error(UPSTREAM, 1000.0))
    accepted = EngineDriver([limit])
    assert accepted.over is None
    assert EngineDriver([limit]).over is Reset
    assert limit.effect.report() == {"affected": 3, "connections": 3}


# The handshake ends before the engine starts.
@pytest.mark.parametrize("kind", sorted(set(PROXY_FAULTS) - {"tls_handshake"}))
def test_probability_0_is_exactly_inert(kind: str) -> None:
    inert = fault(kind, probability=0)
    driver = EngineDriver([inert])
    assert driver.engine.is_passive, "it costs nothing either"
    driver.client(b"GET / HTTP/1.1\r\n\r\n")
    driver.service(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
    driver.client(OPAQUE_DATA)
    driver.service(OPAQUE_DATA)
    driver.advance(3600)
    assert driver.over is None
    assert inert.effect.report() == {"affected": 0, "passed": 1}
