"""Manages the proxies of this node: their stored configuration and their listening sockets.

The main process owns each socket and passes a copy to the proxy process, so that a restart of that process drops
connections but keeps the port. A restarted main process takes the sockets back from a proxy process that survived.

In this module, a *cluster* is an upstream with several servers, such as Kafka. It has one primary proxy, and one
*server proxy* for each server.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from pathlib import Path

from raftchaos import limits
from raftchaos.address import HTTPS, parse_address, parse_service
from raftchaos.agent.kept_proxy import KeptProxy, check
from raftchaos.agent.listening import address_of, at_address, listen_on, place_of, shown
from raftchaos.core.interfaces import HasFileno, ProxyControl
from raftchaos.core.proxied import OWN, Announced, ClusterSpec, ProxySpec, TlsFiles
from raftchaos.core.service_records import ProxyRecord
from raftchaos.errors import Conflict, MachineUnusable, NotFound, RaftchaosError, Refused, UsageError
from raftchaos.hints import InspectWith
from raftchaos.identity.stand_in import stand_in
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record

log = logging.getLogger(__name__)


class NodeProxies:
    """The proxies of this node. All methods must be called on the event loop's thread."""

    def __init__(
        self,
        data_dir: Path,
        *,
        control: ProxyControl,
        in_use: Callable[[str], bool] = lambda target: False,
        on_change: Callable[[], None] = lambda: None,
        forbidden_ports: Iterable[int] = (),
    ) -> None:
        """Load the stored proxies, without starting them.

        Args:
            data_dir: The peer's data directory.
            control: The client of the proxy process.
            in_use: Returns whether a run uses a target such as `proxy:payments`.
            on_change: Called when a proxy is added or removed.
            forbidden_ports: Passed on to `ClusterSpec`.

        Raises:
            DataCorrupt: If the file of proxies is damaged.
        """
        self._file = data_dir / "proxies.msgpack"
        self._certificates = data_dir / "certificates"
        self._control = control
        self._closed = tuple(sorted(forbidden_ports))
        self._in_use = in_use
        self._on_change = on_change
        self._kept: dict[str, KeptProxy] = self._read()
        self._shut: dict[str, KeptProxy] = {}  # Proxies whose ports another program has taken.
        self._sockets: dict[str, HasFileno] = {}
        self._turn = asyncio.Lock()

    def names(self) -> tuple[str, ...]:
        """Return the sorted names of all proxies, including server proxies."""
        return tuple(sorted(name for config in self._kept.values() for name in (config.name, *config.parts)))

    def problems(self) -> list[str]:
        """Return a message for each stored proxy that could not listen at startup."""
        return [
            f"the proxy {name} does not serve: free its port and restart the peer, or `raftchaos proxy remove {name}`"
            for name in self._shut
        ]

    def clusters(self) -> dict[str, tuple[str, ...]]:
        """Return the names of each cluster's server proxies, keyed by the name of its primary proxy."""
        return {name: tuple(config.parts) for name, config in list(self._kept.items()) if config.cluster}

    def stand_ins(self) -> frozenset[str]:
        """Return the names of the proxies whose certificates this peer generates."""
        return frozenset(name for name, config in self._kept.items() if config.certificate == OWN)

    def holds(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether the proxy exists with these addresses. `listen` may be the actual or the requested address."""
        config = self._kept.get(name)
        return config is not None and listen in (config.asked, config.listen) and upstream == config.upstream

    async def open(self, configured: Iterable[tuple[str, ...]] = ()) -> None:
        """Start the stored proxies and the configured ones, which take precedence.

        If another program has taken the port of a proxy that is only stored, the other proxies start without it.

        Args:
            configured: Tuples of name, listen address, upstream, the fields of `TlsFiles`, and cluster.

        Raises:
            HostEnvironmentError: If a configured proxy cannot listen on its address.
            UsageError: If an entry is invalid.
        """
        configured_names = set()
        async with self._turn:
            inherited = await self._control.take_sockets()
            try:
                for name, listen, upstream, *options in configured:
                    tls_field_count = len(TlsFiles._fields)
                    files = TlsFiles(*options[:tls_field_count])
                    cluster = "".join(options[tls_field_count:])
                    config = KeptProxy(name, listen, listen, upstream, *files, cluster=cluster)
                    await asyncio.to_thread(check, config)
                    configured_names.add(name)
                    await self._configure(config, inherited)
                if len(self.names()) > limits.PROXIES:
                    raise UsageError(f"found {len(self.names())} proxies, at most {limits.PROXIES} are allowed")
                if duplicates := [name for name, count in Counter(self.names()).items() if count > 1]:
                    raise UsageError(f"found the proxy {duplicates[0]}, which is the name of a part of a cluster, too")
                for name in sorted(self._kept):
                    try:
                        await self._open_kept(self._kept[name], inherited)
                    except MachineUnusable as error:
                        if name in configured_names:
                            raise
                        self._shut[name] = self._kept.pop(name)
                        log.warning("%s; %s", self.problems()[-1], error)
            finally:
                for name, sock in inherited.items():  # The unclaimed sockets belong to removed proxies.
                    sock.close()
                    if name not in self._sockets:
                        await self._control.remove_proxy(name)
            await self._write()

    async def _configure(self, configured: KeptProxy, inherited: Collection[str]) -> None:
        """Replace a stored proxy with the configured one if they differ."""
        stored = self._kept.get(configured.name)
        if stored is not None and replace(stored, listen=configured.listen) == configured:
            return
        if stored is not None and stored.name in inherited and (stored.cluster or configured.cluster):
            await self._stop(stored)
        if stored is None or stored.upstream != configured.upstream:
            await self._forget_servers(configured)
        self._kept[configured.name] = configured

    async def moves(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether these addresses differ from the proxy's, after resolving `listen`.

        Raises:
            NotFound: If there is no such proxy.
            UsageError: If `listen` is invalid.
            HostEnvironmentError: If its host cannot be resolved.
        """
        parse_address(listen, any_port=True)
        _, sockaddr = await at_address(listen, place_of, listen)
        config = self._known(name)
        return (shown(sockaddr), upstream) != (config.listen, config.upstream)

    async def add(
        self, name: str, listen: str, upstream: str, *files: str, called: str = "", cluster: str = "", keep: bool = True
    ) -> KeptProxy:
        """Start a proxy and store it. Repeating the same request has no effect.

        Args:
            files: The fields of `TlsFiles`. The files are reloaded whenever they change.
            called: The proxy's name in the toxiproxy API.
            cluster: See `ProxyRecord`.
            keep: If false, the proxy is not written to disk until the next `save`.

        Raises:
            UsageError: If a name, address or certificate is invalid.
            Conflict: If a proxy of this name exists with other settings.
            Refused: If the node would exceed `limits.PROXIES`.
            HostEnvironmentError: If the proxy cannot listen on the address.
        """
        requested = KeptProxy(name, listen, listen, upstream, *TlsFiles(*files), called, cluster=cluster)
        if any(files) or upstream.startswith(HTTPS):
            await asyncio.to_thread(check, requested)
        else:  # No file is read, so a thread would cost more than the validation.
            check(requested)
        async with self._turn:
            stored = self._kept.get(name)
            if stored is not None:
                if self.holds(name, listen, upstream) and (stored.files, stored.cluster) == (requested.files, cluster):
                    return stored
                raise Conflict(
                    f"the proxy {name} already exists: it listens on {stored.listen} and relays to {stored.upstream}"
                )
            names = self.names()
            if duplicates := [new_name for new_name in (name, *requested.parts) if new_name in names]:
                raise Conflict(
                    f"the proxy {duplicates[0]} already exists, and those of a cluster are called NAME-1 and so on"
                )
            if len(names) + len(requested.parts) >= limits.PROXIES:
                raise Refused(f"this node already has {len(names)} proxies; the maximum is {limits.PROXIES}")
            self._shut.pop(name, None)
            await self._forget_servers(requested)
            self._kept[name] = requested
            try:
                await self._open_kept(self._kept[name], {})
                if keep:
                    await self._write()
            except RaftchaosError:
                with contextlib.suppress(RaftchaosError):
                    await self._stop(requested)
                self._drop(name)
                raise
            stored = self._kept[name]
        self._on_change()
        return stored

    async def keep(self) -> None:
        """Write all proxies to disk. Raises `HostEnvironmentError`."""
        async with self._turn:
            await self._write()

    async def change(self, name: str, listen: str, upstream: str) -> KeptProxy:
        """Change a proxy's addresses for the toxiproxy API, which owns the proxy from then on.

        The proxy's connections and faults end.

        Raises:
            NotFound: If there is no such proxy.
            UsageError: If an address is invalid.
            HostEnvironmentError: If the proxy cannot listen on the new address. It keeps its old settings.
        """
        async with self._turn:
            previous = self._known(name)
            await asyncio.to_thread(check, replace(previous, listen=listen, upstream=upstream))
            requested_listen, actual_listen = (
                (previous.asked, previous.listen) if listen == previous.listen else (listen, listen)
            )
            await self._withdraw(previous)
            self._drop(name)  # Close first, because the new address may be another spelling of the old one.
            self._kept[name] = replace(
                previous,
                asked=requested_listen,
                listen=actual_listen,
                upstream=upstream,
                called=previous.called or name,
            )
            try:
                await self._open_kept(self._kept[name], {})
            except RaftchaosError:
                self._drop(name)
                self._kept[name] = previous
                await self._open_kept(previous, {})
                raise
            finally:
                await self._write()
            return self._kept[name]

    def _known(self, name: str) -> KeptProxy:
        if primaries := [primary for primary, server_proxies in self.clusters().items() if name in server_proxies]:
            raise Refused(
                f"the proxy {name} is a part of the cluster {primaries[0]}", hint=f"name {primaries[0]} instead"
            )
        if name not in self._kept:
            names = ", ".join(self.names()) or "none"
            raise NotFound(f"this node has no proxy {name}; its proxies: {names}")
        return self._kept[name]

    async def remove(self, name: str) -> None:
        """Stop and delete a proxy. Raises `NotFound`, or `Refused` while a run uses it."""
        async with self._turn:
            if self._shut.pop(name, None):
                await self._write()
                return
            config = self._known(name)
            if any(self._in_use(f"proxy:{proxy_name}") for proxy_name in (name, *config.parts)):
                raise Refused(
                    f"a fault is, or is about to be, active on the proxy {name}",
                    hint=InspectWith(
                        "raftchaos fault list", "active faults", advice="cancel its task, or remove the toxic"
                    ),
                )
            await self._withdraw(config)
            self._drop(name)
            await self._write()
            await self._forget_servers(config)
        self._on_change()

    async def records(self) -> tuple[ProxyRecord, ...]:
        """Return all proxies, sorted by name, with statistics if the proxy process provides them."""
        stats: dict[str, ProxyStatistics] = {}
        try:
            stats = await self._control.stats()
        except RaftchaosError as error:
            log.debug("the proxy process returned no counters: %s", error)
        records = []
        for record in self.uncounted():
            records += await self._with_parts(record) if record.cluster else [record]
        return tuple(replace(record, stats=stats.get(record.name)) for record in records)

    async def _with_parts(self, primary: ProxyRecord) -> list[ProxyRecord]:
        """Return the records of a cluster's primary proxy and of its server proxies."""
        server_proxies = self._kept[primary.name].parts if primary.name in self._kept else {}
        try:
            file = self._servers(primary.name)
            announced = await asyncio.to_thread(read_record, file, formats.CLUSTER_SERVERS, Announced) or Announced()
        except RaftchaosError as error:
            announced = Announced(problems=(str(error),))
        servers = dict(zip(server_proxies, announced.servers, strict=False))
        return [replace(primary, problems=announced.problems)] + [
            ProxyRecord(name, listen, servers.get(name, ""), None, primary.certificate, part_of=primary.name)
            for name, listen in server_proxies.items()
        ]

    def record(self, name: str) -> ProxyRecord | None:
        """Return a proxy without statistics, or None if it does not exist."""
        return self._kept[name].record() if name in self._kept else None

    def uncounted(self) -> tuple[ProxyRecord, ...]:
        """Return the proxies, sorted by name, without statistics and without server proxies."""
        return tuple(self._kept[name].record() for name in sorted(self._kept))

    async def missed(self, recently_used: Collection[str]) -> list[str]:
        """Return a warning for each proxy that has open connections or is among the `recently_used`."""
        warnings = []
        for proxy in await self.records():
            count = proxy.stats.active if proxy.stats else 0
            if count or proxy.name in recently_used:
                noun = "connections" if count > 1 else "connection"
                connections = f", and {count} {noun} with it" if count else ""
                warnings.append(
                    f"the proxy {proxy.name} at {proxy.listen} ends with this peer{connections}: "
                    f"point your service at {proxy.upstream} again"
                )
        return warnings

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()

    # ---- Sockets

    async def _open_kept(self, config: KeptProxy, inherited: dict[str, HasFileno]) -> None:
        addresses = {
            config.name: (config.listen, config.asked),
            **{name: (address, address) for name, address in config.parts.items()},
        }
        sockets: dict[str, HasFileno] = {}
        # Open all ports or none, so that no client is sent to another program.
        with contextlib.ExitStack() as stack:
            for name, (listen, requested) in addresses.items():
                sockets[name] = await at_address(listen, _listen_again, listen, requested, inherited.pop(name, None))
                stack.callback(sockets[name].close)
            stack.pop_all()
        self._sockets |= sockets
        config = replace(config, listen=address_of(sockets[config.name]))
        files = config.files
        if config.certificate == OWN:
            pem_file, own_certificate = await asyncio.to_thread(
                stand_in, self._certificates, parse_service(config.upstream)[0]
            )
            config = replace(config, own_certificate=own_certificate)
            files = files._replace(certificate=str(pem_file), key=str(pem_file))
        self._kept[config.name] = config
        servers_file = str(self._servers(config.name).absolute())
        cluster = (
            ClusterSpec(config.name, config.listen, config.cluster, servers_file, self._closed)
            if config.cluster
            else None
        )
        for number, (name, listen) in enumerate({config.name: config.listen, **config.parts}.items()):
            spec = ProxySpec(name, listen, config.upstream, *files, cluster=cluster, number=number)
            await self._control.add_proxy(spec, sockets[name])

    async def _stop(self, config: KeptProxy) -> None:
        for name in (config.name, *config.parts):
            await self._control.remove_proxy(name)

    async def _withdraw(self, config: KeptProxy) -> None:
        """Stop a proxy. If the proxy process does not answer, restore it so that the next process serves it again."""
        try:
            await self._stop(config)
        except RaftchaosError:
            with contextlib.suppress(RaftchaosError):
                await self._open_kept(config, dict(self._sockets))
            raise

    def _drop(self, name: str) -> None:
        config = self._kept.pop(name, None)
        for proxy_name in (name, *(config.parts if config else ())):
            if (sock := self._sockets.pop(proxy_name, None)) is not None:
                sock.close()

    # ---- Files

    def _servers(self, name: str) -> Path:
        return self._file.with_name(f"cluster-{name}.msgpack")

    async def _forget_servers(self, config: KeptProxy) -> None:
        """Delete a cluster's assignment of servers to ports, which frees those ports for other servers."""
        if config.cluster:
            await asyncio.to_thread(self._servers(config.name).unlink, missing_ok=True)

    def _read(self) -> dict[str, KeptProxy]:
        return {config.name: config for config in read_record(self._file, formats.PROXIES, list[KeptProxy]) or ()}

    async def _write(self) -> None:
        configs = [*(self._kept[name] for name in sorted(self._kept)), *self._shut.values()]
        await asyncio.to_thread(write_record, self._file, formats.PROXIES, configs)


def _listen_again(listen: str, requested: str, inherited: HasFileno | None) -> HasFileno:
    """Return a socket that listens on a proxy's previous address, reusing the inherited socket if it matches.

    If the address is unavailable, fall back to the requested one, which may let the kernel choose another port.
    """
    if inherited is not None:
        if address_of(inherited) == listen or address_of(inherited) == shown(place_of(listen)[1]):
            return inherited
        inherited.close()
    try:
        return listen_on(listen)
    except MachineUnusable:
        if requested == listen:
            raise
    return listen_on(requested)
