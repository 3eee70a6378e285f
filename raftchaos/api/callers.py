"""Authenticates and authorises callers: the only way into every handler."""

from __future__ import annotations

import ipaddress
import os
import pwd
import socket
import struct
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final
from urllib.parse import urlsplit

from aiohttp import web

from raftchaos import limits
from raftchaos.address import is_address
from raftchaos.clock import Clock
from raftchaos.core.callers import CALLER, CERTIFICATE, INSECURE, SOCKET, TOKEN, Caller
from raftchaos.core.measures.minutes import MinuteCounts
from raftchaos.core.services import PeerServices
from raftchaos.core.state import ClusterState
from raftchaos.errors import Forbidden, TooManyFailures, Unauthenticated
from raftchaos.http_server.shares import Times
from raftchaos.identity.subjects import PEER, misnamed, subject_of
from raftchaos.identity.tokens import matches, read_api_token
from raftchaos.model.roles import Role

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_FAILURES: Final = 20  # from one address in a minute, before it is refused
_CREDENTIALS: Final = struct.Struct("3i")  # pid, uid, gid
_LONGEST: Final = 200
_HOSTS: Final = 64  # names by which callers reach this peer, cached: nearly all use the same


@dataclass(frozen=True, slots=True)
class Door:
    """The rules for callers at one listening socket."""

    local: bool = False
    """The Unix socket of the user who runs the peer."""
    insecure: bool = False
    """--insecure: everybody may do everything."""
    hosts: frozenset[str] = frozenset()
    """Names by which this peer may be called, in lower case, besides `localhost`, its own name and any address."""
    metrics_allow: tuple[str, ...] = ()
    """Networks from which the metrics need no token."""


def is_good(caller: Caller, state: ClusterState, clock: Clock) -> bool:
    """Whether its credentials are (still) valid: a token is listed and has not expired, a peer is a member."""
    if caller.token:
        kept = state.access.tokens.get(caller.token)
        return kept is not None and kept.expires_ms > clock.wall() * 1000
    return caller.way != CERTIFICATE or caller.name in state.nodes


def check_site(request: web.Request, hosts: Set[str]) -> None:
    """Keep pages of other sites from using a permitted user's browser, be it through a name that they point here (DNS
    rebinding) or across sites. `hosts` are names of this server, besides `localhost` and any address. Raises
    Forbidden."""
    host = _host_of(f"//{request.headers.get('Host', '')}")
    if not (host in hosts or host == "localhost" or _is_address(host)):
        raise Forbidden(
            f"found the header Host: {host[:_LONGEST]!r}, which is no name of this peer",
            hint="call it by its address, or name this host with --advertise",
        )
    origin = request.headers.get("Origin")
    if origin is not None and _place_of(origin) != request.headers.get("Host", "").lower():
        raise Forbidden("found a request that a page of another site has made", hint="call the API directly")


class Guard:
    """Checks the caller before every handler."""

    def __init__(
        self,
        services: PeerServices,
        clock: Clock,
        failures: MinuteCounts,
        times: Times,
        door: Door,
        remember: Callable[[web.Request, str], None],
    ) -> None:
        """`remember` gets each request of an authenticated caller, and his key."""
        self._remember, self._times = remember, times
        self._services, self._clock, self._failures, self._door = services, clock, failures, door
        self._hosts = door.hosts | {services.name}
        self._networks = [ipaddress.ip_network(text, strict=False) for text in door.metrics_allow]

    def guarded(self, role: Role, handler: Handler, *, scraped: bool = False) -> Handler:
        """The handler, for callers who have at least this role; `scraped`: or from an allowed network."""

        async def answer(request: web.Request) -> web.StreamResponse:
            check_site(request, self._hosts)
            caller = self._recognise(request)
            if caller is not None:
                self._remember(request, caller.key)
            if not (role is Role.OPEN or (scraped and self._may_scrape(request))):
                self._check_role(request, caller, role)
            token = CALLER.set(caller)
            try:
                if role is Role.OPEN if caller is None else _may_hurry(request, caller):
                    return await handler(request)
                return await self._times.fair(caller.key if caller else request.remote or "", handler(request))
            except Unauthenticated as error:  # an invalid proof counts like a bad token
                if not self._door.local:
                    self._fail((request.remote or "")[: limits.CALLER_TEXT], error)
                raise
            finally:
                CALLER.reset(token)

        return answer

    # ---- who it is

    def _recognise(self, request: web.Request) -> Caller | None:
        """The caller; None without credentials. Raises Unauthenticated for invalid ones."""
        if self._door.local:
            return self._of_socket(request)
        address = (request.remote or "")[: limits.CALLER_TEXT]
        if self._door.insecure:
            return Caller("anonymous", Role.ADMIN, address, INSECURE)
        words = request.headers.get("Authorization", "").split()
        if words:
            found = self._of_token(words, address)
        elif request.transport is not None and (shown := request.transport.get_extra_info("peercert")):
            found = self._of_certificate(shown, address)
        else:
            return None
        if found is None:
            self._fail(
                address, Unauthenticated("token or client certificate not accepted: unknown, expired or revoked")
            )
        return found

    def _of_socket(self, request: web.Request) -> Caller:
        sock = request.transport.get_extra_info("socket") if request.transport is not None else None
        if sock is None:
            raise Unauthenticated("the connection is gone")
        data = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        _, user, _ = _CREDENTIALS.unpack(data)
        if user not in (0, os.geteuid()):
            raise Forbidden(f"the socket is for the user {os.geteuid()}, found {user}")
        try:
            name = pwd.getpwuid(user).pw_name
        except KeyError:
            name = str(user)
        return Caller(name, Role.ADMIN, "", SOCKET)

    def _of_token(self, words: Sequence[str], address: str) -> Caller | None:
        if len(words) != 2 or words[0].lower() != "bearer":
            return None
        parts, state = read_api_token(words[1].partition("@")[0]), self._services.state
        token = state.access.tokens.get(parts[0]) if parts is not None else None
        if parts is None or token is None or not matches(parts[1], token.digest):
            return None
        return self._still(Caller(token.name, token.role, address, f"{TOKEN}:{token.id}"))

    def _of_certificate(self, shown: Mapping[str, Any], address: str) -> Caller | None:
        subject, cluster, nodes = subject_of(shown), self._services.cluster, self._services.state.nodes
        if subject is not None and subject.kind != PEER and subject.cluster == cluster:
            return self._still(Caller(subject.names[0], subject.kind, address, f"{CERTIFICATE}:{subject.id}"))
        for name in subject.names if subject is not None else ():
            if name in nodes and not misnamed(subject, cluster=cluster, name=name, directory=nodes[name].directory):
                return Caller(name, Role.ADMIN, address, CERTIFICATE)
        return None

    def _still(self, caller: Caller) -> Caller | None:
        return caller if is_good(caller, self._services.state, self._clock) else None

    # ---- whether he may

    def _check_role(self, request: web.Request, caller: Caller | None, role: Role) -> None:
        if caller is None:
            nobody = Unauthenticated("found nothing that says who calls")
            self._fail((request.remote or "")[: limits.CALLER_TEXT], nobody)
        elif not caller.allows(role):
            raise Forbidden(f"{caller.name} has the role {caller.role}; this request requires {role}")

    def _fail(self, address: str, why: Unauthenticated) -> None:
        if self._failures.note(address, self._clock.boot()) >= _FAILURES:
            raise TooManyFailures(f"found more than {_FAILURES} requests from {address} that do not say who calls")
        raise why

    def _may_scrape(self, request: web.Request) -> bool:
        try:
            address = ipaddress.ip_address((request.remote or "").partition("%")[0])
        except ValueError:
            return False
        return any(address in network for network in self._networks)


def _may_hurry(request: web.Request, caller: Caller) -> bool:
    """Whether he may halt all anyway. What a peer reads it reads for others, who may have asked all peers."""
    return caller.allows(Role.OPERATOR) and not (caller.way == CERTIFICATE and request.method == "GET")


_is_address = lru_cache(_HOSTS)(is_address)


def _place_of(url: str) -> str:
    try:
        return urlsplit(url).netloc.lower()
    except ValueError:
        return ""


@lru_cache(_HOSTS)
def _host_of(url: str) -> str:
    try:
        return (urlsplit(url).hostname or "").lower().rstrip(".")
    except ValueError:
        return ""
