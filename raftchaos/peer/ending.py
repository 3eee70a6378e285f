"""When a peer has to end: because somebody says so, or because it can no longer take part."""

from __future__ import annotations

import asyncio

from raftchaos.agent.data_directory import DataDirectory
from raftchaos.core.machine import ReplicatedState
from raftchaos.errors import Conflict, MachineUnusable, RaftchaosError
from raftchaos.peer.membership import PeerReplica, removed


class Ending:
    """Watches one start of a peer."""

    def __init__(self, directory: DataDirectory, replica: PeerReplica, machine: ReplicatedState) -> None:
        self._directory, self._replica, self._machine = directory, replica, machine

    async def wait(self, running: asyncio.Task[None], asked: asyncio.Event) -> None:
        """Returns when the peer is `asked` to end. Raises any other cause of its end, such as an error of its work."""
        wake = asyncio.Event()
        self._replica.on_change(wake.set)
        self._replica.on_applied(wake.set)
        running.add_done_callback(lambda _: wake.set())
        asking = asyncio.create_task(asked.wait())
        asking.add_done_callback(lambda _: wake.set())
        wake.set()  # a replica may have stopped while the peer started, when nobody listened yet
        try:
            while not asked.is_set():
                await wake.wait()
                wake.clear()
                self.check()  # first: whatever else went wrong then went wrong because of it
                if running.done():
                    await first_error(running)
        finally:
            asking.cancel()

    def check(self) -> None:
        """Raises if this peer cannot continue."""
        replica = self._replica
        if self._machine.incompatible:
            hint = "upgrade this peer to the release that the others run"
            raise MachineUnusable(self._machine.incompatible, hint=hint)
        if self.removed:
            raise removed(replica.name)
        self._give_way()
        if replica.stopped.is_set():
            if isinstance(replica.failure, RaftchaosError):
                raise replica.failure
            raise MachineUnusable(f"the replica of {replica.name} has stopped: {replica.failure}") from replica.failure

    @property
    def removed(self) -> bool:
        """This peer was a member, and is no longer one."""
        identity = self._directory.identity
        return identity is not None and identity.voted and self._replica.removed

    def _give_way(self) -> None:
        """Raises Conflict if a later start than this one is registered while this one runs: it uses a copy of this data
        directory. The next start from here registers, and has no vote until it has caught up."""
        identity, node = self._directory.identity, self._machine.state.nodes.get(self._replica.name)
        if identity is None or node is None or node.directory != identity.directory:
            return
        if node.incarnation > identity.incarnation:
            self._replica.report_data_loss("a copy of its data directory has been running in its place")
            self._directory.outgrow(node.incarnation)
            raise Conflict(
                f"a later start of {node.name} is registered, from a copy of this data directory",
                hint="if it no longer runs, because an older copy was restored, start this one again; otherwise stop "
                "one of the two for good, with its service, or they replace each other again and again",
            )


async def first_error(running: asyncio.Task[None]) -> None:
    """Waits for the task; raises the first error within a group of errors."""
    try:
        await running
    except BaseExceptionGroup as group:
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from group
