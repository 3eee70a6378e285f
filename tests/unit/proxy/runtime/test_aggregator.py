"""Tests of how requests are aggregated into traffic buckets: counts, statuses, latencies and endpoint names."""

import signal

import pytest

from raftchaos.common import limits
from raftchaos.common.counters.histogram import RELATIVE_ERROR
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.call_log import MAX_SLOTS, CallSlot
from raftchaos.measurements.endpoint_names import MAX_ENDPOINT_LENGTH
from raftchaos.measurements.traffic_bucket import BucketTimings, TrafficBucket
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.measurement.calls import CallCounter, CallDetector, take_call_log
from raftchaos.proxy.measurement.counters import endpoint_of
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.runtime.delay_path import MAX_FAST_PATH_BYTES
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.proxy.wire.http1 import parse_request
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import ProxyProcessDriver, close_writer, read_response
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("frequent_pings")

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def http_request(target: str, method: str = "GET") -> bytes:
    return f"{method} {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode()


def close_bucket(driver: EngineDriver) -> TrafficBucket:
    driver.catch_up()
    return TrafficBucket.decode(driver.folding.close_second(1_700_000_000, {}).encode())


def test_latency_runs_from_the_request_head_to_the_end_of_the_response() -> None:
    driver = EngineDriver()
    for _ in range(3):
        driver.client(http_request("/cart/17?x=1"))
        driver.advance(0.2)
        driver.service(OK[:-1])
        driver.advance(0.05)
        driver.service(OK[-1:])
    driver.client(http_request("/cart/18"))
    driver.service(b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n")
    driver.client(http_request("/lost"))
    driver.engine.on_abort()
    bucket = close_bucket(driver)
    assert bucket.counts["type"] == {"request": (5, 2)}
    assert bucket.counts["endpoint"] == {"GET /cart/{id}": (4, 1), "GET /lost": (1, 1)}
    assert bucket.counts["status"] == {"200": (3, 0), "503": (1, 1)}
    assert bucket.counts["protocol"] == {"http": (5, 2)}
    assert bucket.latencies[""].count == 4
    assert bucket.latencies["GET /cart/{id}"].quantile(0.75) == pytest.approx(250, rel=2 * RELATIVE_ERROR)
    assert len(bucket.samples) + bucket.unsampled == 5
    assert close_bucket(driver).counts == {}, "the next second starts empty"


@pytest.mark.parametrize("parameters", [{"latencyMs": 400}, {"latencyMs": 400, "direction": "upstream"}])
def test_latency_includes_the_delay_of_a_fault(parameters: dict[str, object]) -> None:
    driver = EngineDriver([fault("latency", **parameters)])
    driver.client(http_request("/a"))
    driver.advance(0.4)
    driver.service(OK)
    driver.advance(0.4)
    assert b"ok" in driver.sent[1]
    assert close_bucket(driver).latencies[""].quantile(0.5) >= 400 * (1 - RELATIVE_ERROR)


def test_an_injected_response_is_counted_with_its_status() -> None:
    driver = EngineDriver([fault("http_error")])
    driver.client(http_request("/a"))
    bucket = close_bucket(driver)
    ((status, counts),) = bucket.counts["status"].items()
    assert driver.sent[1][9:12].decode() == status
    assert counts[0] == 1


@pytest.mark.parametrize("faults", [[], [fault("http_error", match={"path": "/other"})]])
@pytest.mark.parametrize(
    ("request_", "answer"),
    [
        (
            b"GET /chat HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
        ),
        (b"CONNECT a:443 HTTP/1.1\r\nHost: a\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"),
    ],
)
def test_a_request_that_switches_the_protocol_was_served(
    faults: list[TrafficFault], request_: bytes, answer: bytes
) -> None:
    driver = EngineDriver(faults)
    driver.client(request_)
    driver.service(answer)
    driver.client(b"\x81\x82\0\0\0\0hi")
    driver.service(b"\x81\x02HI")
    driver.engine.on_abort()
    assert close_bucket(driver).counts["type"]["request"] == (1, 0)


@pytest.mark.parametrize("faults", [[], [fault("http_error", match={"path": "/other"})]])
@pytest.mark.parametrize(("first", "failed"), [(UPSTREAM, 0), (DOWNSTREAM, 1)])
@pytest.mark.parametrize("in_order", [True, False])
@pytest.mark.parametrize("media_type", [b"text/event-stream", b"application/x-ndjson"])
def test_a_stream_of_events_ends_when_its_client_leaves(
    faults: list[TrafficFault], first: int, failed: int, in_order: bool, media_type: bytes
) -> None:
    """A stream that the service ends first counts as failed."""
    driver = EngineDriver(faults)
    driver.client(http_request("/events"))
    driver.service(
        b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n:\n\n\r\n" % media_type
    )
    driver.advance(1)
    for direction in (first, 1 - first):
        if in_order:
            driver.eof(direction)
        else:
            driver.engine.on_error(direction, driver.now)
    driver.engine.on_abort()
    bucket = close_bucket(driver)
    assert bucket.counts["type"]["request"] == (1, failed)
    assert [latencies.quantile(0.5) for latencies in bucket.latencies.values()] == pytest.approx(
        [] if failed else [1000.0] * 2, rel=2 * RELATIVE_ERROR
    )


def test_a_response_without_a_length_ends_with_its_connection() -> None:
    driver = EngineDriver()
    driver.client(http_request("/a"))
    driver.service(b"HTTP/1.1 200 OK\r\n\r\nsome")
    driver.advance(0.1)
    driver.eof(1)
    bucket = close_bucket(driver)
    assert bucket.counts["status"] == {"200": (1, 0)}
    assert bucket.latencies[""].quantile(0.5) == pytest.approx(100, rel=2 * RELATIVE_ERROR)


def test_fault_effects_are_counted_by_fault_and_type() -> None:
    aggregator = TrafficAggregator()
    aggregator.register_fault("r", "rate_limit")
    aggregator.register_fault("s", "bandwidth")
    aggregator.close_second(1, {"r": {"affected": 5}, "s": {"affected": 100, "connections": 1}})
    bucket = aggregator.close_second(2, {"r": {"affected": 8}, "s": {"affected": 900, "connections": 3}})
    assert bucket.counts["fault"] == {"rate_limit": (3, 0), "bandwidth": (2, 0)}
    assert bucket.counts["type"] == {"rate_limited": (3, 0), "shaped": (2, 0)}


def test_the_busiest_endpoints_are_kept_and_everything_is_bounded() -> None:
    aggregator = TrafficAggregator()
    counts = aggregator.counters_for("p")
    for number in range(3000):
        letters = "".join(chr(97 + number // 26**power % 26) for power in range(3))
        counts.record_request(parse_request(http_request(f"/x/{letters}")), 200, 0.01)
    for _ in range(10):
        counts.record_request(parse_request(http_request("/x/aaa")), 200, 0.01)
    bucket = aggregator.close_second(1, {})
    assert len(bucket.counts["endpoint"]) <= limits.MAX_EVENT_ENDPOINTS + 1
    assert sum(count for count, _ in bucket.counts["endpoint"].values()) == bucket.events == 3010
    assert bucket.counts["endpoint"]["GET /x/aaa"] == (11, 0)
    assert len(bucket.samples) == limits.MAX_BUCKET_SAMPLES
    assert TrafficBucket.decode(bucket.encode()).encode() == bucket.encode()


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/", "GET /"),
        ("/orders/42/items", "GET /orders/{id}/items"),
        ("/u/3f2504e0-4f89-11d3-9a0c-0305e82c3301", "GET /u/{id}"),
        ("/t/deadbeef01", "GET /t/{id}"),
        ("/api/v1/checkout", "GET /api/v1/checkout"),
        ('/a"b\n', "GET /a'b?"),
        ("/" + "/long" * 100, ("GET //long" + "/long" * 100)[:MAX_ENDPOINT_LENGTH]),
    ],
)
def test_identifiers_in_paths_are_replaced_by_a_placeholder(path: str, name: str) -> None:
    assert endpoint_of("GET", path) == name


async def test_a_process_sends_one_bucket_per_second(world: ProxyProcessDriver) -> None:
    """The buckets contain every request, with the latency that a fault added."""
    buckets: list[TrafficBucket] = []

    def requests() -> int:
        buckets.extend(map(TrafficBucket.decode, world.process.take_buckets()))
        return sum(bucket.counts.get("type", {}).get("request", (0, 0))[0] for bucket in buckets)

    for _ in range(20):
        await world.get()
    run = await world.inject("latency", latencyMs=300)
    for _ in range(3):
        await world.get()
    await world.process.revert(run)
    await until(lambda: requests() >= 23)
    assert requests() == 23
    latencies = [bucket.latencies[""] for bucket in buckets if "" in bucket.latencies]
    merged = latencies[0]
    for histogram in latencies[1:]:
        merged.merge(histogram)
    assert merged.quantile(0.5) < 300 * (1 - RELATIVE_ERROR) <= merged.quantile(1.0)
    assert sum(count for bin_index, count in merged.counts.items() if count) == 23
    assert sum(bucket.counts.get("type", {}).get("shaped", (0, 0))[0] for bucket in buckets) == 3
    assert [bucket.at for bucket in buckets] == sorted({bucket.at for bucket in buckets})


async def test_a_bucket_counts_the_arrivals_at_each_proxy(world: ProxyProcessDriver) -> None:
    """Connections that a fault breaks before their request is read count too. A closed port has no arrivals."""

    async def wait_for_arrivals(minimum: int) -> list[tuple[int, int] | None]:
        arrivals: list[tuple[int, int] | None] = []

        def has_enough() -> bool:
            arrivals.extend(TrafficBucket.decode(data).arrivals.get("web") for data in world.process.take_buckets())
            # One further bucket shows that nothing is counted twice.
            return None in arrivals or sum(max(counts) for counts in arrivals[:-1] if counts) >= minimum

        await until(has_enough)
        return arrivals

    # A second may have ended before the process got its proxy.
    await until(lambda: any("web" in TrafficBucket.decode(data).arrivals for data in world.process.take_buckets()))
    for _ in range(5):
        await world.get()
    per_second = [counts for counts in await wait_for_arrivals(5) if counts is not None]
    assert sum(requests for requests, _ in per_second) == 5
    run = await world.inject("reset_peer")
    for _ in range(3):
        with pytest.raises((OSError, EOFError)):
            await world.get()
    per_second = [counts for counts in await wait_for_arrivals(3) if counts is not None]
    assert (sum(requests for requests, _ in per_second), sum(connections for _, connections in per_second)) == (0, 3)
    await world.process.revert(run)
    await world.inject("connection_refused")
    with pytest.raises((OSError, EOFError)):
        await world.get()
    assert None in await wait_for_arrivals(1)


async def test_a_bucket_counts_open_client_connections(world: ProxyProcessDriver) -> None:
    async def wait_for_open_connections(count: int) -> None:
        await until(
            lambda: count in {TrafficBucket.decode(data).open_connections for data in world.process.take_buckets()}
        )

    first, *_ = [await world.connect() for _ in range(3)]
    await wait_for_open_connections(3)
    await close_writer(first[1])
    await world.get()
    await wait_for_open_connections(2)


async def test_the_main_process_keeps_traffic_counters_without_querying_the_proxy(world: ProxyProcessDriver) -> None:
    """A scrape does not wait for a hung process, and counters do not decrease when that process ends."""
    await world.get()
    await until(lambda: world.process.traffic.requests["2xx"] == 1)
    await world.lose_process(signal.SIGSTOP)
    assert world.process.traffic.requests["2xx"] == 1
    await until(lambda: world.process.ready)


def test_all_proxies_are_aggregated_into_one_bucket() -> None:
    aggregator = TrafficAggregator()
    for driver in (EngineDriver(folding=aggregator), EngineDriver(folding=aggregator)):
        driver.client(http_request("/a"))
        driver.service(OK)
        driver.catch_up()
    assert aggregator.close_second(1, {}).counts["endpoint"] == {"GET /a": (2, 0)}


def test_a_bucket_names_no_more_proxies_than_the_main_process_can_decode() -> None:
    aggregator = TrafficAggregator()
    for number in range(limits.MAX_PROXIES + 1):
        aggregator.counters_for(f"p{number}").record_opaque_exchange("tcp", 0.1, failed=False)
        aggregator.remove_proxy(f"p{number}")
    bucket = aggregator.close_second(1, {})
    bucket.arrivals = {f"p{number}": (1, 1) for number in range(limits.MAX_PROXIES)}
    decoded = TrafficBucket.decode(bucket.encode())
    assert (len(decoded.proxies), len(decoded.arrivals)) == (limits.MAX_PROXIES, limits.MAX_PROXIES)


def test_a_bounded_number_of_proxies_have_latency_totals_until_they_are_removed() -> None:
    aggregator = TrafficAggregator()
    for number in range(limits.MAX_EVENT_PROXIES + 2):
        aggregator.counters_for(f"p{number}").record_opaque_exchange("tcp", 0.1, failed=False)
    aggregator.remove_proxy("p0")
    aggregator.close_second(1, {})
    counts = {proxy: latencies.count for proxy, latencies in aggregator.traffic.request_latencies.items()}
    assert counts == {f"p{number}": 1 for number in range(1, limits.MAX_EVENT_PROXIES)} | {"other": 2}


def test_affected_requests_are_counted_by_endpoint() -> None:
    slow = fault("latency", latencyMs=300, match={"path": "/slow"})
    driver = EngineDriver([slow])
    for target in ("/slow", "/quick"):
        driver.client(http_request(target))
        driver.service(OK)
        driver.advance(1.0)
    close_bucket(driver)
    traffic = driver.folding.traffic
    assert traffic.affected_by_endpoint == {"GET /slow": 1}
    (latencies,) = traffic.request_latencies.values()
    assert traffic.requests["2xx"] == traffic.protocols["http"] == latencies.count == 2
    assert slow.effect.delays.count == slow.effect.report()["requests"] == 1
    assert slow.effect.delays.quantile(0.5) == pytest.approx(300, rel=2 * RELATIVE_ERROR)
    changed = EngineDriver([fault("http_error", probability=1.0), fault("bandwidth")])
    changed.client(http_request("/bad"))
    changed.advance(10.0)
    close_bucket(changed)
    assert changed.folding.traffic.affected_by_endpoint == {"GET /bad": 1}


def test_affected_endpoints_are_bounded_and_evicted_when_idle() -> None:
    aggregator = TrafficAggregator()
    hour = int(limits.EVENT_NAME_IDLE_TIMEOUT)
    counts = aggregator.counters_for("p")
    for number in range(limits.MAX_ENDPOINT_SERIES + 5):
        counts.record_affected(parse_request(http_request(f"/{'x' * (number + 1)}")))
    aggregator.close_second(1_700_000_000, {})
    assert len(aggregator.traffic.affected_by_endpoint) == limits.MAX_ENDPOINT_SERIES + 1
    assert aggregator.traffic.affected_by_endpoint["other"] == 5
    counts.record_affected(parse_request(http_request("/x")))
    aggregator.close_second(1_700_000_000 + hour, {})
    counts.record_affected(parse_request(http_request("/new")))
    aggregator.close_second(1_700_000_001 + hour, {})
    assert aggregator.traffic.affected_by_endpoint["GET /new"] == 1
    assert aggregator.traffic.affected_by_endpoint["GET /x"] == 2
    assert len(aggregator.traffic.affected_by_endpoint) == limits.MAX_ENDPOINT_SERIES + 1


@pytest.mark.parametrize(
    "sample",
    [{"percent": 50, "by": "connection"}, {"percent": 50, "by": "header:X-User"}],
    ids=["of connections", "of requests"],
)
def test_sampled_and_control_traffic_are_counted_as_two_groups(sample: dict[str, object]) -> None:
    slow = fault("latency", latencyMs=400, sample=sample)
    aggregator = TrafficAggregator()
    for number in range(40):
        driver = EngineDriver([slow], folding=aggregator)
        driver.client(f"GET / HTTP/1.1\r\nHost: a\r\nX-User: {number}\r\n\r\n".encode())
        driver.service(OK)
        driver.advance(0.5)
    untouched = EngineDriver([], folding=aggregator)
    untouched.client(http_request("/"))
    untouched.service(OK)
    untouched.catch_up()
    bucket = TrafficBucket.decode(aggregator.close_second(1_700_000_000, {}).encode())
    sampled = bucket.groups["sampled"]
    control = bucket.groups["control"]
    assert sampled.requests + control.requests == 40
    assert 5 < sampled.requests < 35
    assert control.requests == slow.effect.report()["control"]
    assert sampled.latencies.quantile(0.01) >= 400 * (1 - RELATIVE_ERROR)
    assert control.latencies.quantile(1.0) < 100
    assert bucket.counts["type"]["request"][0] == 41
    assert TrafficBucket.decode(aggregator.close_second(1_700_000_001, {}).encode()).groups == {}


def test_a_connection_is_in_no_group_after_its_fault_ends() -> None:
    driver = EngineDriver([fault("latency", sample={"percent": 0, "by": "connection"})])
    driver.client(http_request("/a"))
    driver.service(OK)
    assert close_bucket(driver).groups["control"].requests == 1
    driver.execute(driver.engine.set_faults([], driver.now))
    driver.client(http_request("/a"))
    driver.service(OK)
    assert close_bucket(driver).groups == {}


async def test_the_buckets_say_when_each_call_began(world: ProxyProcessDriver) -> None:
    """Three requests on one connection are three calls, whether they take a fast path or not."""
    reader, writer = await world.connect()
    call_times_ms: list[int] = []
    periods_ms = []

    def has_calls(count: int) -> bool:
        for log in (BucketTimings.decode(data).call_log for data in world.process.take_buckets()):
            assert log is not None
            for slot in log.slots_by_proxy.get("web") or ():
                call_times_ms.extend([log.start_ms + slot.offset_ms] * slot.calls)
        return len(call_times_ms) >= count

    await until(lambda: has_calls(1))  # Opening the connection is a call too.
    for target in ("/", "/" + "x" * MAX_FAST_PATH_BYTES, "/"):
        sent_ms = int(1000 * SystemClock.boot())
        writer.write(http_request(target))
        await read_response(reader)
        periods_ms.append(range(sent_ms, int(1000 * SystemClock.boot()) + 1))
    await close_writer(writer)
    await until(lambda: has_calls(4))
    assert all(at_ms in period for at_ms, period in zip(call_times_ms[1:], periods_ms, strict=True))


def test_calls_that_do_not_wait_for_each_other_overlap() -> None:
    counter = CallCounter()
    first = CallDetector(counter)
    second = CallDetector(counter)
    first.on_client_activity(1.0)
    first.on_client_activity(1.001)  # This continues the same call.
    first.on_server_data(1.125)
    first.on_client_activity(1.25)
    second.on_client_activity(1.25)
    assert take_call_log({"db": counter}, 1000, 2000).slots_by_proxy == {"db": [CallSlot(0, 1, 0), CallSlot(250, 2, 1)]}


def test_calls_that_do_not_fit_into_a_bucket_are_marked_as_missing() -> None:
    counters = {name: CallCounter() for name in ("busy", "quiet")}
    counters["busy"].calls.update(dict.fromkeys(range(MAX_SLOTS), 1))
    counters["quiet"].calls[5] = 1
    assert take_call_log(counters, 0, 2000).slots_by_proxy == {"busy": None, "quiet": [CallSlot(5, 1, 0)]}


async def test_the_buckets_say_when_a_fault_affected_a_call(world: ProxyProcessDriver) -> None:
    await world.inject("http_error", match={"path": "/write"})
    await world.get("/read")
    sent_ms = int(1000 * SystemClock.boot())
    await world.get("/write")
    period_ms = range(sent_ms, int(1000 * SystemClock.boot()) + 1)
    affected_ms: list[int] = []

    def has_affected_calls() -> bool:
        for log in (BucketTimings.decode(data).call_log for data in world.process.take_buckets()):
            assert log is not None
            for slot in log.slots_by_proxy.get("web") or ():
                affected_ms.extend([log.start_ms + slot.offset_ms] * slot.affected)
        return bool(affected_ms)

    await until(has_affected_calls)
    assert [at_ms in period_ms for at_ms in affected_ms] == [True]
