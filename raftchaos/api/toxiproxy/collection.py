"""What clients see and change: the proxies of the node, their toxics, and whether they are enabled.

A proxy that was created disabled is not yet one of the node's: it has no port, and nobody relies on it. Once enabled it
keeps its port even while disabled, so that it can always relay again, unless a caller gives the port to another one.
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
    """A proxy as a caller defined it."""

    name: str
    listen: str
    upstream: str
    enabled: bool


class Collection:
    """All proxies of one peer. One change at a time; toxics that the peer has reverted by itself are not shown."""

    def __init__(self, proxies: CallerProxies, faults: CallerFaults) -> None:
        self._proxies, self._faults = proxies, faults
        self._planned: dict[str, Wanted] = {}  # those without a port
        self._made: set[str] = set()  # those with a port that callers have made since the peer started
        self._toxics: dict[str, dict[str, Toxic]] = {}  # by proxy and name, in the order in which they came
        self._disabled: dict[str, str] = {}  # by proxy: the key of what disables it
        self._count = 0  # of toxics, ever
        self._turn = asyncio.Lock()

    # ---- looking

    async def counted(self) -> Sequence[ProxyRecord]:
        """The proxies with their counters."""
        return await self._proxies.counted()

    def proxies(self) -> dict[str, Json]:
        """All proxies by name, as clients read them."""
        return {name: self._view(proxy) for name, proxy in self._all().items()}

    def proxy(self, name: str) -> Json:
        """One proxy. Raises `NotFound`."""
        return self._view(self._known(name))

    def toxics(self, proxy: str) -> list[Json]:
        """The toxics of a proxy. Raises `NotFound`."""
        self._known(proxy)
        return self._listed(proxy)

    def toxic(self, proxy: str, name: str) -> Json:
        """One toxic. Raises `NotFound`."""
        self._known(proxy)
        return self._toxic(proxy, name).view()

    # ---- proxies

    async def create(self, body: Any) -> Json:
        """Add a proxy. Raises `UsageError`, `Conflict`, and the error if it cannot listen."""
        wanted = _read_proxy(fields_of(body))
        async with self._turn:
            if self._is_old(wanted.name):
                await self._remove(wanted.name)
            if self._find(wanted.name):
                raise proxy_exists()
            await self._add(wanted)
            return self.proxy(wanted.name)

    async def update(self, name: str, body: Any) -> Json:
        """Change what the body names. Raises `NotFound`, `UsageError`, `Refused`, and the error if it cannot listen:
        then nothing changes."""
        async with self._turn:
            present = self._known(name)
            fields = fields_of(body)
            listen = text_of(fields, "listen") or present.listen
            upstream = text_of(fields, "upstream") or present.upstream
            wanted = Wanted(name, listen, upstream, flag_of(fields, "enabled", present.enabled))
            if name in self._planned:
                await self._plan(wanted)
            elif not await self._moves(wanted):
                await self._enable(name, wanted.enabled)
            elif wanted.enabled:
                await self._move(wanted)
            else:
                await self._withdraw(wanted)
            return self.proxy(name)

    async def delete(self, name: str) -> None:
        """Remove a proxy and its toxics. Raises `NotFound`, `Refused`."""
        async with self._turn:
            self._known(name)
            await self._remove(name)

    async def populate(self, body: Any, made: list[Json]) -> None:
        """Add all these proxies, in place of those of the same names that listen or relay elsewhere; `made` gets them
        one by one. Raises `UsageError` before any change, or the error if one cannot listen: those before it stay."""
        if not isinstance(body, list) or len(body) > limits.PROXIES:
            raise bad_body(f"expected a list of at most {limits.PROXIES} proxies")
        proxies = [_read_proxy(fields_of(item, f"proxy {i}"), f" at proxy {i}") for i, item in enumerate(body, 1)]
        async with self._turn:
            added = False
            try:
                for wanted in proxies:
                    present = self._find(wanted.name)
                    if present is None:
                        await self._add(wanted, keep=False)
                        added = True
                    elif await self._differs(present, wanted):
                        await self._replace(wanted)
                    made.append(self.proxy(wanted.name))
            finally:
                if added:  # the disk is waited for once
                    await self._proxies.keep()

    async def reset(self) -> None:
        """Enable all proxies and remove all toxics. If one cannot listen, does the others, then raises that error."""
        problem: RaftchaosError | None = None
        async with self._turn:
            for name, proxy in self._all().items():
                await self._clear(name)
                try:
                    if name in self._planned:
                        await self._plan(replace(proxy, enabled=True))
                    else:
                        await self._enable(name, True)
                except RaftchaosError as error:
                    problem = problem or error
        if problem is not None:
            raise problem

    # ---- toxics

    async def add_toxic(self, proxy: str, body: Any) -> Json:
        """Add a toxic to a proxy. Raises `NotFound`, `UsageError`, `Conflict`, and `Halted` during a halt."""
        async with self._turn:
            self._known(proxy)
            toxic = read_toxic(body)
            if toxic.name in self._of(proxy):
                raise toxic_exists()
            toxic = with_attributes(toxic, body)
            if len(self._faults.active()) + sum(len(self._of(name)) for name in self._planned) >= limits.TOXICS:
                raise Refused(f"this peer has {limits.TOXICS} toxics, the most there may be")
            self._count += 1
            return await self._put(proxy, replace(toxic, order=self._count))

    async def update_toxic(self, proxy: str, name: str, body: Any) -> Json:
        """Change what the body names. Raises `NotFound`, `UsageError`."""
        async with self._turn:
            self._known(proxy)
            before = self._toxic(proxy, name)
            toxic = with_attributes(before, body)
            return before.view() if toxic == before else await self._put(proxy, toxic)

    async def delete_toxic(self, proxy: str, name: str) -> None:
        """Remove a toxic. Raises `NotFound`."""
        async with self._turn:
            self._known(proxy)
            await self._faults.revert(self._toxic(proxy, name).key)
            self._toxics[proxy].pop(name, None)

    # ---- inside

    def _all(self) -> dict[str, Wanted]:
        """All proxies by the names that callers know."""
        found = {}
        for record in self._proxies.proxies():
            name = record.called or record.name
            found[name] = Wanted(name, record.listen, record.upstream, self._enabled(name))
        return {**self._planned, **found}

    def _is_old(self, name: str) -> bool:
        """Whether a caller has made this proxy before the peer started. toxiproxy forgets its proxies when it ends, so
        a test that makes its own at each start must be able to."""
        record = self._proxies.proxy(node_name(name))
        return record is not None and record.called == name and name not in self._made

    def _find(self, name: str) -> Wanted | None:
        """The proxy that callers know by this name."""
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
        said = {"name": proxy.name, "listen": proxy.listen, "upstream": proxy.upstream}
        return {**said, "enabled": proxy.enabled, "toxics": self._listed(proxy.name)}

    def _listed(self, proxy: str) -> list[Json]:
        """As toxiproxy lists them: those of the stream to the service first."""
        return [toxic.view() for toxic in sorted(self._of(proxy).values(), key=lambda one: one.stream != "upstream")]

    def _of(self, proxy: str) -> Mapping[str, Toxic]:
        """The toxics of a proxy that are active, or will be."""
        known = self._toxics.setdefault(proxy, {})
        if proxy not in self._planned:
            active = self._faults.active()
            for name in [name for name, toxic in known.items() if toxic.key not in active]:
                del known[name]
        return known

    def _toxic(self, proxy: str, name: str) -> Toxic:
        toxic = self._of(proxy).get(name)
        if toxic is None:
            raise no_toxic()
        return toxic

    def _enabled(self, proxy: str) -> bool:
        return self._disabled.get(proxy) not in self._faults.active()

    async def _put(self, proxy: str, toxic: Toxic) -> Json:
        texts = toxic.texts()
        if texts and any(one.confidential for one in self._proxies.proxies() if one.name == node_name(proxy)):
            told = f"the proxy {proxy} speaks TLS, so its toxics take no texts, found one in {texts[0]}"
            raise Refused(f"{told}; this API has no authentication, `raftchaos fault inject` has")
        if toxic.key in self._faults.active():
            await self._faults.replace(toxic.key, toxic.faults())
        elif proxy not in self._planned:
            key = await self._faults.inject(toxic.name, node_name(proxy), toxic.faults())
            toxic = replace(toxic, key=key)
        self._toxics.setdefault(proxy, {})[toxic.name] = toxic
        return toxic.view()

    async def _add(self, wanted: Wanted, *, keep: bool = True) -> None:
        if self._proxies.count() + len(self._planned) >= limits.PROXIES:
            raise Refused(f"this node has {limits.PROXIES} proxies, the most there may be")
        self._toxics.pop(wanted.name, None)
        await self._plan(wanted, keep=keep)

    async def _plan(self, wanted: Wanted, *, keep: bool = True) -> None:
        """Define a proxy that does not listen yet. If that fails, the old definition stays."""
        if not wanted.enabled:
            self._planned[wanted.name] = wanted
            return
        name, places = node_name(wanted.name), (_place(wanted.listen), _target(wanted.upstream))
        await self._claiming(wanted, lambda: self._proxies.add(name, *places, called=wanted.name, keep=keep))
        planned = self._planned.pop(wanted.name, None)
        try:
            for toxic in list(self._toxics.get(wanted.name, {}).values()):
                await self._put(wanted.name, toxic)
        except RaftchaosError:
            await self._proxies.remove(name)
            if planned is not None:
                self._planned[wanted.name] = planned
            raise
        self._made.add(wanted.name)

    async def _move(self, wanted: Wanted) -> None:
        """Let a proxy listen or relay elsewhere; it keeps its toxics."""
        places = _place(wanted.listen), _target(wanted.upstream)
        await self._claiming(wanted, lambda: self._proxies.change(node_name(wanted.name), *places))
        self._made.add(wanted.name)
        await self._enable(wanted.name, True)

    async def _replace(self, wanted: Wanted) -> None:
        """Replace the proxy of the same name; its toxics are gone."""
        if wanted.enabled and wanted.name not in self._planned:
            await self._move(wanted)
            await self._clear(wanted.name)
            return
        if not wanted.enabled:
            await self._remove(wanted.name)
        self._toxics.pop(wanted.name, None)
        await self._plan(wanted)

    async def _clear(self, name: str) -> None:
        for toxic in list(self._of(name).values()):
            await self._faults.revert(toxic.key)
        self._toxics.pop(name, None)

    async def _claiming(self, wanted: Wanted, act: Callable[[], Awaitable[T]]) -> T:
        """Let a proxy have its address: a disabled one that callers have made gives it up."""
        try:
            return await act()
        except MachineUnusable:
            idle = [one for one in self._all().values() if not one.enabled and one.name in self._made - {wanted.name}]
            holders = [one for one in idle if one.listen.rpartition(":")[2] == wanted.listen.rpartition(":")[2]]
            if not holders:
                raise
            for holder in holders:
                await self._withdraw(holder)
            return await act()

    async def _withdraw(self, proxy: Wanted) -> None:
        """Take a proxy back to one that does not listen yet; it keeps its toxics."""
        toxics = dict(self._of(proxy.name))
        await self._remove(proxy.name)
        self._planned[proxy.name], self._toxics[proxy.name] = proxy, toxics

    async def _remove(self, name: str) -> None:
        if name not in self._planned:
            await self._proxies.remove(node_name(name))
        self._planned.pop(name, None)
        self._made.discard(name)
        self._toxics.pop(name, None)
        self._disabled.pop(name, None)

    async def _moves(self, wanted: Wanted) -> bool:
        return await self._proxies.moves(node_name(wanted.name), _place(wanted.listen), _target(wanted.upstream))

    async def _differs(self, present: Wanted, wanted: Wanted) -> bool:
        """Whether a list of proxies replaces this one."""
        if present.name not in self._planned:
            return await self._moves(wanted)
        same = (present.listen, present.upstream) == (wanted.listen, wanted.upstream)
        return not (same and _in_numbers(wanted.listen))  # as in toxiproxy, which compares with the address in numbers

    async def _enable(self, proxy: str, enabled: bool) -> None:
        if enabled == self._enabled(proxy):
            return
        if enabled:
            await self._faults.revert(self._disabled.pop(proxy))
        else:
            self._disabled[proxy] = await self._faults.inject(_DISABLED_LABEL, node_name(proxy), DISABLED)


def _read_proxy(fields: Json, where: str = "") -> Wanted:
    for name in ("name", "upstream"):
        if not text_of(fields, name):
            raise missing(f"{name}{where}")
    if not fields["name"].isprintable():
        raise bad_body(f"name{where} is {shown(fields['name'])}, expected printable characters")
    return Wanted(fields["name"], text_of(fields, "listen"), fields["upstream"], flag_of(fields, "enabled", True))


def _place(listen: str) -> str:
    """Where to listen. Without a host, or with the wildcard address, that is every address of both families."""
    listen = _numbered(listen)
    host, colon, port = listen.rpartition(":")
    return f"[::]:{port or 0}" if host in ("", "0.0.0.0") and (colon or not listen) else listen


def _target(upstream: str) -> str:
    """Where to relay to: without a host, this machine."""
    return _numbered(f"127.0.0.1{upstream}" if upstream.startswith(":") else upstream)


def _numbered(address: str) -> str:
    """With the number of a port that has a name, such as `redis`. An unknown name stays, and is refused later."""
    host, colon, port = address.rpartition(":")
    if colon and port[:1].isalpha():
        with contextlib.suppress(OSError, ValueError):
            return f"{host}:{socket.getservbyname(port, 'tcp')}"
    return address


def _in_numbers(listen: str) -> bool:
    return is_address(listen.rpartition(":")[0].strip("[]"))
