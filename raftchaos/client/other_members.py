"""The way into the cluster for `halt` and `status` while the peer of this machine is down or frozen.

These commands then call the other members in the peer's address book (see `raftchaos.common.identity.address_book`).
`fault revert --all` uses the same book to learn about the faults that it cannot reach.
"""

import asyncio
import contextlib
import http.client
from collections.abc import Callable, Coroutine, Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftchaos.client.api_client import Client
from raftchaos.client.contexts import (
    KUBERNETES_PEER,
    Login,
    ProjectPeerFinder,
    credentials_for,
    may_try_kubernetes,
    read_contexts,
)
from raftchaos.client.endpoints import Credentials
from raftchaos.client.kubernetes.kubectl import has_kubeconfig
from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.common.errors import HostEnvironmentError, OutcomeUnknown, RaftchaosError, Unauthenticated, Unreachable
from raftchaos.common.identity import unix_socket
from raftchaos.common.identity.address_book import AddressBook, read_address_book
from raftchaos.common.identity.local_data_dirs import is_in_default_folder, local_data_dirs
from raftchaos.common.network.address import HTTP_PREFIX, is_peer_named
from raftchaos.common.network.blocking_http import BlockingConnection, HttpEndpoint
lazy from raftchaos.common.identity.certificates import trusted_clusters
lazy from raftchaos.common.identity.tls import client_context

_STATUS_TIMEOUT_SECONDS: Final = 3.0
_FROZEN_AFTER_SECONDS: Final = 2.0
"""A peer that takes longer to answer a health check counts as frozen. If it is not, more peers are called."""


class AbsentPeer(NamedTuple):
    """A peer of this user that cannot serve a command."""

    data_dir: Path
    book: AddressBook
    is_running: bool
    """Whether the peer is frozen rather than down."""

    @property
    def situation(self) -> str:
        """The reason for calling other members, in words."""
        return (
            f"the peer {self.book.node} of this machine {'does not respond' if self.is_running else 'is not running'}"
        )


class OtherNodes(NamedTuple):
    """What is known about the faults of the other members of this machine's clusters."""

    faults: list[UnconfirmedFault]
    unknown: list[str]
    """The names of the members about which no peer of this machine could be asked."""
    damaged_books: list[RaftchaosError]
    """The error for each address book that could not be read."""


def ask_about_other_nodes(data_dirs: Iterable[Path]) -> OtherNodes:
    """Ask the running peers of these data directories about the faults on all nodes but their own."""
    books = []
    damaged_books = []
    for data_dir in data_dirs:
        try:
            book = read_address_book(data_dir)
        except RaftchaosError as error:
            damaged_books.append(error)
            continue
        if book is not None:
            books.append(book)

    async def ask_all() -> list[ClusterStatus | None]:
        return await asyncio.gather(*map(_status_if_running, books))

    faults_by_run: dict[str, UnconfirmedFault] = {}
    unknown_members: set[str] = set()
    own_addresses = {book.address for book in books}
    for book, status in zip(books, asyncio.run(ask_all()), strict=True):
        own_nodes = {book.node} | {name for name, address in book.members.items() if address in own_addresses}
        if status is None:
            unknown_members |= book.members.keys() - own_nodes
        else:
            # A removed node of the same name may have been another machine.
            faults_by_run |= {
                fault.run: fault
                for fault in status.unconfirmed_faults
                if fault.node not in own_nodes or fault.is_node_removed
            }
    return OtherNodes(list(faults_by_run.values()), sorted(unknown_members), damaged_books)


def ask_members(book: AddressBook) -> list[ClusterStatus]:
    """Return the status of each other member that responds."""

    async def ask(address: str) -> ClusterStatus | None:
        with contextlib.suppress(RaftchaosError, TimeoutError):
            async with asyncio.timeout(_STATUS_TIMEOUT_SECONDS), Client([address], credentials=credentials) as client:
                return await client.status(other_nodes=False)
        return None

    async def ask_all() -> list[ClusterStatus | None]:
        return await asyncio.gather(*map(ask, book.members.values()))

    if not book.members:
        return []
    credentials = _credentials(book)
    return [status for status in asyncio.run(ask_all()) if status is not None]


async def _status_if_running(book: AddressBook) -> ClusterStatus | None:
    if book.socket is None or not unix_socket.is_listening(Path(book.socket)):
        return None
    try:
        async with asyncio.timeout(_STATUS_TIMEOUT_SECONDS):
            async with Client([book.address], credentials=Credentials(socket=Path(book.socket))) as client:
                status = await client.status(other_nodes=False)
    except RaftchaosError, TimeoutError:  # The caller reports the other members as unknown.
        return None
    return status if status.name == book.node else None  # Another peer may have taken the address.


class MemberFallback(NamedTuple):
    """Finds the user's peers that are absent, and calls the other members of their clusters instead."""

    find_project_peer: ProjectPeerFinder
    on_damaged_book: Callable[[RaftchaosError], None]
    """Is told of each address book that cannot be read, and is therefore skipped."""
    on_fallback: Callable[[AbsentPeer], None]
    """Is told before the other members are called."""
    is_namespace_named: bool = False
    """Whether the command names a Kubernetes namespace, and so means the current context rather than a stopped peer."""

    def call_peer_or_members[T](
        self,
        peers: str,
        call_own_peer: Callable[[], T],
        request: Callable[[Client], Coroutine[Any, Any, T]],
        *,
        even_if_named: bool = False,
    ) -> tuple[T, AbsentPeer | None]:
        """Return the result of `call_own_peer`, or else of `request` at the other members, with the absent peer.

        Args:
            peers: The value of `--peer`.
            even_if_named: Whether the other members also stand in for a peer of this machine that `peers` names.
                Otherwise they are an option only if it names no peer.
        """
        is_named = is_peer_named(peers)
        if is_named and not even_if_named:
            return call_own_peer(), None
        absent_peer = None if is_named else self._absent_machine_peer() or self._stopped_peer_before_kubernetes(peers)
        if absent_peer is None:
            try:
                return call_own_peer(), None
            except Unreachable, OutcomeUnknown:  # A frozen peer accepts a request, but never answers it.
                absent_peer = self._absent_peer_of_called_cluster(peers)
                if absent_peer is None:
                    raise
        self.on_fallback(absent_peer)
        return _call_members(absent_peer, request), absent_peer

    def find_stopped_peer(self, peers: str) -> AbsentPeer | None:
        """Return the latest stopped peer that `--peer` may mean, if its data is not in the default folder."""
        addresses = {text.strip().removeprefix(HTTP_PREFIX) for text in peers.split(",")}
        for peer in self._own_peers():
            address = peer.book.address
            is_meant = address in addresses if is_peer_named(peers) else unix_socket.is_machine_address(address)
            if is_meant and not peer.is_running and not is_in_default_folder(peer.data_dir):
                return peer
        return None

    def _absent_machine_peer(self) -> AbsentPeer | None:
        """Return the peer of this machine if it was killed or is frozen. A temporary peer does not replace it."""
        permanent_peers = [peer for peer in unix_socket.local_peers() if not peer.is_temporary]
        if len(permanent_peers) > 1:
            return None
        for peer in self._peers_with_members():
            if peer.is_running:
                if _is_frozen(peer.book.address):
                    return peer
            elif not permanent_peers and unix_socket.is_killed_machine_peer(peer.book.address):
                return peer
        return None

    def _stopped_peer_before_kubernetes(self, peers: str) -> AbsentPeer | None:
        """Return a stopped peer with members if the call would go to the Kubernetes context, which may well respond.

        Unlike that peer, a kubeconfig is no decision about raftchaos.
        """
        if self.is_namespace_named or not may_try_kubernetes(peers, self.find_project_peer):
            return None
        return next((peer for peer in self._peers_with_members() if not peer.is_running), None)

    def _absent_peer_of_called_cluster(self, peers: str) -> AbsentPeer | None:
        """Return a peer of this machine whose members may stand in for the addresses that did not respond.

        If the call went to a running peer or to a login, the user means that cluster. An old data directory of another
        one must not lead to a report that the faults are reverted.
        """
        called_peers, credentials = credentials_for(peers, self.find_project_peer)
        if credentials is not None and credentials.gateway is not None:
            return None
        addresses = set(called_peers)
        running_addresses = addresses & {peer.address for peer in unix_socket.local_peers() if not peer.is_temporary}
        login = next((login for login in read_contexts().values() if addresses.intersection(login.peers)), None)

        def is_meant(peer: AbsentPeer) -> bool:
            book = peer.book
            if is_peer_named(peers):
                return book.address in addresses and (login is None or _is_same_cluster(login, book))
            if peer.is_running:
                return False
            if running_addresses:
                return not running_addresses.isdisjoint(book.members.values())
            return login is None or _is_same_cluster(login, book)

        return next(filter(is_meant, self._peers_with_members()), None)

    def _peers_with_members(self) -> Iterator[AbsentPeer]:
        """Yield those of `_own_peers` that knew other members."""
        return (peer for peer in self._own_peers() if peer.book.members)

    def _own_peers(self) -> Iterator[AbsentPeer]:
        """Yield this user's peers in this network namespace, the latest to change first."""
        for data_dir in _data_dirs_by_latest_change():
            try:
                book = read_address_book(data_dir)
            except HostEnvironmentError:  # The directory belongs to another user.
                continue
            except RaftchaosError as error:
                self.on_damaged_book(error)
                continue
            if book and book.socket and unix_socket.is_own_socket(book.address, Path(book.socket)):
                socket = Path(book.socket)
                # A temporary peer may have taken the address.
                is_running = unix_socket.is_listening(socket) and not unix_socket.usage_lock_path(socket).exists()
                yield AbsentPeer(data_dir, book, is_running)


def _is_same_cluster(login: Login, book: AddressBook) -> bool:
    """Return whether a login and a peer trust the same cluster. Their addresses may be spelled differently."""
    if book.tls is None:
        return False
    try:
        peer_clusters = trusted_clusters(Path(book.tls.authorities).read_bytes())
        return not peer_clusters.isdisjoint(trusted_clusters(login.authorities.encode()))
    except OSError, RaftchaosError:  # The caller then reports that the login's peers did not respond.
        return False


def _data_dirs_by_latest_change() -> list[Path]:
    change_times = {}
    for data_dir in local_data_dirs():
        with contextlib.suppress(OSError):
            change_times[data_dir] = data_dir.stat().st_mtime
    return sorted(change_times, key=change_times.__getitem__, reverse=True)


def _is_frozen(address: str) -> bool:
    endpoint = HttpEndpoint(address, unix_socket=unix_socket.find_socket(address))
    with contextlib.closing(BlockingConnection(endpoint, _FROZEN_AFTER_SECONDS)) as connection:
        try:
            connection.request("GET", "/healthz")
            connection.getresponse().close()
        except OSError, http.client.HTTPException:
            return True
    return False


def _call_members[T](peer: AbsentPeer, request: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    book = peer.book
    # A peer that seems frozen may only be slow, and it may be the only one that can be reached.
    addresses = [*book.members.values(), *([book.address] if peer.is_running else [])]

    async def run_request() -> T:
        async with Client(addresses, credentials=_credentials(book)) as client:
            return await request(client)

    try:
        return asyncio.run(run_request())
    except (Unreachable, Unauthenticated) as error:
        raise Unreachable(
            f"{peer.situation}, and the other members cannot be called: {error.message}",
            hint="start the peer again, or run this command on the machine of another member"
            + (f". For your current Kubernetes context, add --peer {KUBERNETES_PEER}" if has_kubeconfig() else ""),
        ) from error


def _credentials(book: AddressBook) -> Credentials:
    if book.tls is None:
        return Credentials(insecure=True)
    try:
        authorities = Path(book.tls.authorities).read_bytes()
    except OSError as error:
        raise HostEnvironmentError(f"cannot read {book.tls.authorities}: {error.strerror}") from error
    key = None if book.tls.key is None else Path(book.tls.key)
    return Credentials(context=client_context(authorities, Path(book.tls.chain), key))
