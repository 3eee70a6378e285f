"""Tests with clients that verify a proxy's certificate: under the `tls_handshake` fault, and with pinning."""

import asyncio
import ssl
import time
from functools import partial
from pathlib import Path

import pytest

from raftchaos.proxy.tls.pinning import MAX_TLS_CLIENT_KINDS, TLS_PASSTHROUGH_SECONDS, PinningDetector
from tests.support.proxy.tls_proxy import tls_proxy
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.waiting import until


def test_a_slow_handshake_ends_with_the_fault(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            proxy.inject(problem="slow", delayMs=300)
            start = time.monotonic()
            assert b"200 OK" in await proxy.get()
            assert time.monotonic() - start > 0.3
            proxy.inject(problem="slow", delayMs=60_000)
            pending = asyncio.create_task(proxy.get())
            await until(lambda: proxy.effect()["affected"] == 2)
            proxy.plane.revert(["a#0@pay"])
            assert b"200 OK" in await pending

    run_in_proxy_loop(check())


def test_only_matching_clients_are_affected(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            proxy.inject(problem="expired", match={"clientAddress": ["192.0.2.1"]})
            assert b"200 OK" in await proxy.get()
            assert proxy.effect() == {"affected": 0, "unmatched": 1}

    run_in_proxy_loop(check())


def test_a_fault_counts_an_earlier_passed_through_connection(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            context = ssl.create_default_context(cafile=tmp_path / "tls.crt")
            connect = partial(
                asyncio.open_connection, "127.0.0.1", proxy.port, ssl=context, server_hostname="localhost"
            )
            with pytest.raises(ssl.SSLCertVerificationError):
                await connect()
            await until(lambda: proxy.plane.stats()["pay"].certificate_rejections == 1)
            reader, writer = await connect()
            proxy.inject("latency", latencyMs=1)
            assert proxy.effect()["pinned_certificate"] == 1
            await proxy.plane.remove_proxy("pay")
            assert await asyncio.wait_for(reader.read(), 10) == b""
            writer.close()

    run_in_proxy_loop(check())


def test_a_pool_that_closes_unused_connections_stays_in_the_experiment(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            context = ssl.create_default_context(cafile=proxy.trusted)
            connect = partial(
                asyncio.open_connection, "127.0.0.1", proxy.port, ssl=context, server_hostname="localhost"
            )
            reader, used = await connect()
            used.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.read(4096)
            for _ in range(4):
                (await connect())[1].close()
                await until(lambda: proxy.plane.stats()["pay"].active == 1)
            assert b"200 OK" in await proxy.get()
            assert proxy.plane.stats()["pay"].passthrough_connections == 0
            used.close()

    run_in_proxy_loop(check())


def test_rejections_expire_except_during_a_fault_and_are_bounded() -> None:
    detector = PinningDetector()
    caller = ("127.0.0.1", 0)
    detector.record_rejection(caller, 0)
    late = TLS_PASSTHROUGH_SECONDS
    queries = [(late - 1, False), (late, True), (late, False), (late, True)]
    assert [detector.should_pass_through(caller, *query) for query in queries] == [True, True, False, False]
    for fingerprint in range(MAX_TLS_CLIENT_KINDS + 1):
        detector.record_rejection(("127.0.0.1", fingerprint), 0)
    assert [detector.should_pass_through(("127.0.0.1", fingerprint), 0, False) for fingerprint in (0, 1)] == [
        False,
        True,
    ]
