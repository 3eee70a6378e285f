"""A real HTTP server that receives notifications and responds as the test chooses."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Self

from aiohttp import web

from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe

Responder = Callable[[dict[str, Any]], Awaitable[web.StreamResponse]]


async def respond_ok(body: dict[str, Any]) -> web.StreamResponse:
    """Accept the notification."""
    return web.Response()


class NotificationReceiver:
    """A server on the loopback interface that records every request."""

    def __init__(self, answer: Responder = respond_ok, tls: ssl.SSLContext | None = None) -> None:
        self.answer = answer
        self.got: list[tuple[dict[str, str], bytes]] = []
        self._tls = tls
        self._arrival = asyncio.Condition()
        self.url = ""

    async def __aenter__(self) -> Self:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._handle)
        self._runner = web.AppRunner(app, shutdown_timeout=0.1)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0, ssl_context=self._tls)
        await site.start()
        port = self._runner.addresses[0][1]
        self.url = f"https://localhost:{port}/hook" if self._tls else f"http://127.0.0.1:{port}/hook"
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._runner.cleanup()

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        data = await request.read()
        async with self._arrival:
            self.got.append((dict(request.headers), data))
            self._arrival.notify_all()
        return await self.answer(json.loads(data))

    async def wait(self, condition: Callable[[list[str]], bool]) -> None:
        """Wait until the condition holds for the IDs received so far, in order of arrival."""
        async with asyncio.timeout(20), self._arrival:
            await self._arrival.wait_for(lambda: condition(self.ids))

    @property
    def ids(self) -> list[str]:
        return [headers["Raftchaos-Id"] for headers, _ in self.got]

    @property
    def bodies(self) -> list[dict[str, Any]]:
        return [json.loads(data) for _, data in self.got]


async def run_probe(probe: ResolvedProbe) -> ProbeResult:
    """Run a probe in the test's process. A real peer runs it in an unprivileged process."""
    return await run_probe_once("", probe, create_prober(probe, ProbePolicy()))


def secret_file(folder: Path, text: str, name: str = "secret") -> str:
    """Write a file that only its owner can read, and return its path."""
    path = folder / name
    path.touch(mode=0o600)
    path.write_text(text + "\n")
    return str(path)
