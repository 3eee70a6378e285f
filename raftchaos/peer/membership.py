"""How a starting peer finds its cluster: from its data directory, by joining, or by founding one."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.address import format_address, parse_address
from raftchaos.agent.data_directory import DataDirectory, Identity
from raftchaos.agent.listening import listen_on
from raftchaos.client import Client
from raftchaos.client.ways import Credentials
from raftchaos.clock import Clock
from raftchaos.config import PeerSettings
from raftchaos.consensus.replica import Replica, ReplicaConfig
from raftchaos.core import releases
from raftchaos.core.interfaces import Outcome
from raftchaos.core.machine import ReplicatedState
from raftchaos.errors import Busy, NoQuorum, OutcomeUnknown, Refused, Unreachable, UsageError
from raftchaos.identity.local import socket_of
from raftchaos.model.api.cluster import JoinAnswer, JoinBody
from raftchaos.model.nodes import Node
from raftchaos.peer.identity import PeerIdentity
from raftchaos.peer.joining import ask_with_token

_JOIN_RETRY: Final = 3.0  # a new peer that is not let in asks again after this
_JOIN_START: Final = 10.0  # a peer that is to be joined on the same machine may start this long
_JOIN_TIMEOUT: Final = 60.0  # a new peer that is no member by then ends with an error

LOGGER = logging.getLogger(__name__)


class PeerReplica(Replica):
    """The replica of a peer. It also measures how long its own proposals take, and refuses those that are newer than
    another node's release."""

    nodes: Callable[[], Mapping[str, Node]] = staticmethod(dict)
    """The registry, once it is there."""

    def on_peer_connected(self, peer: str) -> None:
        """Send a peer its last registered start, from which it can tell that its disk was rolled back."""
        node = self.nodes().get(peer)
        if node is not None:
            message = {"type": "last_start", "directory": node.directory, "incarnation": node.incarnation}
            self.network.send(peer, message)

    def on_peer_message(self, peer: str, message: dict[str, Any]) -> None:
        """Start a recovery if another peer knows of a start of this one that the data directory does not."""
        if message["type"] != "last_start":
            super().on_peer_message(peer, message)
            return
        config = self.config
        is_forgotten = config.previous_incarnation < message["incarnation"] != config.incarnation
        # After a recovery, a lagging peer may still report the start that was forgotten.
        if is_forgotten and message["directory"] == config.directory_id and not self.node.recovery.has_recovered:
            self.report_data_loss(f"{peer} knows of a later start than its data directory does")

    async def propose(self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT) -> Outcome:
        """See ReplicatedLog. Raises Refused for a command that is newer than the release of some node."""
        releases.check(command, self.nodes())
        began = time.perf_counter()
        outcome = await super().propose(request_id, command, timeout=timeout)
        self.meter.committed(time.perf_counter() - began)
        return outcome

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """See ReplicatedLog. False also for a command that is newer than the release of some node."""
        try:
            releases.check(command, self.nodes())
        except Refused as error:
            LOGGER.debug("%s", error)
            return False
        return super().propose_as_leader(request_id, command, term)


def advertised(address: str, host: str | None) -> str:
    """The address at which others reach what listens at `address`."""
    own, port = parse_address(address, what="an address")
    return format_address(host or own, port)


async def open_replica(
    settings: PeerSettings,
    directory: DataDirectory,
    machine: ReplicatedState,
    keys: PeerIdentity | None,
    clock: Clock | None = None,
) -> PeerReplica:
    """The replica of this start, not yet started; `clock` stamps what it appends as the leader. Raises RaftchaosError
    if it cannot be made."""
    identity = directory.identity
    assert identity is not None
    known = identity.member or PeerReplica.exists(directory.path)
    _check_ports(settings, proxies=not known)
    if known:
        if keys is not None:
            keys.resume(identity.cluster)
        if settings.observer or settings.join is not None:
            told = (
                "--join and --observer are ignored: %s says which cluster this peer belongs to, and whether it votes; "
                "to join another cluster it needs an empty data directory"
            )
            LOGGER.info(told, directory.path)
        replica = PeerReplica.open(_config(settings, directory, identity.cluster, keys), machine, clock=clock)
    elif settings.join is not None:
        answer = await _ask_to_join(settings, identity, keys)
        config = _config(settings, directory, directory.adopt_cluster(answer.cluster).cluster, keys)
        replica = PeerReplica.join(config, machine, members=answer.members, clock=clock)
    elif settings.observer:
        raise UsageError(
            "an observer cannot create a cluster", hint="give a peer of an existing one with --join HOST:PORT"
        )
    else:
        cluster = directory.adopt_cluster(uuid.uuid4().hex, founds=True).cluster
        if keys is not None:
            keys.found(cluster)
        replica = PeerReplica.create(_config(settings, directory, cluster, keys), machine, clock=clock)
        LOGGER.info("founded the cluster %s", cluster)
    directory.become_member()
    return replica


async def wait_for_membership(
    settings: PeerSettings, directory: DataDirectory, replica: PeerReplica, keys: PeerIdentity | None
) -> None:
    """Returns once this peer votes or observes. Repeats the request meanwhile, as the leader may have changed before it
    was done. Raises NoQuorum after `_JOIN_TIMEOUT`, and Refused if this peer was a member and the others say that
    it no longer is.
    """
    identity = directory.identity
    assert identity is not None
    try:
        async with asyncio.timeout(None if identity.voted else _JOIN_TIMEOUT):
            while not is_let_in(replica, identity):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_JOIN_RETRY):
                        await replica.waiters.until(lambda: is_let_in(replica, identity))
                if identity.voted:
                    _check_removed(replica)
                elif not is_let_in(replica, identity) and settings.join is not None:
                    with contextlib.suppress(Unreachable, NoQuorum, Busy, OutcomeUnknown):
                        await _ask_to_join(settings, identity, keys)
    except TimeoutError:
        again = "start it again" if settings.join is not None else "start it with --join HOST:PORT of one of them"
        raise NoQuorum(
            f"{settings.name} did not become a member of the cluster within {_JOIN_TIMEOUT:g} s",
            hint=f"check that the other peers can reach its Raft address, then {again}",
        ) from None
    directory.let_in()


def is_let_in(replica: PeerReplica, identity: Identity) -> bool:
    """Whether this peer is a member. A new peer first gets the old log, in which another peer may have had its name:
    for it, only membership after the registry has its data directory counts.
    """
    if identity.voted:  # it was a member before, or founded the cluster
        return replica.is_member
    if not replica.is_committed_member:
        return False
    node = replica.nodes().get(identity.name)
    return node is not None and node.directory == identity.directory


def removed(name: str) -> Refused:
    """The error that ends a peer that is no longer a member."""
    return Refused(
        f"{name} was removed from the cluster",
        hint="to let it join again, start it with an empty data directory and --join",
    )


def _check_removed(replica: PeerReplica) -> None:
    """Raises Refused if this peer's own log and most voters say that it is not a member."""
    if not replica.is_member and replica.refused:
        raise removed(replica.name)


async def _ask_to_join(settings: PeerSettings, identity: Identity, keys: PeerIdentity | None) -> JoinAnswer:
    """The cluster's answer; with `keys` it contains a certificate, which is used from then on.

    Raises Refused if there is neither a token nor a peer of this user on this machine.
    """
    assert settings.join is not None
    body = JoinBody(
        name=settings.name,
        directory=identity.directory,
        raft_address=advertised(settings.raft_listen, settings.advertise),
        api_address=advertised(settings.listen, settings.advertise),
        version=VERSION,
        observer=settings.observer,
        hosts=tuple(keys.hosts) if keys is not None else (),
        request=keys.request() if keys is not None and not keys.own_ca else "",
    )
    if keys is None:
        async with Client([settings.join], credentials=Credentials(insecure=True)) as client:
            return await client.join(body)
    token = keys.join_token()
    if token is not None:
        answer = await ask_with_token(settings.join, token, body, now=keys.now(), trusted=keys.own_authorities())
    else:
        # Another user's program may have taken that port on this machine: only the socket is safe.
        only = Credentials(socket=await _find_socket(settings.join))
        async with Client([settings.join], credentials=only) as client:
            answer = await client.join(body)
    keys.joined(answer.cluster, answer.certificate, answer.authorities)
    return answer


async def _find_socket(address: str) -> Path:
    """The socket of this user's peer at this address, which may still be starting.

    Raises Unreachable, and Refused for an address of another machine.
    """
    hint = "`raftchaos token create --join` on the machine of one of its peers prints the command to type here"
    host, _ = parse_address(address, what="--join")
    if socket_of(address) is None and host not in ("localhost", "127.0.0.1", "::1"):
        raise Refused(f"found no join token for the cluster at {address}", hint=hint)
    try:
        async with asyncio.timeout(_JOIN_START):
            while (found := socket_of(address)) is None:  # noqa: ASYNC110 - a file that another process makes
                await asyncio.sleep(limits.CONTROL_RETRY)
            return found
    except TimeoutError:
        raise Unreachable(f"found no peer of this user at {address}, and no join token", hint=hint) from None


def _check_ports(settings: PeerSettings, *, proxies: bool) -> None:
    """Check that it can listen, before it joins or founds a cluster for nothing. The proxies' ports may be open in a
    proxy process that the last start left. Raises MachineUnusable."""
    listens = [listen for _, listen, *_ in settings.proxies] if proxies else []
    if settings.toxiproxy_listen is not None:
        listens.append(settings.toxiproxy_listen)
    for address in (settings.listen, settings.raft_listen, *listens):
        listen_on(address).close()


def _config(settings: PeerSettings, directory: DataDirectory, cluster: str, keys: PeerIdentity | None) -> ReplicaConfig:
    identity = directory.identity
    assert identity is not None
    return ReplicaConfig(
        name=settings.name,
        cluster_id=cluster,
        directory_id=identity.directory,
        incarnation=identity.incarnation,
        previous_incarnation=directory.previous,
        data_dir=directory.path,
        listen=settings.raft_listen,
        advertise=advertised(settings.raft_listen, settings.advertise),
        tls=keys.contexts if keys is not None else None,
    )
