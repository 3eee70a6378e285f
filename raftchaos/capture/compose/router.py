"""Chooses the proxy for each connection that a sidecar has captured.

If a proxy cannot reach its server, its upstream is a *return port* on loopback, which leads back through the tunnel.
"""

import asyncio
import contextlib
import functools
import io
import ipaddress
import logging
import socket
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from subprocess import DEVNULL, PIPE
from typing import Final

from raftchaos.capture import policy
from raftchaos.capture.addresses import split_address
from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.project import NOT_ONE_OFF, Project
from raftchaos.capture.compose.sidecar import SHORTCUT_SECONDS
from raftchaos.capture.compose.sidecar_client import SidecarClient
from raftchaos.capture.compose.supervision import SidecarFailed, Supervision
from raftchaos.capture.compose.tunnel import Address, connect
from raftchaos.capture.hosts import RESOLVE_TIMEOUT_SECONDS, HostPattern
from raftchaos.capture.https import HttpsPlan, https_upstream
from raftchaos.capture.listeners import ListenerTable, source_host
from raftchaos.capture.name_relay import NameRelay
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.router import DATABASE_PROTOCOLS, CapturedDependency, CaptureEvent, UntouchedCounter
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedReason
from raftchaos.common import limits
from raftchaos.common.errors import Conflict, NotFound, RaftchaosError
from raftchaos.common.network.address import HTTP_PREFIX, HTTPS_PREFIX, format_address, is_wildcard_domain
from raftchaos.common.network.well_known_services import SERVICES_BY_PORT
from raftchaos.common.system import portability
from raftchaos.proxy.spec.temporary import ProxyEndpoint, ProxyRequest

_LOOPBACK: Final = "127.0.0.1"
_ALL_NETWORKS: Final = ("0.0.0.0/0", "::/0")
_ENGINE_HOST_NAME: Final = "host.docker.internal"
"""In Docker Desktop, its address leads to this machine without being one of its own."""
_REFUSAL_POLL_SECONDS: Final = 0.05
_REFRESH_SECONDS: Final = 1.0
_MAX_PROBED_PORTS: Final = 8
"""How many of a container's declared ports are tried in advance. Some images declare a range of thousands."""

log = logging.getLogger(__name__)


@dataclass
class _ReturnPort:
    """A port on loopback whose connections a sidecar continues to a destination."""

    sidecar: SidecarClient
    """The sidecar that has asked last. Another one may not be in the destination's network."""
    destination: Address
    """The address that it has asked for. The replicas of a dependency share one port."""
    listen: str

    def forwarder(self) -> asyncio.BaseProtocol:
        """Return the protocol for a new connection."""
        destination = self.destination
        return self.sidecar.data.forwarder(lambda _: destination)


@dataclass
class _Networks:
    """The networks that a sidecar is in."""

    subnets: list[str] = field(default_factory=list)
    gateways: list[str] = field(default_factory=list)

    def __contains__(self, host: str) -> bool:
        return any(ipaddress.ip_address(host) in ipaddress.ip_network(subnet, strict=False) for subnet in self.subnets)


class Router:
    """The proxies that a captured service shares with its workers, and the rules that lead connections to them."""

    def __init__(
        self,
        project: Project,
        sidecars: Sequence[SidecarClient],
        proxies: ProxyProvider,
        hosts: Sequence[HostPattern],
        on_event: Callable[[CaptureEvent], None],
        traffic: TrafficRelay | None,
    ) -> None:
        self.traffic = traffic
        if traffic is not None:
            traffic.look_up = self._look_up
        self.dependencies: dict[str, CapturedDependency] = {}
        """The dependencies by their addresses, such as `db:5432`."""
        self.untouched = UntouchedCounter(on_event)
        self.https = HttpsPlan()
        self.verifies_database_tls = False
        self._project = project
        self._docker = project.engine.docker
        self._sidecars = sidecars
        self._proxies = proxies
        self._hosts = hosts
        self._on_event = on_event
        self._containers: dict[str, Container] = {}
        """The running containers of the project, by each of their IP addresses."""
        self._foreign_addresses: set[str] = set()
        self._refresh_lock = asyncio.Lock()
        self._networks = {sidecar: _Networks() for sidecar in sidecars}
        self._resolved: defaultdict[str, set[str]] = defaultdict(set)
        self._return_ports: dict[str, _ReturnPort] = {}
        self._creation_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._upstreams: dict[Address, str] = {}
        """The upstream of the proxy for each destination."""
        self._refused: list[Address] = []
        self._relayed: set[Address] = set()
        """The destinations on other machines that have accepted a connection."""
        self._listeners: ListenerTable | None = None
        self._name_relays = {
            sidecar: NameRelay(functools.partial(self._route_by_server_name, sidecar)) for sidecar in sidecars
        }
        self._forward_proxy = NameRelay(self._route_from_https_proxy)
        self._cleanup = contextlib.AsyncExitStack()

    @contextlib.asynccontextmanager
    async def running(self, supervision: Supervision) -> AsyncIterator[None]:
        """Capture the connections during a block. The sidecars must be running."""
        async with self._cleanup as stack:
            for relay in self._name_relays.values():
                stack.push_async_callback(relay.close)
            stack.push_async_callback(self._forward_proxy.close)
            await stack.enter_async_context(supervision.running(self._follow_containers()))
            await asyncio.gather(self._read_networks(), self._read_containers(), self._resolve_hosts())
            await self._write_rules()
            await stack.enter_async_context(supervision.running(_repeat(self._follow_hosts, _REFRESH_SECONDS)))
            await stack.enter_async_context(supervision.running(_repeat(self.collect_untouched, _REFRESH_SECONDS)))
            if portability.IS_LINUX:  # Elsewhere, a proxy resets connections instead of closing its port.
                self._listeners = stack.enter_context(contextlib.closing(ListenerTable()))
                for sidecar in self._sidecars:
                    sidecar.data.before_reset = self._send_refusals
                await stack.enter_async_context(
                    supervision.running(_repeat(self.apply_refusals, _REFUSAL_POLL_SECONDS))
                )
            yield

    # ---- Addresses and rules

    async def _read_networks(self) -> None:
        for sidecar, networks in self._networks.items():
            names = sidecar.container.network_settings.networks or {}
            for network in await self._docker.networks(*names):
                for pool in network.pools:
                    networks.subnets.append(pool.subnet)
                    networks.gateways.append(pool.gateway_address)

    async def _read_containers(self) -> None:
        async with self._refresh_lock:
            previous = self._containers
            containers = await self._docker.containers(self._project.label)
            self._containers = {address: container for container in containers for address in container.addresses}
            self._foreign_addresses.clear()
        for address in previous.keys() | self._containers.keys():
            old_run, new_run = (_run_of(table.get(address)) for table in (previous, self._containers))
            if old_run != new_run:
                self._upstreams = {key: port for key, port in self._upstreams.items() if key[0] != address}
            if old_run != new_run and new_run is not None:
                # A script that waits for a port must not get the sidecar's handshake while that port is closed.
                for port in self._containers[address].exposed_ports[:_MAX_PROBED_PORTS]:
                    for sidecar in self._sidecars:
                        sidecar.data.notify("accepts", address, port)

    async def _follow_containers(self) -> None:
        """Read the addresses again whenever a container joins or leaves a network."""
        command = ("events", "--filter=type=network", "--format={{.Action}}")
        async with self._docker.started(*command, stdout=PIPE, stderr=DEVNULL) as events:
            assert events.stdout is not None
            while await events.stdout.read(io.DEFAULT_BUFFER_SIZE):
                await self._read_containers()
                self._check_originals_stopped()
        raise ConnectionAbortedError("`docker events` has ended")

    def _check_originals_stopped(self) -> None:
        """Raise `Conflict` if an original runs. It gets no faults, and would do the work at which the copy fails."""
        services = self._project.options.services
        label, _, value = NOT_ONE_OFF.partition("=")
        for container in self._containers.values():
            if container.service in services and container.state.running and container.label(label) == value:
                raise Conflict(f"{container.service} was started beside its copy, perhaps by `docker compose up`")

    async def _resolve_hosts(self) -> bool:
        """Resolve the allowed hosts as the service would, and return whether one has a new address."""
        has_changed = False
        for name in {pattern.host for pattern in self._hosts if not is_wildcard_domain(pattern.host)}:
            for sidecar in self._sidecars:
                addresses = set(await sidecar.call("resolve", name))
                has_changed |= not addresses <= self._resolved[name]
                self._resolved[name] |= addresses
        return has_changed

    async def _look_up(self, name: str) -> set[str]:
        """Return the addresses that any of the copies gets for a name. There are none once a sidecar has failed."""
        with contextlib.suppress(SidecarFailed, TimeoutError):
            async with asyncio.timeout(RESOLVE_TIMEOUT_SECONDS):
                return {address for sidecar in self._sidecars for address in await sidecar.call("resolve", name)}
        return set()

    async def _follow_hosts(self) -> None:
        if await self._resolve_hosts():
            await self._write_rules()

    async def _write_rules(self) -> None:
        named = {(address, pattern.port or 0) for pattern in self._hosts for address in self._resolved[pattern.host]}
        # A large service may give each lookup other addresses, so only the TLS handshake tells its connections apart.
        named |= {(network, pattern.port or 0) for pattern in self.https.hosts for network in _ALL_NETWORKS}
        for sidecar, networks in self._networks.items():
            subnets = networks.subnets if self.traffic is None else _ALL_NETWORKS
            await sidecar.call("capture", sorted(named), subnets, networks.gateways)

    async def is_starting(self, sidecar: SidecarClient, service: str) -> bool:
        """Return whether a running container of a service declares ports, but accepts connections on none of them."""
        for address, container in self._containers.items():
            ports = container.exposed_ports[:_MAX_PROBED_PORTS]
            is_ipv4 = ipaddress.ip_address(address).version == 4  # Many servers never listen on IPv6.
            if container.service == service and ports and is_ipv4 and address in self._networks[sidecar]:
                return not any(await asyncio.gather(*(sidecar.call("accepts", address, port) for port in ports)))
        return False

    async def collect_untouched(self) -> None:
        """Count the connections that the sidecars have let pass. Raises `SidecarFailed`."""
        for sidecar in self._sidecars:
            for host, port in await sidecar.call("take_untouched"):
                self.untouched.record(format_address(host, port), UntouchedReason.OUTSIDE_PROJECT)

    async def apply_refusals(self) -> None:
        """Make the sidecars refuse the destinations whose proxies have closed their ports. Raises `SidecarFailed`."""
        was_refusing = bool(self._refused)
        self._send_refusals()
        if was_refusing or self._refused:
            for sidecar in self._sidecars:
                await sidecar.call("ping")

    def _send_refusals(self) -> None:
        if self._listeners is not None:
            proxies = ((address, self._proxies.get(upstream)) for address, upstream in self._upstreams.items())
            refused = [address for address, proxy in proxies if proxy and not self._listeners.find(proxy.listen)]
            if refused != self._refused:
                self._refused = refused
                for sidecar in self._sidecars:
                    sidecar.data.notify("refuse", refused)

    # ---- Connections

    async def dial(self, sidecar: SidecarClient, destination: Address) -> socket.socket:
        """Return a connection to the place where one from a sidecar continues. Raises OSError."""
        return await connect(split_address(await self._route(sidecar, destination)), limits.PROXY_CONNECT_TIMEOUT)

    async def _route(self, sidecar: SidecarClient, destination: Address) -> str:
        host, port = destination
        container = await self._find_container(host)
        patterns = [pattern for pattern in self._hosts if pattern.port in (None, port)]
        allowed_name = next((pattern.host for pattern in patterns if host in self._resolved[pattern.host]), "")
        may_be_https = any(pattern.port == port for pattern in self.https.hosts) and allowed_name != host
        if may_be_https and (container is None or allowed_name):
            return self._name_relays[sidecar].listen_for(format_address(host, port), is_forward_proxy=False)[0]
        if container is None:
            if allowed_name:
                return await self._route_to_dependency(sidecar, allowed_name, destination, None)
            for service, other in zip(self._project.options.services, self._sidecars, strict=True):
                if host in other.container.addresses:
                    return await self._route_untouched(sidecar, destination, service, UntouchedReason.OWN_PROCESS)
            return await self._route_untouched(sidecar, destination, host, UntouchedReason.OUTSIDE_PROJECT)
        program = policy.Program(container.path, (container.path, *container.args))
        if program.is_tunnel and not allowed_name:
            return await self._route_untouched(sidecar, destination, container.service, UntouchedReason.TUNNEL)
        return await self._route_to_dependency(sidecar, container.service, destination, program.service)

    def _is_nearby(self, host: str) -> bool:
        return any(host in networks for networks in self._networks.values())

    async def _find_container(self, host: str) -> Container | None:
        async with self._refresh_lock:
            is_known = host in self._containers or host in self._foreign_addresses
        if not is_known and self._is_nearby(host):
            await self._read_containers()
            self._foreign_addresses.add(host)
        return self._containers.get(host)

    async def _route_untouched(
        self, sidecar: SidecarClient, destination: Address, name: str, reason: UntouchedReason
    ) -> str:
        self.untouched.record(format_address(name, destination[1]), reason)
        address = format_address(*destination)
        return_port = await self._return_port(sidecar, address, destination)
        if self.traffic is None or reason not in OVERRIDABLE_REASONS:
            return return_port
        if destination not in self._relayed:
            if reason is UntouchedReason.OUTSIDE_PROJECT and not await self._is_elsewhere(self.traffic, destination):
                return return_port
            # Data for a host that cannot be reached needs no permission.
            if not await sidecar.call("accepts", *destination):
                raise ConnectionRefusedError(f"{address} accepts no connection")
            self._relayed.add(destination)
        return self.traffic.listen_for(address, return_port)[0]

    async def _is_elsewhere(self, traffic: TrafficRelay, destination: Address) -> bool:
        """Return whether a destination outside the project is neither this machine nor one of its containers."""
        host, _ = destination
        if any(host in networks.gateways for networks in self._networks.values()):
            return False
        if not await traffic.is_elsewhere(format_address(*destination)):
            return False
        return portability.IS_LINUX or host not in await self._look_up(_ENGINE_HOST_NAME)

    async def _route_to_dependency(
        self, sidecar: SidecarClient, name: str, destination: Address, known_service: str | None
    ) -> str:
        _, port = destination
        address = format_address(name, port)
        return_port = await self._return_port(sidecar, address, destination)
        async with self._creation_locks[address]:
            upstream = (
                self._upstreams.get(destination) or await self._direct_upstream(sidecar, destination) or return_port
            )
            proxy = self._proxies.get(upstream)
            dependency = self.dependencies.get(address)
            if proxy is None or dependency is None or proxy.name != dependency.proxy:
                if not await sidecar.call("accepts", *destination):
                    raise ConnectionRefusedError(f"{address} accepts no connection")
                if proxy is not None:  # Another dependency has had this IP address, and its proxy still points there.
                    upstream = return_port
                try:
                    proxy = await self._point_proxy_at(upstream, name, port, known_service)
                except RaftchaosError as error:
                    log.debug("There is no proxy for %s: %s", address, error)
                    return await self._route_untouched(sidecar, destination, name, UntouchedReason.NO_PROXY)
            self._upstreams[destination] = upstream
        return proxy.listen

    async def _direct_upstream(self, sidecar: SidecarClient, destination: Address) -> str | None:
        """Return the address at which a proxy can reach a container without the tunnel, or None."""
        host, port = destination
        container = self._containers.get(host)
        networks = [entry for view in self._project.per_service() for entry in view.definition["networks"].values()]
        # The dependency would see the gateway as its client. A fixed address suggests that it admits only that one.
        has_fixed_address = any("ipv4_address" in (settings or ()) for settings in networks)
        if container is None or has_fixed_address or not sidecar.has_shortcut:
            return None
        has_several_addresses = any(
            other.service == container.service and address != host and self._is_nearby(address)
            for address, other in self._containers.items()
        )
        if has_several_addresses or source_host(host) not in self._networks[sidecar].gateways:
            return None
        try:
            (await connect(destination, SHORTCUT_SECONDS)).close()
        except OSError:
            return None
        return format_address(host, port)

    async def _point_proxy_at(self, upstream: str, name: str, port: int, known_service: str | None) -> ProxyEndpoint:
        """Give a dependency's proxy an upstream, and create it if necessary. Raises `RaftchaosError`."""
        address = format_address(name, port)
        if address in self.dependencies:
            with contextlib.suppress(NotFound):  # A peer has lost it.
                return await self._proxies.set_upstream(self.dependencies[address].proxy, upstream)
        has_other_port = any(other.label == name for key, other in self.dependencies.items() if key != address)
        label = address if has_other_port else name
        service = "" if self.verifies_database_tls else known_service or SERVICES_BY_PORT.get(port, "")
        proxy = await self._proxies.open(ProxyRequest(label, upstream, database=DATABASE_PROTOCOLS.get(service, "")))
        self._record_dependency(proxy, address, label)
        return proxy

    async def _route_by_server_name(self, sidecar: SidecarClient, address: str, host: str, port: int) -> str:
        destination = split_address(address)
        if (pattern := self.https.find(host, port)) is None:
            return await self._route_untouched(
                sidecar, destination, host or destination[0], UntouchedReason.OUTSIDE_PROJECT
            )
        await self._return_port(sidecar, https_upstream(host, port), destination)
        upstream = https_upstream(pattern.host, port)
        label = upstream.removeprefix(HTTPS_PREFIX).replace("*", "any")
        # The proxy must verify the host's name, so it reaches the return port as if through a forward proxy.
        listen, _ = self._forward_proxy.listen_for(format_address(_LOOPBACK, 0), is_forward_proxy=True)
        try:
            proxy = await self._proxies.open(
                ProxyRequest(label, upstream, forward_proxy=HTTP_PREFIX + listen, ca_files=self.https.ca_files)
            )
        except RaftchaosError as error:
            log.debug("There is no proxy for %s: %s", host, error)
            return await self._route_untouched(sidecar, destination, host, UntouchedReason.NO_PROXY)
        self._record_dependency(proxy, upstream, label)
        return proxy.listen

    async def _route_from_https_proxy(self, _: str, host: str, port: int) -> str | None:
        return_port = self._return_ports.get(https_upstream(host, port))
        return None if return_port is None else return_port.listen

    async def _return_port(self, sidecar: SidecarClient, key: str, destination: Address) -> str:
        """Point the return port with this key at a destination, and return its address."""
        if key not in self._return_ports:
            listener = socket.create_server((_LOOPBACK, 0))
            return_port = _ReturnPort(sidecar, destination, format_address(*listener.getsockname()))
            self._return_ports[key] = return_port
            server = await asyncio.get_running_loop().create_server(
                return_port.forwarder, sock=listener, backlog=limits.PROXY_BACKLOG
            )
            self._cleanup.callback(server.close)
        self._return_ports[key].sidecar = sidecar
        self._return_ports[key].destination = destination
        return self._return_ports[key].listen

    def _record_dependency(self, proxy: ProxyEndpoint, address: str, label: str) -> None:
        is_new = address not in self.dependencies
        self.dependencies[address] = CapturedDependency(proxy.name, address, label, proxy.listen)
        if is_new:
            self._on_event(self.dependencies[address])


def _run_of(container: Container | None) -> tuple[str, str] | None:
    return None if container is None else (container.id, container.state.started_at)


async def _repeat(action: Callable[[], Awaitable[None]], interval: float) -> None:
    while True:
        await asyncio.sleep(interval)
        await action()
