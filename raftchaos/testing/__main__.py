"""The keeper of the peer that a test run shares, see `shared_peer`. Its words are the number of a socket that listens
already, and the folder for everything that the peer writes."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from raftchaos.client import Client
from raftchaos.errors import RaftchaosError
from raftchaos.model.statuses import FINAL
from raftchaos.subprocesses.launch import PeerProcess
from raftchaos.testing.shared_peer import NODE, Member


class Keeper:
    """Keeps a peer until the last process has left."""

    def __init__(self, folder: Path) -> None:
        self._peer = PeerProcess(NODE, Path(tempfile.mkdtemp(prefix="peer-", dir=folder)))
        self._ready = asyncio.Event()
        self._over = asyncio.Event()
        self._joined = 0
        self._present: set[asyncio.StreamWriter] = set()

    async def run(self, listening: socket.socket) -> None:
        """Start the peer, and end it again. Raises MachineUnusable."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._over.set)
        server = await asyncio.start_unix_server(self._attend, sock=listening)
        try:
            await self._peer.start()
            await self._peer.wait_ready()
            self._ready.set()
            await self._over.wait()
            server.close()  # the next process starts another keeper
        finally:
            await self._peer.stop()

    async def _attend(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One process, from its coming to its end."""
        self._joined += 1
        self._present.add(writer)
        member = Member(self._peer.listen, self._joined)
        await self._ready.wait()
        if self._over.is_set():
            writer.close()
            return
        with suppress(ConnectionError):
            writer.write(f"{member.peer} {member.number}".encode())
            await reader.read()
        if len(self._present) == 1:
            self._over.set()  # its connection ends with this process, when the peer is gone
            return
        self._present.remove(writer)
        writer.close()
        await self._clean(member)

    async def _clean(self, member: Member) -> None:
        """Revert what a killed process has left, however often it takes: its faults would last for up to an hour."""
        async with Client([member.peer]) as client:
            while True:
                try:
                    tasks = (await client.tasks()).tasks
                    left = [task.id for task in tasks if task.id.startswith(member.prefix) and task.status not in FINAL]
                    if not left:
                        return
                    for task in left:
                        await client.cancel(task, reason="the process of its test has ended")
                except RaftchaosError as error:
                    sys.stderr.write(f"cannot cancel what a test has left, will try again: {error}\n")
                await asyncio.sleep(1)


if __name__ == "__main__":
    if os.fork():
        os._exit(0)  # our parent does not have to wait for the end
    keeper = Keeper(Path(sys.argv[2]))
    try:
        asyncio.run(keeper.run(socket.socket(fileno=int(sys.argv[1]))))
    except RaftchaosError as error:
        sys.exit(str(error))
    os._exit(0)  # which closes the last connection, and nothing does before
