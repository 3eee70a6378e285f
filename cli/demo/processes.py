"""Management of the demo's processes: three peers, the shop, and its customers.

The shop consists of two services, *front* and *payments*. The front service handles the customers' requests, and calls
the payments service through the peers' proxies.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from raftchaos.client.api_client import Client
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.peer.local import local_peer
from raftchaos.peer.local.local_peer import LoggedProcess, PeerProcess

PROXY_NAME = "payments"
PEER_NAMES = ("node-1", "node-2", "node-3")
_SHOP_MODULE = "raftchaos.cli.demo.shop"
SHOP_COMMAND = ("-m", _SHOP_MODULE)
REGISTRATION_TIMEOUT_SECONDS = 20.0


class DemoProcesses:
    """All processes of the demo. `stop_all` stops them, whatever state they are in."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.process_marker = local_peer.new_mark()
        """The marker that all these processes and their descendants carry, so that leftovers can be found."""
        self.peers: dict[str, PeerProcess] = {}
        self.proxy_addresses: dict[str, str] = {}
        """The address of each peer's proxy, by peer name."""
        self.payments_address = ""
        self.checkout_url = ""
        """The URL at which customers check out."""
        self._front: LoggedProcess | None = None
        self._children: list[LoggedProcess] = []

    def add_child(self, name: str, *arguments: str) -> LoggedProcess:
        """Return a Python process with these arguments, which the caller starts and `stop_all` stops."""
        child = LoggedProcess(name, arguments, self.directory / f"{name}.log", family=self.process_marker)
        self._children.append(child)
        return child

    def _add_service(self, name: str, module: str, *arguments: str) -> LoggedProcess:
        """Add a process that runs a module through a script, because discovery names a service after its script."""
        script = self.directory / f"{name}.py"
        script.write_text(f"from {module} import main\n\nmain()\n")
        return self.add_child(name, str(script), *arguments)

    @property
    def shop_ports(self) -> set[int]:
        """The ports of the running shop and of its proxies."""
        addresses = (self._front_address, self.payments_address, *self.proxy_addresses.values())
        return {int(_port(address)) for address in addresses}

    @property
    def _front_address(self) -> str:
        return self.checkout_url.split("/")[2]

    async def start_cluster(self) -> Client:
        """Start the peers, wait until all are ready, and return a client for the cluster."""
        seed_peer: PeerProcess | None = None
        for name in PEER_NAMES:
            peer = PeerProcess(
                name, self.directory, join=seed_peer.listen if seed_peer else None, family=self.process_marker
            )
            self.peers[name] = peer
            self._children.append(peer)
            await peer.start()
            if seed_peer is None:
                seed_peer = peer
                await peer.wait_ready()  # The other peers join through this one.
        async with asyncio.TaskGroup() as group:
            for peer in self.peers.values():
                group.create_task(peer.wait_ready())
        return Client([peer.listen for peer in self.peers.values()])

    async def start_payments(self) -> None:
        """Start the payments service."""
        self.payments_address = f"127.0.0.1:{free_port()}"
        database = str(self.directory / "shop.sqlite")
        child = self._add_service(
            "payments", _SHOP_MODULE, "payments", "--port", _port(self.payments_address), "--database", database
        )
        await child.start()
        await child.wait_until_responding(self.payments_address, "/healthz")

    async def start_shop(self, client: Client, rate: float = 15.0) -> None:
        """Start a proxy for the running payments service on each peer, the front service, and the customers.

        Args:
            rate: The customers' checkouts per second. At a much higher rate, their calls would hide those of a probe.
        """
        self.checkout_url = f"http://127.0.0.1:{free_port()}/checkout"
        for name, peer in self.peers.items():
            proxy = await client.add_proxy(PROXY_NAME, "127.0.0.1:0", self.payments_address, peer=peer.listen)
            self.proxy_addresses[name] = proxy.listen
        await wait_until_registered(client, PEER_NAMES, PROXY_NAME)
        await self.start_front()
        customers = self._add_service(
            "customers", "raftchaos.cli.demo.customers", self.checkout_url, "--rate", str(rate)
        )
        await customers.start()

    async def start_front(self, *arguments: str) -> None:
        """Start the front service with additional command-line arguments. A running instance is stopped first."""
        if self._front is not None:
            await self._front.stop()
        front_address = self._front_address
        proxies = ",".join(self.proxy_addresses.values())
        self._front = self._add_service(
            "front", _SHOP_MODULE, "front", "--port", _port(front_address), "--payments", proxies, *arguments
        )
        await self._front.start()
        await self._front.wait_until_responding(front_address, "/healthz")

    async def stop_all(self) -> list[str]:
        """Stop all processes in reverse order of starting. Return descriptions of any that were left behind."""
        leftovers: list[str] = []
        for child in reversed(self._children):
            leftovers += [f"{child.name}: process {pid}" for pid in await child.stop()]
        leftovers.extend(f"process {pid}" for pid in await local_peer.terminate_marked(self.process_marker))
        return leftovers


async def wait_until_registered(client: Client, names: Sequence[str], proxy: str) -> None:
    """Wait until the cluster reports that each of the named peers is active and has a proxy named `proxy`.

    Raises:
        HostEnvironmentError: The peers are not registered in time.
    """
    try:
        async with asyncio.timeout(REGISTRATION_TIMEOUT_SECONDS):
            while True:
                ready_names = {
                    node.name for node in await client.nodes() if node.status == "active" and proxy in node.proxies
                }
                if ready_names.issuperset(names):
                    return
                await asyncio.sleep(0.1)
    except TimeoutError:
        raise HostEnvironmentError(
            f"not every peer was registered within {REGISTRATION_TIMEOUT_SECONDS:.0f} s"
        ) from None


def _port(address: str) -> str:
    return address.rpartition(":")[2]
