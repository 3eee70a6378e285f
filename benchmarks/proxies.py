"""The ways to the service that the benchmark of the proxy compares: direct, ours, and others that are installed."""

from __future__ import annotations

import asyncio
import contextlib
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

from raftchaos.agent.proxy_config import listen_on
from raftchaos.clock import SystemClock
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.files import write_atomically
from raftchaos.http_client import http_session
from raftchaos.identity.certificates import create_server_certificate
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.subprocesses.local_peer import free_port

LATENCY = "latency"
BANDWIDTH = "bandwidth"
_HAPROXY = """global
  maxconn 5000
defaults
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen bench
  bind 127.0.0.1:{own} backlog 1024 {ends}
  server service 127.0.0.1:{service} {begins}
"""


class Breaker(Protocol):
    """Puts a fault on a way."""

    async def inject(self, fault: str, amount: float) -> None:
        """`latency` in milliseconds, or `bandwidth` in kilobytes a second, of what the service sends."""
        ...

    async def revert(self, fault: str) -> None:
        """Take it back."""
        ...


@dataclass
class Way:
    """A port that leads to the service, and the process behind it where it is known."""

    name: str
    port: int
    process: psutil.Process | None = None
    breaker: Breaker | None = None
    tls: ssl.SSLContext | None = None
    """What its clients speak."""

    def cpu(self) -> float:
        """CPU seconds of its process so far, of all threads, to the microsecond."""
        if self.process is None:
            return 0.0
        threads = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(each.read_text().split()[0]) for each in threads) / 1e9

    def memory(self) -> int:
        """Resident bytes of its process."""
        return 0 if self.process is None else int(self.process.memory_info().rss)


class _Ours:
    def __init__(self, process: ProxySupervisor) -> None:
        self._process = process
        self._clock = SystemClock()

    async def inject(self, fault: str, amount: float) -> None:
        name = {LATENCY: "latencyMs", BANDWIDTH: "kilobytesPerSecond"}[fault]
        self._run = f"bench-{fault}-{amount}-{self._clock.boot()}"  # a run that is over does not begin again
        await self._process.inject(FaultSpec(self._run, fault, "bench", {name: amount}, 1, self._clock.boot() + 300))

    async def revert(self, fault: str) -> None:
        await self._process.revert(self._run)


class _Toxiproxy:
    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self._session = session
        self._toxics = f"{url}/proxies/bench/toxics"

    async def inject(self, fault: str, amount: float) -> None:
        attributes = {LATENCY: {"latency": int(amount)}, BANDWIDTH: {"rate": int(amount)}}[fault]
        toxic = {"name": fault, "type": fault, "stream": "downstream", "attributes": attributes}
        await _asked(self._session, "POST", self._toxics, toxic)

    async def revert(self, fault: str) -> None:
        await _asked(self._session, "DELETE", f"{self._toxics}/{fault}")


async def _asked(session: aiohttp.ClientSession, method: str, url: str, body: Any = None) -> Any:
    """The answer. Raises SystemExit if it is an error."""
    async with session.request(method, url, json=body) as answer:
        if answer.status >= 400:
            raise SystemExit(f"{method} {url} was answered {answer.status}: {await answer.text()}")
        return await answer.json() if answer.status != 204 else None


def _trusting(certificate: str) -> ssl.SSLContext | None:
    if not certificate:
        return None
    context = ssl.create_default_context(cafile=certificate)
    context.check_hostname = False
    return context


@contextlib.asynccontextmanager
async def ours(service: int, certificate: str = "") -> AsyncIterator[Way]:
    """A proxy process of raftchaos; with a certificate it speaks TLS on both sides."""
    with tempfile.TemporaryDirectory() as folder, listen_on("127.0.0.1:0") as sock:
        process = ProxySupervisor(Path(folder) / "proxy.sock", SystemClock())
        await process.start()
        try:
            own = sock.getsockname()[1]
            upstream = f"https://localhost:{service}" if certificate else f"127.0.0.1:{service}"
            spec = ProxySpec("bench", f"127.0.0.1:{own}", upstream, certificate, certificate, ca=certificate)
            await process.add_proxy(spec, sock)
            yield Way("raftchaos", own, psutil.Process(process.pid), _Ours(process), _trusting(certificate))
        finally:
            await process.stop()


class _Elsewhere:
    """Puts faults on the proxy of another checkout, by the process that started it."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def inject(self, fault: str, amount: float) -> None:
        await self._said(f"inject {fault} {amount}")

    async def revert(self, fault: str) -> None:
        await self._said(f"revert {fault} 0")

    async def _said(self, line: str) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{line}\n".encode())
        async with asyncio.timeout(10):
            await self._process.stdout.readline()


_ELSEWHERE = """
import asyncio, sys
from benchmarks.proxies import ours

async def main():
    async with ours(int(sys.argv[1])) as way:
        print(way.port, way.process.pid, flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            act, fault, amount = line.split()
            await (way.breaker.inject(fault, float(amount)) if act == "inject" else way.breaker.revert(fault))
            print("done", flush=True)

asyncio.run(main())
"""


@contextlib.asynccontextmanager
async def elsewhere(folder: Path, service: int) -> AsyncIterator[Way]:
    """The proxy process of another checkout of raftchaos."""
    words = [sys.executable, "-c", _ELSEWHERE, str(service)]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    process = await asyncio.create_subprocess_exec(
        *words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, cwd=folder
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        port, pid = map(int, (await process.stdout.readline()).split())
        yield Way(folder.name, port, psutil.Process(pid), _Elsewhere(process))
    finally:
        process.stdin.close()
        await process.wait()


@contextlib.asynccontextmanager
async def bare(words: list[str]) -> AsyncIterator[Way]:
    """A bare relay as a process of its own, which prints its port."""
    async with started(words) as (port, pid):
        yield Way("relay", port, psutil.Process(pid))


@contextlib.asynccontextmanager
async def haproxy(service: int, certificate: str = "") -> AsyncIterator[Way]:
    """HAProxy in TCP mode, as Debian sets it up; with a certificate it speaks TLS on both sides."""
    with tempfile.TemporaryDirectory() as folder:
        own = free_port()
        config = Path(folder) / "haproxy.cfg"
        ends = f"ssl crt {certificate}" if certificate else ""
        begins = f"ssl verify required ca-file {certificate} verifyhost localhost" if certificate else ""
        config.write_text(_HAPROXY.format(own=own, service=service, ends=ends, begins=begins))
        words = ["haproxy", "-db", "-q", "-f", str(config)]
        process = await asyncio.create_subprocess_exec(*words, start_new_session=True)  # as ours is, and daemons are
        try:
            await _listens(own)
            yield Way("haproxy", own, psutil.Process(process.pid), tls=_trusting(certificate))
        finally:
            process.kill()
            await process.wait()


async def _listens(port: int, seconds: float = 10) -> None:
    """Wait until something listens there. Raises SystemExit after so many seconds."""
    for _ in range(int(seconds / 0.1)):
        with contextlib.suppress(OSError):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.close()
            return
        await asyncio.sleep(0.1)
    raise SystemExit(f"nothing listened on 127.0.0.1:{port} after {seconds:g} s")


@contextlib.asynccontextmanager
async def toxiproxy(url: str, service: int) -> AsyncIterator[Way]:
    """A toxiproxy server that runs already, or whatever answers its API, on this machine."""
    own = free_port()
    async with http_session(timeout=aiohttp.ClientTimeout(total=10)) as session:
        proxy = {"name": "bench", "listen": f"127.0.0.1:{own}", "upstream": f"127.0.0.1:{service}", "enabled": True}
        await _asked(session, "POST", f"{url}/proxies", proxy)
        try:
            yield Way("toxiproxy", own, _listener(own, url), _Toxiproxy(session, url))
        finally:
            await _asked(session, "DELETE", f"{url}/proxies/bench")


def _listener(own: int, url: str) -> psutil.Process | None:
    """Whose port this is; None where it may not be seen, and then neither CPU nor memory is told."""
    with contextlib.suppress(psutil.Error):
        for port in (own, urlsplit(url).port):
            for each in psutil.net_connections("tcp"):
                if each.status == psutil.CONN_LISTEN and each.laddr.port == port and each.pid:
                    return psutil.Process(each.pid)
    return None


@contextlib.asynccontextmanager
async def ways(
    service: int, relay: list[str], toxiproxy_url: str | None, checkouts: list[Path]
) -> AsyncIterator[list[Way]]:
    """Direct, ours, a bare relay, and each of the others that can be had."""
    async with contextlib.AsyncExitStack() as stack:
        found = [Way("direct", service), await stack.enter_async_context(ours(service))]
        found.append(await stack.enter_async_context(bare(relay)))
        found += [await stack.enter_async_context(elsewhere(folder.absolute(), service)) for folder in checkouts]
        if shutil.which("haproxy"):
            found.append(await stack.enter_async_context(haproxy(service)))
        if toxiproxy_url:
            found.append(await stack.enter_async_context(toxiproxy(toxiproxy_url.rstrip("/"), service)))
        yield found


@contextlib.asynccontextmanager
async def encrypted(words: list[str]) -> AsyncIterator[list[Way]]:
    """Ours and HAProxy with TLS on both sides, before a service that `words` start with the file of a certificate."""
    async with contextlib.AsyncExitStack() as stack:
        file = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "tls.pem")
        write_atomically(Path(file), b"".join(create_server_certificate(["localhost"])))
        service, _ = await stack.enter_async_context(started([*words, file]))
        found = [await stack.enter_async_context(ours(service, file))]
        if shutil.which("haproxy"):
            found.append(await stack.enter_async_context(haproxy(service, file)))
        yield found


@contextlib.asynccontextmanager
async def started(words: list[str]) -> AsyncIterator[tuple[int, int]]:
    """A process of its own that prints the port at which it listens; port and pid."""
    process = await asyncio.create_subprocess_exec(*words, stdout=subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield int(await process.stdout.readline()), process.pid
    finally:
        process.kill()
        await process.wait()
