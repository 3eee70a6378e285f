"""Tests of the `grpc` probe against a grpcio server."""

import asyncio
import base64
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.runtime.supervisor import ProbeProcess
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.tls.server_certificates import write_certificate

LONG_NAME = "shop." + "x" * 200


class Shop(grpc.GenericRpcHandler):
    """A server with the health check, and methods that are named after what they do."""

    def __init__(self) -> None:
        self.port = 0
        self.peers: list[str] = []
        self.requests: list[bytes] = []
        self.metadata: dict[str, str] = {}
        self.is_stuck = False

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        handlers = {"/grpc.health.v1.Health/Check": self.health, "/shop.Cart/Large": self.large}
        handler = handlers.get(details.method)
        return None if handler is None else grpc.unary_unary_rpc_method_handler(handler)

    async def health(self, request: bytes, context: Any) -> bytes:
        self.peers.append(context.peer())
        self.metadata = dict(context.invocation_metadata())
        if self.is_stuck:
            await asyncio.Event().wait()
        if request == b"\x0a\x04mail":
            return b"\x08\x02"
        if request not in (b"", b"\x0a\xcd\x01" + LONG_NAME.encode()):
            await context.abort(grpc.StatusCode.NOT_FOUND)
        return b"\x08\x01"

    async def large(self, request: bytes, context: Any) -> bytes:
        self.peers.append(context.peer())
        self.requests.append(request)
        return bytes(100_000)

    def probe(self, path: str = "", expect: dict[str, Any] | None = None, **parameters: Any) -> ResolvedProbe:
        fields = {"url": f"http://127.0.0.1:{self.port}{path}", **parameters}
        return ResolvedProbe("call", "grpc", fields, expect or {}, timeout_seconds=5)


@asynccontextmanager
async def serving(tls_files: tuple[bytes, bytes] | None = None, port: int = 0, **options: int) -> AsyncIterator[Shop]:
    shop = Shop()
    server = grpc.aio.server(handlers=[shop], options=[(f"grpc.{name}", value) for name, value in options.items()])
    if tls_files is None:
        shop.port = server.add_insecure_port(f"127.0.0.1:{port}")
    else:
        certificate, key = tls_files
        shop.port = server.add_secure_port(f"127.0.0.1:{port}", grpc.ssl_server_credentials([(key, certificate)]))
    await server.start()
    try:
        yield shop
    finally:
        await server.stop(None)


async def failures_of(probe: ResolvedProbe, count: int = 1) -> list[ProbeFailure | None]:
    prober = create_prober(probe, ProbePolicy())
    failures = [(await run_probe_once("key", probe, prober)).failure for _ in range(count)]
    await prober.close()
    return failures


@pytest.mark.parametrize(
    ("fields", "failure"),
    [
        ({}, None),
        ({"service": LONG_NAME}, None),
        ({"service": "mail"}, probe_failures.NotServing()),
        ({"service": "other"}, probe_failures.UnexpectedGrpcStatus("NOT_FOUND", "OK")),
        ({"service": "other", "expect": {"status": "NOT_FOUND"}}, None),
        ({"service": "other", "expect": {"allowErrors": True}}, None),
        ({"path": "/shop.Cart/Unknown"}, probe_failures.UnexpectedGrpcStatus("UNIMPLEMENTED", "OK")),
    ],
)
async def test_a_call_is_judged_by_its_status(fields: dict[str, Any], failure: ProbeFailure | None) -> None:
    async with serving() as shop:
        assert await failures_of(shop.probe(**fields), 2) == [failure] * 2


@pytest.mark.parametrize(("fields", "connections"), [({}, 1), ({"alternate": True}, 3), ({"keepAlive": False}, 4)])
async def test_the_connection_is_kept_by_default(fields: dict[str, Any], connections: int) -> None:
    async with serving() as shop:
        assert await failures_of(shop.probe(**fields), 4) == [None] * 4
    assert len(set(shop.peers)) == connections


async def test_messages_in_both_directions_outlast_the_windows_of_flow_control() -> None:
    message = bytes(range(256)) * 2
    async with serving() as shop:
        probe = shop.probe("/shop.Cart/Large", message=base64.b64encode(message).decode())
        assert await failures_of(probe, 150) == [None] * 150
    assert (set(shop.requests), len(set(shop.peers))) == ({message}, 1)


async def test_the_connection_outlasts_a_timeout_and_the_pings_of_the_server() -> None:
    async with serving(keepalive_time_ms=100, keepalive_timeout_ms=1000, keepalive_permit_without_calls=1) as shop:
        probe = shop.probe()
        prober = create_prober(probe, ProbePolicy())
        shop.is_stuck = True
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(prober.check(), 0.5)
        shop.is_stuck = False
        await asyncio.sleep(2)
        assert await prober.check() is None
        await prober.close()
    assert shop.peers == [shop.peers[0]] * 2


async def test_the_probe_connects_again_after_a_restart() -> None:
    async with serving() as shop:
        prober = create_prober(shop.probe(), ProbePolicy())
        assert await prober.check() is None
    await asyncio.sleep(0.2)
    assert await prober.check() == probe_failures.ConnectRefused()
    async with serving(port=shop.port):
        assert await prober.check() is None
    await prober.close()


async def test_a_server_that_speaks_only_http_1_fails() -> None:
    async def handle(_: web.BaseRequest) -> web.Response:
        return web.Response()

    async with RawTestServer(handle, host="127.0.0.1") as server:
        probe = ResolvedProbe("call", "grpc", {"url": f"http://127.0.0.1:{server.port}"}, {}, timeout_seconds=5)
        assert await failures_of(probe) == [probe_failures.InvalidHttpResponse()]


@pytest.fixture
def tls_files() -> Iterator[tuple[Path, Path]]:
    """A certificate and its key. A probe reads the certificate only if every user can."""
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = map(Path, write_certificate(Path(folder), "localhost"))
        certificate.parent.chmod(0o755)
        certificate.chmod(0o644)
        yield certificate, key


async def test_the_sandbox_calls_with_tls_and_a_secret(tmp_path: Path, tls_files: tuple[Path, Path]) -> None:
    certificate, key = tls_files
    (tmp_path / "localhost").mkdir()
    (tmp_path / "localhost" / "token").write_text("hunter2")
    results: asyncio.Queue[ProbeResult] = asyncio.Queue()
    async with serving((certificate.read_bytes(), key.read_bytes())) as shop:
        url = f"https://localhost:{shop.port}"
        trusting = shop.probe(url=url, caFile=str(certificate), headers={"Token": {"valueFrom": "token"}})
        process = ProbeProcess(SystemClock(), ProbePolicy(secret_dir=tmp_path), results.put_nowait)
        process.set_probes({"trusting": trusting, "wary": shop.probe(url=url)})
        running = asyncio.create_task(process.run())
        failures: dict[str, ProbeFailure | None] = {}
        try:
            async with asyncio.timeout(60):
                while len(failures) < 2:
                    result = await results.get()
                    failures[result.key] = result.failure
        finally:
            running.cancel()
            await asyncio.wait([running])
    assert failures["trusting"] is None
    assert isinstance(failures["wary"], probe_failures.TlsHandshakeFailed)
    assert shop.metadata["token"] == "hunter2"
