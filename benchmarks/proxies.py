"""The routes to the service that the proxy benchmark compares: direct, raftchaos and other proxies."""

import asyncio
import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

import aiohttp
import psutil

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.network.http_client import http_session
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.files import write_atomically
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec

LATENCY = "latency"
BANDWIDTH = "bandwidth"
_TOXIPROXY_ATTRIBUTES = {"latencyMs": "latency", "kilobytesPerSecond": "rate"}


def haproxy_config(port: int, service_port: int, frontend_tls: str = "", backend_tls: str = "") -> str:
    """Return the configuration with which HAProxy relays TCP to a service."""
    return f"""global
  maxconn 5000
defaults
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen bench
  bind 127.0.0.1:{port} backlog 1024 {frontend_tls}
  server service 127.0.0.1:{service_port} {backend_tls}
"""


class FaultInjector(Protocol):
    """The interface for injecting a fault into a route."""

    async def inject(self, fault: str, parameters: dict[str, Any]) -> None:
        """Inject a fault with raftchaos's parameters. Toxiproxy supports only `latency` and `bandwidth`."""
        ...

    async def revert(self, fault: str) -> None:
        """Revert the fault."""
        ...


@dataclass
class Route:
    """A port that leads to the service, and the proxy's process if it is known."""

    name: str
    port: int
    process: psutil.Process | None = None
    breaker: FaultInjector | None = None
    tls: ssl.SSLContext | None = None
    """The TLS context for clients, if the port uses TLS."""

    def cpu(self) -> float:
        """Return the CPU seconds of all the process's threads, with microsecond precision."""
        if self.process is None:
            return 0.0
        threads = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(schedstat.read_text().split()[0]) for schedstat in threads) / 1e9

    def memory(self) -> int:
        """Return the resident bytes of the process."""
        return 0 if self.process is None else int(self.process.memory_info().rss)


class _RaftchaosInjector:
    def __init__(self, process: ProxySupervisor) -> None:
        self._process = process
        self._clock = SystemClock()

    async def inject(self, fault: str, parameters: dict[str, Any]) -> None:
        # The key of a finished run cannot be reused.
        self._run = f"bench-{fault}-{self._clock.boot()}"
        await self._process.inject(FaultSpec(self._run, fault, "bench", parameters, 1, self._clock.boot() + 300))

    async def revert(self, fault: str) -> None:
        await self._process.revert(self._run)


class _ToxiproxyInjector:
    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self._session = session
        self._toxics = f"{url}/proxies/bench/toxics"

    async def inject(self, fault: str, parameters: dict[str, Any]) -> None:
        attributes = {_TOXIPROXY_ATTRIBUTES[name]: int(amount) for name, amount in parameters.items()}
        toxic = {"name": fault, "type": fault, "stream": "downstream", "attributes": attributes}
        await _request(self._session, "POST", self._toxics, toxic)

    async def revert(self, fault: str) -> None:
        await _request(self._session, "DELETE", f"{self._toxics}/{fault}")


async def _request(session: aiohttp.ClientSession, method: str, url: str, body: Any = None) -> Any:
    """Send a request and return its JSON response. Raises SystemExit on an error status."""
    async with session.request(method, url, json=body) as answer:
        if answer.status >= 400:
            raise SystemExit(f"{method} {url} was answered {answer.status}: {await answer.text()}")
        return await answer.json() if answer.status != 204 else None


def _client_context(certificate: str) -> ssl.SSLContext | None:
    if not certificate:
        return None
    context = ssl.create_default_context(cafile=certificate)
    context.check_hostname = False
    return context


@contextlib.asynccontextmanager
async def ours(service: int, certificate: str = "") -> AsyncIterator[Route]:
    """Run a raftchaos data plane. With a certificate it uses TLS on both sides."""
    with tempfile.TemporaryDirectory() as folder, listen_on("127.0.0.1:0") as sock:
        process = ProxySupervisor(Path(folder) / "proxy.sock", SystemClock())
        await process.start()
        try:
            port = sock.getsockname()[1]
            upstream = f"https://localhost:{service}" if certificate else f"127.0.0.1:{service}"
            spec = ProxySpec("bench", f"127.0.0.1:{port}", upstream, certificate, certificate, ca=certificate)
            await process.add_proxy(spec, sock)
            yield Route(
                "raftchaos",
                port,
                psutil.Process(process.pid),
                _RaftchaosInjector(process),
                _client_context(certificate),
            )
        finally:
            await process.stop()


class _CheckoutInjector:
    """A fault injector for another checkout's proxy, which works through the process that started it."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def inject(self, fault: str, parameters: dict[str, Any]) -> None:
        await self._send_command(json.dumps([fault, parameters]))

    async def revert(self, fault: str) -> None:
        await self._send_command(json.dumps([fault, None]))

    async def _send_command(self, line: str) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{line}\n".encode())
        async with asyncio.timeout(10):
            if not await self._process.stdout.readline():
                raise SystemExit(f"the other checkout could not carry out {line}")


# The program uses only names that this module has in earlier commits too.
_CHECKOUT_PROGRAM = """
import asyncio, json, sys
from benchmarks.proxies import FaultSpec, SystemClock, ours

async def main():
    async with ours(int(sys.argv[1])) as way:
        print(way.port, way.process.pid, flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            fault, parameters = json.loads(line)
            if parameters is None:
                await way.breaker._process.revert(key)
            else:
                now = SystemClock().boot()
                key = f"bench-{now}"
                await way.breaker._process.inject(FaultSpec(key, fault, "bench", parameters, 1, now + 300))
            print("done", flush=True)

asyncio.run(main())
"""


@contextlib.asynccontextmanager
async def other_checkout(folder: Path, service: int) -> AsyncIterator[Route]:
    """Run the data plane of another checkout of raftchaos."""
    command = [sys.executable, "-c", _CHECKOUT_PROGRAM, str(service)]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, cwd=folder
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        port, pid = map(int, (await process.stdout.readline()).split())
        yield Route(folder.name, port, psutil.Process(pid), _CheckoutInjector(process))
    finally:
        process.stdin.close()
        await process.wait()


@contextlib.asynccontextmanager
async def bare_relay(command: list[str]) -> AsyncIterator[Route]:
    """Run a bare relay as a separate process, which prints its port."""
    async with listening_process(command) as (port, pid):
        yield Route("relay", port, psutil.Process(pid))


@contextlib.asynccontextmanager
async def haproxy(service: int, certificate: str = "") -> AsyncIterator[Route]:
    """Run HAProxy in TCP mode with Debian's defaults. With a certificate it uses TLS on both sides."""
    with tempfile.TemporaryDirectory() as folder:
        port = free_port()
        config = Path(folder) / "haproxy.cfg"
        frontend_tls = f"ssl crt {certificate}" if certificate else ""
        backend_tls = f"ssl verify required ca-file {certificate} verifyhost localhost" if certificate else ""
        config.write_text(haproxy_config(port, service, frontend_tls, backend_tls))
        command = ["haproxy", "-db", "-q", "-f", str(config)]
        # It gets its own session, like raftchaos's data plane and other daemons.
        process = await asyncio.create_subprocess_exec(*command, start_new_session=True)
        try:
            await _wait_for_port(port)
            yield Route("haproxy", port, psutil.Process(process.pid), tls=_client_context(certificate))
        finally:
            process.kill()
            await process.wait()


async def _wait_for_port(port: int, seconds: float = 10) -> None:
    """Wait until the port accepts connections. Raises SystemExit after `seconds`."""
    for _ in range(int(seconds / 0.1)):
        with contextlib.suppress(OSError):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.close()
            return
        await asyncio.sleep(0.1)
    raise SystemExit(f"nothing listened on 127.0.0.1:{port} after {seconds:g} s")


@contextlib.asynccontextmanager
async def toxiproxy(url: str, service: int) -> AsyncIterator[Route]:
    """Create a proxy in a running local server that implements the toxiproxy API."""
    port = free_port()
    async with http_session(timeout=aiohttp.ClientTimeout(total=10)) as session:
        proxy = {"name": "bench", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{service}", "enabled": True}
        await _request(session, "POST", f"{url}/proxies", proxy)
        try:
            yield Route("toxiproxy", port, _listener(port, url), _ToxiproxyInjector(session, url))
        finally:
            await _request(session, "DELETE", f"{url}/proxies/bench")


def _listener(proxy_port: int, url: str) -> psutil.Process | None:
    """Return the process that owns the port. If that is not visible, CPU and memory are not reported."""
    with contextlib.suppress(psutil.Error):
        for port in (proxy_port, urlsplit(url).port):
            for connection in psutil.net_connections("tcp"):
                if connection.status == psutil.CONN_LISTEN and connection.laddr.port == port and connection.pid:
                    return psutil.Process(connection.pid)
    return None


@contextlib.asynccontextmanager
async def open_routes(
    service: int, relay: list[str], toxiproxy_url: str | None, checkouts: list[Path]
) -> AsyncIterator[list[Route]]:
    """Yield the direct route, raftchaos, a bare relay, and the other proxies that are available."""
    async with contextlib.AsyncExitStack() as stack:
        routes = [Route("direct", service), await stack.enter_async_context(ours(service))]
        routes.append(await stack.enter_async_context(bare_relay(relay)))
        routes += [await stack.enter_async_context(other_checkout(folder.absolute(), service)) for folder in checkouts]
        if shutil.which("haproxy"):
            routes.append(await stack.enter_async_context(haproxy(service)))
        if toxiproxy_url:
            routes.append(await stack.enter_async_context(toxiproxy(toxiproxy_url.rstrip("/"), service)))
        yield routes


@contextlib.asynccontextmanager
async def open_tls_routes(command: list[str]) -> AsyncIterator[list[Route]]:
    """Yield raftchaos and HAProxy with TLS on both sides. `command` starts the service, given a certificate."""
    async with contextlib.AsyncExitStack() as stack:
        file = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "tls.pem")
        write_atomically(Path(file), b"".join(create_server_certificate(["localhost"])))
        service, _ = await stack.enter_async_context(listening_process([*command, file]))
        routes = [await stack.enter_async_context(ours(service, file))]
        if shutil.which("haproxy"):
            routes.append(await stack.enter_async_context(haproxy(service, file)))
        yield routes


@contextlib.asynccontextmanager
async def listening_process(command: list[str]) -> AsyncIterator[tuple[int, int]]:
    """Run a process that prints its listening port, and yield the port and the process ID."""
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield int(await process.stdout.readline()), process.pid
    finally:
        process.kill()
        await process.wait()
