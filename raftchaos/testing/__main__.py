"""The *keeper* process, which runs one peer for all processes of a test run.

The keeper takes two arguments: the file descriptor of a listening Unix socket, and the directory for the peer's files.
Test processes, called *members*, connect to that socket; see `raftchaos.testing.shared_peer`. Each fault that a test
injects runs on the peer as a task, which can be cancelled to revert the fault.
"""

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
from raftchaos.model.state.statuses import FINAL_TASK_STATUSES
from raftchaos.subprocesses.local_peer import PeerProcess
from raftchaos.testing.shared_peer import NODE_NAME, Member


class Keeper:
    """The owner of the shared peer. It keeps the peer running until the last test process disconnects."""

    def __init__(self, folder: Path) -> None:
        self._peer = PeerProcess(NODE_NAME, Path(tempfile.mkdtemp(prefix="peer-", dir=folder)))
        self._ready = asyncio.Event()
        self._stopping = asyncio.Event()
        self._join_count = 0
        self._connections: set[asyncio.StreamWriter] = set()

    async def run(self, listener: socket.socket) -> None:
        """Run the peer until the last test process leaves or SIGTERM arrives.

        Raises:
            HostEnvironmentError: The peer does not start.
        """
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._stopping.set)
        server = await asyncio.start_unix_server(self._serve_member, sock=listener)
        try:
            await self._peer.start()
            await self._peer.wait_ready()
            self._ready.set()
            await self._stopping.wait()
            server.close()  # A test process that needs the peer after this point starts a new keeper.
        finally:
            await self._peer.stop()

    async def _serve_member(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Send a test process the peer's address and a unique number, and clean up after the process disconnects."""
        self._join_count += 1
        self._connections.add(writer)
        member = Member(self._peer.listen, self._join_count)
        await self._ready.wait()
        if self._stopping.is_set():
            writer.close()
            return
        with suppress(ConnectionError):
            writer.write(f"{member.peer} {member.number}".encode())
            await reader.read()
        if len(self._connections) == 1:
            # This is the last test process. Its connection stays open until the peer has stopped and the keeper exits.
            self._stopping.set()
            return
        self._connections.remove(writer)
        writer.close()
        await self._cancel_leftover_tasks(member)

    async def _cancel_leftover_tasks(self, member: Member) -> None:
        """Cancel the unfinished tasks of a test process, retrying until none remains.

        If the process was killed, its faults would otherwise stay active until their time limit of one hour.
        """
        async with Client([member.peer]) as client:
            while True:
                try:
                    tasks = (await client.tasks()).tasks
                    leftover_ids = [
                        task.id
                        for task in tasks
                        if task.id.startswith(member.task_id_prefix) and task.status not in FINAL_TASK_STATUSES
                    ]
                    if not leftover_ids:
                        return
                    for task_id in leftover_ids:
                        await client.cancel(task_id, reason="the process of its test has ended")
                except RaftchaosError as error:
                    sys.stderr.write(f"cannot cancel the leftover tasks of a test, retrying: {error}\n")
                await asyncio.sleep(1)


if __name__ == "__main__":
    if os.fork():
        os._exit(0)  # Detach, so that the test process does not have to wait for the keeper.
    keeper = Keeper(Path(sys.argv[2]))
    try:
        asyncio.run(keeper.run(socket.socket(fileno=int(sys.argv[1]))))
    except RaftchaosError as error:
        sys.exit(str(error))
    # Exiting closes the last connection, which signals to the last test process that the peer has stopped.
    os._exit(0)
