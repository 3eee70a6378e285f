"""Requests as cells: counts, statuses, latencies with what faults add, names without identifiers."""

from __future__ import annotations

import os
import signal

import pytest

from raftchaos import limits
from raftchaos.core.stats.histogram import RELATIVE_ERROR
from raftchaos.core.stats.traffic_bucket import TrafficBucket
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.protocols.http1.parser import parse_request
from raftchaos.proxy.stats.aggregator import TrafficAggregator
from raftchaos.proxy.stats.counters import endpoint_of
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import ProxyProcessDriver, close_writer
from tests.support.waiting import until

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def ask(target: str, method: str = "GET") -> bytes:
    return f"{method} {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode()


def closed(driver: EngineDriver) -> TrafficBucket:
    driver.catch_up()
    return TrafficBucket.decode(driver.folding.close_second(1_700_000_000, {}).encode())


def test_a_request_takes_from_its_head_to_the_end_of_its_response() -> None:
    driver = EngineDriver()
    for _ in range(3):
        driver.client(ask("/cart/17?x=1"))
        driver.advance(0.2)
        driver.service(OK[:-1])
        driver.advance(0.05)
        driver.service(OK[-1:])
    driver.client(ask("/cart/18"))
    driver.service(b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n")
    driver.client(ask("/lost"))
    driver.engine.on_abort()
    cell = closed(driver)
    assert cell.counts["type"] == {"request": (5, 2)}
    assert cell.counts["endpoint"] == {"GET /cart/{id}": (4, 1), "GET /lost": (1, 1)}
    assert cell.counts["status"] == {"200": (3, 0), "503": (1, 1)}
    assert cell.counts["protocol"] == {"http": (5, 2)}
    assert cell.latencies[""].count == 4
    assert cell.latencies["GET /cart/{id}"].quantile(0.75) == pytest.approx(250, rel=2 * RELATIVE_ERROR)
    assert len(cell.samples) + cell.unsampled == 5
    assert closed(driver).counts == {}, "the next second begins anew"


@pytest.mark.parametrize("parameters", [{"latencyMs": 400}, {"latencyMs": 400, "direction": "upstream"}])
def test_what_a_fault_adds_counts(parameters: dict[str, object]) -> None:
    driver = EngineDriver([fault("latency", **parameters)])
    driver.client(ask("/a"))
    driver.advance(0.4)
    driver.service(OK)
    driver.advance(0.4)
    assert b"ok" in driver.sent[1]
    assert closed(driver).latencies[""].quantile(0.5) >= 400 * (1 - RELATIVE_ERROR)


def test_the_answer_of_a_fault_counts_with_its_status() -> None:
    driver = EngineDriver([fault("http_error")])
    driver.client(ask("/a"))
    cell = closed(driver)
    ((status, counts),) = cell.counts["status"].items()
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
    assert closed(driver).counts["type"]["request"] == (1, 0)


@pytest.mark.parametrize("faults", [[], [fault("http_error", match={"path": "/other"})]])
@pytest.mark.parametrize(("first", "failed"), [(UPSTREAM, 0), (DOWNSTREAM, 1)])
@pytest.mark.parametrize("in_order", [True, False])
def test_a_stream_of_events_ends_when_its_client_leaves(
    faults: list[TrafficFault], first: int, failed: int, in_order: bool
) -> None:
    """One that the service breaks off has failed."""
    driver = EngineDriver(faults)
    driver.client(ask("/events"))
    driver.service(
        b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n:\n\n\r\n"
    )
    driver.advance(1)
    for direction in (first, 1 - first):
        if in_order:
            driver.eof(direction)
        else:
            driver.engine.on_error(direction, driver.now)
    driver.engine.on_abort()
    cell = closed(driver)
    assert cell.counts["type"]["request"] == (1, failed)
    assert [latencies.quantile(0.5) for latencies in cell.latencies.values()] == pytest.approx(
        [] if failed else [1000.0] * 2, rel=2 * RELATIVE_ERROR
    )


def test_a_response_without_a_length_ends_with_its_connection() -> None:
    driver = EngineDriver()
    driver.client(ask("/a"))
    driver.service(b"HTTP/1.1 200 OK\r\n\r\nsome")
    driver.advance(0.1)
    driver.eof(1)
    cell = closed(driver)
    assert cell.counts["status"] == {"200": (1, 0)}
    assert cell.latencies[""].quantile(0.5) == pytest.approx(100, rel=2 * RELATIVE_ERROR)


def test_what_faults_did_is_counted_by_fault_and_type() -> None:
    folding = TrafficAggregator()
    folding.register_fault("r", "rate_limit")
    folding.register_fault("s", "bandwidth")
    folding.close_second(1, {"r": {"touched": 5}, "s": {"touched": 100, "connections": 1}})
    cell = folding.close_second(2, {"r": {"touched": 8}, "s": {"touched": 900, "connections": 3}})
    assert cell.counts["fault"] == {"rate_limit": (3, 0), "bandwidth": (2, 0)}
    assert cell.counts["type"] == {"rate_limited": (3, 0), "shaped": (2, 0)}


def test_the_busiest_endpoints_are_kept_and_everything_is_bounded() -> None:
    folding = TrafficAggregator()
    counts = folding.counters_for("p")
    for place in range(3000):
        letters = "".join(chr(97 + place // 26**power % 26) for power in range(3))
        counts.record_request(parse_request(ask(f"/x/{letters}")), 200, 0.01)
    for _ in range(10):
        counts.record_request(parse_request(ask("/x/aaa")), 200, 0.01)
    cell = folding.close_second(1, {})
    assert len(cell.counts["endpoint"]) <= limits.MAX_EVENT_ENDPOINTS + 1
    assert sum(count for count, _ in cell.counts["endpoint"].values()) == cell.events == 3010
    assert cell.counts["endpoint"]["GET /x/aaa"] == (11, 0)
    assert len(cell.samples) == limits.MAX_BUCKET_SAMPLES
    assert TrafficBucket.decode(cell.encode()).encode() == cell.encode()


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/", "GET /"),
        ("/orders/42/items", "GET /orders/{id}/items"),
        ("/u/3f2504e0-4f89-11d3-9a0c-0305e82c3301", "GET /u/{id}"),
        ("/t/deadbeef01", "GET /t/{id}"),
        ("/api/v1/checkout", "GET /api/v1/checkout"),
        ('/a"b\n', "GET /a'b?"),
        ("/" + "/long" * 100, ("GET //long" + "/long" * 100)[: limits.MAX_ENDPOINT_LENGTH]),
    ],
)
def test_identifiers_are_folded(path: str, name: str) -> None:
    assert endpoint_of("GET", path) == name


async def test_a_process_sends_a_cell_a_second(world: ProxyProcessDriver) -> None:
    """What clients asked for stands in the cells of these seconds, with the latency that a fault gave it."""
    cells: list[TrafficBucket] = []

    def requests() -> int:
        cells.extend(map(TrafficBucket.decode, world.process.take_buckets()))
        return sum(cell.counts.get("type", {}).get("request", (0, 0))[0] for cell in cells)

    for _ in range(20):
        await world.get()
    run = await world.inject("latency", latencyMs=300)
    for _ in range(3):
        await world.get()
    await world.process.revert(run)
    await until(lambda: requests() >= 23)
    assert requests() == 23
    latencies = [cell.latencies[""] for cell in cells if "" in cell.latencies]
    whole = latencies[0]
    for histogram in latencies[1:]:
        whole.merge(histogram)
    assert whole.quantile(0.5) < 300 * (1 - RELATIVE_ERROR) <= whole.quantile(1.0)
    assert sum(count for bucket, count in whole.counts.items() if count) == 23
    assert sum(cell.counts.get("type", {}).get("shaped", (0, 0))[0] for cell in cells) == 3
    assert [cell.at for cell in cells] == sorted({cell.at for cell in cells})


async def test_a_cell_says_what_reached_each_proxy(world: ProxyProcessDriver) -> None:
    """Also what a fault broke before its request was seen; a closed port sees nobody."""

    async def arrived(least: int) -> list[tuple[int, int] | None]:
        found: list[tuple[int, int] | None] = []

        def enough() -> bool:
            found.extend(TrafficBucket.decode(data).arrivals.get("web") for data in world.process.take_buckets())
            return len(found) >= least and (None in found or sum(max(one) for one in found if one) >= least)

        await until(enough)
        return found

    for _ in range(5):
        await world.get()
    seen = [one for one in await arrived(5) if one is not None]
    assert sum(requests for requests, _ in seen) == 5
    run = await world.inject("reset_peer")
    for _ in range(3):
        with pytest.raises((OSError, EOFError)):
            await world.get()
    seen = [one for one in await arrived(3) if one is not None]
    assert (sum(requests for requests, _ in seen), sum(connections for _, connections in seen)) == (0, 3)
    await world.process.revert(run)
    await world.inject("connection_refused")
    with pytest.raises((OSError, EOFError)):
        await world.get()
    assert None in await arrived(1)


async def test_a_cell_says_how_many_connections_clients_keep(world: ProxyProcessDriver) -> None:
    async def keep(count: int) -> None:
        await until(
            lambda: count in {TrafficBucket.decode(data).open_connections for data in world.process.take_buckets()}
        )

    first, *_ = [await world.connect() for _ in range(3)]
    await keep(3)
    await close_writer(first[1])
    await world.get()
    await keep(2)


async def test_main_knows_what_was_relayed_without_asking(world: ProxyProcessDriver) -> None:
    """A scrape does not wait for a process that hangs, and counters do not fall when it goes."""
    await world.get()
    await until(lambda: world.process.traffic.requests["2xx"] == 1)
    assert world.process.pid
    os.kill(world.process.pid, signal.SIGSTOP)
    await until(lambda: not world.process.ready)
    assert world.process.traffic.requests["2xx"] == 1
    await until(lambda: world.process.ready)


def test_all_proxies_fold_into_one_cell() -> None:
    folding = TrafficAggregator()
    for driver in (EngineDriver(folding=folding), EngineDriver(folding=folding)):
        driver.client(ask("/a"))
        driver.service(OK)
        driver.catch_up()
    assert folding.close_second(1, {}).counts["endpoint"] == {"GET /a": (2, 0)}


def test_a_cell_names_no_more_proxies_than_main_reads() -> None:
    folding = TrafficAggregator()
    for number in range(limits.MAX_PROXIES + 1):
        folding.counters_for(f"p{number}").record_opaque_exchange("tcp", 0.1, failed=False)
        folding.remove_proxy(f"p{number}")
    cell = folding.close_second(1, {})
    cell.arrivals = {f"p{number}": (1, 1) for number in range(limits.MAX_PROXIES)}
    read = TrafficBucket.decode(cell.encode())
    assert (len(read.proxies), len(read.arrivals)) == (limits.MAX_PROXIES, limits.MAX_PROXIES)


def test_what_faults_touched_is_counted_by_endpoint() -> None:
    slow = fault("latency", latencyMs=300, match={"path": "/slow"})
    driver = EngineDriver([slow])
    for target in ("/slow", "/quick"):
        driver.client(ask(target))
        driver.service(OK)
        driver.advance(1.0)
    closed(driver)
    traffic = driver.folding.traffic
    assert traffic.affected_by_endpoint == {"GET /slow": 1}
    assert traffic.requests["2xx"] == traffic.protocols["http"] == traffic.request_latencies.count == 2
    assert slow.effect.delays.count == slow.effect.report()["requests"] == 1
    assert slow.effect.delays.quantile(0.5) == pytest.approx(300, rel=2 * RELATIVE_ERROR)
    changed = EngineDriver([fault("http_error", probability=1.0), fault("bandwidth")])
    changed.client(ask("/bad"))
    changed.advance(10.0)
    closed(changed)
    assert changed.folding.traffic.affected_by_endpoint == {"GET /bad": 1}


def test_touched_endpoints_are_bounded_and_make_room_when_they_are_idle() -> None:
    folding = TrafficAggregator()
    hour = int(limits.EVENT_NAME_IDLE_TIMEOUT)
    counts = folding.counters_for("p")
    for number in range(limits.MAX_ENDPOINT_SERIES + 5):
        counts.record_affected(parse_request(ask(f"/{'x' * (number + 1)}")))
    folding.close_second(1_700_000_000, {})
    assert len(folding.traffic.affected_by_endpoint) == limits.MAX_ENDPOINT_SERIES + 1
    assert folding.traffic.affected_by_endpoint["other"] == 5
    counts.record_affected(parse_request(ask("/x")))
    folding.close_second(1_700_000_000 + hour, {})
    counts.record_affected(parse_request(ask("/new")))
    folding.close_second(1_700_000_001 + hour, {})
    assert folding.traffic.affected_by_endpoint["GET /new"] == 1
    assert folding.traffic.affected_by_endpoint["GET /x"] == 2
    assert len(folding.traffic.affected_by_endpoint) == limits.MAX_ENDPOINT_SERIES + 1


@pytest.mark.parametrize(
    "sample",
    [{"percent": 50, "by": "connection"}, {"percent": 50, "by": "header:X-User"}],
    ids=["of connections", "of requests"],
)
def test_what_a_sample_takes_in_and_what_it_leaves_out_are_two_groups(sample: dict[str, object]) -> None:
    slow = fault("latency", latencyMs=400, sample=sample)
    folding = TrafficAggregator()
    for number in range(40):
        driver = EngineDriver([slow], folding=folding)
        driver.client(f"GET / HTTP/1.1\r\nHost: a\r\nX-User: {number}\r\n\r\n".encode())
        driver.service(OK)
        driver.advance(0.5)
    untouched = EngineDriver([], folding=folding)
    untouched.client(ask("/"))
    untouched.service(OK)
    untouched.catch_up()
    cell = TrafficBucket.decode(folding.close_second(1_700_000_000, {}).encode())
    taken = cell.groups["sampled"]
    left = cell.groups["control"]
    assert taken.requests + left.requests == 40
    assert 5 < taken.requests < 35
    assert left.requests == slow.effect.report()["control"]
    assert taken.latencies.quantile(0.01) >= 400 * (1 - RELATIVE_ERROR)
    assert left.latencies.quantile(1.0) < 100
    assert cell.counts["type"]["request"][0] == 41
    assert TrafficBucket.decode(folding.close_second(1_700_000_001, {}).encode()).groups == {}


def test_when_its_fault_is_over_a_connection_is_in_no_group() -> None:
    driver = EngineDriver([fault("latency", sample={"percent": 0, "by": "connection"})])
    driver.client(ask("/a"))
    driver.service(OK)
    assert closed(driver).groups["control"].requests == 1
    driver.execute(driver.engine.set_faults([], driver.now))
    driver.client(ask("/a"))
    driver.service(OK)
    assert closed(driver).groups == {}
