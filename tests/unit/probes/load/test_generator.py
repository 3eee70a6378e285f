"""Tests of load generation against local servers: each request is sent on schedule and accounted for."""

import asyncio
import math
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftchaos.measurements.probe_failures import (
    AddressForbidden,
    CertificatesUnreadable,
    ConnectFailed,
    ConnectRefused,
    ProbeFailure,
    ResponseTimeout,
    SenderWithoutLease,
    TlsHandshakeFailed,
    TooManyOpenRequests,
    UnexpectedStatus,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.load.generator import LoadGenerator, RequestResult
from raftchaos.probes.load.runner import LoadRunner
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.ipc import LoadAssignment
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.load_schedule import request_due_seconds
from raftchaos.probes.spec.resolved import ResolvedLoad
from tests.support.network_guard import LINK_LOCAL_ADDRESS, LINK_LOCAL_HOST
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until


class Service:
    """A server that records its requests and responds with the status that `respond` returns."""

    def __init__(self) -> None:
        self.requests: list[web.Request] = []
        self.respond: Callable[[], Awaitable[int]] = self.respond_ok
        self.address = ""

    async def respond_ok(self) -> int:
        return 200

    async def hang(self) -> int:
        await asyncio.sleep(3600)
        return 200

    async def handle(self, request: web.Request) -> web.Response:
        self.requests.append(request)
        return web.Response(status=await self.respond())


@pytest.fixture
async def service() -> AsyncIterator[Service]:
    service = Service()
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", service.handle)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    service.address = "{}:{}".format(*runner.addresses[0])
    yield service
    await runner.cleanup()


class Load:
    """A load that runs within the test."""

    def __init__(self, *, rate: float = 100.0, has_lease: Callable[[], bool] = lambda: True, **parameters: Any) -> None:
        self.results: list[RequestResult] = []
        load = LoadParameters(requests_per_second=rate, **parameters)
        self.generator = LoadGenerator(
            load, self.results.append, access=DirectAccess(ProbePolicy()), has_lease=has_lease
        )
        self._stop = asyncio.Event()
        self._task = asyncio.create_task(self.generator.run(self._stop))

    async def end(self) -> Counter[ProbeFailure | None]:
        """Stop the load, wait for all requests to end, and count their failures."""
        self._stop.set()
        await self._task
        assert not self.generator.open_request_ages()
        return Counter(result.failure for result in self.results)


async def test_a_stall_shows_in_each_request_that_was_due_meanwhile(service: Service) -> None:
    load = Load(url=f"http://{service.address}/checkout")
    await until(lambda: len(load.results) >= 20, 60.0)
    resume = asyncio.Event()

    async def stalled() -> int:
        await resume.wait()
        return 200

    service.respond = stalled
    await until(
        lambda: (
            sum(age > 0.2 for age in load.generator.open_request_ages()) > 20
            and max(load.generator.open_request_ages()) > 1
        ),
        60.0,
    )
    resume.set()
    assert set(await load.end()) == {None}
    slow = [result.latency_seconds for result in load.results if result.latency_seconds > 0.2]
    assert len(slow) > 20
    assert max(slow) > 0.9
    due_times = sorted(result.scheduled_at for result in load.results)
    # A busy machine may skip requests, even the first ones.
    schedule = [
        request_due_seconds(number, 100) for number in range(len(due_times) + load.generator.unsent_counts.total())
    ]
    assert any(
        all(
            any(math.isclose(due_at - due_times[0] + first, planned, abs_tol=1e-6) for planned in schedule)
            for due_at in due_times
        )
        for first in schedule
    ), "the stall does not move the schedule"


async def test_a_service_that_dies_shows_as_failures(service: Service) -> None:
    load = Load(url=f"http://{service.address}/", timeout_seconds=0.5)
    await until(lambda: len(load.results) >= 10, 60.0)
    service.respond = service.hang
    before = len(load.results)
    await until(lambda: len(load.generator.open_request_ages()) >= 10, 60.0)
    failures = await load.end()
    assert failures[ResponseTimeout(0.5)] >= 10
    assert len(load.results) == len(service.requests) > before, "requests that were never answered count too"


async def test_watching_for_an_early_close_does_not_cause_a_timeout(service: Service) -> None:
    load = Load(address=service.address, timeout_seconds=0.03)
    # On a busy machine, some attempts may take longer.
    await until(lambda: any(not result.failure for result in load.results), 60.0)
    await load.end()


async def test_an_error_status_counts_as_a_failure(service: Service) -> None:
    async def broken() -> int:
        return 503

    service.respond = broken
    load = Load(url=f"http://{service.address}/")
    await until(lambda: len(load.results) >= 3, 60.0)
    assert set(await load.end()) == {UnexpectedStatus(503, ("2xx",))}
    assert all(result.has_response for result in load.results)


async def test_each_request_has_a_unique_id(service: Service) -> None:
    headers = {"Authorization": "Bearer x", "x-request-id": "mine"}
    load = Load(url=f"http://{service.address}/orders", method="POST", headers=headers, body='{"item": 3}')
    await until(lambda: len(load.results) >= 5, 60.0)
    await load.end()
    first = service.requests[0]
    assert (first.method, first.path, first.headers["Authorization"]) == ("POST", "/orders", "Bearer x")
    names = [request.headers.getall("X-Request-ID") for request in service.requests]
    assert len({name for (name,) in names}) == len(service.requests)


async def test_a_load_verifies_certificates_as_configured(tmp_path: Path) -> None:
    async def respond_ok(request: web.Request) -> web.Response:
        return web.Response()

    certificate, key = write_certificate(tmp_path, "localhost")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    runner = web.ServerRunner(web.Server(respond_ok), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    url = f"https://localhost:{runner.addresses[0][1]}/"
    untrusted = TlsHandshakeFailed("self-signed certificate")
    for tls_options, failure in (({"ca_file": certificate}, None), ({"verify": False}, None), ({}, untrusted)):
        load = Load(url=url, **tls_options)
        await until(lambda load=load: len(load.results) >= 3, 60.0)
        assert set(await load.end()) == {failure}
    load = Load(url=url, ca_file="/nowhere.pem")
    await until(lambda: load.generator.unsent_counts, 60.0)
    assert not await load.end()
    assert set(load.generator.unsent_counts) == {CertificatesUnreadable("/nowhere.pem", "No such file or directory")}
    await runner.cleanup()


async def test_connections_of_any_protocol(service: Service) -> None:
    load = Load(address=service.address)
    await until(lambda: len(load.results) >= 5, 60.0)
    assert set(await load.end()) == {None}
    load = Load(address="127.0.0.1:1")
    await until(lambda: len(load.results) >= 5, 60.0)
    assert set(await load.end()) == {ConnectRefused()}


async def test_unsent_requests_are_not_counted_against_the_service(service: Service) -> None:
    for target in ({"url": f"http://{LINK_LOCAL_ADDRESS}/"}, {"address": LINK_LOCAL_ADDRESS}):
        load = Load(**target)
        await until(lambda load=load: load.generator.unsent_counts, 60.0)
        assert not await load.end()
        assert isinstance(next(iter(load.generator.unsent_counts)), AddressForbidden)
    load = Load(url=f"http://{service.address}/", has_lease=lambda: False)
    await until(lambda: load.generator.unsent_counts[SenderWithoutLease()] > 5, 60.0)
    assert not await load.end()
    assert not service.requests


async def test_a_load_waits_for_the_first_lease_of_a_node_that_was_resting(service: Service) -> None:
    loop = asyncio.get_running_loop()
    lease_arrives_at = loop.time() + 0.1
    load = Load(url=f"http://{service.address}/", has_lease=lambda: loop.time() >= lease_arrives_at)
    await until(lambda: load.results, 60.0)
    await load.end()
    assert SenderWithoutLease() not in load.generator.unsent_counts


async def test_a_forbidden_address_does_not_hide_the_failure_of_another(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = (LINK_LOCAL_HOST, "127.0.0.1")
    addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, 1)) for host in hosts]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
    load = Load(address="shop.example:1")
    await until(lambda: load.results or load.generator.unsent_counts, 60.0)
    assert isinstance(next(iter(await load.end())), ConnectRefused | ConnectFailed)
    assert not load.generator.unsent_counts


async def test_a_crashed_load_is_restarted(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(*_: object) -> None:
        raise RuntimeError("of a kind that nobody has thought of")

    parameters = LoadParameters(url=f"http://{service.address}/", requests_per_second=100.0)
    assignment = LoadAssignment({"t/0": ResolvedLoad("shoppers", parameters)}, math.inf)
    loads = LoadRunner(DirectAccess(ProbePolicy()))
    with monkeypatch.context() as patch:
        patch.setattr(LoadGenerator, "run", broken)
        loads.assign(assignment)
        await asyncio.sleep(0.01)
        loads.collect_report()
    loads.assign(assignment)
    await until(lambda: service.requests, 60.0)
    loads.assign(LoadAssignment({}, math.inf))
    await until(lambda: not loads.collect_report().results, 60.0)


async def test_the_number_of_open_requests_is_bounded(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.probes.load.generator.MAX_OPEN_LOAD_REQUESTS", 5)
    service.respond = service.hang
    load = Load(url=f"http://{service.address}/", timeout_seconds=1.0)
    await until(lambda: load.results, 60.0)
    assert len(load.generator.open_request_ages()) <= 5
    assert TooManyOpenRequests(5) in await load.end()
