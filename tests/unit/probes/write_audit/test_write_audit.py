"""Tests of write audits against local services that lose, duplicate and delay confirmed writes."""

import asyncio
import contextlib
import itertools
import tracemalloc
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from raftchaos.measurements.probe_failures import (
    NewestRecordsMissing,
    NoRecordsListed,
    ProbeFailure,
    RecordsDisappearing,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.load.runner import LoadRunner
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.ipc import LoadAssignment
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.probes.write_audit import recorder
from raftchaos.probes.write_audit.http import open_http_stores
from tests.support.ledgers import anomaly_ranges, write_and_verify
from tests.support.waiting import until


class Orders:
    """An order service. `behavior` maps a request's number to the copies that it stores and the status."""

    def __init__(self) -> None:
        self.url = ""
        self.count = 0
        self.names = list[str]()
        self.behavior: Callable[[int], tuple[int, int]] = lambda count: (1, 201)
        self.hidden = 0
        """The number of latest orders that are not visible yet. Each listing reveals one more."""
        self.page: Callable[[], slice] = lambda: slice(None)

    async def post(self, request: web.Request) -> web.Response:
        self.count += 1
        copies, status = self.behavior(self.count)
        self.names += [await request.text()] * copies
        return web.Response(status=status)

    async def get(self, request: web.Request) -> web.Response:
        queried_name = request.query.get("name")
        visible = self.names[: len(self.names) - self.hidden][self.page()]
        self.hidden = max(0, self.hidden - 1)
        matches = [{"name": name, "link": f"/orders/{name}"} for name in visible if queried_name in (None, name)]
        return web.json_response({"query": queried_name, "orders": matches if request.path == "/orders" else []})


@pytest.fixture
async def orders(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Orders]:
    monkeypatch.setattr(recorder, "_REREAD_INTERVAL_SECONDS", 0.01)
    orders = Orders()
    app = web.Application()
    app.router.add_post("/orders", orders.post)
    app.router.add_get("/{path}", orders.get)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    orders.url = "http://{}:{}".format(*runner.addresses[0])
    yield orders
    await runner.cleanup()


def load_of(orders: Orders, read: str, **audit_options: Any) -> LoadParameters:
    audit = WriteAuditSpec(read=orders.url + read, settle_seconds=0, **audit_options)
    return LoadParameters(
        url=f"{orders.url}/orders", method="POST", body="{record}", requests_per_second=50, audit=audit
    )


@pytest.mark.parametrize("read", ["/orders", "/orders?name={record}"])
async def test_lost_and_duplicated_writes_are_found(orders: Orders, read: str) -> None:
    orders.behavior = lambda count: {2: (0, 201), 3: (0, 201), 5: (2, 201), 7: (1, 503), 8: (0, 503)}.get(
        count, (1, 201)
    )
    report = await write_and_verify(load_of(orders, read), 12)
    assert (report.confirmed, report.failed) == (10, 2)
    assert anomaly_ranges(report) == [((2, 3),), ((5, 5),), (), ((7, 7),)]


async def test_a_write_retried_after_a_lost_response_is_duplicated(orders: Orders) -> None:
    orders.behavior = lambda count: (1, 504 if count == 4 else 201)
    assert anomaly_ranges(await write_and_verify(load_of(orders, "/orders", retries=1))) == [(), ((4, 4),), (), ()]


@pytest.mark.parametrize(("ordered", "reordered"), [(True, ((1, 1),)), (False, ())])
async def test_order_is_checked_only_if_requested(orders: Orders, ordered: bool, reordered: tuple) -> None:
    load = load_of(orders, "/orders", ordered=ordered)
    assert (
        anomaly_ranges(await write_and_verify(load, between=lambda: orders.names.append(orders.names.pop(0))))[2]
        == reordered
    )


async def test_a_write_that_becomes_visible_late_is_not_lost(orders: Orders) -> None:
    orders.hidden = 4
    assert anomaly_ranges(await write_and_verify(load_of(orders, "/orders"))) == [(), (), (), ()]


async def test_the_last_write_gets_the_full_settle_time(orders: Orders) -> None:
    """The service reveals orders in batches. The next is due half the settle time after the first read."""
    now = asyncio.get_running_loop().time
    read_times = list[float]()

    def page() -> slice:
        read_times.append(now())
        return slice(6 if now() < read_times[0] + 0.15 else None)

    orders.page = page
    load = replace(load_of(orders, ""), audit=WriteAuditSpec(read=f"{orders.url}/orders", settle_seconds=0.3))
    assert anomaly_ranges(await write_and_verify(load)) == [(), (), (), ()]


@contextlib.asynccontextmanager
async def audit_after_faults(orders: Orders, recovery_seconds: float) -> AsyncIterator[recorder.WriteAuditRecorder]:
    """Run an audit that made five writes before its faults ended."""
    request = WriteAuditRequest(load_of(orders, "/orders?name={record}"), 1, False, 20.0, recovery_seconds)
    audit = recorder.WriteAuditRecorder(request, DirectAccess(ProbePolicy()), lambda: True)
    task = asyncio.create_task(audit.run())
    try:
        for _ in range(5):
            await audit.write()
        audit.update(replace(request, is_due=True))
        yield audit
    finally:
        task.cancel()
        await asyncio.wait([task])


async def final_report(audit: recorder.WriteAuditRecorder) -> WriteAuditStatus:
    await until(lambda: audit._round.is_finished)
    report = audit.take_report()
    assert report is not None
    return report


async def test_a_write_that_is_lost_as_the_store_recovers_is_found(orders: Orders) -> None:
    orders.behavior = lambda count: (1, 201) if count <= 5 else (0, 503 if count <= 25 else 201)
    async with audit_after_faults(orders, 1) as audit:
        for _ in range(21):
            await audit.write()
        assert anomaly_ranges(await final_report(audit))[0] == ((26, 26),)


async def test_writes_in_a_queue_are_not_lost_while_its_consumer_may_still_recover(orders: Orders) -> None:
    read_numbers = itertools.count()
    orders.page = lambda: slice(3 if next(read_numbers) < 40 else None)
    async with audit_after_faults(orders, 30) as audit:
        await audit.write()
        assert anomaly_ranges(await final_report(audit)) == [(), (), (), ()]


async def test_a_loss_is_reported_without_delay_if_later_writes_are_visible(orders: Orders) -> None:
    orders.behavior = lambda count: (int(count != 4), 201)
    async with audit_after_faults(orders, 3600) as audit:
        await audit.write()
        assert anomaly_ranges(await final_report(audit))[0] == ((4, 4),)


@pytest.mark.parametrize(
    ("pages", "failure"),
    [([slice(4), slice(4)], NewestRecordsMissing(4)), ([slice(3, None), slice(5, None)], RecordsDisappearing())],
)
async def test_one_page_of_a_list_proves_no_loss(orders: Orders, pages: list[slice], failure: ProbeFailure) -> None:
    orders.page = iter(pages).__next__
    report = await write_and_verify(load_of(orders, "/orders"))
    assert report.findings is None
    assert report.failure == failure


async def test_the_last_records_are_lost_if_each_was_queried_individually(orders: Orders) -> None:
    orders.page = lambda: slice(4)
    assert anomaly_ranges(await write_and_verify(load_of(orders, "/orders?name={record}")))[0] == ((5, 10),)


async def test_a_wrong_read_url_is_inconclusive(orders: Orders) -> None:
    report = await write_and_verify(load_of(orders, "/other?name={record}"))
    assert (report.findings, report.failure) == (None, NoRecordsListed(10))


@pytest.mark.parametrize(
    ("url", "head", "repeated"),
    [
        ("http://{}/", b"HTTP/1.1 200 OK\r\n\r\n", b"book-1-r" + b" " * 1000),
        ("http://{}/{{record}}", b"HTTP/1.1 200 OK\r\n\r\n", b"book-1-r" + b" " * 1000),
    ],
    ids=["list", "record"],
)
async def test_a_store_cannot_fill_the_memory_that_all_loads_share(url: str, head: bytes, repeated: bytes) -> None:
    async def flood(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read(4096)
            writer.write(head)
            for _ in range((16 << 20) // (64 * len(repeated))):
                writer.write(64 * repeated)
                await writer.drain()

    async with await asyncio.start_server(flood, "127.0.0.1", 0) as server:
        url = url.format("{}:{}".format(*server.sockets[0].getsockname()))
        load = LoadParameters(url=url, requests_per_second=1, timeout_seconds=60, audit=WriteAuditSpec(read=url))
        _, store = open_http_stores(load, url, "book", DirectAccess(ProbePolicy()), "", write_checker=ResponseChecker())
        tracemalloc.start()
        try:
            assert await store.read(1) in ([1], [1, 1])
            assert tracemalloc.get_traced_memory()[1] < 5 << 20
        finally:
            tracemalloc.stop()
            await store.close()


async def test_an_error_without_a_message_does_not_confirm_a_write() -> None:
    """asyncio's error has no message when a connection ends during a handshake, as at a proxy of a dead service."""

    async def respond_and_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read(4096)
            writer.write_eof()
            await reader.read()

    async with await asyncio.start_server(respond_and_close, "127.0.0.1", 0) as server:
        url = "https://{}:{}/{{record}}".format(*server.sockets[0].getsockname())
        load = LoadParameters(url=url, requests_per_second=1, verify=False, audit=WriteAuditSpec(read=url))
        audit_recorder = recorder.WriteAuditRecorder(
            WriteAuditRequest(load, 1, False, 20.0), DirectAccess(ProbePolicy()), lambda: True
        )
        _, failure = await audit_recorder.write()
        await audit_recorder._write_store.close()
    report = audit_recorder.take_report()
    assert report is not None
    assert (bool(failure), report.confirmed, report.failure) == (True, 0, failure)


async def test_an_audit_survives_a_pause_of_its_load(orders: Orders) -> None:
    loads = LoadRunner(DirectAccess(ProbePolicy()))
    parameters = load_of(orders, "/orders")
    reports = list[WriteAuditStatus]()
    audit = WriteAuditRequest(parameters, 1, False, 20.0)
    assigned = {"t/0": ResolvedLoad("orders", parameters)}
    before = asyncio.all_tasks()

    def is_final() -> bool:
        reports.extend(report for _, report in loads.collect_report().audit_reports)
        return bool(reports) and reports[-1].is_final

    for count in (3, 6):
        loads.assign(LoadAssignment(assigned, 1e12, {"t/0": audit}))
        await until(lambda count=count: not is_final() and len(orders.names) >= count)
        loads.assign(LoadAssignment({}, 1e12, {"t/0": audit}))
    del orders.names[0]
    loads.assign(LoadAssignment({}, 1e12, {"t/0": replace(audit, is_due=True)}))
    await until(is_final)
    assert anomaly_ranges(reports[-1])[0] == ((1, 1),)
    loads.assign(LoadAssignment({}, 1e12))
    await until(
        lambda: is_final() and not any("WriteAuditRecorder" in repr(task) for task in asyncio.all_tasks() - before)
    )
