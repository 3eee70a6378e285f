"""Authentication and role-based authorization of API requests.

`Guard` wraps every handler. It identifies the caller by a bearer token, by a TLS client certificate, or, on the Unix
socket, by the OS user of the connecting process. It then checks the caller's role, which for a Kubernetes user may hold
in only one namespace (see `scope`), and rejects addresses with too many failed authentications. It also protects
against cross-site requests and DNS rebinding. Finally, it runs the handler through a *fair queue*, which shares the CPU
time among callers.
"""

import ipaddress
import os
import pwd
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Any, Final, NoReturn
from urllib.parse import urlsplit

from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.api.interface import PeerServices
from raftchaos.api.scope import SCOPE, NamespaceScope, RouteRights, authorize_user, chosen_scope, is_tenant
from raftchaos.api.token_replacement import TokenReplacement
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common import limits
from raftchaos.common.counters.rolling_counter import PerMinuteCounter
from raftchaos.common.errors import Forbidden, TooManyFailures, Unauthenticated
from raftchaos.common.http_server.fair_queue import CpuBudget
from raftchaos.common.identity.callers import (
    CALLER,
    CERTIFICATE,
    INSECURE,
    KUBERNETES,
    SERVICE_ACCOUNT,
    SOCKET,
    TOKEN,
    Caller,
)
from raftchaos.common.identity.certificates import public_key_digest
from raftchaos.common.identity.kubernetes_login import LOGIN_PREFIX
from raftchaos.common.identity.roles import Role
from raftchaos.common.identity.subjects import PEER, peer_mismatch, subject_of
from raftchaos.common.identity.tokens import API_PREFIX, parse_api_token, verify_secret
from raftchaos.common.network.address import is_ip_address
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Clock

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

# After this many failed authentications in a minute, further failures from the address raise TooManyFailures.
_MAX_FAILURES_PER_MINUTE: Final = 20
_MAX_QUOTED_HOST_CHARS: Final = 200
_HOST_CACHE_SIZE: Final = 64  # A small cache suffices, because nearly all callers use the same host name.


@dataclass(frozen=True, slots=True)
class ListenerPolicy:
    """The authentication rules of one listening socket."""

    local: bool = False
    """Whether this is the Unix socket, which only root and the OS user that runs raftchaos may use."""
    insecure: bool = False
    """Whether the peer runs with `--insecure`, which makes every caller an admin."""
    hosts: frozenset[str] = frozenset()
    """The accepted host names in lower case, in addition to `localhost`, this peer's name and any IP address."""
    metrics_allow: tuple[str, ...] = ()
    """The networks from which the metrics can be scraped without a token."""


def has_valid_credentials(caller: Caller, state: ClusterState, clock: Clock) -> bool:
    """Return whether the caller's credentials are still valid.

    A token must be neither revoked nor expired. A calling peer must still be a member of the cluster. Only
    Kubernetes can confirm a service account or a user, so its review counts for one response, and not for a stream.
    """
    if caller.auth_method in (SERVICE_ACCOUNT, KUBERNETES):
        return False
    if caller.token:
        token = state.access.tokens.get(caller.token)
        return token is not None and token.expires_ms > clock.wall() * 1000
    # Only peers use the plain CERTIFICATE method. The certificate of a user has a token ID, and was checked above.
    return caller.auth_method != CERTIFICATE or caller.name in state.nodes


def unvouched_key(services: PeerServices, request: web.Request) -> ec.EllipticCurvePublicKey | None:
    """Return the key of the request's client certificate if its CA is no longer trusted, and otherwise None."""
    if request.transport is None:
        raise Unauthenticated("the connection was closed before the caller could be identified")
    return services.access.unvouched_key(request.transport.get_extra_info("ssl_object"))


def _is_key_of(caller: Caller, key: ec.EllipticCurvePublicKey, state: ClusterState) -> bool:
    """Return whether the cluster has issued a certificate with this caller's name and role for the key."""
    key_hash = public_key_digest(key)
    if caller.token:
        token = state.access.tokens[caller.token]
        return (token.name, token.role, token.digest.hex()) == (caller.name, caller.role, key_hash)
    identity = state.access.identities.get(caller.name)
    return identity is not None and identity.key_hash == key_hash


@cache  # Only root and the user of the peer are looked up, but for every request on the Unix socket.
def os_user_name(uid: int) -> str:
    """Return the name of an OS user, or the ID as text if the user has no name."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def check_same_origin(request: web.Request, hosts: Set[str]) -> None:
    """Prevent pages of other sites from sending requests through the browser of an authorized user.

    The check of `Host` stops DNS rebinding, and the check of `Origin` stops cross-site requests.

    Args:
        hosts: The names of this server, in addition to `localhost` and any IP address.

    Raises:
        Forbidden: The host is unknown, or the request comes from another origin.
    """
    host = _host_of(f"//{request.headers.get('Host', '')}")
    if not (host in hosts or host == "localhost" or _is_address(host)):
        raise Forbidden(
            f"the Host header {host[:_MAX_QUOTED_HOST_CHARS]!r} is not a name of this peer",
            hint="connect to the peer's IP address, or start the peer with this host name in --advertise",
        )
    origin = request.headers.get("Origin")
    if origin is not None and _netloc_of(origin) != request.headers.get("Host", "").lower():
        raise Forbidden("cross-site requests are not allowed", hint="call the API directly")


class Guard:
    """A wrapper for handlers that authenticates and authorizes the caller of each request."""

    def __init__(
        self,
        services: PeerServices,
        clock: Clock,
        failures: PerMinuteCounter,
        fair_queue: CpuBudget,
        policy: ListenerPolicy,
        on_authenticated: Callable[[web.Request, str], None],
    ) -> None:
        """Create a guard.

        `on_authenticated` is called with each authenticated request and the key that identifies its caller.
        """
        self._on_authenticated = on_authenticated
        self._fair_queue = fair_queue
        self._services = services
        self._clock = clock
        self._failures = failures
        self._policy = policy
        self._token_replacement = TokenReplacement(services)
        self._hosts = policy.hosts | {services.name}
        self._networks = [ipaddress.ip_network(text, strict=False) for text in policy.metrics_allow]

    def protect(
        self, role: Role, handler: Handler, *, allows_metrics_scrapers: bool = False, is_namespaced: bool = False
    ) -> Handler:
        """Return a handler that admits only callers with at least the given role.

        With `allows_metrics_scrapers`, it also admits any request from the networks in `ListenerPolicy.metrics_allow`.
        With `is_namespaced`, the handler promises to keep to `SCOPE`, and the role is needed only in that namespace.
        """
        rights = RouteRights(role, is_namespaced)

        async def protected_handler(request: web.Request) -> web.StreamResponse:
            hosts = self._hosts
            # Prometheus may use a name that stands for all peers. A token rules out DNS rebinding, because a browser
            # never adds one by itself, and `_authenticate` rejects a wrong one.
            if allows_metrics_scrapers and self._presents_token(request):
                hosts = hosts | {_host_of(f"//{request.headers.get('Host', '')}")}
            check_same_origin(request, hosts)
            caller, scope = await self._admit(request, rights)
            if caller is not None:
                self._on_authenticated(request, caller.key)
            needs_no_credentials = role is Role.OPEN or (allows_metrics_scrapers and self._may_scrape(request))
            if not needs_no_credentials:
                self._check_role(request, caller, role)
            context_token = CALLER.set(caller)
            scope_token = SCOPE.set(scope)
            try:
                if caller is not None and caller.token:
                    self._token_replacement.note_use(caller.token)
                skips_queue = role is Role.OPEN if caller is None else _skips_fair_queue(request, caller)
                if skips_queue:
                    return await handler(request)
                queue_key = caller.key if caller else (request.remote or "")
                return await self._fair_queue.run(queue_key, handler(request))
            # The handler for joining the cluster raises this for a wrong join token. Count that failure too.
            except Unauthenticated as error:
                if not self._policy.local:
                    self._reject((request.remote or "")[: limits.MAX_CALLER_LENGTH], error)
                raise
            finally:
                SCOPE.reset(scope_token)
                CALLER.reset(context_token)

        return protected_handler

    # ---- Authentication

    def _presents_token(self, request: web.Request) -> bool:
        """Return whether a token alone decides who the caller is."""
        checks_tokens = not (self._policy.local or self._policy.insecure)
        return checks_tokens and bool(request.headers.get("Authorization", "").split())

    async def _admit(self, request: web.Request, rights: RouteRights) -> tuple[Caller | None, NamespaceScope | None]:
        """Return the caller, if the request has credentials, and the namespace to which the request is limited."""
        users = self._services.kubernetes_users
        scheme, _, secret = request.headers.get("Authorization", "").partition(" ")
        is_login = scheme.lower() == "bearer" and secret.startswith(LOGIN_PREFIX) and self._presents_token(request)
        if users is None or not is_login:
            return await self._authenticate(request, rights.role), chosen_scope(request, rights)
        try:
            user = await users.identify(secret)
        except Unauthenticated as error:
            self._reject((request.remote or "")[: limits.MAX_CALLER_LENGTH], error)
        return await authorize_user(users, user, request, rights)

    async def _authenticate(self, request: web.Request, role: Role) -> Caller | None:
        """Return the caller, or None if the request has no credentials. Raise Unauthenticated if they are invalid."""
        if self._policy.local:
            return self._caller_from_socket(request)
        address = (request.remote or "")[: limits.MAX_CALLER_LENGTH]
        if self._policy.insecure:
            return Caller("anonymous", Role.ADMIN, address, INSECURE)
        authorization = request.headers.get("Authorization", "").split()
        if authorization:
            caller = await self._caller_from_token(authorization, address)
        elif request.transport is not None and (certificate := request.transport.get_extra_info("peercert")):
            caller = self._caller_from_certificate(certificate, address)
            key = unvouched_key(self._services, request)
            if caller is not None and key is not None and not _is_key_of(caller, key, self._services.state):
                caller = None
            subject = subject_of(certificate)
            if role is Role.OPEN and subject is not None and subject.kind == PEER:
                return caller  # A removed peer has no rights, but may ask to rejoin.
        else:
            return None
        if caller is None:
            self._reject(
                address, Unauthenticated("token or client certificate not accepted: unknown, expired or revoked")
            )
        return caller

    def _caller_from_socket(self, request: web.Request) -> Caller:
        sock = portability.open_socket_of(request.transport)
        if sock is None:
            raise Unauthenticated("the connection was closed before the caller could be identified")
        uid = portability.private_socket_credentials(sock).uid
        if uid not in (0, os.geteuid()):
            raise Forbidden(f"this socket belongs to the user with uid {os.geteuid()}, but the caller has uid {uid}")
        return Caller(os_user_name(uid), Role.ADMIN, "", SOCKET)

    async def _caller_from_token(self, authorization: Sequence[str], address: str) -> Caller | None:
        if len(authorization) != 2 or authorization[0].lower() != "bearer":
            return None
        service_accounts = self._services.service_accounts
        if service_accounts is not None and not authorization[1].startswith(API_PREFIX):
            try:
                return await service_accounts.authenticate_operator(authorization[1], address)
            except Unauthenticated as error:
                self._reject(address, error)
        # A token may be followed by "@" and the fingerprint of the cluster's certificate authority.
        id_and_secret = parse_api_token(authorization[1].partition("@")[0])
        if id_and_secret is None:
            return None
        token_id, secret = id_and_secret
        token = self._services.state.access.tokens.get(token_id)
        if token is None or not verify_secret(secret, token.digest):
            return None
        return self._if_valid(Caller(token.name, token.role, address, f"{TOKEN}:{token.id}"))

    def _caller_from_certificate(self, certificate: Mapping[str, Any], address: str) -> Caller | None:
        """Return the user or the member peer that a TLS client certificate identifies. Peers act as admins."""
        subject = subject_of(certificate)
        if subject is None:
            return None
        cluster_id = self._services.cluster
        nodes = self._services.state.nodes
        if subject.kind != PEER and subject.cluster == cluster_id:
            # For a user's certificate, `kind` is the user's role.
            return self._if_valid(Caller(subject.names[0], subject.kind, address, f"{CERTIFICATE}:{subject.id}"))
        for name in subject.names:
            if name in nodes and not peer_mismatch(
                subject, cluster=cluster_id, name=name, directory=nodes[name].data_directory_id
            ):
                return Caller(name, Role.ADMIN, address, CERTIFICATE)
        return None

    def _if_valid(self, caller: Caller) -> Caller | None:
        """Return the holder of a token or of a user's certificate, or None if those credentials have ended."""
        if not portability.IS_LINUX:
            raise Forbidden(
                "this peer serves only the user who started it, because the sandbox for other callers needs Linux",
                hint="run the command as that user, without a token or a stored login",
            )
        return caller if has_valid_credentials(caller, self._services.state, self._clock) else None

    # ---- Authorization

    def _check_role(self, request: web.Request, caller: Caller | None, role: Role) -> None:
        if caller is None:
            error = Unauthenticated("the request has no credentials")
            self._reject((request.remote or "")[: limits.MAX_CALLER_LENGTH], error)
        elif not caller.allows(role):
            raise Forbidden(f"{caller.name} has the role {caller.role}; this request requires {role}")

    def _reject(self, address: str, error: Unauthenticated) -> NoReturn:
        """Count a failed authentication and raise `error`, or TooManyFailures if the address is over its limit."""
        if self._failures.record(address, self._clock.boot()) >= _MAX_FAILURES_PER_MINUTE:
            raise TooManyFailures(
                f"{address} has sent more than {_MAX_FAILURES_PER_MINUTE} requests without valid credentials"
            )
        raise error

    def _may_scrape(self, request: web.Request) -> bool:
        try:
            address = ipaddress.ip_address((request.remote or "").partition("%")[0])
        except ValueError:
            return False
        return any(address in network for network in self._networks)


def _skips_fair_queue(request: web.Request, caller: Caller) -> bool:
    """Return whether the request bypasses the fair queue.

    Callers with at least the operator role bypass the queue. Throttling them would protect nothing, since they could
    stop all experiments anyway. That does not hold for the operator of a single namespace.

    Other peers act as admins, but their reads are still queued. A peer reads on behalf of its own callers, and such a
    caller may have sent the same request to every peer.
    """
    is_read_by_peer = caller.auth_method == CERTIFICATE and request.method == "GET"
    return caller.allows(Role.OPERATOR) and not (is_read_by_peer or is_tenant())


_is_address = lru_cache(_HOST_CACHE_SIZE)(is_ip_address)


def _netloc_of(url: str) -> str | None:
    try:
        return urlsplit(url).netloc.lower()
    except ValueError:
        return None


@lru_cache(_HOST_CACHE_SIZE)
def _host_of(url: str) -> str:
    try:
        return (urlsplit(url).hostname or "").lower().rstrip(".")
    except ValueError:
        return ""
