"""The operations of toxiproxy's API on the node's proxies and their toxics.

A proxy that is created disabled is *unbound*: it exists only here, has no port, and is not yet a proxy of the node.
Once it has been enabled, it keeps its port even while disabled, so that it can always be enabled again. It becomes
unbound again only if a client changes its addresses while disabling it, or gives its port to another proxy.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from raftchaos import limits
from raftchaos.address import is_address
from raftchaos.api.toxiproxy.errors import (
    Json,
    bad_body,
    fields_of,
    flag_of,
    missing,
    no_proxy,
    no_toxic,
    node_name,
    proxy_exists,
    shown,
    text_of,
    toxic_exists,
)
from raftchaos.api.toxiproxy.toxics import DISABLED, Toxic, read_toxic, with_attributes
from raftchaos.core.caller_proxies import CallerFaults, CallerProxies
from raftchaos.core.service_records import ProxyRecord
from raftchaos.errors import MachineUnusable, RaftchaosError, Refused

_DISABLED_LABEL = "disabled"
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Wanted:
    """A proxy as a client has defined it."""

    name: str
    listen: str
    upstream: str
    enabled: bool


class Collection:
    """All proxies of a peer, as toxiproxy's clients see them.

    Changes are serialized by a lock. A toxic disappears when the peer reverts its fault by itself.
    """

    def __init__(self, proxies: CallerProxies, faults: CallerFaults) -> None:
        self._proxies = proxies
        self._faults = faults
        self._planned: dict[str, Wanted] = {}
        self._made: set[str] = set()  # Proxies that clients have bound since the peer started.
        self._toxics: dict[str, dict[str, Toxic]] = {}  # By proxy and name, in order of creation.
        self._disabled: dict[str, str] = {}  # By proxy.
        self._count = 0
        self._turn = asyncio.Lock()

    # ---- Queries

    async def counted(self) -> Sequence[ProxyRecord]:
        """Return the proxies with their traffic counters."""
        return await self._proxies.counted()

    def proxies(self) -> dict[str, Json]:
        """Return the JSON form of all proxies, by name."""
        return {name: self._view(proxy) for name, proxy in self._all().items()}

    def proxy(self, name: str) -> Json:
        """Return the JSON form of a proxy. Raise NotFound for an unknown name."""
        return self._view(self._known(name))

    def toxics(self, proxy: str) -> list[Json]:
        """Return the JSON form of a proxy's toxics. Raise NotFound for an unknown proxy."""
        self._known(proxy)
        return self._listed(proxy)

    def toxic(self, proxy: str, name: str) -> Json:
        """Return the JSON form of a toxic. Raise NotFound for an unknown proxy or toxic."""
        self._known(proxy)
        return self._toxic(proxy, name).view()

    # ---- Changes to proxies

    async def create(self, body: Any) -> Json:
        """Add a proxy and return it.

        Raises:
            UsageError: The body is invalid.
            Conflict: A proxy of that name exists.
            HostEnvironmentError: The proxy cannot listen at its address.
        """
        definition = _read_proxy(fields_of(body))
        async with self._turn:
            if self._is_old(definition.name):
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
        async with self._turn:
            current = self._known(name)
            fields = fields_of(body)
            listen = text_of(fields, "listen") or current.listen
            upstream = text_of(fields, "upstream") or current.upstream
            definition = Wanted(name, listen, upstream, flag_of(fields, "enabled", current.enabled))
            if name in self._planned:
                await self._plan(definition)
            elif not await self._moves(definition):
                await self._enable(name, definition.enabled)
            elif definition.enabled:
                await self._move(definition)
            else:
                await self._withdraw(definition)
            return self.proxy(name)

    async def delete(self, name: str) -> None:
        """Remove a proxy and its toxics. Raise NotFound if it is unknown, and Refused if the peer must keep it."""
        async with self._turn:
            self._known(name)
            await self._remove(name)

    async def populate(self, body: Any, populated: list[Json]) -> None:
        """Add a list of proxies, replacing those that have the same name but other addresses.

        Args:
            populated: Receives each proxy once it is in place, so that the caller can report a partial result.

        Raises:
            UsageError: The body is invalid. Nothing has changed.
            HostEnvironmentError: A proxy cannot listen at its address. The proxies before it remain.
        """
        if not isinstance(body, list) or len(body) > limits.PROXIES:
            raise bad_body(f"expected a list of at most {limits.PROXIES} proxies")
        proxies = [
            _read_proxy(fields_of(item, f"proxy {number}"), f" at proxy {number}")
            for number, item in enumerate(body, 1)
        ]
        async with self._turn:
            added = False
            try:
                for definition in proxies:
                    current = self._find(definition.name)
                    if current is None:
                        await self._add(definition, persist=False)
                        added = True
                    elif await self._differs(current, definition):
                        await self._replace(definition)
                    populated.append(self.proxy(definition.name))
            finally:
                if added:  # Persist all new proxies with a single write to disk.
                    await self._proxies.keep()

    async def reset(self) -> None:
        """Enable all proxies and remove all toxics. If one cannot listen, finish the rest and raise its error."""
        first_error: RaftchaosError | None = None
        async with self._turn:
            for name, proxy in self._all().items():
                await self._clear(name)
                try:
                    if name in self._planned:
                        await self._plan(replace(proxy, enabled=True))
                    else:
                        await self._enable(name, True)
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
            Halted: A halt is in force.
        """
        async with self._turn:
            self._known(proxy)
            toxic = read_toxic(body)
            if toxic.name in self._of(proxy):
                raise toxic_exists()
            toxic = with_attributes(toxic, body)
            if len(self._faults.active()) + sum(len(self._of(name)) for name in self._planned) >= limits.TOXICS:
                raise Refused(f"this peer has {limits.TOXICS} toxics, which is the maximum")
            self._count += 1
            return await self._put(proxy, replace(toxic, order=self._count))

    async def update_toxic(self, proxy: str, name: str, body: Any) -> Json:
        """Change the fields of a toxic that the body contains, and return the toxic.

        Raises:
            NotFound: The proxy or the toxic does not exist.
            UsageError: The body is invalid.
        """
        async with self._turn:
            self._known(proxy)
            previous = self._toxic(proxy, name)
            toxic = with_attributes(previous, body)
            return previous.view() if toxic == previous else await self._put(proxy, toxic)

    async def delete_toxic(self, proxy: str, name: str) -> None:
        """Remove a toxic. Raise NotFound for an unknown proxy or toxic."""
        async with self._turn:
            self._known(proxy)
            await self._faults.revert(self._toxic(proxy, name).key)
            self._toxics[proxy].pop(name, None)

    # ---- Helpers

    def _all(self) -> dict[str, Wanted]:
        """Return all proxies, bound or not, by the names that clients use."""
        bound = {}
        for record in self._proxies.proxies():
            name = record.called or record.name
            bound[name] = Wanted(name, record.listen, record.upstream, self._enabled(name))
        return {**self._planned, **bound}

    def _is_old(self, name: str) -> bool:
        """Return whether a client created this proxy before the peer last started.

        toxiproxy forgets its proxies when it exits, whereas a peer persists them. A test suite that creates its proxies
        at every start must therefore be able to create such a proxy again.
        """
        record = self._proxies.proxy(node_name(name))
        return record is not None and record.called == name and name not in self._made

    def _find(self, name: str) -> Wanted | None:
        """Return the proxy that clients know by this name, if there is one."""
        record = self._proxies.proxy(node_name(name))
        if record is None or (record.called or record.name) != name:
            return self._planned.get(name)
        return Wanted(name, record.listen, record.upstream, self._enabled(name))

    def _known(self, name: str) -> Wanted:
        proxy = self._find(name)
        if proxy is None:
            raise no_proxy()
        return proxy

    def _view(self, proxy: Wanted) -> Json:
        fields = {"name": proxy.name, "listen": proxy.listen, "upstream": proxy.upstream}
        return {**fields, "enabled": proxy.enabled, "toxics": self._listed(proxy.name)}

    def _listed(self, proxy: str) -> list[Json]:
        """Return a proxy's toxics in toxiproxy's order, with those of the upstream direction first."""
        return [
            toxic.view() for toxic in sorted(self._of(proxy).values(), key=lambda toxic: toxic.stream != "upstream")
        ]

    def _of(self, proxy: str) -> Mapping[str, Toxic]:
        """Return the toxics of a proxy, after dropping those that the peer has reverted."""
        toxics = self._toxics.setdefault(proxy, {})
        if proxy not in self._planned:
            active_keys = self._faults.active()
            for name in [name for name, toxic in toxics.items() if toxic.key not in active_keys]:
                del toxics[name]
        return toxics

    def _toxic(self, proxy: str, name: str) -> Toxic:
        toxic = self._of(proxy).get(name)
        if toxic is None:
            raise no_toxic()
        return toxic

    def _enabled(self, proxy: str) -> bool:
        return self._disabled.get(proxy) not in self._faults.active()

    async def _put(self, proxy: str, toxic: Toxic) -> Json:
        """Store a toxic, and inject or update its fault unless the proxy is unbound."""
        text_attributes = toxic.texts()
        if text_attributes and any(
            record.confidential for record in self._proxies.proxies() if record.name == node_name(proxy)
        ):
            reason = f"the proxy {proxy} speaks TLS, so its toxics accept no strings, found one in {text_attributes[0]}"
            raise Refused(f"{reason}; this API has no authentication, so use `raftchaos fault inject`")
        if toxic.key in self._faults.active():
            await self._faults.replace(toxic.key, toxic.faults())
        elif proxy not in self._planned:
            key = await self._faults.inject(toxic.name, node_name(proxy), toxic.faults())
            toxic = replace(toxic, key=key)
        self._toxics.setdefault(proxy, {})[toxic.name] = toxic
        return toxic.view()

    async def _add(self, definition: Wanted, *, persist: bool = True) -> None:
        if self._proxies.count() + len(self._planned) >= limits.PROXIES:
            raise Refused(f"this node has {limits.PROXIES} proxies, which is the maximum")
        self._toxics.pop(definition.name, None)
        await self._plan(definition, persist=persist)

    async def _plan(self, definition: Wanted, *, persist: bool = True) -> None:
        """Define a proxy that is not yet bound, and bind it if it is enabled. On failure the old definition stays."""
        if not definition.enabled:
            self._planned[definition.name] = definition
            return
        name = node_name(definition.name)
        addresses = (_place(definition.listen), _target(definition.upstream))
        await self._claiming(
            definition, lambda: self._proxies.add(name, *addresses, called=definition.name, keep=persist)
        )
        previous = self._planned.pop(definition.name, None)
        try:
            for toxic in list(self._toxics.get(definition.name, {}).values()):
                await self._put(definition.name, toxic)
        except RaftchaosError:
            await self._proxies.remove(name)
            if previous is not None:
                self._planned[definition.name] = previous
            raise
        self._made.add(definition.name)

    async def _move(self, definition: Wanted) -> None:
        """Change the addresses of a bound proxy and enable it. It keeps its toxics."""
        addresses = _place(definition.listen), _target(definition.upstream)
        await self._claiming(definition, lambda: self._proxies.change(node_name(definition.name), *addresses))
        self._made.add(definition.name)
        await self._enable(definition.name, True)

    async def _replace(self, definition: Wanted) -> None:
        """Replace the proxy of the same name, and drop its toxics."""
        if definition.enabled and definition.name not in self._planned:
            await self._move(definition)
            await self._clear(definition.name)
            return
        if not definition.enabled:
            await self._remove(definition.name)
        self._toxics.pop(definition.name, None)
        await self._plan(definition)

    async def _clear(self, name: str) -> None:
        for toxic in list(self._of(name).values()):
            await self._faults.revert(toxic.key)
        self._toxics.pop(name, None)

    async def _claiming(self, definition: Wanted, bind: Callable[[], Awaitable[T]]) -> T:
        """Call `bind`. If that fails, unbind any disabled proxy of a client that holds the port, and try again."""
        try:
            return await bind()
        except MachineUnusable:
            disabled = [
                proxy
                for proxy in self._all().values()
                if not proxy.enabled and proxy.name in self._made - {definition.name}
            ]
            holders = [
                proxy for proxy in disabled if proxy.listen.rpartition(":")[2] == definition.listen.rpartition(":")[2]
            ]
            if not holders:
                raise
            for holder in holders:
                await self._withdraw(holder)
            return await bind()

    async def _withdraw(self, proxy: Wanted) -> None:
        """Release the port of a proxy, but keep its definition and its toxics."""
        toxics = dict(self._of(proxy.name))
        await self._remove(proxy.name)
        self._planned[proxy.name] = proxy
        self._toxics[proxy.name] = toxics

    async def _remove(self, name: str) -> None:
        if name not in self._planned:
            await self._proxies.remove(node_name(name))
        self._planned.pop(name, None)
        self._made.discard(name)
        self._toxics.pop(name, None)
        self._disabled.pop(name, None)

    async def _moves(self, definition: Wanted) -> bool:
        return await self._proxies.moves(
            node_name(definition.name), _place(definition.listen), _target(definition.upstream)
        )

    async def _differs(self, current: Wanted, definition: Wanted) -> bool:
        """Return whether `populate` must replace the current proxy."""
        if current.name not in self._planned:
            return await self._moves(definition)
        same_addresses = (current.listen, current.upstream) == (definition.listen, definition.upstream)
        # toxiproxy compares with the resolved address, so a host name always counts as a change.
        return not (same_addresses and _in_numbers(definition.listen))

    async def _enable(self, proxy: str, enabled: bool) -> None:
        if enabled == self._enabled(proxy):
            return
        if enabled:
            await self._faults.revert(self._disabled.pop(proxy))
        else:
            self._disabled[proxy] = await self._faults.inject(_DISABLED_LABEL, node_name(proxy), DISABLED)


def _read_proxy(fields: Json, location: str = "") -> Wanted:
    for name in ("name", "upstream"):
        if not text_of(fields, name):
            raise missing(f"{name}{location}")
    if not fields["name"].isprintable():
        raise bad_body(f"name{location} is {shown(fields['name'])}, expected printable characters")
    return Wanted(fields["name"], text_of(fields, "listen"), fields["upstream"], flag_of(fields, "enabled", True))


def _place(listen: str) -> str:
    """Return the address to bind. A missing host or `0.0.0.0` means all IPv4 and IPv6 addresses, as in toxiproxy."""
    listen = _numbered(listen)
    host, colon, port = listen.rpartition(":")
    return f"[::]:{port or 0}" if host in ("", "0.0.0.0") and (colon or not listen) else listen


def _target(upstream: str) -> str:
    """Return the address to connect to. A missing host means this machine."""
    return _numbered(f"127.0.0.1{upstream}" if upstream.startswith(":") else upstream)


def _numbered(address: str) -> str:
    """Replace a service name such as `redis` by its port number. An unknown name stays and is rejected later."""
    host, colon, port = address.rpartition(":")
    if colon and port[:1].isalpha():
        with contextlib.suppress(OSError, ValueError):
            return f"{host}:{socket.getservbyname(port, 'tcp')}"
    return address


def _in_numbers(listen: str) -> bool:
    return is_address(listen.rpartition(":")[0].strip("[]"))
