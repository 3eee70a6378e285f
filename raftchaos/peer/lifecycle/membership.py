"""Bootstraps a peer's Raft replica by reopening its data directory, joining a cluster, or founding one.

A member of a cluster is either a *voter*, which takes part in elections, or an *observer*, which only receives the log.
The *registry* is the part of the replicated state that has one record, a *node*, for each peer. An *incarnation* is a
number that identifies one start of a peer, and grows with each start.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos._version import VERSION
from raftchaos.cluster.client import Client
from raftchaos.cluster.client.endpoints import Credentials
from raftchaos.cluster.consensus.replica import Replica, ReplicaConfig
from raftchaos.cluster.messages.cluster import JoinBody, JoinResponse
from raftchaos.cluster.replicated_log import ProposalResult
from raftchaos.cluster.state_machine import version_gate
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import Busy, NoQuorum, OutcomeUnknown, Refused, Unreachable, UsageError
from raftchaos.common.identity.unix_socket import find_socket
from raftchaos.common.network.address import format_address, parse_address
from raftchaos.common.records.formats import PEER_PROTOCOL
from raftchaos.common.system.clock import Clock
from raftchaos.experiments.state.nodes import Node
from raftchaos.peer.agent.data_directory import DataDirectory, StoredIdentity
from raftchaos.peer.agent.proxy_config import listen_on
from raftchaos.peer.config import PeerSettings
from raftchaos.peer.lifecycle.handover import Handover
from raftchaos.peer.security.identity import PeerIdentity
from raftchaos.peer.security.join import join_with_token

_JOIN_RETRY_SECONDS: Final = 3.0  # A peer that has not been admitted by then asks again.
_LOCAL_PEER_STARTUP_SECONDS: Final = 10.0  # How long to wait for the socket of a peer on the same machine.
_JOIN_TIMEOUT_SECONDS: Final = 60.0  # A peer that is not a member by then exits with an error.

LOGGER = logging.getLogger(__name__)


class PeerReplica(Replica):
    """A Raft replica with additional checks that are based on the registry.

    The replica detects when its data directory has been replaced by an older copy. It refuses to propose a command if
    any peer runs a raftchaos version that is too old for that command. It also measures commit latency.
    """

    nodes: Callable[[], Mapping[str, Node]] = staticmethod(dict)
    """Returns the registry. The default returns an empty dict, and is replaced when the peer's components are wired up.
    """

    def on_peer_connected(self, peer: str) -> None:
        """Tell the connected peer which incarnation the registry records for it.

        That peer can then detect whether its own data directory is outdated.
        """
        node = self.nodes().get(peer)
        if node is not None:
            message = {"type": "last_start", "directory": node.data_directory_id, "incarnation": node.incarnation}
            self.network.send(peer, message)

    def on_peer_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a message from another peer.

        A `last_start` message holds this peer's incarnation according to the sender's registry. If the data directory
        has no record of that incarnation, the directory is an outdated copy. The replica then starts a *recovery*: it
        stops voting until it has caught up.
        """
        if message["type"] != "last_start":
            super().on_peer_message(peer, message)
            return
        config = self.config
        registered_incarnation = message["incarnation"]
        is_unknown_start = (
            registered_incarnation > config.previous_incarnation and registered_incarnation != config.incarnation
        )
        # Do not start a second recovery. After the first, a peer whose registry lags may still report the same
        # incarnation.
        if is_unknown_start and message["directory"] == config.directory_id and not self.node.recovery.has_recovered:
            self.report_data_loss(f"{peer} knows of a later incarnation of this peer than the data directory records")

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        """Propose a command and wait for its outcome. Raises `Refused` if any peer's version is too old for it."""
        version_gate.check(command, self.nodes())
        started_at = time.perf_counter()
        outcome = await super().propose(request_id, command, timeout=timeout)
        self.meter.committed(time.perf_counter() - started_at)
        return outcome

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Propose a command without waiting, and return whether it was proposed.

        The command is not proposed if any peer's version is too old for it.
        """
        try:
            version_gate.check(command, self.nodes())
        except Refused as error:
            LOGGER.debug("%s", error)
            return False
        return super().propose_as_leader(request_id, command, term)


def advertised_address(address: str, host: str | None) -> str:
    """Return the address that other peers should connect to: `address`, with its host replaced by `host` if given."""
    listen_host, port = parse_address(address, what="an address")
    return format_address(host or listen_host, port)


async def open_replica(
    settings: PeerSettings,
    directory: DataDirectory,
    machine: ReplicatedState,
    tls_identity: PeerIdentity | None,
    clock: Clock | None = None,
    *,
    handover: Handover | None = None,
) -> PeerReplica:
    """Open or create the replica, without starting it.

    `clock` provides the timestamps of the log entries that the replica appends as leader. `handover` has the ports that
    a reload has reserved.

    Raises:
        RaftchaosError: If the replica cannot be opened, or the cluster cannot be joined.
    """
    identity = directory.identity
    assert identity is not None
    has_raft_files = identity.has_raft_files or PeerReplica.exists(directory.path)
    _check_ports(settings, handover or Handover(), check_proxies=not has_raft_files)
    if has_raft_files:
        if tls_identity is not None:
            tls_identity.resume(identity.cluster)
        if settings.observer or settings.join is not None:
            message = (
                "--join and --observer are ignored: %s says which cluster this peer belongs to, and whether it votes; "
                "to join another cluster, use an empty data directory"
            )
            LOGGER.info(message, directory.path)
        replica = PeerReplica.open(
            _replica_config(settings, directory, identity.cluster, tls_identity), machine, clock=clock
        )
    elif settings.join is not None:
        answer = await _request_join(settings, identity, tls_identity)
        config = _replica_config(settings, directory, directory.adopt_cluster(answer.cluster).cluster, tls_identity)
        replica = PeerReplica.join(config, machine, members=answer.members, clock=clock)
    elif settings.observer:
        raise UsageError(
            "an observer cannot create a cluster", hint="name a peer of an existing cluster with --join HOST:PORT"
        )
    else:
        cluster_id = directory.adopt_cluster(uuid.uuid4().hex, founds=True).cluster
        if tls_identity is not None:
            tls_identity.create_cluster_credentials(cluster_id)
        replica = PeerReplica.create(
            _replica_config(settings, directory, cluster_id, tls_identity), machine, clock=clock
        )
        LOGGER.info("founded the cluster %s", cluster_id)
    directory.mark_raft_files_created()
    if not directory.is_identity_stored:
        replica.report_full_disk()
    return replica


async def wait_for_membership(
    settings: PeerSettings, directory: DataDirectory, replica: PeerReplica, tls_identity: PeerIdentity | None
) -> None:
    """Wait until this peer is a voter or an observer.

    While it waits, a new peer repeats its join request, because the leader that received the request may have been
    replaced.

    Raises:
        NoQuorum: If a new peer is not admitted within `_JOIN_TIMEOUT_SECONDS`.
        Refused: If this peer was a member and has been removed.
    """
    identity = directory.identity
    assert identity is not None
    try:
        async with asyncio.timeout(None if identity.was_admitted else _JOIN_TIMEOUT_SECONDS):
            while not is_admitted(replica, identity):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_JOIN_RETRY_SECONDS):
                        await replica.waiters.until(lambda: is_admitted(replica, identity))
                if identity.was_admitted:
                    _check_removed(replica)
                elif not is_admitted(replica, identity) and settings.join is not None:
                    with contextlib.suppress(Unreachable, NoQuorum, Busy, OutcomeUnknown):
                        await _request_join(settings, identity, tls_identity)
    except TimeoutError:
        advice = (
            "start this peer again"
            if settings.join is not None
            else "start this peer with --join and the HOST:PORT of another peer"
        )
        raise NoQuorum(
            f"{settings.name} did not become a member of the cluster within {_JOIN_TIMEOUT_SECONDS:g} s",
            hint=f"check that the other peers can reach this peer's Raft address, then {advice}",
        ) from None
    directory.mark_admitted()


def is_admitted(replica: PeerReplica, identity: StoredIdentity) -> bool:
    """Return whether this peer is a member.

    A new peer first replays the cluster's log, which may mention a former member with the same name. The new peer
    therefore counts as a member only once the registry records its data directory ID under that name.
    """
    if identity.was_admitted:  # The peer has been a member before, or founded the cluster.
        return replica.is_member
    if not replica.is_committed_member:
        return False
    node = replica.nodes().get(identity.name)
    return node is not None and node.data_directory_id == identity.directory_id


def removed_error(name: str) -> Refused:
    """Return the error that stops a peer that has been removed from the cluster."""
    return Refused(
        f"{name} was removed from the cluster",
        hint="to let it join again, start it with an empty data directory and --join",
    )


def _check_removed(replica: PeerReplica) -> None:
    """Raise `Refused` if both this peer's log and a majority of the other voters say that this peer is not a member.

    `replica.refused` is true if that majority rejects this peer's connections.
    """
    if not replica.is_member and replica.refused:
        raise removed_error(replica.name)


async def _request_join(
    settings: PeerSettings, identity: StoredIdentity, tls_identity: PeerIdentity | None
) -> JoinResponse:
    """Send a join request and return the response. With TLS, also install the certificate that the response contains.

    Raises:
        Refused: If there is no join token and the `--join` address is on another machine.
    """
    assert settings.join is not None
    needs_certificate = tls_identity is not None and not tls_identity.uses_external_ca
    body = JoinBody(
        name=settings.name,
        directory_id=identity.directory_id,
        raft_address=advertised_address(settings.raft_listen, settings.advertise),
        api_address=advertised_address(settings.listen, settings.advertise),
        version=VERSION,
        protocol=PEER_PROTOCOL,
        observer=settings.observer,
        hosts=tuple(tls_identity.hosts) if tls_identity is not None else (),
        csr=tls_identity.certificate_request() if tls_identity is not None and needs_certificate else "",
    )
    if tls_identity is None:
        async with Client([settings.join], credentials=Credentials(insecure=True)) as client:
            return await client.join(body)
    token = tls_identity.join_token()
    if token is not None:
        answer = await join_with_token(
            settings.join, token, body, now=tls_identity.now(), trusted=tls_identity.external_authorities()
        )
    else:
        # Without a token, connect through the other peer's Unix socket. Its TCP port is not safe, because another
        # user's program may be listening there.
        credentials = Credentials(socket=await _find_socket(settings.join))
        async with Client([settings.join], credentials=credentials) as client:
            answer = await client.join(body)
    tls_identity.accept_join(answer.cluster, answer.certificate, answer.authorities)
    return answer


async def _find_socket(address: str) -> Path:
    """Wait for a local peer to start, and return the path of its Unix socket.

    The peer must listen at `address` and run as the current OS user.

    Raises:
        Refused: If the address belongs to another machine.
        Unreachable: If the socket does not appear in time.
    """
    hint = "run `raftchaos token create --join` on a machine of that cluster; it prints the command to run here"
    host, _ = parse_address(address, what="--join")
    if find_socket(address) is None and host not in ("localhost", "127.0.0.1", "::1"):
        raise Refused(f"found no join token for the cluster at {address}", hint=hint)
    try:
        async with asyncio.timeout(_LOCAL_PEER_STARTUP_SECONDS):
            while (path := find_socket(address)) is None:  # noqa: ASYNC110 - another process creates the file
                await asyncio.sleep(limits.CONTROL_RETRY_DELAY)
            return path
    except TimeoutError:
        raise Unreachable(f"found no peer of this user at {address}, and no join token was given", hint=hint) from None


def _check_ports(settings: PeerSettings, handover: Handover, *, check_proxies: bool) -> None:
    """Raise `HostEnvironmentError` if a port is unavailable. Call this before joining or founding a cluster.

    Pass `check_proxies=False` on a restart, because the proxy process from before the restart may still be running and
    holding the proxies' ports.
    """
    other_addresses = [listen for _, listen, *_ in settings.proxies] if check_proxies else []
    if settings.toxiproxy_listen is not None:
        other_addresses.append(settings.toxiproxy_listen)
    for address in (settings.listen, settings.raft_listen, *other_addresses):
        if not handover.has_reserved(address):
            listen_on(address).close()


def _replica_config(
    settings: PeerSettings, directory: DataDirectory, cluster: str, tls_identity: PeerIdentity | None
) -> ReplicaConfig:
    identity = directory.identity
    assert identity is not None
    return ReplicaConfig(
        name=settings.name,
        cluster_id=cluster,
        directory_id=identity.directory_id,
        incarnation=identity.incarnation,
        previous_incarnation=directory.previous_incarnation,
        data_dir=directory.path,
        listen=settings.raft_listen,
        advertise=advertised_address(settings.raft_listen, settings.advertise),
        tls=tls_identity.contexts if tls_identity is not None else None,
    )
