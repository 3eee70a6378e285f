"""The operations of toxiproxy's API on a peer's proxies and their toxics.

A client is a program that uses toxiproxy's API.

A proxy that is created in the disabled state is *unbound*: it exists only in `ProxyCollection`, and has no port.
Enabling the proxy *binds* it to a port. From then on it keeps its port even while disabled, so that it can always be
enabled again. It becomes unbound again in only two cases: a client changes its addresses and leaves it disabled, or a
client assigns its port to another proxy while it is disabled.

Clients may use proxy names that raftchaos does not allow. `ProxyRecord.toxiproxy_name` holds the client's name for such
a proxy, and `internal_proxy_name` returns the name that raftchaos uses.
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from raftchaos.api.toxiproxy.definitions import (
    ProxyDefinition,
    addresses_overlap,
    has_numeric_host,
    listen_address,
    parse_proxy,
    upstream_address,
)
from raftchaos.api.toxiproxy.errors import (
    Json,
    bool_field,
    internal_proxy_name,
    object_fields,
    proxy_exists,
    proxy_not_found,
    string_field,
    toxic_exists,
    toxic_not_found,
)
from raftchaos.api.toxiproxy.interface import ToxiproxyBackend, UnmanagedFaultBackend
from raftchaos.api.toxiproxy.proxy_faults import ProxyFaults
from raftchaos.api.toxiproxy.toxics import Toxic, parse_toxic, with_attributes
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, Refused
from raftchaos.node.proxies.proxy_config import ProxyRecord

MAX_TOXICS: Final = 500
"""The maximum number of toxics (toxiproxy's word for faults) that the toxiproxy API may set on one peer.

The limit exists because all faults of a proxy process must fit into MAX_CONTROL_FRAME_BYTES.
"""


class ProxyCollection:
    """All proxies of a peer, as toxiproxy's clients see them.

    Changes are serialized by a lock. The peer may revert a toxic's fault without a client's request, for example during
    an emergency stop. The toxic then disappears from the collection.
    """

    def __init__(self, proxies: ToxiproxyBackend, faults: UnmanagedFaultBackend) -> None:
        self._proxies = proxies
        self._unbound: dict[str, ProxyDefinition] = {}
        # The proxies that clients have bound, or have requested again with `populate`, since the peer started.
        self._bound_since_start: set[str] = set()
        self._faults = ProxyFaults(faults, self._unbound.keys())
        self._last_toxic_order = 0
        self._lock = asyncio.Lock()

    # ---- Queries

    async def proxies_with_counters(self) -> Sequence[ProxyRecord]:
        """Return the proxies with their traffic counters."""
        return await self._proxies.proxies_with_stats()

    def proxies(self) -> dict[str, Json]:
        """Return the JSON form of all proxies, by name."""
        return {name: self._view(proxy) for name, proxy in self._definitions().items()}

    def proxy(self, name: str) -> Json:
        """Return the JSON form of a proxy. Raise NotFound for an unknown name."""
        return self._view(self._require_proxy(name))

    def toxics(self, proxy: str) -> list[Json]:
        """Return the JSON form of a proxy's toxics. Raise NotFound for an unknown proxy."""
        self._require_proxy(proxy)
        return self._toxic_views(proxy)

    def toxic(self, proxy: str, name: str) -> Json:
        """Return the JSON form of a toxic. Raise NotFound for an unknown proxy or toxic."""
        self._require_proxy(proxy)
        return self._require_toxic(proxy, name).view()

    # ---- Changes to proxies

    async def create(self, body: Any) -> Json:
        """Add a proxy and return it.

        Raises:
            UsageError: The body is invalid.
            Conflict: A proxy of that name exists.
            HostEnvironmentError: The proxy cannot listen at its address.
        """
        definition = parse_proxy(object_fields(body))
        async with self._lock:
            if self._is_from_previous_run(definition.name):
                await self._remove(definition.name)
            if self._find(definition.name):
                raise proxy_exists()
            await self._add(definition)
            return self.proxy(definition.name)

    async def update(self, name: str, body: Any) -> Json:
        """Change the fields of a proxy that the body contains, and return the proxy.

        Raises:
            NotFound: The proxy does not exist.
            UsageError: The body is invalid.
            Refused: The peer does not allow the change.
            HostEnvironmentError: The proxy cannot listen at the new address. It remains unchanged.
        """
        async with self._lock:
            current = self._require_proxy(name)
            fields = object_fields(body)
            listen = string_field(fields, "listen") or current.listen
            upstream = string_field(fields, "upstream") or current.upstream
            definition = ProxyDefinition(name, listen, upstream, bool_field(fields, "enabled", current.enabled))
            if name in self._unbound:
                await self._define(definition)
            elif not await self._would_change_addresses(definition):
                await self._faults.set_enabled(name, definition.enabled)
            elif definition.enabled:
                await self._change_addresses(definition)
            else:
                await self._unbind(definition)
            return self.proxy(name)

    async def delete(self, name: str) -> None:
        """Remove a proxy and its toxics. Raise NotFound if it is unknown, and Refused if an experiment is using it."""
        async with self._lock:
            self._require_proxy(name)
            await self._remove(name)

    async def populate(self, definitions: Sequence[ProxyDefinition], populated: list[Json]) -> None:
        """Add a list of proxies. An existing proxy with the same name is replaced if its addresses differ.

        Args:
            populated: An output list. Each proxy is appended after it has been processed, so that the caller can report
                a partial result after an error.

        Raises:
            UsageError: A proxy has an invalid address. The proxies that precede it in the list are kept.
            HostEnvironmentError: A proxy cannot listen at its address. Those that precede it are kept too.
        """
        async with self._lock:
            has_added_proxy = False
            try:
                for definition in definitions:
                    current = self._find(definition.name)
                    if current is None:
                        await self._add(definition, persist=False)
                        has_added_proxy = True
                    elif await self._needs_replacement(current, definition):
                        await self._replace(definition)
                    elif self._is_from_previous_run(definition.name):
                        self._bound_since_start.add(definition.name)
                    populated.append(self.proxy(definition.name))
            finally:
                if has_added_proxy:  # Persist all new proxies with a single write to disk.
                    await self._proxies.persist()

    async def reset(self) -> None:
        """Enable all proxies and remove all toxics.

        If a proxy cannot listen, the remaining proxies are still reset, and the first error is raised at the end.
        """
        first_error: RaftchaosError | None = None
        async with self._lock:
            for name, proxy in self._definitions().items():
                await self._faults.remove_toxics(name)
                try:
                    if name in self._unbound:
                        await self._define(replace(proxy, enabled=True))
                    else:
                        await self._faults.set_enabled(name, True)
                except RaftchaosError as error:
                    first_error = first_error or error
        if first_error is not None:
            raise first_error

    # ---- Changes to toxics

    async def add_toxic(self, proxy: str, body: Any) -> Json:
        """Add a toxic to a proxy and return it.

        Raises:
            NotFound: The proxy does not exist.
            UsageError: The body is invalid.
            Conflict: The proxy has a toxic of that name.
            Halted: An emergency stop is in force.
        """
        async with self._lock:
            self._require_proxy(proxy)
            toxic = parse_toxic(body)
            if toxic.name in self._faults.toxics(proxy):
                raise toxic_exists()
            toxic = with_attributes(toxic, body)
            if self._faults.count() >= MAX_TOXICS:
                raise Refused(f"this peer has {MAX_TOXICS} toxics, which is the maximum")
            self._last_toxic_order += 1
            return await self._apply_toxic(proxy, replace(toxic, order=self._last_toxic_order))

    async def update_toxic(self, proxy: str, name: str, body: Any) -> Json:
        """Change the fields of a toxic that the body contains, and return the toxic.

        Raises:
            NotFound: The proxy or the toxic does not exist.
            UsageError: The body is invalid.
        """
        async with self._lock:
            self._require_proxy(proxy)
            previous = self._require_toxic(proxy, name)
            toxic = with_attributes(previous, body)
            return previous.view() if toxic == previous else await self._apply_toxic(proxy, toxic)

    async def delete_toxic(self, proxy: str, name: str) -> None:
        """Remove a toxic. Raise NotFound for an unknown proxy or toxic."""
        async with self._lock:
            self._require_proxy(proxy)
            await self._faults.remove(proxy, self._require_toxic(proxy, name))

    # ---- Helpers

    def _definitions(self) -> dict[str, ProxyDefinition]:
        """Return all proxies, bound or not, by the names that clients use."""
        bound_proxies = {}
        for record in self._proxies.proxies():
            name = record.toxiproxy_name or record.name
            bound_proxies[name] = ProxyDefinition(name, record.listen, record.upstream, self._faults.is_enabled(name))
        return {**self._unbound, **bound_proxies}

    def _is_from_previous_run(self, name: str) -> bool:
        """Return whether a client created this proxy before the peer last started.

        toxiproxy forgets its proxies when it exits, whereas a peer persists them. Test suites rely on toxiproxy's
        behavior and create the same proxies after every restart. Such a proxy must therefore give up its name or its
        port to a new proxy.
        """
        record = self._proxies.proxy(internal_proxy_name(name))
        return record is not None and record.toxiproxy_name == name and name not in self._bound_since_start

    def _find(self, name: str) -> ProxyDefinition | None:
        """Return the proxy that clients know by this name, if there is one."""
        record = self._proxies.proxy(internal_proxy_name(name))
        if record is None or (record.toxiproxy_name or record.name) != name:
            return self._unbound.get(name)
        return ProxyDefinition(name, record.listen, record.upstream, self._faults.is_enabled(name))

    def _require_proxy(self, name: str) -> ProxyDefinition:
        proxy = self._find(name)
        if proxy is None:
            raise proxy_not_found()
        return proxy

    def _view(self, proxy: ProxyDefinition) -> Json:
        fields = {"name": proxy.name, "listen": proxy.listen, "upstream": proxy.upstream}
        return {**fields, "enabled": proxy.enabled, "toxics": self._toxic_views(proxy.name)}

    def _toxic_views(self, proxy: str) -> list[Json]:
        """Return a proxy's toxics in toxiproxy's order, with those of the upstream direction first."""
        return [
            toxic.view()
            for toxic in sorted(self._faults.toxics(proxy).values(), key=lambda toxic: toxic.stream != "upstream")
        ]

    def _require_toxic(self, proxy: str, name: str) -> Toxic:
        toxic = self._faults.toxics(proxy).get(name)
        if toxic is None:
            raise toxic_not_found()
        return toxic

    async def _apply_toxic(self, proxy: str, toxic: Toxic) -> Json:
        """Store a toxic, and inject or update its fault unless the proxy is unbound.

        If the proxy decrypts TLS, a toxic with free text is refused. Such text could let an unauthenticated client
        inspect or divert the decrypted traffic.
        """
        text_attributes = toxic.text_attributes()
        if text_attributes and any(
            record.sees_decrypted_traffic
            for record in self._proxies.proxies()
            if record.name == internal_proxy_name(proxy)
        ):
            raise Refused(
                f"the proxy {proxy} uses TLS, so its toxics must not contain free text, but the attribute "
                f"{text_attributes[0]} does; use `raftchaos fault inject` instead of this API"
            )
        await self._faults.apply(proxy, toxic)
        return toxic.view()

    async def _add(self, definition: ProxyDefinition, *, persist: bool = True) -> None:
        if self._proxies.count() + len(self._unbound) >= limits.MAX_PROXIES:
            raise Refused(f"this node has {limits.MAX_PROXIES} proxies, which is the maximum")
        self._faults.forget(definition.name)
        await self._define(definition, persist=persist)

    async def _define(self, definition: ProxyDefinition, *, persist: bool = True) -> None:
        """Store the definition of a new or unbound proxy, and bind the proxy if it is enabled.

        If this fails, any previous definition is kept.
        """
        if not definition.enabled:
            self._unbound[definition.name] = definition
            return
        internal_name = internal_proxy_name(definition.name)
        addresses = (listen_address(definition.listen), upstream_address(definition.upstream))
        await self._with_port_reclaimed(
            definition,
            lambda: self._proxies.add(internal_name, *addresses, toxiproxy_name=definition.name, persist=persist),
        )
        previous = self._unbound.pop(definition.name, None)
        try:
            for toxic in self._faults.stored_toxics(definition.name):
                await self._apply_toxic(definition.name, toxic)
        except RaftchaosError:
            await self._proxies.remove(internal_name)
            if previous is not None:
                self._unbound[definition.name] = previous
            raise
        self._bound_since_start.add(definition.name)

    async def _change_addresses(self, definition: ProxyDefinition) -> None:
        """Change the addresses of a bound proxy and enable it. It keeps its toxics."""
        addresses = listen_address(definition.listen), upstream_address(definition.upstream)
        await self._with_port_reclaimed(
            definition, lambda: self._proxies.change_addresses(internal_proxy_name(definition.name), *addresses)
        )
        self._bound_since_start.add(definition.name)
        await self._faults.set_enabled(definition.name, True)

    async def _replace(self, definition: ProxyDefinition) -> None:
        """Replace the existing proxy that has the same name as `definition`, and drop that proxy's toxics."""
        if definition.enabled and definition.name not in self._unbound:
            await self._change_addresses(definition)
            await self._faults.remove_toxics(definition.name)
            return
        if not definition.enabled:
            await self._remove(definition.name)
        self._faults.forget(definition.name)
        await self._define(definition)

    async def _with_port_reclaimed[T](self, definition: ProxyDefinition, bind: Callable[[], Awaitable[T]]) -> T:
        """Call `bind`. If it fails because of proxies that would have no port in toxiproxy, free the port and retry.

        A proxy from a previous run is removed. A disabled proxy is unbound, but only if a client has bound it since the
        peer started. The proxies that the peer's own user has added always keep their ports.
        """
        try:
            return await bind()
        except HostEnvironmentError as error:
            if error.details.get("errno") != errno.EADDRINUSE:
                raise
            port_holders = [
                proxy
                for proxy in self._definitions().values()
                if proxy.name != definition.name
                and proxy.name not in self._unbound
                and addresses_overlap(proxy.listen, error.details["address"])
            ]
            if not port_holders or not all(map(self._may_lose_port, port_holders)):
                raise
            for holder in port_holders:
                if self._is_from_previous_run(holder.name):
                    await self._remove(holder.name)
                else:
                    await self._unbind(holder)
            return await bind()

    def _may_lose_port(self, proxy: ProxyDefinition) -> bool:
        return self._is_from_previous_run(proxy.name) or (not proxy.enabled and proxy.name in self._bound_since_start)

    async def _unbind(self, proxy: ProxyDefinition) -> None:
        """Release the port of a proxy, but keep its definition and its toxics."""
        toxics = dict(self._faults.toxics(proxy.name))
        await self._remove(proxy.name)
        self._unbound[proxy.name] = proxy
        self._faults.store(proxy.name, toxics)

    async def _remove(self, name: str) -> None:
        if name not in self._unbound:
            await self._proxies.remove(internal_proxy_name(name))
        self._unbound.pop(name, None)
        self._bound_since_start.discard(name)
        self._faults.forget(name)

    async def _would_change_addresses(self, definition: ProxyDefinition) -> bool:
        return await self._proxies.addresses_differ(
            internal_proxy_name(definition.name),
            listen_address(definition.listen),
            upstream_address(definition.upstream),
        )

    async def _needs_replacement(self, current: ProxyDefinition, definition: ProxyDefinition) -> bool:
        """Return whether `populate` must replace the current proxy."""
        if not definition.enabled and self._is_from_previous_run(current.name):
            return True  # After a restart, toxiproxy would create the proxy anew, and thus disabled.
        if current.name not in self._unbound:
            return await self._would_change_addresses(definition)
        same_addresses = (current.listen, current.upstream) == (definition.listen, definition.upstream)
        # toxiproxy compares the requested listen address with the IP address that it has resolved. A host name never
        # equals an IP address, so it always counts as a change.
        return not (same_addresses and has_numeric_host(definition.listen))
