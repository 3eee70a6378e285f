"""How a starting peer gets into a cluster: it joins one, founds one, or reopens its data directory.

A join token contains the fingerprint of the cluster's certificate authority (CA), so the joining peer can authenticate
the server. The joining peer proves that it holds the token by signing its request with the token's secret. The secret
itself is never sent. `raftchaos.leader.members.admission` is the side that answers.

A pod in Kubernetes needs no join token: it presents its service account instead (`pod_join`).
"""

import asyncio
import base64
import contextlib
import logging
import ssl
import uuid
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftchaos._version import VERSION
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.http import ConnectError, IncompleteResponseError, PeerConnection
from raftchaos.client.messages.cluster import JoinBody, JoinResponse
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import (
    ApiServerFailed,
    Busy,
    HostEnvironmentError,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    Refused,
    Unreachable,
    UsageError,
    error_from_problem,
)
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.certificates import certificate_to_pem, fingerprint_of, load_certificates
from raftchaos.common.identity.joining import HANDSHAKE_TIMEOUT_SECONDS, fetch_pinned_ca
from raftchaos.common.identity.service_accounts import JOIN_HEADER, PodAccount
from raftchaos.common.identity.tls import explain_tls_error, peer_context
from raftchaos.common.identity.tokens import JoinToken
from raftchaos.common.identity.unix_socket import find_socket
from raftchaos.common.network.address import format_address, parse_address
from raftchaos.common.network.blocking_http import HttpEndpoint
from raftchaos.common.records.formats import PEER_PROTOCOL
from raftchaos.common.system.clock import Clock
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from raftchaos.node.joining.former_cluster import refuse_second_cluster
from raftchaos.node.joining.handover import Handover
from raftchaos.node.joining.join_addresses import ask_in_turn
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.joining.pod_join import join_unless_founder
from raftchaos.node.joining.residence import raise_if_duplicate
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.proxy.control.inherited import inherited_proxy_addresses, recall_orphan
from raftchaos.proxy.control.listening import listen_on
from raftchaos.raft.replica import ReplicaConfig

_JOIN_RETRY_SECONDS: Final = 3.0  # A peer that has not been admitted by then asks again.
_LOCAL_PEER_STARTUP_SECONDS: Final = 10.0  # How long to wait for the socket of a peer on the same machine.
_JOIN_TIMEOUT_SECONDS: Final = 60.0  # A peer that is not a member by then exits with an error.
_MAX_RESPONSE_BYTES: Final = 1024 * 1024

LOGGER = logging.getLogger(__name__)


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
    raise_if_duplicate(directory.path)
    has_raft_files = identity.has_raft_files or PeerReplica.exists(directory.path)
    _check_ports(settings, handover or Handover())
    if not has_raft_files:
        await asyncio.to_thread(_check_proxy_ports, settings, handover or Handover())
    if has_raft_files:
        if tls_identity is not None:
            tls_identity.resume(identity.cluster)
        if settings.join:
            message = "this peer stays in the cluster of %s, and uses --join only to find that cluster again"
            LOGGER.info(message, directory.path)
        replica = PeerReplica.open(
            _replica_config(settings, directory, identity.cluster, tls_identity), machine, clock=clock
        )
    elif (answer := await _join_existing_cluster(settings, identity, tls_identity)) is not None:
        config = _replica_config(settings, directory, directory.adopt_cluster(answer.cluster).cluster, tls_identity)
        replica = PeerReplica.join(config, machine, members=answer.members, clock=clock)
    elif settings.observer:
        raise UsageError(
            "an observer cannot create a cluster", hint="name a peer of an existing cluster with --join HOST:PORT"
        )
    else:
        if not settings.kubernetes_auth:  # A pod has asked its API server.
            await refuse_second_cluster(directory.path)
        cluster_id = directory.adopt_cluster(uuid.uuid4().hex, founds=True).cluster
        if tls_identity is not None:
            tls_identity.create_cluster_credentials(cluster_id)
        replica = PeerReplica.create(
            _replica_config(settings, directory, cluster_id, tls_identity), machine, clock=clock
        )
        LOGGER.info("created the cluster %s", cluster_id)
    directory.mark_raft_files_created()
    if not directory.is_identity_stored:
        replica.report_full_disk()
    return replica


async def wait_for_membership(
    settings: PeerSettings, directory: DataDirectory, replica: PeerReplica, tls_identity: PeerIdentity | None
) -> None:
    """Wait until a new peer is a member. For a peer that has been one before, `rejoin` takes care of that.

    While it waits, the peer repeats its join request, because the leader that received the request may have been
    replaced.

    Raises:
        NoQuorum: If the peer is not admitted within `_JOIN_TIMEOUT_SECONDS`.
    """
    identity = directory.identity
    assert identity is not None
    if identity.was_admitted:
        return
    try:
        async with asyncio.timeout(_JOIN_TIMEOUT_SECONDS):
            while not is_admitted(replica, identity):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_JOIN_RETRY_SECONDS):
                        await replica.waiters.until(lambda: is_admitted(replica, identity))
                if not is_admitted(replica, identity) and settings.join:
                    with contextlib.suppress(Unreachable, NoQuorum, Busy, OutcomeUnknown, ApiServerFailed):
                        await request_join(settings, identity, tls_identity)
    except TimeoutError:
        advice = (
            "start this peer again"
            if settings.join
            else "start this peer with --join and the HOST:PORT of another peer"
        )
        raise NoQuorum(
            f"{settings.name} did not become a member of the cluster within {_JOIN_TIMEOUT_SECONDS:g} s",
            hint=f"check that the other peers can reach this peer's Raft address, then {advice}",
        ) from None
    directory.mark_admitted()


def is_admitted(replica: PeerReplica, identity: StoredIdentity) -> bool:
    """Return whether a new peer has become a member.

    A new peer first replays the cluster's log, which may mention a former member with the same name. The new peer
    therefore counts as a member only once the registry records its data directory ID under that name.
    """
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


async def _join_existing_cluster(
    settings: PeerSettings, identity: StoredIdentity, tls_identity: PeerIdentity | None
) -> JoinResponse | None:
    """Return the cluster's answer to a new peer, or None if there is no cluster to join."""
    if settings.kubernetes_auth:
        request = partial(request_join, settings, identity, tls_identity)
        return await join_unless_founder(settings, PodAccount.of_this_pod(), request)
    return await _request_join_while_busy(settings, identity, tls_identity) if settings.join else None


async def _request_join_while_busy(
    settings: PeerSettings, identity: StoredIdentity, tls_identity: PeerIdentity | None
) -> JoinResponse:
    """Repeat the join request while the cluster asks for that, as when the last holder of the name has just died."""
    deadline = asyncio.get_running_loop().time() + _JOIN_TIMEOUT_SECONDS
    while True:
        try:
            return await request_join(settings, identity, tls_identity)
        except Busy as error:
            if asyncio.get_running_loop().time() > deadline:
                raise
            LOGGER.info("waiting to join: %s", error)
            await asyncio.sleep(_JOIN_RETRY_SECONDS)


async def request_join(
    settings: PeerSettings, identity: StoredIdentity, tls_identity: PeerIdentity | None
) -> JoinResponse:
    """Send a join request and return the response. With TLS, also install the certificate that the response contains.

    Raises:
        Refused: If there is no join token and the `--join` addresses are on other machines.
    """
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
    token = tls_identity.join_token() if tls_identity is not None else None

    async def ask(address: str) -> JoinResponse:
        if tls_identity is None:
            async with Client([address], credentials=Credentials(insecure=True)) as client:
                return await client.join(body)
        if settings.kubernetes_auth:
            return await join_with_account(address, PodAccount.of_this_pod(), body, now=tls_identity.now())
        if token is None:
            return await _join_through_socket(address, body)
        trusted = tls_identity.external_authorities()
        return await join_with_token(address, token, body, now=tls_identity.now(), trusted=trusted)

    uses_unix_socket = tls_identity is not None and token is None and not settings.kubernetes_auth
    answer = await ask_in_turn(settings.join, ask, resolve=not uses_unix_socket)
    if tls_identity is not None:
        tls_identity.accept_join(answer.cluster, answer.certificate, answer.authorities)
    return answer


async def _join_through_socket(address: str, body: JoinBody) -> JoinResponse:
    """Send a join request to a peer of the same user on this machine, or to such a voter if that peer cannot sign.

    The peer's TCP port is not safe without a token, because another user's program may be listening there.
    """

    async def send(peer_address: str) -> JoinResponse:
        async with Client([peer_address], credentials=Credentials(socket=await _find_socket(peer_address))) as client:
            return await client.join(body)

    try:
        return await send(address)
    except Refused as error:
        local_voters = [str(voter) for voter in error.details.get("ask", ()) if find_socket(str(voter)) is not None]
        if not local_voters:
            raise
        return await ask_in_turn(local_voters, send, resolve=False)


async def join_with_token(
    address: str, token: JoinToken, body: JoinBody, *, now: float, trusted: bytes = b""
) -> JoinResponse:
    """Send a join request and return the response. The request goes only to peers of the token's cluster.

    If the contacted peer lacks the CA's key, it refuses and lists the addresses of other peers to ask (in the error
    detail "ask"). These peers are then tried in turn. An error response from the cluster is raised as the corresponding
    exception.

    Args:
        trusted: The CA certificates given with `--tls-ca`, as PEM. If empty, the cluster's CA certificate is fetched
            from the contacted peer.

    Raises:
        Refused: If the CA does not match the token, or the cluster refuses the join.
        Unreachable: If there is no valid response.
    """
    host, port = parse_address(address, what="--join")
    if trusted:
        ca_pem = _find_token_authority(trusted, token)
    else:
        ca_pem = await fetch_pinned_ca(host, port, token.fingerprint, now=now)
    # The CA identifies the cluster, so any peer with a certificate from this CA is accepted as the server.
    context = peer_context(ca_pem)

    def sign(server_certificate: bytes) -> JoinBody:
        proof = base64.b64encode(token.sign_request(server_certificate, body.signed_fields())).decode()
        return msgspec.structs.replace(body, token=token.id, proof=proof)

    try:
        return await _send_request(format_address(host, port), context, sign, {}, now)
    except Refused as error:
        for other_address in error.details.get("ask", ()):
            try:
                return await _send_request(str(other_address), context, sign, {}, now)
            except Unreachable, NotFound:
                continue
        raise


async def join_with_account(address: str, account: PodAccount, body: JoinBody, *, now: float) -> JoinResponse:
    """Send a join request with a pod's token, but only to a peer of the cluster that has published its CA.

    Raises:
        Refused: If the cluster refuses the join.
        Unreachable: If no CA is published, or there is no valid response.
        ApiServerFailed: If the CA cannot be read.
    """
    authorities = await asyncio.to_thread(account.read_authorities)
    if authorities is None:
        raise Unreachable("the cluster has not published its CA yet")
    headers = {JOIN_HEADER: account.read_token()}
    return await _send_request(address, peer_context(authorities.encode()), lambda _: body, headers, now)


def _find_token_authority(trusted_pem: bytes, token: JoinToken) -> bytes:
    """Return the trusted CA that has the token's fingerprint, as PEM. Raises `Refused` if there is none."""
    for certificate in load_certificates(trusted_pem, "--tls-ca"):
        if fingerprint_of(certificate) == token.fingerprint:
            return certificate_to_pem(certificate)
    raise Refused(
        f"--tls-ca has no CA with the join token's fingerprint {token.fingerprint[:16]}…",
        hint="use the CA file of the cluster's other peers",
    )


async def _send_request(
    address: str, context: ssl.SSLContext, body_for: Callable[[bytes], JoinBody], headers: Mapping[str, str], now: float
) -> JoinResponse:
    """Send a join request over TLS. `body_for` returns its body, given the server's certificate as DER."""
    try:
        connection = await PeerConnection.open(HttpEndpoint(address, context), HANDSHAKE_TIMEOUT_SECONDS)
    except ConnectError as error:
        reason = (
            explain_tls_error(error.__cause__, now)
            or getattr(error.__cause__, "strerror", None)
            or "no response in time"
        )
        raise Unreachable(f"{address}: {reason}", hint="--join takes the API address of a live peer") from error
    try:
        payload = msgspec.json.encode(body_for(connection.certificate))
        async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT + HANDSHAKE_TIMEOUT_SECONDS):
            status = await connection.send_request(
                "POST", "/api/v1/join", {**headers, "Content-Type": "application/json"}, payload
            )
            response = await connection.read(_MAX_RESPONSE_BYTES)
    except (IncompleteResponseError, TimeoutError) as error:
        raise Unreachable(
            f"{address} did not respond to the join request: {explain_tls_error(error.__cause__, now) or error}"
        ) from error
    finally:
        connection.close()
    try:
        if status < 400:
            return msgspec.json.decode(response, type=JoinResponse)
        remote_error = error_from_problem(response)
    except ValueError:
        raise Unreachable(f"{address} sent an invalid response to the join request") from None
    raise remote_error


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


def _check_ports(settings: PeerSettings, handover: Handover) -> None:
    """Raise `HostEnvironmentError` if a port of the main process is unavailable."""
    for address in (settings.listen, settings.raft_listen, settings.toxiproxy_listen):
        if address is not None and not handover.has_reserved(address):
            listen_on(address).close()


def _check_proxy_ports(settings: PeerSettings, handover: Handover) -> None:
    """Raise `HostEnvironmentError` if a proxy's port is unavailable. Call this before joining or founding a cluster.

    The directory may have been emptied while its proxy process runs. That process is adopted, with its ports.
    """
    silent_pids = recall_orphan(settings.proxy_socket)
    if inherited_proxy_addresses(settings.proxy_socket):
        return
    for _, address, *_ in settings.proxies:
        try:
            if not handover.has_reserved(address):
                listen_on(address).close()
        except HostEnvironmentError as error:
            if silent_pids:
                error.hint = RunCommand(
                    "the proxy process of an earlier peer with this data directory still runs; to end it",
                    f"kill {' '.join(map(str, silent_pids))}",
                )
            raise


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
        previous_registration=directory.previous_registration,
        data_dir=directory.path,
        listen=settings.raft_listen,
        advertise=advertised_address(settings.raft_listen, settings.advertise),
        tls=tls_identity.contexts if tls_identity is not None else None,
    )
