"""Replaces a proxy process as an upgrade does, while the old one still has a connection."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import (
    ProxyProcessDriver,
    read_response,
    request,
)


@dataclass
class OldConnection:
    """A kept-alive HTTP connection, and the process that has accepted it."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    pid: int

    @classmethod
    async def open(cls, world: ProxyProcessDriver) -> OldConnection:
        assert world.process.pid is not None
        connection = cls(*await world.connect(), world.process.pid)
        assert await connection.status() == 200
        return connection

    async def status(self) -> int:
        self.writer.write(request("GET", "/"))
        return (await read_response(self.reader))[0]


async def restart(world: ProxyProcessDriver) -> None:
    await world.process.stop(shutdown=False)
    world.process = ProxySupervisor(Path(world.process.socket_path), SystemClock())
    await world.process.start()


async def upgrade(world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("raftchaos.proxy.control.supervisor.installation_id", lambda: "another")
        await restart(world)
