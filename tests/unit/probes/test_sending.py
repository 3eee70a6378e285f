"""Loads on servers within the test: each request is sent when it is due, and none is forgotten."""

from __future__ import annotations

import asyncio
import itertools
import math
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raftchaos import limits
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.probe_failures import (
    AddressForbidden,
    CertificatesUnreadable,
    ConnectFailed,
    ConnectRefused,
    ErrorStatus,
    ProbeFailure,
    ResponseTimeout,
    SenderWithoutLease,
    TlsHandshakeFailed,
    TooManyOpenRequests,
)
from raftchaos.model.state.resolved import ResolvedLoad
from raftchaos.probes.access import DirectAccess
from raftchaos.probes.base import ProbePolicy
from raftchaos.probes.ipc import LoadAssignment
from raftchaos.probes.load_generator import LoadGenerator, RequestResult
from raftchaos.probes.load_runner import LoadRunner
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until


class Service:
    """A server that counts what it gets, and answers as it is told."""

    def __init__(self) -> None:
        self.asked: list[web.Request] = []
        self.answer: Callable[[], Awaitable[int]] = self.well
        self.address = ""

    async def well(self) -> int:
        return 200

    async def never(self) -> int:
        await asyncio.sleep(3600)
        return 200

    async def handle(self, request: web.Request) -> web.Response:
        self.asked.append(request)
        return web.Response(status=await self.answer())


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

    def __init__(self, *, rate: float = 100.0, may: Callable[[], bool] = lambda: True, **parameters: Any) -> None:
        self.ended: list[RequestResult] = []
        load = LoadParameters(requests_per_second=rate, **parameters)
        self.sending = LoadGenerator(load, self.ended.append, access=DirectAccess(ProbePolicy()), has_lease=may)
        self._stop = asyncio.Event()
        self._task = asyncio.create_task(self.sending.run(self._stop))

    async def end(self) -> Counter[ProbeFailure | None]:
        """What was wrong with the requests, once all have ended."""
        self._stop.set()
        await self._task
        assert not self.sending.open_request_ages()
        return Counter(one.failure for one in self.ended)


async def test_a_stall_shows_in_each_request_that_was_due_meanwhile(service: Service) -> None:
    load = Load(url=f"http://{service.address}/checkout")
    await until(lambda: len(load.ended) >= 20, 60.0)
    again = asyncio.Event()

    async def stalled() -> int:
        await again.wait()
        return 200

    service.answer = stalled
    await until(
        lambda: (
            sum(one > 0.2 for one in load.sending.open_request_ages()) > 20
            and max(load.sending.open_request_ages()) > 1
        ),
        60.0,
    )
    again.set()
    assert set(await load.end()) == {None}
    slow = [one.latency_seconds for one in load.ended if one.latency_seconds > 0.2]
    assert len(slow) > 20
    assert max(slow) > 0.9
    steps = [later - due for due, later in itertools.pairwise(sorted(one.scheduled_at for one in load.ended))]
    assert all(step * 100 == pytest.approx(round(step * 100)) for step in steps), "they are due at an even rate"


async def test_a_service_that_dies_shows_as_failures(service: Service) -> None:
    load = Load(url=f"http://{service.address}/", timeout_seconds=0.5)
    await until(lambda: len(load.ended) >= 10, 60.0)
    service.answer = service.never
    before = len(load.ended)
    await until(lambda: len(load.sending.open_request_ages()) >= 10, 60.0)
    failures = await load.end()
    assert failures[ResponseTimeout(0.5)] >= 10
    assert len(load.ended) == len(service.asked) > before, "those that nobody answered before the end count, too"


async def test_connections_that_are_made_in_time_are_not_late_because_they_are_watched(service: Service) -> None:
    load = Load(address=service.address, timeout_seconds=0.03)
    await until(lambda: any(not one.failure for one in load.ended), 60.0)  # a busy machine may need more time for some
    await load.end()


async def test_what_is_wrong_with_an_answer(service: Service) -> None:
    async def broken() -> int:
        return 503

    service.answer = broken
    load = Load(url=f"http://{service.address}/")
    await until(lambda: len(load.ended) >= 3, 60.0)
    assert set(await load.end()) == {ErrorStatus(503)}
    assert all(one.has_response for one in load.ended)


async def test_each_request_has_a_name_of_its_own(service: Service) -> None:
    headers = {"Authorization": "Bearer x", "x-request-id": "mine"}
    load = Load(url=f"http://{service.address}/orders", method="POST", headers=headers, body='{"item": 3}')
    await until(lambda: len(load.ended) >= 5, 60.0)
    await load.end()
    first = service.asked[0]
    assert (first.method, first.path, first.headers["Authorization"]) == ("POST", "/orders", "Bearer x")
    names = [request.headers.getall("X-Request-ID") for request in service.asked]
    assert len({name for (name,) in names}) == len(service.asked)


async def test_whom_a_load_trusts(tmp_path: Path) -> None:
    async def well(request: web.Request) -> web.Response:
        return web.Response()

    certificate, key = write_certificate(tmp_path, "localhost")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    runner = web.ServerRunner(web.Server(well), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    url = f"https://localhost:{runner.addresses[0][1]}/"
    untrusted = TlsHandshakeFailed("self-signed certificate")
    for trusts, failure in (({"ca_file": certificate}, None), ({"verify": False}, None), ({}, untrusted)):
        load = Load(url=url, **trusts)
        await until(lambda load=load: len(load.ended) >= 3, 60.0)
        assert set(await load.end()) == {failure}
    load = Load(url=url, ca_file="/nowhere.pem")
    await until(lambda: load.sending.unsent_counts, 60.0)
    assert not await load.end()
    assert set(load.sending.unsent_counts) == {CertificatesUnreadable("/nowhere.pem", "No such file or directory")}
    await runner.cleanup()


async def test_connections_of_any_protocol(service: Service) -> None:
    load = Load(address=service.address)
    await until(lambda: len(load.ended) >= 5, 60.0)
    assert set(await load.end()) == {None}
    load = Load(address="127.0.0.1:1")
    await until(lambda: len(load.ended) >= 5, 60.0)
    assert set(await load.end()) == {ConnectRefused()}


async def test_what_this_machine_does_not_send_says_nothing_about_the_service(service: Service) -> None:
    for where in ({"url": "http://169.254.169.254/"}, {"address": "169.254.169.254:80"}):
        load = Load(**where)
        await until(lambda load=load: load.sending.unsent_counts, 60.0)
        assert not await load.end()
        assert isinstance(next(iter(load.sending.unsent_counts)), AddressForbidden)
    load = Load(url=f"http://{service.address}/", may=lambda: False)
    await until(lambda: load.sending.unsent_counts[SenderWithoutLease()] > 5, 60.0)
    assert not await load.end()
    assert not service.asked


async def test_a_refused_address_of_a_service_excuses_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = ("169.254.169.254", "127.0.0.1")
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, 1)) for host in hosts]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    load = Load(address="shop.example:1")
    await until(lambda: load.ended or load.sending.unsent_counts, 60.0)
    assert isinstance(next(iter(await load.end())), ConnectRefused | ConnectFailed)
    assert not load.sending.unsent_counts


async def test_a_load_that_broke_begins_again(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(*_: object) -> None:
        raise RuntimeError("of a kind that nobody has thought of")

    sends = LoadParameters(url=f"http://{service.address}/", requests_per_second=100.0)
    wanted = LoadAssignment({"t/0": ResolvedLoad("shoppers", sends)}, math.inf)
    loads = LoadRunner(DirectAccess(ProbePolicy()))
    with monkeypatch.context() as patch:
        patch.setattr(LoadGenerator, "run", broken)
        loads.assign(wanted)
        await asyncio.sleep(0.01)
        loads.collect_report()
    loads.assign(wanted)
    await until(lambda: service.asked, 60.0)
    loads.assign(LoadAssignment({}, math.inf))
    await until(lambda: not loads.collect_report().buckets, 60.0)


async def test_only_so_many_wait_at_a_time(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_OPEN_LOAD_REQUESTS", 5)
    service.answer = service.never
    load = Load(url=f"http://{service.address}/", timeout_seconds=1.0)
    await until(lambda: load.ended, 60.0)
    assert len(load.sending.open_request_ages()) <= 5
    assert TooManyOpenRequests(5) in await load.end()
