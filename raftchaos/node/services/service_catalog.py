"""The leader's catalog of the nodes' services, which exists only while a fault names a dependency.

The leader *watches* the nodes of the fault's environment. A watched node reads its own inventory every second, and
publishes it when its servers change. A node with such a fault asks only the leader (`dependency_lookup`), and gets the
few parts of the catalog that concern its dependency. Nothing is replicated: a new leader builds its own catalog.
"""

import asyncio
import contextlib
import functools
import hashlib
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.records.record import PeerMessage, pack, unpack
from raftchaos.common.system.threads import ComputeThread
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.results.inventory import NodeInventory, ServiceKind
from raftchaos.faults.selection.destinations import relevant_parts
from raftchaos.node.context import PeerContext
from raftchaos.node.services.service_lookup import for_other_nodes, live_nodes
from raftchaos.node.wakeups import wait_for_event

READING_SECONDS: Final = 1.0
"""The pause between two readings of a watched node. The kernel does not announce new listeners."""
RENEWAL_SECONDS: Final = 5.0
"""The leader renews a watch this often. That also repairs the loss of an update."""
WATCH_SECONDS: Final = 3 * RENEWAL_SECONDS
"""A watch ends this long after its last renewal, and the catalog drops an inventory that was not confirmed since."""
IDLE_SECONDS: Final = 10.0
"""The leader drops the catalog of an environment after this long without a request."""
_RETRY_SECONDS: Final = 1.0
"""The leader repeats its request to a node whose inventory it lacks after this time."""
_NEW_READING_TIMEOUT: Final = 0.8
"""A request waits this long for new readings, and then gets the earlier ones. Its sender waits for a second."""
_NEW_READING_PAUSE_SECONDS: Final = 0.25
"""The pause between two requests for a node's new reading, which bounds the load however many faults begin."""
_NEW_READING_POLL_SECONDS: Final = 0.02
_MAX_RESPONSE_BYTES: Final = 3 * 1024 * 1024
"""The size limit of the parts that concern one dependency, which must fit into one message between peers."""
_MAX_CACHED_SELECTIONS: Final = 64
_MAX_PENDING_REQUESTS: Final = 4_096
_DIGEST_BYTES: Final = 16

log = logging.getLogger(__name__)


class WatchRequest(PeerMessage, frozen=True):
    """The leader's request to publish the inventory for the next `WATCH_SECONDS`. It is always answered."""

    known_digest: bytes | None
    """The digest of the recipient's inventory in the catalog, if there is one."""
    dependencies: tuple[str, ...]
    """The names that faults have asked for lately."""


class InventoryUpdate(PeerMessage, frozen=True):
    """The inventory of a watched node."""

    digest: bytes
    inventory: bytes | None
    """The encoded `NodeInventory`, or None if the leader already has the one with this digest."""


class DependencyRequest(PeerMessage, frozen=True):
    """A request to the leader for the parts of its catalog that concern a dependency."""

    id: str
    environment: str
    name: str
    former_addresses: tuple[TcpAddress, ...]
    known_digest: bytes | None
    """The digest of the response that the sender already has, if any."""
    needs_new_readings: bool
    """Whether the nodes should confirm their inventories first, since they publish a change up to a second late."""


class DependencyResponse(PeerMessage, frozen=True):
    """The response to a `DependencyRequest`."""

    id: str
    digest: bytes
    inventories: bytes | None
    """The encoded parts, as a list of `NodeInventory`. It is None if the digest was known, or if they are too large."""
    silent_nodes: tuple[str, ...]
    """The live nodes of the environment whose inventories the catalog lacks."""


class InventoryPublisher:
    """Publishes the inventory of this node while the leader watches it."""

    def __init__(self, peer: PeerContext, read_inventory: Callable[[], NodeInventory]) -> None:
        """Create the publisher. `read_inventory` returns the inventory of this node, and blocks."""
        self._peer = peer
        self._read_inventory = read_inventory
        self._thread = ComputeThread("publisher")
        self._watcher = peer.name
        self._watch_ends_at = -math.inf
        self._known_digest: bytes | None = None
        self._dependencies: tuple[str, ...] = ()
        self._requested = asyncio.Event()
        peer.bus.register(WatchRequest, self._on_request)

    async def run(self) -> None:
        """Publish until cancelled. Without a watch, nothing is read."""
        while await self._requested.wait():
            while self._peer.clock.boot() < self._watch_ends_at:
                is_requested = self._requested.is_set()
                self._requested.clear()
                await self._publish(is_requested=is_requested)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(READING_SECONDS):
                        await self._requested.wait()
            self._requested.clear()

    async def _publish(self, *, is_requested: bool) -> None:
        try:
            update = await self._thread.run(self._read, self._dependencies)
        except Exception:  # The reading depends on other programs, which must not be able to stop the peer.
            log.exception("could not list the services of this node")
            return
        if update.digest == self._known_digest:
            if not is_requested:
                return
            update = replace(update, inventory=None)
        if self._peer.bus.send(self._watcher, update):
            self._known_digest = update.digest

    def _read(self, dependencies: Sequence[str]) -> InventoryUpdate:
        inventory = pack(_without_commands(for_other_nodes(self._read_inventory()), dependencies))
        return InventoryUpdate(_digest(inventory), inventory)

    def _on_request(self, sender: str, message: WatchRequest) -> None:
        self._watcher = sender
        self._watch_ends_at = self._peer.clock.boot() + WATCH_SECONDS
        self._known_digest = message.known_digest
        self._dependencies = message.dependencies
        self._requested.set()


def _without_commands(inventory: NodeInventory, dependencies: Sequence[str]) -> NodeInventory:
    """Leave out the processes that do not listen, which come and go all the time and give no dependency an address.

    A program with the name of a dependency stays, so that an error can say that it runs but does not listen.
    """
    services = tuple(
        replace(service, programs=tuple(program for program in service.programs if program.listens))
        for service in inventory.services
        if service.listeners or service.kind is not ServiceKind.PROGRAM or any(map(service.has_name, dependencies))
    )
    return replace(inventory, services=services, gaps=())


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=_DIGEST_BYTES).digest()


@dataclass(frozen=True, eq=False)
class _Entry:
    """A node's inventory in the catalog. It is compared by identity, so that it is a cheap key of a cache."""

    digest: bytes
    inventory: NodeInventory


@dataclass
class _Watch:
    """The leader's watch of one node."""

    requested_at: float = -math.inf
    confirmed_at: float = -math.inf
    entry: _Entry | None = None


class _Dependency(NamedTuple):
    environment: str
    name: str


class _PendingRequest(NamedTuple):
    request: DependencyRequest
    received_at: float


class _Selection(NamedTuple):
    digest: bytes
    inventories: bytes


class ServiceCatalog:
    """Keeps the catalog and answers requests for dependencies, while this peer leads."""

    def __init__(self, peer: PeerContext) -> None:
        self._peer = peer
        self._thread = ComputeThread("catalog")
        self._select = functools.lru_cache(_MAX_CACHED_SELECTIONS)(_select)
        self._requests: dict[tuple[str, str], _PendingRequest] = {}
        self._requested_at: dict[_Dependency, float] = {}
        self._watches: dict[str, _Watch] = {}
        self._wake = asyncio.Event()
        peer.bus.register(DependencyRequest, self._on_request)
        peer.bus.register(InventoryUpdate, self._on_update)

    async def run(self) -> None:
        """Renew the watches and answer requests until cancelled."""
        while True:
            timeout = _RETRY_SECONDS if self._watches else None
            await wait_for_event(self._wake, _NEW_READING_POLL_SECONDS if self._requests else timeout)
            self._wake.clear()
            self._update_watches()
            for (requester, request_id), pending in list(self._requests.items()):
                if not self._ask_for_new_readings(pending):
                    del self._requests[requester, request_id]
                    try:
                        self._peer.bus.send(requester, await self._answer(pending.request))
                    except ValueError as error:  # Another node's invalid address must not stop each leader in turn.
                        log.warning("cannot look up %r for %s: %s", pending.request.name, requester, error)

    def _update_watches(self) -> None:
        """Watch exactly the live nodes of the environments that have had a request lately."""
        now = self._peer.clock.boot()
        is_leader = self._peer.log.status().role == "leader"
        self._requested_at = {
            dependency: requested_at
            for dependency, requested_at in self._requested_at.items()
            if is_leader and now - requested_at < IDLE_SECONDS
        }
        self._watches = {
            node: self._watches.get(node) or _Watch()
            for environment in {dependency.environment for dependency in self._requested_at}
            for node in live_nodes(self._peer.state.nodes, environment)
        }
        if not self._watches:
            self._select.cache_clear()
        for node, watch in self._watches.items():
            if now - watch.confirmed_at > WATCH_SECONDS:
                watch.entry = None
            if now - watch.requested_at >= (RENEWAL_SECONDS if watch.entry else _RETRY_SECONDS):
                self._renew(node, watch)

    def _renew(self, node: str, watch: _Watch) -> None:
        watch.requested_at = self._peer.clock.boot()
        names = tuple({dependency.name for dependency in self._requested_at})
        self._peer.bus.send(node, WatchRequest(watch.entry.digest if watch.entry else None, names))

    def _ask_for_new_readings(self, pending: _PendingRequest) -> bool:
        """Ask for the readings that a request still needs, and return whether it should wait for any."""
        request, received_at = pending
        now = self._peer.clock.boot()
        if not request.needs_new_readings or now - received_at > _NEW_READING_TIMEOUT:
            return False
        outdated = {node: watch for node, watch in self._watches.items() if watch.confirmed_at < received_at}
        for node, watch in outdated.items():
            if watch.requested_at < min(received_at, now - _NEW_READING_PAUSE_SECONDS):
                self._renew(node, watch)
        return bool(outdated)

    async def _answer(self, request: DependencyRequest) -> DependencyResponse:
        entries = []
        silent_nodes = []
        for node in sorted(live_nodes(self._peer.state.nodes, request.environment)):
            watch = self._watches.get(node)
            if watch is None or watch.entry is None:
                silent_nodes.append(node)
            else:
                entries.append(watch.entry)
        digest, inventories = await self._thread.run(
            self._select, request.name, request.former_addresses, tuple(entries)
        )
        is_sent = digest != request.known_digest and len(inventories) <= _MAX_RESPONSE_BYTES
        return DependencyResponse(request.id, digest, inventories if is_sent else None, tuple(silent_nodes))

    def _on_request(self, sender: str, message: DependencyRequest) -> None:
        if len(self._requests) < _MAX_PENDING_REQUESTS:  # Otherwise, the sender repeats its request.
            now = self._peer.clock.boot()
            self._requests[sender, message.id] = _PendingRequest(message, now)
            self._requested_at[_Dependency(message.environment, message.name)] = now
            self._wake.set()

    def _on_update(self, sender: str, message: InventoryUpdate) -> None:
        watch = self._watches.get(sender)
        if watch is None:
            return
        if message.inventory is not None:
            try:
                watch.entry = _Entry(message.digest, replace(unpack(message.inventory, NodeInventory), node=sender))
            except ValueError as error:
                log.debug("ignored the inventory of %s: %s", sender, error)
        if watch.entry is not None and watch.entry.digest == message.digest:
            watch.confirmed_at = self._peer.clock.boot()


def _select(name: str, former_addresses: Sequence[TcpAddress], entries: Sequence[_Entry]) -> _Selection:
    former = frozenset(Endpoint(ip_address(address.host), address.port) for address in former_addresses)
    inventories = pack(relevant_parts(name, former, [entry.inventory for entry in entries]))
    return _Selection(_digest(inventories), inventories)
