"""Tests of the recording: events land in the right time bucket, whatever their order, the clock or their names."""

import logging
import math
import random
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.events import ChaosEvent
from raftchaos.analytics.recording.host_metrics import HostSampler, memory_percent
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.recording.tables import Tables
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.errors import NotFound, RaftchaosError, UsageError
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import MAX_EVENT_TYPES, TrafficBucket
from tests.support.fakes.fake_clock import FakeClock

T0 = 1_700_000_000
RING_SIZE_BY_STEP = {1: 3600, 60: 2880, 300: 2016, 3600: 720, 86_400: 366}


EVENTS = st.lists(
    st.tuples(
        st.one_of(st.integers(T0 - 8000, T0 + 8000), st.integers(T0 - 400 * 86_400, T0)),
        st.sampled_from(["request", "shaped"]),
        st.sampled_from(["", "/a", "/b"]),
        st.booleans(),
    ),
    min_size=1,
    max_size=60,
)


@pytest.mark.simulation
@settings(max_examples=25, deadline=None)
@given(EVENTS, st.integers(1, 60))
def test_rings_hold_what_a_plain_dict_does(events: list[tuple[int, str, str, bool]], batch: int) -> None:
    """The present advances with the newest event. All data that is retained then is exact at every resolution."""
    analytics = ChaosAnalytics()
    model: dict[int, Counter[int]] = {step: Counter() for step in RING_SIZE_BY_STEP}
    newest = 0
    for begin in range(0, len(events), batch):
        chunk = events[begin : begin + batch]
        at, types, endpoints, errors = zip(*chunk, strict=True)
        analytics.record_events(at, types, endpoint=endpoints, error=errors)
        for when in sorted(at):
            newest = max(newest, when)
            for step, size in RING_SIZE_BY_STEP.items():
                if when // step > newest // step - size:
                    model[step][when // step] += 1
    for step, size in RING_SIZE_BY_STEP.items():
        first = newest // step - size + 1
        series = analytics.series("total_events", first * step, newest + 1, step)
        assert np.nan_to_num(series.values).tolist() == [model[step][first + offset] for offset in range(size)]
    days = analytics.counts(newest - 366 * 86_400, newest + 1, 86_400)
    retained = [event for event in events if event[0] // 86_400 > newest // 86_400 - 366]
    if all(event in retained for event in events):
        assert days.get("endpoint", {}) == Counter(endpoint for _, _, endpoint, _ in events if endpoint)
        assert days["type"] == Counter(kind for _, kind, _, _ in events)


def test_single_events_batches_and_buckets_give_the_same_series() -> None:
    rng = random.Random(5)
    rows = [
        (
            T0 + rng.random() * 60,
            rng.choice(["/a", "/b", ""]),
            rng.choice([200, 503]),
            rng.expovariate(0.1),
        )
        for _ in range(500)
    ]
    single = ChaosAnalytics()
    batched = ChaosAnalytics()
    from_buckets = ChaosAnalytics()
    for at, endpoint, status, latency in rows:
        single.record_event("request", at=at, endpoint=endpoint, status=status, latency_ms=latency)
    at, endpoint, status, latency = zip(*rows, strict=True)
    batched.record_events(at, "request", endpoint=endpoint, status=status, latency_ms=latency)
    for bucket in batched.traffic_buckets(T0, T0 + 60, 1):
        from_buckets.record_bucket(TrafficBucket.decode(bucket.encode()))
    for metric in (
        "requests",
        "errors",
        "error_ratio",
        "latency_p95",
        'latency_p50{endpoint="/a"}',
        'errors{status="503"}',
    ):
        expected = single.series(metric, T0, T0 + 60, 20).values
        assert np.array_equal(expected, batched.series(metric, T0, T0 + 60, 20).values, equal_nan=True), metric
        assert np.array_equal(expected, from_buckets.series(metric, T0, T0 + 60, 20).values, equal_nan=True), metric
    true_quantile = np.quantile([row[3] for row in rows], 0.95, method="inverted_cdf")
    assert single.series("latency_p95", T0 - T0 % 3600, T0 + 60, 3600).values[0] == pytest.approx(
        true_quantile, rel=0.011
    )


def test_buckets_of_two_peers_merge_exactly() -> None:
    combined, first, second, merged = (ChaosAnalytics() for _ in range(4))
    for second_index in range(200):
        for analytics in (combined, first if second_index % 3 else second):
            failed = second_index % 7 == 0
            analytics.record_event(
                "request", at=T0 + second_index, endpoint="/a", latency_ms=1.0 + second_index, error=failed
            )
    for analytics in (first, second):
        for bucket in analytics.traffic_buckets(T0, T0 + 200, 60):
            merged.record_bucket(bucket)
    for metric in ("total_events", "errors", "latency_p99", 'latency_p50{endpoint="/a"}'):
        expected = combined.series(metric, T0, T0 + 200, 60).values
        assert np.array_equal(merged.series(metric, T0, T0 + 200, 60).values, expected), metric


def test_quiet_is_zero_and_unknown_is_a_gap() -> None:
    analytics = ChaosAnalytics()
    assert np.isnan(analytics.series("requests", T0, T0 + 5, 1).values).all()
    analytics.record_event("request", at=T0)
    analytics.record_event("request", at=T0 + 5)
    assert analytics.series("requests", T0 - 1, T0 + 7, 1).values.tolist()[1:-1] == [1, 0, 0, 0, 0, 1]
    analytics.mark_gap()
    analytics.record_event("request", at=T0 + 10)
    values = analytics.series("requests", T0 - 1, T0 + 12, 1).values
    assert np.isnan(values[[0, 7, 8, 9, 10, 12]]).all()
    assert values[11] == 1
    assert np.isnan(analytics.series("error_ratio", T0 + 1, T0 + 5, 1).values).all()


@pytest.mark.simulation
def test_clock_steps_do_not_corrupt_the_recording() -> None:
    clock = FakeClock(T0)
    analytics = ChaosAnalytics(clock)

    def second_of_traffic() -> None:
        analytics.record_bucket(TrafficBucket(int(clock.now), counts={"type": {"request": (10, 1)}}))

    for _ in range(3600):
        second_of_traffic()
        clock.now += 1
    clock.now += 365 * 86_400  # The clock is a year ahead for ten minutes.
    for _ in range(600):
        second_of_traffic()
        clock.now += 1
    clock.now -= 365 * 86_400 + 600
    for _ in range(1200):
        second_of_traffic()
        clock.now += 1
    values = analytics.series("requests", clock.now - 1200, clock.now, 1).values
    assert values.tolist() == [10] * 1200
    assert np.nansum(analytics.series("requests", T0 - 3600, clock.now, 3600).values) == 48_000
    clock.now -= 3600  # The clock goes back an hour, so these seconds occur twice.
    for _ in range(60):
        second_of_traffic()
        clock.now += 1
    assert set(analytics.series("requests", clock.now - 60, clock.now, 1).values.tolist()) <= {10.0, 20.0}
    assert analytics.series("requests", clock.now - 60, clock.now, 60).values.max() >= 600
    assert analytics.dropped["late"] == analytics.dropped["ahead"] == 0
    analytics.record_event("request", at=clock.now + 400)
    analytics.record_event("request", at=clock.now - 400 * 86_400)
    analytics.metrics()
    assert analytics.dropped["late"] == analytics.dropped["ahead"] == 1


def test_one_future_event_does_not_advance_the_present() -> None:
    """Future data may be recorded, for example from a simulation, but not after events that really happened."""
    now = SystemClock().wall() // 1
    day = 86_400.0
    analytics = ChaosAnalytics()
    for at in (now - 60, now + 30 * day, now - 30):
        analytics.record_event("request", at=at)
    assert analytics.present == now - 30
    assert analytics.dropped["ahead"] == 1
    simulated = ChaosAnalytics()
    simulated.record_events([now + day, now + 3 * day], "request")
    assert simulated.present == now + 3 * day


def test_names_are_bounded_and_idle_ones_are_evicted() -> None:
    analytics = ChaosAnalytics()
    names = [f"/{number}" for number in range(limits.MAX_EVENT_ENDPOINTS + 50)]
    analytics.record_events([T0] * len(names), "request", endpoint=names)
    counts = analytics.counts(T0, T0 + 1, 1)["endpoint"]
    assert len(counts) == limits.MAX_EVENT_ENDPOINTS + 1
    assert counts["other"] == 50
    later = T0 + limits.EVENT_NAME_IDLE_TIMEOUT + 60
    analytics.record_events([later] * 2, "request", endpoint=["/new", "/0"])
    analytics.record_event("request", at=later + 1, endpoint="/new")
    counts = analytics.counts(T0 - 3600, later + 3600, 3600)["endpoint"]
    assert counts["/new"] == 1
    assert counts["/0"] == 2
    assert counts["other"] == 52  # These include the first event of /new and the event of the evicted name.
    assert sum(counts.values()) == len(names) + 3


def test_requests_are_known_however_many_other_types_there_are() -> None:
    analytics = ChaosAnalytics()
    for hour in range(3):
        for number in range(MAX_EVENT_TYPES + 5):
            analytics.record_event(f"type-{number}", at=T0 + 4000.0 * hour + number)
        analytics = ChaosAnalytics.from_snapshot(analytics.snapshot())
    assert analytics.series("requests", T0, T0 + 60).values[0] == 0.0


def test_the_busiest_endpoints_have_latencies() -> None:
    analytics = ChaosAnalytics()
    for offset in range(120):
        analytics.record_events([T0 + offset] * 30, "request", endpoint=[f"/{n}" for n in range(30)], latency_ms=5.0)
        analytics.record_events([T0 + offset] * 100, "request", endpoint="/busy", latency_ms=50.0)
    busy = analytics.series('latency_p50{endpoint="/busy"}', T0 + 60, T0 + 120, 60).values
    assert busy[-1] == pytest.approx(50, rel=0.01)
    has_latencies = [
        np.isfinite(analytics.series(f'latency_p50{{endpoint="/{n}"}}', T0 + 60, T0 + 120, 60).values).any()
        for n in range(30)
    ]
    assert sum(has_latencies) == limits.MAX_LATENCY_ENDPOINTS - 1


def test_the_busiest_endpoints_are_the_busiest_after_a_restart_too() -> None:
    clock = FakeClock(T0)
    analytics = ChaosAnalytics(clock)
    for busy in (3, 2, 1):
        analytics.record_events([T0] * busy, "request", endpoint=f"/{busy}", latency_ms=5.0)
    clock.now += 30.0
    restored = ChaosAnalytics.from_snapshot(analytics.snapshot(), clock)
    restored.record_event("request", endpoint="/1", latency_ms=5.0)
    assert restored.busiest_endpoints() == ["/3", "/2", "/1"]


@pytest.mark.simulation
def test_late_events_do_not_displace_the_busiest_endpoints() -> None:
    """This happens when the buckets of one peer are recorded after those of another."""
    analytics = ChaosAnalytics()
    for peer in ("a", "b"):
        for minute in range(180):
            at = [T0 + 60 * minute] * 40
            names = [f"/{peer}{number}" for number in range(limits.MAX_LATENCY_ENDPOINTS)] * 2
            analytics.record_events(at, "request", endpoint=names, latency_ms=5.0)
    # Those of a came first, and those of b are no busier.
    assert {name[1] for name in analytics.busiest_endpoints()} == {"a"}
    stepped_back = ChaosAnalytics(clock := FakeClock(T0 + 86_400.0))
    for step in (0.0, -40_000.0):
        clock.now += step
        stepped_back.record_events(
            [clock.now] * 40, "request", endpoint="/ahead" if step == 0 else "/now", latency_ms=5.0
        )
    assert stepped_back.busiest_endpoints() == ["/ahead", "/now"]


def test_readings_are_means(tmp_path: Path) -> None:
    analytics = ChaosAnalytics()
    analytics.record_reading(T0, cpu_percent=10, open_files=5)
    analytics.record_reading(T0 + 1, cpu_percent=30)
    base = T0 - T0 % 60
    assert analytics.series("cpu_percent", base, base + 60, 60).values.tolist() == [20]
    assert analytics.series("open_files", base, base + 60, 60).values.tolist() == [5]
    assert np.isnan(analytics.series("disk_percent", base, base + 60, 60).values).all()
    with pytest.raises(UsageError, match="cpu_percent"):
        analytics.record_reading(T0, heat=3)
    reading = HostSampler(tmp_path).read()
    assert reading["open_files"] > 0
    assert 0 < reading["memory_percent"] <= 100
    analytics.record_reading(T0 + 2, **reading)


def test_the_cache_of_zfs_counts_as_free_down_to_its_minimum(tmp_path: Path) -> None:
    statistics = tmp_path / "arcstats"
    without_zfs = memory_percent(statistics)
    for size, minimum, expected in ((2**60, 2**20, 0), (2**60, 2**60, without_zfs)):
        statistics.write_text(f"9 1 0x01 147 39984 1 2\nname type data\nc_min 4 {minimum}\nsize 4 {size}\n")
        assert memory_percent(statistics) == pytest.approx(expected, abs=without_zfs / 2)


def test_invalid_queries_and_events_are_refused() -> None:
    analytics = ChaosAnalytics()
    analytics.record_event("request", at=T0, endpoint="/cart")
    with pytest.raises(NotFound, match="total_events") as caught:
        analytics.series("no_such_metric", T0, T0 + 60)
    assert "events.request" in caught.value.details["known"]
    for metric in ('requests{endpoint="/nowhere"}', 'latency_p95{node="n1"}', "events.nothing", "requests{", ""):
        with pytest.raises(NotFound):
            analytics.series(metric, T0, T0 + 60)
    for start, end, step in ((T0 + 60, T0, 60), (T0, T0 + 60, 0), (0, T0, 1), (math.nan, T0, 60)):
        with pytest.raises(UsageError, match="expected"):
            analytics.series("requests", start, end, step)
    for invalid_fields in (
        {"at": T0 * 1000.0},
        {"at": math.nan},
        {"endpoint": "x" * 257},
        {"status": 1000},
        {"latency_ms": -1},
        {"latency_ms": "3"},
        {"node": 7},
        {"node": None},
    ):
        with pytest.raises(UsageError, match=r"found .* expected"):
            analytics.record_event("request", **{"at": T0, **invalid_fields})  # type: ignore[arg-type]
    with pytest.raises(UsageError, match=r"but there are \d+ timestamps"):
        analytics.record_events([T0, T0], "request", endpoint=["/a"])
    with pytest.raises(UsageError, match="expected"):
        analytics.record_events([T0, math.nan], "request")
    with pytest.raises(UsageError, match=r"unknown fields: .password.; the valid fields are"):
        ChaosEvent.from_mapping({"at": T0, "type": "request", "password": "x"})
    assert analytics.counts(T0, T0 + 1, 1)["type"] == {"request": 1}


@settings(max_examples=200)
@given(st.binary(max_size=200))
def test_an_invalid_encoded_bucket_is_refused(data: bytes) -> None:
    with pytest.raises(UsageError, match="traffic bucket"):
        TrafficBucket.decode(data)


def test_a_recording_survives_a_restart_and_a_damaged_file_is_set_aside(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    analytics = storage.load(tmp_path)
    for offset in range(500):
        analytics.record_event("request", at=T0 + offset, endpoint="/a", node="n1", latency_ms=offset, status=200)
    analytics.record_reading(T0, cpu_percent=10)
    storage.save(analytics, tmp_path)
    restored = storage.load(tmp_path)
    for metric in ("requests", 'latency_p95{endpoint="/a"}', "cpu_percent", 'requests{node="n1"}'):
        expected = analytics.series(metric, T0, T0 + 500, 60).values
        assert np.array_equal(restored.series(metric, T0, T0 + 500, 60).values, expected, equal_nan=True), metric
    restored.record_event("request", at=T0 + 700, endpoint="/a", latency_ms=3)
    assert np.isnan(restored.series("requests", T0 + 520, T0 + 690, 1).values).all()
    contents = (tmp_path / RECORDING_FILE_NAME).read_bytes()
    (tmp_path / RECORDING_FILE_NAME).write_bytes(contents[:100] + b"x" + contents[101:])
    with caplog.at_level(logging.WARNING):
        empty = storage.load(tmp_path)
    assert "set aside" in caplog.text
    assert empty.counts(T0, T0 + 500, 60) == {}
    assert (tmp_path / "recording.unreadable-1").exists()


@pytest.mark.parametrize("path", [("version",), ("names", "endpoint"), ("rings",), ("rings", 0, "counts"), ("spans",)])
def test_a_damaged_snapshot_is_refused(path: tuple[str | int, ...]) -> None:
    analytics = ChaosAnalytics()
    analytics.record_event("request", at=T0)
    data = analytics.snapshot()
    part = data
    for key in path[:-1]:
        part = part[key]  # type: ignore[index]
    part[path[-1]] = ["damaged"]  # type: ignore[index]
    with pytest.raises(RaftchaosError, match="damaged"):
        ChaosAnalytics.from_snapshot(data)


def test_sampled_events_are_kept_and_unsampled_ones_are_counted() -> None:
    analytics = ChaosAnalytics()
    sample = {"at": T0 + 0.5, "type": "request", "endpoint": "/a", "status": 200, "latency_ms": 3.0}
    bucket = TrafficBucket(T0, 1, {"type": {"request": (100, 0)}}, {"": LogHistogram({100: 100})}, [sample], 99)
    analytics.record_bucket(TrafficBucket.decode(bucket.encode()), node="n1")
    assert analytics.recent[-1].endpoint == "/a"
    assert analytics.dropped["unsampled"] == 99
    assert analytics.counts(T0, T0 + 1, 1)["node"] == {"n1": 100}


_PROPERTIES = [name for name, member in vars(ChaosAnalytics).items() if isinstance(member, property)]


@pytest.mark.parametrize("name", _PROPERTIES)
def test_every_property_counts_the_buffered_events(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    counted: list[ChaosEvent] = []
    monkeypatch.setattr(Tables, "add_events", lambda _, events: counted.extend(events))
    analytics = ChaosAnalytics()
    analytics.record_event("request", at=1000)
    analytics.record_reading(1000, cpu_percent=5)
    assert not counted
    getattr(analytics, name)
    assert [event.at for event in counted] == [1000]


def test_a_bucket_is_attributed_to_a_node_without_being_changed() -> None:
    bucket = TrafficBucket(at=6000, counts={"type": {"request": (3, 1)}})
    analytics = ChaosAnalytics()
    analytics.record_bucket(bucket, "a")
    analytics.record_bucket(bucket, "b")
    assert bucket.counts == {"type": {"request": (3, 1)}}
    assert analytics.counts(6000, 6060)["node"] == {"a": 3, "b": 3}
