"""The router: it gathers the facts about a destination, asks the policy, and finds or creates the proxy."""

import asyncio
import contextlib
import logging
import math
import os
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final
from weakref import WeakValueDictionary

from msgspec.structs import replace as replace_fields

from raftchaos.capture import policy
from raftchaos.capture.addresses import canonical_host, split_address
from raftchaos.capture.containers import find_container_port
from raftchaos.capture.hosts import HostPattern, HostResolver, Prober, Reachability
from raftchaos.capture.https import HttpsPlan, https_upstream
from raftchaos.capture.listeners import Listener, ListenerTable, is_local_host
from raftchaos.capture.messages import Route
from raftchaos.capture.name_relay import NameRelay
from raftchaos.capture.owners import Ownership, find_ownership
from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.unavailable import CaptureUnavailable, UnavailableReason
from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedDestination, UntouchedReason
from raftchaos.common.errors import Forbidden, HostEnvironmentError, RaftchaosError, Refused, Unreachable
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    format_address,
    is_ip_address,
    is_wildcard_domain,
    parse_address,
    parse_service,
    unix_socket_name,
)
from raftchaos.proxy.spec.temporary import DatabaseProtocol, ProxyEndpoint, ProxyRequest

_PROVIDER_TIMEOUT_SECONDS: Final = 4.0
"""The longest time for which a `connect()` waits for its proxy."""
_PROVIDER_RETRY_SECONDS: Final = 15.0
"""After the provider of the proxies has timed out, connections do not wait for it again for this long."""
_MAX_UNTOUCHED_PER_REASON: Final = 50
"""The limit applies to each reason, so that the many ports of a test suite do not displace a remote database."""
_MAX_CACHED_OWNERS: Final = 256
DATABASE_PROTOCOLS: Final[dict[str, DatabaseProtocol]] = {"PostgreSQL": "postgresql", "MySQL": "mysql", "SMTP": "smtp"}
_LOCALHOST: Final = frozenset({"127.0.0.1", "::1"})
_NO_PROXY: Final = Route(reason=UntouchedReason.NO_PROXY)

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CapturedDependency:
    """A server whose connections go through a proxy."""

    proxy: str
    """The name of the proxy, by which faults refer to it."""
    address: str
    """The address of the server."""
    label: str
    """The name that was asked for. The proxy has a number after it if there already was a proxy of that name."""
    listen: str
    """The address of the proxy."""
    is_temporary: bool = True
    """Whether the proxy was created for this capture, as opposed to one that the user has added."""


CaptureEvent = CapturedDependency | UntouchedDestination
"""The first connection to a dependency or to an untouched destination."""


class UntouchedCounter:
    """The number of connections without a proxy, by destination and reason."""

    def __init__(self, on_event: Callable[[CaptureEvent], None]) -> None:
        self._counts: Counter[tuple[str, UntouchedReason]] = Counter()
        self._on_event = on_event

    def record(self, destination: str, reason: UntouchedReason) -> None:
        """Count a connection, and report the first one to each destination."""
        if (destination, reason) not in self._counts:
            if sum(known_reason == reason for _, known_reason in self._counts) >= _MAX_UNTOUCHED_PER_REASON:
                return
            self._on_event(UntouchedDestination(destination, reason, 1))
        self._counts[destination, reason] += 1

    def destinations(self) -> tuple[UntouchedDestination, ...]:
        """Return the destinations in the order of their first connections."""
        return tuple(UntouchedDestination(address, reason, count) for (address, reason), count in self._counts.items())


class Router:
    """Chooses the routes for the commands of one `Capture`, and records the results."""

    def __init__(
        self,
        proxies: ProxyProvider,
        hosts: Sequence[HostPattern],
        processes: Sequence[SupervisedProcess],
        on_event: Callable[[CaptureEvent], None],
        traffic: TrafficRelay | None,
    ) -> None:
        self.dependencies: dict[str, CapturedDependency] = {}
        """The dependencies by the name of their proxy."""
        self.untouched = UntouchedCounter(on_event)
        self._proxies = proxies
        self._hosts = hosts
        self._processes = processes
        self._on_event = on_event
        self._traffic = traffic
        self._listeners = ListenerTable()
        self._resolver = HostResolver()
        self._prober = Prober()
        self._configured_proxies: dict[HostPattern, ProxyEndpoint] = {}
        self._proxies_by_address: dict[str, ProxyEndpoint] = {}
        self._ownerships: dict[Listener, asyncio.Future[Ownership]] = {}
        self._decisions: dict[str, policy.ProxyDecision] = {}
        """What the policy said about each temporary proxy's server, by the name of the proxy."""
        self._https = HttpsPlan()
        self._name_relay = NameRelay(self._route_by_name, self._pass_on)
        self._verifies_database_tls = False
        self._creation_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """A lock for each preferred name, because only destinations with the same name can share a proxy."""
        self._peer_address: str | None = None
        self._provider_retry_at = -math.inf

    async def prepare(self, command: Sequence[str], options: ProcessOptions) -> str:
        """Learn the configured proxies, resolve the names of hosts, and return the certificates that a command needs.

        Raises:
            CaptureUnavailable: The proxies run in a peer that does not listen on this machine.
            RaftchaosError: The provider of the proxies does not respond.
        """
        configured = await self._proxies.configured()
        if self._proxies.peer_address is not None:
            self._peer_address = _connectable_address(self._proxies.peer_address)
            if self._peer_address is None or self._listeners.find(self._peer_address) is None:
                raise CaptureUnavailable(UnavailableReason.PEER_ELSEWHERE)
        self._proxies_by_address = {
            address: proxy for proxy in configured if (address := _connectable_address(proxy.listen))
        }
        self._configured_proxies = {}
        for proxy in configured:
            host, port, is_https = parse_service(proxy.upstream)
            # A proxy that adds or removes TLS expects other clients than its upstream does.
            if not is_https and not proxy.terminates_tls and _connectable_address(proxy.listen):
                self._configured_proxies.setdefault(HostPattern(host.lower(), port), proxy)
        environment = os.environ if options.environment is None else options.environment
        settings = [*command, *(f"{name}={value}" for name, value in environment.items())]
        self._verifies_database_tls |= policy.mentions_verified_tls(settings)
        self._https = HttpsPlan.create(self._hosts, configured, environment, options)
        await self._resolver.add(
            [*self._hosts, *self._configured_proxies, *self._https.hosts, *self._https.forward_proxies]
        )
        return await self._https.fetch_certificates(self._proxies)

    async def close(self) -> None:
        """End the work in the background."""
        await self._name_relay.close()
        await self._prober.close()
        await self._resolver.close()
        self._listeners.close()

    def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
        """Count a connection that got no proxy."""
        self.untouched.record(destination, reason)
        if self._traffic is not None:
            self._traffic.record_untouched(destination, reason)

    async def route(self, address: str) -> Route:
        """Return where a connection to an address goes."""
        route = await self._choose_route(address)
        if self._traffic is None:
            return route
        # A host that has refused the test connection, or has not answered yet, may still accept, and then get any data.
        is_closed_elsewhere = route.is_for_closed_port and not route.is_reusable
        if is_closed_elsewhere and await self._traffic.is_elsewhere(address):
            return Route(is_refused=True)
        is_slow = route.reason is UntouchedReason.NO_ANSWER and unix_socket_name(address) is None
        if route.reason not in OVERRIDABLE_REASONS and not (is_slow and await self._traffic.is_elsewhere(address)):
            return route
        relayed = await self._traffic.route(address, route.reason)
        return replace_fields(relayed, is_reusable=relayed.is_reusable and route.is_reusable)

    def _pass_on(self, address: str) -> str:
        return address if self._traffic is None else self._traffic.listen_for(address)[0]

    async def _choose_route(self, address: str) -> Route:
        if (route := self._route_to_raftchaos(address)) is not None:
            return route
        if (route := await self._route_https(address)) is not None:
            return route
        destination = await self._examine(address)
        if policy.may_be_container(destination) and (destination.is_local or not destination.named_as):
            destination = replace(destination, container=await asyncio.to_thread(find_container_port, address))
        proxy = self._find_configured_proxy(address)
        decision = policy.decide(destination)
        if isinstance(decision, UntouchedReason) and proxy is None:
            may_be_named_later = not destination.is_local and bool(self._hosts or self._configured_proxies)
            return Route(reason=decision, is_reusable=not may_be_named_later)
        if not destination.has_listener:
            if (route := await self._route_unless_accepting(address)) is not None:
                return route
            if destination.is_local and self._listeners.find(address) is not None:
                return await self._choose_route(address)  # A server has just started, and its owner is unknown.
        try:
            if proxy is None:
                assert isinstance(decision, policy.ProxyDecision)
                proxy = await self._temporary_proxy(address, destination, decision)
            return await self._route_through(proxy, is_reusable=destination.has_listener)
        except (Forbidden, Refused, HostEnvironmentError) as error:
            log.warning("there can be no proxy for %s: %s", address, error)
            return Route(reason=UntouchedReason.NO_PROXY, is_reusable=destination.has_listener)
        except RaftchaosError as error:
            log.debug("there is no proxy for %s: %s", address, error)
            return _NO_PROXY

    def _route_to_raftchaos(self, address: str) -> Route | None:
        """Return the route to one of the proxies or to their peer, or None for any other address."""
        if (proxy := self._configured_proxy_at(address)) is not None:
            self._record_dependency(proxy)  # The program is configured to use this proxy.
            return Route(is_reusable=True)
        if any(address in (proxy.listen, proxy.listen_ipv6) for proxy in self._proxies.temporary()):
            return Route(is_reusable=True)  # The program has asked one of its sockets for the address of its server.
        if address == self._peer_address:
            return Route(reason=UntouchedReason.RAFTCHAOS, is_reusable=True)
        return None

    def _configured_proxy_at(self, address: str) -> ProxyEndpoint | None:
        """Return the configured proxy that listens at an address, which a wildcard address does at many."""
        if address in self._proxies_by_address or unix_socket_name(address) is not None:
            return self._proxies_by_address.get(address)
        host, port = split_address(address)
        wildcard_hosts = ("::",) if ":" in host else ("::", "0.0.0.0")  # A proxy at `::` also accepts IPv4.
        wildcard_addresses = {format_address(wildcard_host, port) for wildcard_host in wildcard_hosts}
        for proxy in self._proxies_by_address.values():
            if proxy.listen in wildcard_addresses and is_local_host(host):
                return proxy
        return None

    # ---- HTTPS

    async def _route_https(self, address: str) -> Route | None:
        """Return the route to a forward proxy or to a possible address of an HTTPS host, or None for any other."""
        if unix_socket_name(address) is not None:
            return None
        host, port = split_address(address)
        if HostPattern(host, port) in (*self._hosts, *self._configured_proxies):
            return None  # The user has named the address itself, and so means all hosts behind it.
        is_forward_proxy = self._forward_proxy_at(address) is not None
        if is_forward_proxy:
            if not self._https.hosts:
                return Route(reason=UntouchedReason.TUNNEL, is_reusable=True)
        # A large service may give each lookup other addresses, so any remote address may be one of a named host.
        # The addresses of a wildcard domain are not known at all.
        elif not any(
            pattern.port == port
            and (
                self._resolver.matches(pattern, address) or not is_local_host(host) or is_wildcard_domain(pattern.host)
            )
            for pattern in self._https.hosts
        ):
            return None
        has_listener = is_local_host(host) and self._listeners.find(address) is not None
        if not has_listener and (route := await self._route_unless_accepting(address)) is not None:
            return route
        listen, listen_ipv6 = self._name_relay.listen_for(address, is_forward_proxy=is_forward_proxy)
        return Route(listen, listen_ipv6, is_reusable=has_listener)

    def _forward_proxy_at(self, address: str) -> str | None:
        """Return the URL of the forward proxy that listens at an address, if the command's environment names one."""
        forward_proxies = self._https.forward_proxies.items()
        return next((url for pattern, url in forward_proxies if self._resolver.matches(pattern, address)), None)

    async def _route_by_name(self, address: str, host: str, port: int) -> str | None:
        """Return the address of the proxy for a connection that has named its host, or None if it stays untouched."""
        pattern = self._https.find(host, port)
        forward_proxy = self._forward_proxy_at(address)
        reason = UntouchedReason.REMOTE if forward_proxy is None else UntouchedReason.TUNNEL
        if pattern is not None:
            reason = UntouchedReason.NO_PROXY
            try:
                proxy = self._https.hosts[pattern] or await self._https_proxy(pattern.host, port, forward_proxy or "")
                if listen := (await self._route_through(proxy, is_reusable=False)).proxy:
                    return listen
            except RaftchaosError as error:
                log.debug("there is no proxy for %s: %s", host, error)
        self.record_untouched(format_address(host, port) if host else address, reason)
        return None

    async def _https_proxy(self, host: str, port: int, forward_proxy: str) -> ProxyEndpoint:
        """Return the temporary proxy for an HTTPS host, and create it if necessary."""
        upstream = https_upstream(host, port)
        if (proxy := self._proxies.get(upstream)) is not None:
            return proxy
        async with self._waiting_for_provider():
            name = upstream.removeprefix(HTTPS_PREFIX).replace("*", "any")  # A name cannot contain a wildcard.
            request = ProxyRequest(name, upstream, forward_proxy=forward_proxy, ca_files=self._https.ca_files)
            return await self._proxies.open(request)

    # ---- Facts about a destination

    async def _route_unless_accepting(self, address: str) -> Route | None:
        """Leave a destination that does not accept to the kernel, so that the caller gets the real error."""
        reachability = await self._prober.check(address)
        if reachability is Reachability.SILENT:
            return Route(reason=UntouchedReason.NO_ANSWER)
        if reachability is Reachability.FAILS:
            is_local = unix_socket_name(address) is not None or is_local_host(split_address(address)[0])
            return Route(is_reusable=is_local, is_for_closed_port=True)
        return None

    async def _examine(self, address: str) -> policy.Destination:
        if (path := unix_socket_name(address)) is not None:
            destination = policy.Destination(path=path)
        else:
            host, port = split_address(address)
            destination = policy.Destination(host, port, is_local=is_local_host(host))
        if not destination.is_local and not self._named_as(address) and self._find_configured_proxy(address) is None:
            await self._resolver.refresh()
        exact_hosts = (pattern for pattern in self._hosts if pattern.port is not None or destination.path)
        is_named_exactly = any(self._resolver.matches(pattern, address) for pattern in exact_hosts)
        destination = replace(destination, named_as=self._named_as(address), is_named_exactly=is_named_exactly)
        listener = self._listeners.find(address) if destination.is_local else None
        if listener is None:
            return replace(destination, has_listener=False)
        ownership = await self._find_ownership(address, listener)
        if not destination.path and self._listeners.find(address) is None:  # It has closed during the search.
            return replace(destination, has_listener=False)
        running = [process for process in self._processes if process.supervisor_pid is not None]
        return replace(
            destination,
            owner=ownership.owner,
            possible_owners=ownership.possible_owners,
            is_descendant=any(process.supervisor_pid in ownership.lineage for process in running),
            is_command=any(process.pid in ownership.lineage[:1] for process in running),
        )

    def _named_as(self, address: str) -> str | None:
        return next((pattern.host for pattern in self._hosts if self._resolver.matches(pattern, address)), None)

    def _find_configured_proxy(self, address: str) -> ProxyEndpoint | None:
        proxies = self._configured_proxies.items()
        return next((proxy for upstream, proxy in proxies if self._resolver.matches(upstream, address)), None)

    async def _find_ownership(self, address: str, listener: Listener) -> Ownership:
        if listener not in self._ownerships:
            if len(self._ownerships) >= _MAX_CACHED_OWNERS:
                del self._ownerships[next(iter(self._ownerships))]
            self._ownerships[listener] = asyncio.ensure_future(asyncio.to_thread(find_ownership, address, listener))
        return await asyncio.shield(self._ownerships[listener])

    # ---- Proxies

    async def _temporary_proxy(
        self, address: str, destination: policy.Destination, decision: policy.ProxyDecision
    ) -> ProxyEndpoint:
        """Return the temporary proxy for a dependency, and create it if necessary."""
        is_here = destination.is_local or destination.container is not None
        upstream = (
            address
            if is_here or destination.named_as is None
            else format_address(destination.named_as, destination.port)
        )
        if (proxy := self._proxies.get(upstream)) is not None:
            return proxy
        async with self._waiting_for_provider(), self._creation_locks.setdefault(decision.name, asyncio.Lock()):
            proxy = self._proxies.get(upstream) or await self._find_proxy_of_same_server(address, destination)
            if proxy is not None:
                return proxy
            if (name := await self._find_vacant_proxy(destination, decision)) is not None:
                proxy = await self._proxies.set_upstream(name, upstream)
            else:
                database = "" if self._verifies_database_tls else DATABASE_PROTOCOLS.get(decision.service or "", "")
                smtp_hosts = (entry.host for entry in self._https.smtp_hosts if self._resolver.matches(entry, address))
                smtp_host = next(smtp_hosts, "")
                ca_files = self._https.ca_files if smtp_host else ()
                proxy = await self._proxies.open(
                    ProxyRequest(decision.name, upstream, database=database, smtp_host=smtp_host, ca_files=ca_files)
                )
            self._decisions[proxy.name] = decision
            self._record_dependency(proxy)
            return proxy

    def _open_proxies(self) -> list[ProxyEndpoint]:
        proxies = (self._proxies.get(dependency.address) for dependency in self.dependencies.values())
        return [proxy for proxy in proxies if proxy is not None and proxy.name in self._decisions]

    async def _find_proxy_of_same_server(self, address: str, destination: policy.Destination) -> ProxyEndpoint | None:
        """Return the proxy for another address of the same local server, such as `::1` for `127.0.0.1`."""
        if destination.path or not destination.is_local:
            return None
        listener = self._listeners.find(address)
        ownership = Ownership() if listener is None else await self._find_ownership(address, listener)
        for proxy in self._open_proxies():
            if not proxy.upstream.endswith(f":{destination.port}") or not _connectable_address(proxy.upstream):
                continue
            other_host, _ = split_address(proxy.upstream)
            other_listener = self._listeners.find(proxy.upstream)
            if listener is None or other_listener is None:
                continue
            if other_listener == listener or other_listener.inode in ownership.socket_inodes:
                return proxy
            # Docker has one forwarding process for each address family, and other owners may be hidden.
            is_opaque = ownership.owner is None or policy.is_container(destination)
            if is_opaque and other_listener.uid == listener.uid and {other_host, destination.host} == _LOCALHOST:
                return proxy
        return None

    async def _find_vacant_proxy(self, destination: policy.Destination, decision: policy.ProxyDecision) -> str | None:
        """Return the name of the proxy that an earlier, now stopped instance of this server had, if there is one."""
        if not decision.may_move:
            return None
        for proxy in self._open_proxies():
            is_same_kind = (unix_socket_name(proxy.upstream) is not None) == bool(destination.path)
            if is_same_kind and self._decisions[proxy.name] == decision and await self._is_vacant(proxy, destination):
                return proxy.name
        return None

    async def _is_vacant(self, proxy: ProxyEndpoint, successor: policy.Destination) -> bool:
        if successor.container is not None:
            earlier = await asyncio.to_thread(find_container_port, proxy.upstream)
            if earlier is not None:
                # Testcontainers removes a container only some seconds after its run.
                is_of_earlier_run = earlier.session not in ("", successor.container.session)
                return is_of_earlier_run or earlier.container_id == successor.container.container_id
            if not _connectable_address(proxy.upstream):
                return True
        return not self._listeners.find(proxy.upstream)

    async def _route_through(self, proxy: ProxyEndpoint, *, is_reusable: bool) -> Route:
        listen = proxy.listen if proxy.is_temporary else _connectable_address(proxy.listen)
        if listen is None:
            return _NO_PROXY
        if self._listeners.find(listen) is None:
            # Either the proxy is gone, or a fault has closed its port and the caller is meant to notice that.
            async with self._waiting_for_provider():
                if not await self._proxies.is_running(proxy):
                    return _NO_PROXY
        self._record_dependency(proxy)
        return Route(listen, proxy.listen_ipv6, is_reusable=is_reusable)

    @contextlib.asynccontextmanager
    async def _waiting_for_provider(self) -> AsyncIterator[None]:
        """Limit the time that the block takes. Raise Unreachable at once if the provider is known to be down."""
        is_peer_gone = self._peer_address is not None and self._listeners.find(self._peer_address) is None
        if is_peer_gone or time.monotonic() < self._provider_retry_at:
            raise Unreachable("the provider of the proxies is down")
        try:
            async with asyncio.timeout(_PROVIDER_TIMEOUT_SECONDS):
                yield
        except TimeoutError:
            self._provider_retry_at = time.monotonic() + _PROVIDER_RETRY_SECONDS
            raise Unreachable("the provider of the proxies does not respond") from None

    def _record_dependency(self, proxy: ProxyEndpoint) -> None:
        label = self._decisions[proxy.name].name if proxy.name in self._decisions else proxy.name
        is_new = proxy.name not in self.dependencies
        self.dependencies[proxy.name] = CapturedDependency(
            proxy.name, proxy.upstream, label, proxy.listen, proxy.is_temporary
        )
        if is_new:
            self._on_event(self.dependencies[proxy.name])


def _connectable_address(listen: str) -> str | None:
    """Return the `IP:PORT` at which a client reaches a local server, or None if the server is elsewhere."""
    host, port = parse_address(listen)
    host = "127.0.0.1" if host in ("localhost", "::") else canonical_host(host)
    return format_address(host, port) if is_ip_address(host) and is_local_host(host) else None
