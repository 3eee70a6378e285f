"""Manages the proxies of this node: their stored configuration and their listening sockets.

This module runs in the peer's main process, and the proxy process relays the traffic.

The main process owns each socket and passes a copy to the proxy process, so that a restart of the proxy process drops
connections but keeps the port. If the main process restarts while the proxy process keeps running, the main process
*inherits* the sockets from the proxy process.

In this module, a *cluster* is an upstream with several servers, such as Kafka. A cluster has one *primary proxy*, to
which clients connect first, and one *server proxy* for each server.

`ProxyUsageTracker` finds the proxies that have had traffic recently. The node registry lists those proxies, so that
other peers know which traffic a failure of this node would interrupt.
"""

import asyncio
import contextlib
import functools
import hashlib
import logging
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from operator import attrgetter
from pathlib import Path
from typing import Final

from msgspec import structs

from raftchaos.cluster.state.host_settings import ProxyDefinition
from raftchaos.common import limits
from raftchaos.common.errors import (
    Conflict,
    DiskFull,
    HostEnvironmentError,
    NotFound,
    RaftchaosError,
    Refused,
    UsageError,
)
from raftchaos.common.hints import InspectWith
from raftchaos.common.network.address import HTTPS_PREFIX, parse_address, parse_service
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.measurements.traffic_bucket import BucketArrivals
from raftchaos.node.proxies.port_check import ListenAddress, proxy_listeners, reserve_ports
from raftchaos.node.proxies.proxy_config import (
    ProxyConfig,
    ProxyRecord,
    parse_configured_proxy,
    validate_proxy,
    validate_proxy_names,
)
from raftchaos.node.proxies.temporary_proxies import TemporaryProxyManager, socket_prefix
from raftchaos.proxy.control.interface import HasFileno, ProxyControl
from raftchaos.proxy.control.listening import (
    bound_address,
    bound_port,
    call_resolving,
    format_socket_address,
    listen_on,
    resolve_listen_address,
)
from raftchaos.proxy.control.temporary_pool import PoolResources, TemporaryProxyPool
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import AUTO_CERTIFICATE, AnnouncedServers, ClusterSpec, ProxySpec, TlsFiles
from raftchaos.proxy.tls.mitm_ca import ensure_host_certificates

_PROXIES_FILE: Final = "proxies.msgpack"
_USAGE_WINDOW_SECONDS: Final = 60

log = logging.getLogger(__name__)


class ProxyManager:
    """The proxies of this node. All methods must be called on the event loop's thread."""

    def __init__(
        self,
        data_dir: Path,
        *,
        control: ProxyControl,
        in_use: Callable[[str], bool] = lambda target: False,
        on_change: Callable[[], None] = lambda: None,
        forbidden_ports: Iterable[int] = (),
        clock: Clock | None = None,
    ) -> None:
        """Load the stored proxies, without starting them.

        Args:
            data_dir: The peer's data directory.
            control: The client of the proxy process.
            in_use: Returns whether a running experiment uses a target such as `proxy:payments`.
            on_change: Called when a proxy is added or removed.
            forbidden_ports: The peer's own ports, to which no proxy may forward.
            clock: The clock for the leases of temporary proxies. The default is the system's.

        Raises:
            DataCorrupt: If the file of proxies is damaged.
        """
        self._file = data_dir / _PROXIES_FILE
        self._certificates = data_dir / "certificates"
        self._control = control
        self._forbidden_ports = tuple(sorted(forbidden_ports))
        self._in_use = in_use
        self._on_change = on_change
        self._configs: dict[str, ProxyConfig] = read_stored_proxies(data_dir)
        self._unavailable_configs: dict[str, ProxyConfig] = {}  # Proxies that lack their ports or their TLS files.
        # The proxies of the config file are never stored. Each maps to the stored proxy that it hides, if any.
        self._from_config_file: dict[str, ProxyConfig | None] = {}
        self._sockets: dict[str, HasFileno] = {}
        self._lock = asyncio.Lock()
        self.on_stored: Callable[[], None] = lambda: None
        """Called whenever `definitions` may have changed."""
        self._definitions = tuple(config.to_definition() for config in self._configs.values())
        resources = PoolResources(
            process=control,
            data_dir=data_dir,
            certificates=self._certificates,
            socket_prefix=functools.partial(socket_prefix, data_dir),
            own_ports=self._forbidden_ports,
            configured_names=self._stored_names,
            configured_addresses=self._listen_addresses,
        )
        self.temporary = TemporaryProxyManager(
            TemporaryProxyPool(resources), clock or SystemClock(), lock=self._lock, in_use=in_use, on_change=on_change
        )
        """The proxies of captured programs. Of the methods here, only those that list proxies include them."""

    def names(self) -> tuple[str, ...]:
        """Return the sorted names of all proxies, including server proxies and temporary proxies."""
        return tuple(sorted((*self._stored_names(), *self.temporary.names())))

    def _stored_names(self) -> list[str]:
        return [name for config in self._configs.values() for name in (config.name, *config.server_proxies)]

    def _listen_addresses(self) -> list[str]:
        configs = self._configs.values()
        return [address for config in configs for address in (config.listen, *config.server_proxies.values())]

    def definitions(self) -> tuple[ProxyDefinition, ...]:
        """Return the proxies that are stored in the data directory, sorted by name."""
        return self._definitions

    def problems(self) -> list[str]:
        """Return a message for each stored proxy that could not be started."""
        return [
            f"the proxy {name} is not listening: free its port, check its TLS files and restart the peer, "
            f"or run `raftchaos proxy remove {name}`"
            for name in self._unavailable_configs
        ]

    def clusters(self) -> dict[str, tuple[str, ...]]:
        """Return the names of each cluster's server proxies, keyed by the name of its primary proxy."""
        return {name: tuple(config.server_proxies) for name, config in list(self._configs.items()) if config.cluster}

    def names_with_own_certificate(self) -> frozenset[str]:
        """Return the names of the proxies whose certificates this peer generates."""
        records = (*self.records_without_stats(), *self.temporary.records())
        return frozenset(record.name for record in records if record.certificate == AUTO_CERTIFICATE)

    def route(self, name: str) -> tuple[str, str] | None:
        """Return a proxy's listen address and upstream, or None unless it is a stored primary proxy."""
        config = self._configs.get(name)
        return None if config is None else (config.listen, config.upstream)

    def upstreams(self) -> dict[str, str]:
        """Return the upstream of each proxy by its name. A server proxy has that of its primary proxy."""
        upstreams = {record.name: record.upstream for record in self.temporary.records()}
        for config in list(self._configs.values()):  # Faults call this in the threads that resolve their targets.
            upstreams |= dict.fromkeys((config.name, *config.server_proxies), config.upstream)
        return upstreams

    def matches(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether the proxy exists with these addresses. `listen` may be the actual or the requested address."""
        config = self._configs.get(name)
        return config is not None and listen in (config.requested_listen, config.listen) and upstream == config.upstream

    async def open(self, configured: Iterable[tuple[str, ...]] = ()) -> None:
        """Start the stored proxies and those in `configured`.

        A configured proxy is not stored. It hides a stored proxy of the same name until the peer stops.
        If a stored proxy is not in `configured` and cannot have its port or its TLS files, that proxy is skipped.

        Args:
            configured: One tuple per proxy, as `parse_configured_proxy` describes.

        Raises:
            HostEnvironmentError: If a configured proxy cannot listen on its address.
            UsageError: If an entry is invalid.
        """
        async with self._lock:
            inherited_sockets = await self._control.take_sockets()
            try:
                for config in map(parse_configured_proxy, configured):
                    await asyncio.to_thread(validate_proxy, config)
                    self._configure(config)
                validate_proxy_names(self._configs.values())
                if inherited_sockets:
                    await asyncio.to_thread(self._check_ports, inherited_sockets)
                await self._release_reassigned_ports(inherited_sockets)
                # The configured proxies come first, because a stored one may do without its port.
                for name in sorted(self._configs, key=lambda name: (name not in self._from_config_file, name)):
                    try:
                        await self._start(self._configs[name], inherited_sockets)
                    except (HostEnvironmentError, UsageError, Refused) as error:
                        if name in self._from_config_file:
                            raise
                        self._set_aside(name, error)
            finally:
                for sock in inherited_sockets.values():
                    sock.close()
            # The unclaimed sockets belong to removed proxies. After an error, they may belong to any proxy.
            for name in inherited_sockets.keys() - self._sockets.keys():
                await self._control.remove_proxy(name)
            try:
                await self._write()
            except DiskFull as error:
                log.warning("a proxy whose port was chosen freely may get another one at the next start: %s", error)

    async def adopt(self, definitions: Iterable[ProxyDefinition]) -> None:
        """Start and store the proxies of an earlier data directory of this host, unless their names are taken.

        One that cannot be started is stored too, and listed in `problems`. Raises the errors of `save`.
        """
        async with self._lock:
            for definition in definitions:
                config = ProxyConfig(**structs.asdict(definition))
                if config.name in self.names() or config.name in self._unavailable_configs:
                    continue
                try:
                    validate_proxy_names([*self._configs.values(), *self._unavailable_configs.values(), config])
                except UsageError as error:
                    log.warning("cannot create the proxy %s again: %s", config.name, error)
                    continue
                self._configs[config.name] = config
                try:
                    await asyncio.to_thread(validate_proxy, config)
                    await self._start(config, {})
                except RaftchaosError as error:
                    with contextlib.suppress(RaftchaosError):
                        await self._stop(config)
                    self._set_aside(config.name, error)
                else:
                    log.info("created the proxy %s again, which this host had before", config.name)
            self._on_change()
            await self._write()

    def _set_aside(self, name: str, error: RaftchaosError) -> None:
        """Keep a proxy that could not be started in the data directory, for the next start."""
        self._unavailable_configs[name] = self._configs[name]
        self._drop(name)
        log.warning("%s; %s", self.problems()[-1], error)

    def _check_ports(self, inherited_sockets: dict[str, HasFileno]) -> None:
        """Raise `HostEnvironmentError` if a proxy could not listen, before any running proxy is closed. This blocks."""
        running = {
            name: bound_address(sock) for name, sock in inherited_sockets.items() if bound_port(sock) is not None
        }
        configs = [
            config for name, config in self._configs.items() if name in self._from_config_file or name in running
        ]
        own_addresses = set(map(ListenAddress.resolve, running.values()))
        for reservation in reserve_ports(proxy_listeners(configs, running), own_addresses):
            reservation.close()

    async def _release_reassigned_ports(self, inherited_sockets: dict[str, HasFileno]) -> None:
        """Stop each running proxy whose port is now needed under another name or at another host address.

        The proxy process outlives a start that fails, so every later start would find that port in use too. If the
        old and the new proxies together are too many for that process, all that are not reused are stopped.
        """
        addresses = {name: config.listen for name, config in self._configs.items()}
        for config in self._configs.values():
            addresses |= config.server_proxies
        needed_ports = {parse_address(address, any_port=True)[1] for address in addresses.values()}
        are_too_many = len(addresses.keys() | inherited_sockets.keys()) > limits.MAX_PROXIES
        for name, sock in list(inherited_sockets.items()):
            address = addresses.get(name)
            is_reused = address is not None and await call_resolving(address, _listens_at, sock, address)
            if not is_reused and (are_too_many or bound_port(sock) in needed_ports):
                await self._control.remove_proxy(name)
                inherited_sockets.pop(name).close()

    def _configure(self, new_config: ProxyConfig) -> None:
        """Put a proxy of the config file in the place of the stored proxy with its name, if there is one."""
        self._from_config_file.setdefault(new_config.name, self._configs.get(new_config.name))
        self._configs[new_config.name] = new_config

    async def addresses_differ(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether these addresses differ from the proxy's, after resolving `listen`.

        Raises:
            NotFound: If there is no such proxy.
            UsageError: If `listen` is invalid.
            HostEnvironmentError: If the host in `listen` cannot be resolved.
        """
        parse_address(listen, any_port=True)
        _, sockaddr = await call_resolving(listen, resolve_listen_address, listen)
        config = self._require(name)
        return (format_socket_address(sockaddr), upstream) != (config.listen, config.upstream)

    async def add(
        self,
        name: str,
        listen: str,
        upstream: str,
        *files: str,
        toxiproxy_name: str = "",
        cluster: str = "",
        persist: bool = True,
    ) -> ProxyConfig:
        """Start a proxy and store it. Repeating the same request has no effect.

        Args:
            files: The fields of `TlsFiles`. The files are reloaded whenever they change.
            toxiproxy_name: The proxy's name in the toxiproxy-compatible API.
            cluster: The host and port range for the server proxies, or empty if the upstream is a single server.
            persist: Whether to write the proxy to disk now. If false, the next `save` writes it.

        Raises:
            UsageError: If a name, address or certificate is invalid.
            Conflict: If a proxy of this name exists with other settings.
            Refused: If the node would exceed `limits.MAX_PROXIES`.
            HostEnvironmentError: If the proxy cannot listen on the address.
        """
        requested_config = ProxyConfig(
            name=name,
            requested_listen=listen,
            listen=listen,
            upstream=upstream,
            toxiproxy_name=toxiproxy_name,
            cluster=cluster,
            **TlsFiles(*files)._asdict(),
        )
        if any(files) or upstream.startswith(HTTPS_PREFIX):
            await asyncio.to_thread(validate_proxy, requested_config)
        else:  # No file is read, so a thread would cost more than the validation.
            validate_proxy(requested_config)
        async with self._lock:
            stored_config = self._configs.get(name)
            if stored_config is not None:
                has_same_options = (
                    stored_config.tls_files == requested_config.tls_files and stored_config.cluster == cluster
                )
                if self.matches(name, listen, upstream) and has_same_options:
                    return stored_config
                raise Conflict(
                    f"the proxy {name} already exists: it listens on {stored_config.listen} "
                    f"and relays to {stored_config.upstream}"
                )
            self._refuse_temporary(name)
            names = self.names()
            if duplicates := [new_name for new_name in (name, *requested_config.server_proxies) if new_name in names]:
                raise Conflict(
                    f"the proxy {duplicates[0]} already exists (the proxies for a cluster's servers are named "
                    "NAME-1, NAME-2 and so on)"
                )
            if len(names) + len(requested_config.server_proxies) >= limits.MAX_PROXIES:
                raise Refused(f"this node already has {len(names)} proxies; the maximum is {limits.MAX_PROXIES}")
            self._unavailable_configs.pop(name, None)
            await self._forget_servers(requested_config)
            self._configs[name] = requested_config
            try:
                await self._start(self._configs[name], {})
                if persist:
                    await self._write()
            except RaftchaosError:
                with contextlib.suppress(RaftchaosError):
                    await self._stop(requested_config)
                self._drop(name)
                raise
            stored_config = self._configs[name]
        self._on_change()
        return stored_config

    async def save(self) -> None:
        """Write all proxies to disk. Raises `HostEnvironmentError`."""
        async with self._lock:
            await self._write()

    async def change(self, name: str, listen: str, upstream: str) -> ProxyConfig:
        """Change a proxy's addresses at the request of the toxiproxy-compatible API.

        The proxy's connections are closed and its faults end. The proxy also gets a `toxiproxy_name`, as if that API
        had created it.

        Raises:
            NotFound: If there is no such proxy.
            UsageError: If an address is invalid.
            HostEnvironmentError: If the proxy cannot listen on the new address. The proxy then keeps its old settings.
        """
        async with self._lock:
            previous = self._require(name)
            await asyncio.to_thread(validate_proxy, replace(previous, listen=listen, upstream=upstream))
            await self._write()  # A full disk must refuse the change before the proxy's connections are closed.
            if listen == previous.listen:
                requested_listen = previous.requested_listen
                actual_listen = previous.listen
            else:
                requested_listen = actual_listen = listen
            await self._stop_or_restore(previous)
            # Close the old socket first, because both addresses may resolve to the same one.
            self._drop(name)
            self._configs[name] = replace(
                previous,
                requested_listen=requested_listen,
                listen=actual_listen,
                upstream=upstream,
                toxiproxy_name=previous.toxiproxy_name or name,
            )
            try:
                await self._start(self._configs[name], {})
            except RaftchaosError:
                self._drop(name)
                self._configs[name] = previous
                await self._start(previous, {})
                raise
            finally:
                await self._write()
            return self._configs[name]

    def _refuse_temporary(self, name: str) -> None:
        if name in self.temporary.names():
            raise Refused(
                f"the proxy {name} belongs to a running `raftchaos exec` or test run",
                hint="it is removed when that command ends",
            )

    def _require(self, name: str) -> ProxyConfig:
        """Return a proxy's configuration. Raises `NotFound`, or `Refused` for a server proxy or a temporary proxy."""
        self._refuse_temporary(name)
        if primaries := [primary for primary, server_proxies in self.clusters().items() if name in server_proxies]:
            raise Refused(
                f"the proxy {name} is a part of the cluster {primaries[0]}",
                hint=f"specify the proxy {primaries[0]} instead",
            )
        if name not in self._configs:
            names = ", ".join(self.names()) or "none"
            raise NotFound(f"this node has no proxy {name}; its proxies: {names}")
        return self._configs[name]

    async def remove(self, name: str) -> None:
        """Stop and delete a proxy. Raises `NotFound`, `DiskFull`, or `Refused` while an experiment uses it."""
        async with self._lock:
            if name in self._unavailable_configs:
                await self._write(without=name)
                del self._unavailable_configs[name]
                return
            config = self._require(name)
            if any(self._in_use(f"proxy:{proxy_name}") for proxy_name in (name, *config.server_proxies)):
                raise Refused(
                    f"a fault is, or is about to be, active on the proxy {name}",
                    hint=InspectWith(
                        "raftchaos fault list", "active faults", advice="cancel its task, or remove the toxic"
                    ),
                )
            await self._write(without=name)  # This comes first, so that the proxy keeps relaying if it fails.
            try:
                await self._stop_or_restore(config)
            except RaftchaosError:
                await self._write()
                raise
            await self._forget_servers(config)
            self._drop(name)
            self._from_config_file.pop(name, None)
        self._on_change()

    async def records(self) -> tuple[ProxyRecord, ...]:
        """Return all proxies, sorted by name, with statistics if the proxy process provides them."""
        stats: dict[str, ProxyStatistics] = {}
        try:
            stats = await self._control.stats()
        except RaftchaosError as error:
            log.debug("the proxy process returned no counters: %s", error)
        records = []
        for record in sorted((*self.records_without_stats(), *self.temporary.records()), key=attrgetter("name")):
            records += await self._with_server_proxies(record) if record.cluster_ports else [record]
        return tuple(replace(record, stats=stats.get(record.name)) for record in records)

    async def _with_server_proxies(self, primary: ProxyRecord) -> list[ProxyRecord]:
        """Return the records of a cluster's primary proxy and of its server proxies."""
        server_proxies = self._configs[primary.name].server_proxies if primary.name in self._configs else {}
        try:
            file = self._servers_file(primary.name)
            announced = (
                await asyncio.to_thread(read_record, file, formats.CLUSTER_SERVERS, AnnouncedServers)
                or AnnouncedServers()
            )
        except RaftchaosError as error:
            announced = AnnouncedServers(problems=(str(error),))
        server_by_proxy = dict(zip(server_proxies, announced.servers, strict=False))
        return [replace(primary, problems=announced.problems)] + [
            ProxyRecord(
                name=name,
                listen=listen,
                upstream=server_by_proxy.get(name, ""),
                stats=None,
                certificate=primary.certificate,
                bootstrap_proxy=primary.name,
            )
            for name, listen in server_proxies.items()
        ]

    def record(self, name: str) -> ProxyRecord | None:
        """Return a proxy without statistics, or None if it does not exist."""
        return self._configs[name].to_record() if name in self._configs else None

    def records_without_stats(self) -> tuple[ProxyRecord, ...]:
        """Return the stored proxies, sorted by name, without statistics and without server proxies."""
        return tuple(self._configs[name].to_record() for name in sorted(self._configs))

    async def shutdown_warnings(self, recently_used: Collection[str]) -> list[str]:
        """Return a warning for each proxy that has open connections or is named in `recently_used`."""
        warnings = []
        for proxy in await self.records():
            open_connections = proxy.stats.active if proxy.stats else 0
            if not proxy.is_temporary and (open_connections or proxy.name in recently_used):
                noun = "connections" if open_connections > 1 else "connection"
                closing_clause = f", closing {open_connections} {noun}" if open_connections else ""
                warnings.append(
                    f"the proxy {proxy.name} at {proxy.listen} stops when this peer exits{closing_clause}: "
                    f"point your service at {proxy.upstream} again (`raftchaos reload` restarts a peer without that)"
                )
        return warnings

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()
        self.temporary.close()

    # ---- Sockets

    async def _start(self, config: ProxyConfig, inherited_sockets: dict[str, HasFileno]) -> None:
        addresses = {
            config.name: (config.listen, config.requested_listen),
            **{name: (address, address) for name, address in config.server_proxies.items()},
        }
        running_specs = await self._control.proxies() if addresses.keys() & inherited_sockets.keys() else {}
        sockets: dict[str, HasFileno] = {}
        # Open all of a cluster's ports or none, so that no client is directed to a port that another program owns.
        with contextlib.ExitStack() as stack:
            for name, (listen, requested_listen) in addresses.items():
                sockets[name] = await call_resolving(
                    listen, _reopen_listener, listen, requested_listen, inherited_sockets.pop(name, None)
                )
                stack.callback(sockets[name].close)
            stack.pop_all()
        self._sockets |= sockets
        config = replace(config, listen=bound_address(sockets[config.name]))
        tls_files = config.tls_files
        if config.certificate == AUTO_CERTIFICATE:
            pem_file, own_certificate = await asyncio.to_thread(
                ensure_host_certificates, self._certificates, parse_service(config.upstream)[0]
            )
            config = replace(config, own_certificate=own_certificate)
            tls_files = tls_files._replace(certificate=str(pem_file), key=str(pem_file))
        self._configs[config.name] = config
        servers_file = str(self._servers_file(config.name).absolute())
        cluster_spec = ClusterSpec(config.name, config.listen, config.cluster, servers_file) if config.cluster else None
        first_spec = ProxySpec(
            config.name,
            config.listen,
            config.upstream,
            *tls_files,
            cluster=cluster_spec,
            forbidden_ports=self._forbidden_ports,
        )
        server_specs = [
            structs.replace(first_spec, name=name, listen=listen, server_number=number)
            for number, (name, listen) in enumerate(config.server_proxies.items(), 1)
        ]
        # The proxy process may have outlived the previous main process, and the config file may have changed since.
        specs = (first_spec, *server_specs)
        if not all(spec.has_same_settings(running_specs.get(spec.name, spec)) for spec in specs):
            await self._stop(config)
        for spec in specs:
            await self._control.add_proxy(spec, sockets[spec.name])

    async def _stop(self, config: ProxyConfig) -> None:
        for name in (config.name, *config.server_proxies):
            await self._control.remove_proxy(name)

    async def _stop_or_restore(self, config: ProxyConfig) -> None:
        """Stop a proxy.

        If the proxy process does not answer, undo the stop by adding the proxy again, and re-raise the error. Once the
        proxy process has been restarted, it serves the proxy as before.
        """
        try:
            await self._stop(config)
        except RaftchaosError:
            with contextlib.suppress(RaftchaosError):
                await self._start(config, dict(self._sockets))
            raise

    def _drop(self, name: str) -> None:
        """Remove a proxy's configuration from memory, and close this process's copies of its sockets."""
        config = self._configs.pop(name, None)
        for proxy_name in (name, *(config.server_proxies if config else ())):
            if (sock := self._sockets.pop(proxy_name, None)) is not None:
                sock.close()

    # ---- Files

    def _servers_file(self, name: str) -> Path:
        if name in self._from_config_file and name in self._configs:
            # The config file may name another upstream at the next start, whose servers must not get these ports.
            name += "@" + hashlib.sha256(self._configs[name].upstream.encode()).hexdigest()[:8]
        return self._file.with_name(f"cluster-{name}.msgpack")

    async def _forget_servers(self, config: ProxyConfig) -> None:
        """Delete a cluster's assignment of servers to ports, which frees those ports for other servers."""
        if config.cluster:
            await asyncio.to_thread(self._servers_file(config.name).unlink, missing_ok=True)

    async def _write(self, *, without: str | None = None) -> None:
        stored_configs = {**self._configs, **self._from_config_file, **self._unavailable_configs}
        configs = [config for name, config in sorted(stored_configs.items()) if config is not None and name != without]
        await asyncio.to_thread(write_record, self._file, formats.PROXIES, configs)
        self._definitions = tuple(config.to_definition() for config in configs)
        self.on_stored()


def read_stored_proxies(data_dir: Path) -> dict[str, ProxyConfig]:
    """Return the proxies that are stored in a data directory, by name. Raises `DataCorrupt`."""
    configs = read_record(data_dir / _PROXIES_FILE, formats.PROXIES, list[ProxyConfig])
    return {config.name: config for config in configs or ()}


def _listens_at(sock: HasFileno, listen: str) -> bool:
    """Return whether a socket is bound to `listen`, in which port 0 matches any port. This may resolve a host name."""
    if bound_address(sock) == listen:
        return True
    actual_host, actual_port = parse_address(bound_address(sock))
    _, (host, port, *_) = resolve_listen_address(listen)
    return host == actual_host and port in (0, actual_port)


def _reopen_listener(listen: str, requested_listen: str, inherited_socket: HasFileno | None) -> HasFileno:
    """Return a listening socket for `listen`, the proxy's previous address. Reuse the inherited socket if it matches.

    If that address is unavailable, fall back to `requested_listen`. If the port of `requested_listen` is 0, the kernel
    chooses a free port.
    """
    if inherited_socket is not None:
        if _listens_at(inherited_socket, listen):
            return inherited_socket
        inherited_socket.close()
    try:
        return listen_on(listen)
    except HostEnvironmentError:
        if requested_listen == listen:
            raise
    return listen_on(requested_listen)


class ProxyUsageTracker:
    """Tracks which proxies have had traffic recently.

    A proxy enters `names` as soon as it has traffic, but leaves only after one to two idle minutes. The delay keeps
    updates of the node registry rare.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create the tracker. `on_change` is called whenever `names` changes."""
        self._on_change = on_change
        self._names_in_current_window: frozenset[str] = frozenset()
        self._names_in_previous_window: frozenset[str] = frozenset()
        self._window = 0

    @property
    def names(self) -> list[str]:
        """The sorted names of the proxies that have had traffic recently."""
        return sorted(self._names_in_current_window | self._names_in_previous_window)

    def on_bucket(self, bucket: bytes) -> None:
        """Record one second of proxy traffic, given as an encoded `TrafficBucket`."""
        previous_names = self.names
        traffic = BucketArrivals.decode(bucket)
        if traffic.at // _USAGE_WINDOW_SECONDS != self._window:
            self._window = traffic.at // _USAGE_WINDOW_SECONDS
            self._names_in_previous_window = self._names_in_current_window
            self._names_in_current_window = frozenset()
        self._names_in_current_window |= {name for name, counts in traffic.arrivals.items() if any(counts)}
        if self.names != previous_names:
            self._on_change()
