"""The processes of the demonstration: three peers, a shop in two processes, and its customers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

from raftchaos.client import Client
from raftchaos.errors import MachineUnusable
from raftchaos.subprocesses import launch
from raftchaos.subprocesses.launch import Child, PeerProcess, free_port

PROXY = "payments"
PEERS = ("node-1", "node-2", "node-3")
SHOP = ("-m", "raftchaos.demo.shop")
REGISTERED_TIMEOUT = 20.0


class Stage:
    """Everything that runs. `end` leaves nothing of it, whatever happened before."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.family = launch.new_mark()
        self.peers: dict[str, PeerProcess] = {}
        self.proxies: dict[str, str] = {}
        """Address that the proxy of each peer listens on."""
        self.shop = ""
        """URL at which customers check out."""
        self._front: Child | None = None
        self._children: list[Child] = []

    def _child(self, name: str, *words: str) -> Child:
        child = Child(name, words, self.directory / f"{name}.log", family=self.family)
        self._children.append(child)
        return child

    async def start_cluster(self) -> Client:
        """Starts the peers and waits until every one of them is ready; returns a client of all three."""
        first: PeerProcess | None = None
        for name in PEERS:
            peer = PeerProcess(name, self.directory, join=first.listen if first else None, family=self.family)
            self.peers[name] = peer
            self._children.append(peer)
            await peer.start()
            if first is None:
                first = peer
                await peer.wait_ready()  # the others ask it to be taken in
        async with asyncio.TaskGroup() as group:
            for peer in self.peers.values():
                group.create_task(peer.wait_ready())
        return Client([peer.listen for peer in self.peers.values()])

    async def start_shop(self, client: Client, rate: float = 60.0) -> None:
        """Starts payments, a proxy before it on each peer, the front that uses the proxies, and customers who check out
        at this rate."""
        payments = f"127.0.0.1:{free_port()}"
        self.shop = f"http://127.0.0.1:{free_port()}/checkout"
        database = str(self.directory / "shop.sqlite")
        child = self._child("payments", *SHOP, "payments", "--port", _port(payments), "--database", database)
        await child.start()
        await child.wait_answers(payments, "/healthz")
        for name, peer in self.peers.items():
            added = await client.add_proxy(PROXY, "127.0.0.1:0", payments, peer=peer.listen)
            self.proxies[name] = added.listen
        await registered(client, PEERS, PROXY)
        await self.open_shop()
        customers = self._child("customers", "-m", "raftchaos.demo.customers", self.shop, "--rate", str(rate))
        await customers.start()

    async def open_shop(self, *words: str) -> None:
        """Starts its front, in place of an earlier release of it."""
        if self._front is not None:
            await self._front.stop()
        front = self.shop.split("/")[2]
        proxies = ",".join(self.proxies.values())
        self._front = self._child("front", *SHOP, "front", "--port", _port(front), "--payments", proxies, *words)
        await self._front.start()
        await self._front.wait_answers(front, "/healthz")

    async def end(self) -> list[str]:
        """Ends every process, those first that use others. Returns what was left over and had to be ended."""
        left: list[str] = []
        for child in reversed(self._children):
            left += [f"{child.name}: process {pid}" for pid in await child.stop()]
        left.extend(f"process {pid}" for pid in await launch.end_marked(self.family))
        return left


async def registered(client: Client, names: Sequence[str], proxy: str) -> None:
    """Waits until the cluster knows each of these nodes as active, with this proxy. Raises MachineUnusable."""
    try:
        async with asyncio.timeout(REGISTERED_TIMEOUT):
            while True:
                ready = {one.name for one in await client.nodes() if one.status == "active" and proxy in one.proxies}
                if ready.issuperset(names):
                    return
                await asyncio.sleep(0.1)
    except TimeoutError:
        raise MachineUnusable(f"not every peer was registered within {REGISTERED_TIMEOUT:.0f} s") from None


def _port(address: str) -> str:
    return address.rpartition(":")[2]
