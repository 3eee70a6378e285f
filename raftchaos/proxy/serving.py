"""One proxy of a process: its listener, its connections, and the faults on them."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, cast

from raftchaos import limits
from raftchaos.address import format_address, parse_service
from raftchaos.clock import Clock
from raftchaos.core.proxied import ProxySpec
from raftchaos.errors import RaftchaosError
from raftchaos.identity.tls_services import ServiceTls
from raftchaos.identity.tls_termination import Termination, wrong
from raftchaos.model.proxy_faults.http_modify import HttpModifyParameters
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.acceptor import Acceptor, Greeting
from raftchaos.proxy.cells import Folding
from raftchaos.proxy.cluster import Cluster
from raftchaos.proxy.commands import Command
from raftchaos.proxy.delayline import Budget
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.faults.connection_refused import ConnectionRefused
from raftchaos.proxy.faults.http_modify import HttpModify
from raftchaos.proxy.faults.tls_handshake import TlsHandshake
from raftchaos.proxy.inner_tls import InnerTls, Layer
from raftchaos.proxy.negotiating import over_tls
from raftchaos.proxy.outgoing import Unread, greeting_of
from raftchaos.proxy.passing import Passed
from raftchaos.proxy.pinned import Caller, Pinned
from raftchaos.proxy.readdressed import Readdressed
from raftchaos.proxy.refused import Refused, Resets
from raftchaos.proxy.relay import Relay
from raftchaos.proxy.sides import Side, reset_on_close
from raftchaos.proxy.splice import Splices
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.table import FaultTable
from raftchaos.proxy.timers import Timers
from raftchaos.proxy.toxic import Fault
from raftchaos.proxy.upstream import Check, onward, pass_on, reach, socket_to

_HTTPS: Final = 443

log = logging.getLogger("raftchaos.proxy")


class Plane(Protocol):
    """What the proxies of a process share."""

    clock: Clock
    budget: Budget
    timers: Timers
    splices: Splices
    passed: Passed
    resets: Resets
    unread: Unread
    folding: Folding
    table: FaultTable
    proxies: dict[str, Proxy]


class Proxy:
    """One proxy: an acceptor, an upstream, and the connections between them."""

    def __init__(self, spec: ProxySpec, sock: socket.socket, plane: Plane, cluster: Cluster | None) -> None:
        self.spec = spec
        self.cluster = cluster
        self.sock = sock
        self.stats = Stats(plane.folding.proxy(spec.name))
        host, port, https = parse_service(spec.upstream)
        self._service = host, port
        self.upstream = None if spec.through else (host, port)
        self._check: Check | None = partial(cluster.check, host) if cluster and spec.number else None
        self.tls = ServiceTls(spec.ca, spec.client_certificate) if https else None
        plain = https and not spec.certificate  # clients that speak TLS name the service themselves
        self._named = [_called(host if port == _HTTPS else format_address(host, port))] if plain else []
        self.faults: list[Fault] = [*self._named]
        self.now = plane.clock.boot
        self.timers = plane.timers
        self.splices = plane.splices
        self.passed = plane.passed
        self._plane = plane
        self._relays: dict[Relay, bool] = {}  # oldest first, and whether each was there when the last second was over
        self.kept = 0
        """Connections that were open for all of the last second: mostly those of pools."""
        self._trouble = ""  # why the service was not reached last
        self._closed = False  # nothing listens: the kernel refuses who comes
        self._known, self._refused = 0, Refused()  # connections up to the last second
        self._begun = (0, 0, 0)  # requests, connections, and bytes from clients up to the last second
        tls = Termination(spec.certificate, spec.key, self._distrusted) if spec.certificate else None
        self._inner = tls if spec.tls else None
        self._pinned = Pinned() if spec.learns_pinning else None
        self._unread: set[asyncio.Task[None]] = set()  # the connections of those who refuse our certificate
        self._sorts = bool(spec.calls_of or self._pinned)
        come = self._greet if self._sorts else None
        self._acceptor = Acceptor(sock, self._accept, None if spec.tls else tls, come)
        self._greetings: dict[TlsHandshake, Greeting] = {}

    async def start(self) -> None:
        """Accept connections."""
        await self._acceptor.start()

    async def stop(self) -> None:
        """Accept nothing more and close all connections."""
        await self._acceptor.stop()
        for relay in [] if self.spec.through else list(self._relays):  # whose clients know of no proxy
            relay.abort()
        for task in () if self.spec.through else self._unread:
            task.cancel()
        self.sock.close()
        if self.cluster is not None:
            await self.cluster.written()

    def _accept(self, caller: Caller | None = None) -> asyncio.Protocol:
        if self.cluster is not None and self.spec.number:
            self.upstream = self.cluster.server(self.spec.number)
            if self.upstream is None:
                return _Refused()
        if self.stats.active >= limits.PROXY_CONNECTIONS:
            self.stats.refused += 1
            self.passed.look()
            self.stats.counts.unserved(http=self.stats.requests > 0)
            return _Refused()
        relay = Relay(self, Engine(self.stats, self._plane.budget))
        relay.caller = caller
        if not self.spec.tls:
            return relay.client
        if self._inner is not None:
            self._inner.refresh()
        context = None if self._inner is None else self._inner.context
        return Layer(relay.client, InnerTls(context, relay.engine.remark))

    @property
    def given(self) -> list[Fault]:
        """The faults of the last `set_faults`."""
        return self.faults[len(self._named) :]

    def set_faults(self, faults: list[Fault]) -> None:
        """Apply these faults from now on, to open connections too."""
        new = [fault for fault in faults if fault not in self.faults]
        self._count_unread(new, len(self._unread))
        self.faults = faults = [*self._named, *faults]
        now = self.now()
        ends_tls = bool(self.spec.certificate) and not self.spec.tls
        handshakes = [one for one in faults if isinstance(one, TlsHandshake) and (ends_tls or not one.certificate)]
        if any(fault not in handshakes for fault in self._greetings):
            self._acceptor.hurry()
        self._greetings = {fault: self._greetings.get(fault) or self._greeting(fault) for fault in handshakes}
        self._set_door()
        for relay in list(self._relays):
            try:
                relay.set_faults(faults, now)
            except Exception:  # a defect on one connection: the change must reach all others
                log.exception("the faults on a connection could not be changed, it is closed")
                relay.abort()

    def _set_door(self) -> None:
        """Close the port if a fault refuses all who come, as soon as each such fault has met somebody."""
        refusing = self._refusing()
        self._closed = bool(refusing) and all(fault.met for fault in refusing)
        come = self._refuse_first if refusing else self._greet if self._greetings or self._sorts else None
        self._acceptor.set_open(not self._closed, None if self._closed else come)

    def _distrusted(self) -> None:
        """A client has refused our certificate."""
        self.stats.distrusted += 1
        for effect in {fault.effect for fault in self.faults}:  # the parts of a fault share one
            effect.add("distrusted")

    def _greeting(self, fault: TlsHandshake) -> Greeting:
        """What a fault does to the clients that it picks."""

        def refused() -> None:
            fault.effect.add("refused")
            self._unserved(1)

        if not fault.certificate:
            return fault.delay, None
        file = str(wrong(self.spec.certificate, fault.certificate))
        return 0.0, Termination(file, file, refused)

    def _greet(self) -> None:
        """Accept waiting connections by hand: a fault is on handshakes, or the handshake tells which proxy is meant."""
        self.check_lease(self.now())
        self._acceptor.greet(self._sort if self._sorts else self._admit)

    async def _sort(self, accepted: socket.socket, address: str) -> None:
        hello = await greeting_of(accepted)
        all_ = self._plane.proxies.values()
        beside = [one for one in all_ if one.spec.calls_of == self.spec.calls_of] if self.spec.calls_of else [self]
        if meant := next((one for one in beside if one._service[0].lower() == hello.host), None):
            await meant._admit(accepted, address, (address, hello.shape) if meant._pinned else None)
        elif self.spec.calls_of:
            for fault in self.faults:
                fault.effect.add("unmatched")
            self._pass_unread(accepted)
        else:  # it calls us by another name, for which the service has no certificate
            await self._admit(accepted, address)

    async def _admit(self, accepted: socket.socket, address: str, caller: Caller | None = None) -> None:
        wrong_one = any(tls for _, tls in self._greetings.values())  # that is for those who pin, too
        if caller and self._pinned and not wrong_one and self._pinned.passes(caller, self.now(), bool(self.faults)):
            self.stats.unread += 1
            self._count_unread(self.faults, 1)
            if task := self._pass_unread(accepted):
                self._unread.add(task)
                task.add_done_callback(self._unread.discard)
        elif how := next((how for fault, how in self._greetings.items() if fault.greets(address)), None):
            await self._acceptor.admit(accepted, how)  # who leaves now does so for the fault
        elif not await self._acceptor.admit(accepted, (0.0, None), partial(self._accept, caller)) and caller:
            self._learn(caller, trusts=False)

    def _pass_unread(self, accepted: socket.socket) -> asyncio.Task[None] | None:
        in_pod = partial(onward, accepted, self._service[1], outgoing=True)
        return self._plane.unread.relay(accepted, partial(socket_to, *self.upstream) if self.upstream else in_pod)

    def _learn(self, caller: Caller, *, trusts: bool) -> None:
        """A client has left. Pools also close connections that they have never used, but then they have others."""
        if self._pinned is None:
            return
        if trusts or any(relay.spoke and relay.caller == caller for relay in self._relays):
            self._pinned.trusted(caller)
        elif self._pinned.refused(caller, self.now()):
            self._count_unread(self.faults, 1)

    def _count_unread(self, faults: list[Fault], connections: int) -> None:
        for fault in faults if connections else []:
            fault.effect.add("unread_pinned", connections)

    def _refusing(self) -> list[ConnectionRefused]:
        return [fault for fault in self.faults if isinstance(fault, ConnectionRefused) and fault.refuses]

    def _refuse_first(self) -> None:
        """Somebody comes."""
        self.check_lease(self.now())
        refusing = self._refusing()
        count, turned = self._acceptor.turn_away() if refusing else (0, [])
        if count:
            self._plane.resets.made(count)
            self.stats.connections += count
            self._unserved(count)
            for fault in refusing:
                fault.meet(count)
            self._set_door()
        for one in turned:  # last: who is told of it finds the port closed
            one.close()

    def _unserved(self, count: int) -> None:
        for _ in range(count):
            self.stats.counts.unserved(http=self.stats.requests > 0)

    def look(self, now: float, resets: int) -> list[float]:
        """A second is over, in which the kernel has sent this many TCP resets. For how many seconds the oldest request
        has had no answer, for each connection where one waits."""
        self._count_refused(resets)
        self.kept = sum(self._relays.values())
        self._relays = dict.fromkeys(self._relays, True)
        return [waited for relay in self._relays if (waited := relay.look(now))]

    def _count_refused(self, resets: int) -> None:
        came = self.stats.connections - self._known
        self._known = self.stats.connections
        if self._closed:
            self._unserved(self._refused.refused(came, resets))
        else:
            self._refused.listened(came)

    def arrived(self) -> tuple[int, int] | None:
        """What clients began since the last call, see `core.measures.cells`; None while its port is closed."""
        stats, before = self.stats, self._begun
        self._begun = (stats.requests, stats.connections, stats.bytes_up)
        requests, connections, sent = (now - then for now, then in zip(self._begun, before, strict=True))
        return None if self._closed else (requests, connections or min(sent, 1))

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        for relay in self._relays:
            relay.catch_up()
        return self.stats.report()

    # ---- as the owner of relays

    def check_lease(self, now: float) -> None:
        if now >= self._plane.table.next_end and self.faults:
            self._plane.table.expire(now)

    def opened(self, relay: Relay) -> list[Command]:
        now = self.now()
        self.check_lease(now)
        self._relays[relay] = False
        self.stats.connections += 1
        self.stats.active += 1
        return relay.engine.open(self.faults, now, relay.client.address, relay.client.host)

    def closed(self, relay: Relay) -> None:
        if relay in self._relays:
            del self._relays[relay]
            self.stats.active -= 1
            if relay.caller and relay.spoke is not None:
                self._learn(relay.caller, trusts=relay.spoke)

    async def connect(self, side: Side, protocol: str) -> bool:
        open_, speaker = partial(self._open, side.other), partial(self._to_service, side)
        try:
            await (open_(speaker, None) if self.tls is None else over_tls(open_, self.tls, protocol, speaker))
        except (OSError, TimeoutError, RaftchaosError) as error:
            self.stats.upstream_errors += 1
            if self.tls is not None and str(error) != self._trouble:  # not once for each of thousands of clients
                self._trouble = str(error)
                log.warning(
                    "the proxy %s cannot reach %s: %s", self.spec.name, self.spec.upstream, error or "no answer"
                )
            return False
        return True

    async def _open(self, client: Side, speaker: Callable[[], asyncio.Protocol], tls: ssl.SSLContext | None) -> None:
        if self.upstream is not None:
            await reach(speaker, *self.upstream, tls, self._check)
        elif client.transport is not None:  # to where the client wanted to go
            await pass_on(speaker, client.transport.get_extra_info("socket"), self.spec, tls)

    def _to_service(self, side: Side) -> asyncio.Protocol:
        if self.cluster is None or self.upstream is None:
            return side
        return Readdressed(side, self.cluster, self.upstream[0])


def _called(name: str) -> Fault:
    """Clients of the proxy name it as the `Host` of their requests, but the service expects its own name."""
    return HttpModify(HttpModifyParameters(direction="upstream", set_headers={"Host": name}), 0)


class _Refused(asyncio.Protocol):
    """A connection above the limit, or to a port that no server of a cluster has yet."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        accepted = cast(asyncio.Transport, transport)
        reset_on_close(accepted)
        accepted.abort()
