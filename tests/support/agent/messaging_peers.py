"""Peers on the in-memory log, for tests of the components that exchange messages."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from types import SimpleNamespace
from typing import Any

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica


class MessagingPeers:
    """Peers that share one registry, which a test may edit. The first voter leads. Time is that of the event loop."""

    def __init__(self, voters: Iterable[str], observers: Iterable[str]) -> None:
        self.network = InMemoryNetwork()
        self.network.observers.update(observers)
        self.nodes = {name: Node(name, 1, "", "", "") for name in (*voters, *sorted(self.network.observers))}
        self.frozen: set[str] = set()
        """The peers that stay connected, but neither send nor receive."""
        self.delivered: list[tuple[str, str, dict[str, Any]]] = []
        """The sender, the recipient and the content of each message between two peers."""
        self.contexts = {name: self._context(name) for name in self.nodes}

    def _context(self, name: str) -> PeerContext:
        loop = asyncio.get_running_loop()
        clock: Any = SimpleNamespace(boot=loop.time, wall=loop.time)
        machine: Any = SimpleNamespace(state=self)
        replica = _ObservedReplica(name, self)
        return PeerContext(name, 1, f"dir-{name}", log=replica, machine=machine, clock=LogClock(clock, machine))

    def count(self, message_type: str, sender: str | None = None) -> int:
        """Return how many messages of a type were delivered, from one sender or from all."""
        return sum(content["type"] == message_type and sender in (None, name) for name, _, content in self.delivered)

    @contextlib.asynccontextmanager
    async def running(self, loops: Iterable[Coroutine[Any, Any, None]]) -> AsyncIterator[None]:
        """Run the loops of components, and raise the error of any that has failed."""
        tasks = [asyncio.create_task(loop) for loop in loops]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        for task in tasks:
            if not task.cancelled():
                task.result()


class _ObservedReplica(InMemoryReplica):
    def __init__(self, name: str, peers: MessagingPeers) -> None:
        self._peers = peers
        super().__init__(name, ReplicatedState(), peers.network, voter=name not in peers.network.observers)

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        def deliver(sender: str, message: dict[str, Any]) -> None:
            if self._peers.frozen.isdisjoint((sender, self.name)):
                if sender != self.name:
                    self._peers.delivered.append((sender, self.name, message))
                handler(sender, message)

        super().on_message(deliver)
