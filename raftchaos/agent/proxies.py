"""The proxies of this node: kept in its data directory, their listening sockets held by main.

The socket stays here and is handed to the proxy process, so that a restart of that process loses connections, not the
port; a new main takes the sockets back from a proxy process that outlived the last one.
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
    """All proxies of this node. Methods are called from the loop's thread."""

    def __init__(
        self,
        data_dir: Path,
        *,
        control: ProxyControl,
        in_use: Callable[[str], bool] = lambda target: False,
        on_change: Callable[[], None] = lambda: None,
        closed: Iterable[int] = (),
    ) -> None:
        """`in_use` says whether a run uses a target such as `proxy:payments`; `on_change` is called when proxies are
        added or removed; `closed` as `ClusterSpec` has it. Raises `DataCorrupt` if the file of proxies is damaged."""
        self._file = data_dir / "proxies.msgpack"
        self._certificates = data_dir / "certificates"
        self._control = control
        self._closed = tuple(sorted(closed))
        self._in_use = in_use
        self._on_change = on_change
        self._kept: dict[str, KeptProxy] = self._read()
        self._shut: dict[str, KeptProxy] = {}  # others have their ports
        self._sockets: dict[str, HasFileno] = {}
        self._turn = asyncio.Lock()

    def names(self) -> tuple[str, ...]:
        """Their names, sorted, with those for the servers of clusters."""
        return tuple(sorted(name for kept in self._kept.values() for name in (kept.name, *kept.parts)))

    def problems(self) -> list[str]:
        """A sentence for each kept proxy that could not listen at the start."""
        told = "the proxy {0} does not serve: free its port and restart the peer, or `raftchaos proxy remove {0}`"
        return [told.format(name) for name in self._shut]

    def clusters(self) -> dict[str, tuple[str, ...]]:
        """The names of the proxies for the servers of each cluster, by the name of its first proxy."""
        return {name: tuple(kept.parts) for name, kept in list(self._kept.items()) if kept.cluster}

    def stand_ins(self) -> frozenset[str]:
        """Those with certificates that this peer has made."""
        return frozenset(name for name, kept in self._kept.items() if kept.certificate == OWN)

    def holds(self, name: str, listen: str, upstream: str) -> bool:
        """Whether this proxy exists with these addresses; `listen` may be the actual or the requested one."""
        kept = self._kept.get(name)
        return kept is not None and listen in (kept.asked, kept.listen) and upstream == kept.upstream

    async def open(self, configured: Iterable[tuple[str, ...]] = ()) -> None:
        """Listen for every kept proxy and those of the configuration (name, listen, upstream, `TlsFiles`, cluster),
        which go first. One that is only kept may have lost a port to another program: then the others serve without it.

        Raises `MachineUnusable` naming the address if one of the configuration cannot be listened on, `UsageError` for
        a bad entry.
        """
        wanted_here = set()
        async with self._turn:
            taken = await self._control.take_sockets()
            try:
                for name, listen, upstream, *more in configured:
                    wanted = KeptProxy(name, listen, listen, upstream, *TlsFiles(*more[:5]), cluster="".join(more[5:]))
                    await asyncio.to_thread(check, wanted)
                    wanted_here.add(name)
                    await self._configure(wanted, taken)
                if len(self.names()) > limits.PROXIES:
                    raise UsageError(f"found {len(self.names())} proxies, at most {limits.PROXIES} are allowed")
                if twice := [name for name, count in Counter(self.names()).items() if count > 1]:
                    raise UsageError(f"found the proxy {twice[0]}, which is the name of a part of a cluster, too")
                for name in sorted(self._kept):
                    try:
                        await self._open_kept(self._kept[name], taken)
                    except MachineUnusable as error:
                        if name in wanted_here:
                            raise
                        self._shut[name] = self._kept.pop(name)
                        log.warning("%s; %s", self.problems()[-1], error)
            finally:
                for name, sock in taken.items():  # of proxies that were removed
                    sock.close()
                    if name not in self._sockets:
                        await self._control.remove_proxy(name)
            await self._write()

    async def _configure(self, wanted: KeptProxy, taken: Collection[str]) -> None:
        """Let a proxy of the configuration take the place of the kept one, if that differs."""
        kept = self._kept.get(wanted.name)
        if kept is not None and replace(kept, listen=wanted.listen) == wanted:
            return
        if kept is not None and kept.name in taken and (kept.cluster or wanted.cluster):
            await self._stop(kept)
        if kept is None or kept.upstream != wanted.upstream:
            await self._forget_servers(wanted)
        self._kept[wanted.name] = wanted

    async def moves(self, name: str, listen: str, upstream: str) -> bool:
        """Whether these addresses differ from the proxy's, however they are written. Raises `NotFound`, `UsageError`,
        and `MachineUnusable` for a host that cannot be resolved."""
        parse_address(listen, any_port=True)
        _, where = await at_address(listen, place_of, listen)
        kept = self._known(name)
        return (shown(where), upstream) != (kept.listen, kept.upstream)

    async def add(
        self, name: str, listen: str, upstream: str, *files: str, called: str = "", cluster: str = "", keep: bool = True
    ) -> KeptProxy:
        """Start a proxy and keep it; repeating the request is harmless.

        `files` are `TlsFiles`, which are read again whenever they have changed. `cluster`: see `ProxyRecord`.
        Without `keep` it is on disk only after the next call of `keep`.

        Raises `UsageError` for invalid names, addresses and certificates, `Conflict` if the name has other values,
        `Refused` if there are `limits.PROXIES`, `MachineUnusable` if it cannot listen on the address.
        """
        wanted = KeptProxy(name, listen, listen, upstream, *TlsFiles(*files), called, cluster=cluster)
        if any(files) or upstream.startswith(HTTPS):
            await asyncio.to_thread(check, wanted)
        else:  # it reads no file, and a thread costs more than the check
            check(wanted)
        async with self._turn:
            kept = self._kept.get(name)
            if kept is not None:
                if self.holds(name, listen, upstream) and (kept.files, kept.cluster) == (wanted.files, cluster):
                    return kept
                raise Conflict(
                    f"the proxy {name} already exists: it listens on {kept.listen} and relays to {kept.upstream}"
                )
            names = self.names()
            if twice := [one for one in (name, *wanted.parts) if one in names]:
                raise Conflict(
                    f"the proxy {twice[0]} already exists, and those of a cluster are called NAME-1 and so on"
                )
            if len(names) + len(wanted.parts) >= limits.PROXIES:
                raise Refused(f"this node already has {len(names)} proxies; the maximum is {limits.PROXIES}")
            self._shut.pop(name, None)
            await self._forget_servers(wanted)
            self._kept[name] = wanted
            try:
                await self._open_kept(self._kept[name], {})
                if keep:
                    await self._write()
            except RaftchaosError:
                with contextlib.suppress(RaftchaosError):
                    await self._stop(wanted)
                self._drop(name)
                raise
            kept = self._kept[name]
        self._on_change()
        return kept

    async def keep(self) -> None:
        """Write all proxies to the disk. Raises `MachineUnusable`."""
        async with self._turn:
            await self._write()

    async def change(self, name: str, listen: str, upstream: str) -> KeptProxy:
        """Let a proxy listen on another address, or relay to another, for a caller of the toxiproxy API: it is his from
        then on. Its connections and the faults on it end.

        Raises `NotFound`, `UsageError`, and `MachineUnusable` if it cannot listen on the address: then nothing
        changes.
        """
        async with self._turn:
            before = self._known(name)
            await asyncio.to_thread(check, replace(before, listen=listen, upstream=upstream))
            asked, place = (before.asked, before.listen) if listen == before.listen else (listen, listen)
            await self._withdraw(before)
            self._drop(name)  # first: the new address may be the old one, written differently
            self._kept[name] = replace(
                before, asked=asked, listen=place, upstream=upstream, called=before.called or name
            )
            try:
                await self._open_kept(self._kept[name], {})
            except RaftchaosError:
                self._drop(name)
                self._kept[name] = before
                await self._open_kept(before, {})
                raise
            finally:
                await self._write()
            return self._kept[name]

    def _known(self, name: str) -> KeptProxy:
        if whole := [first for first, parts in self.clusters().items() if name in parts]:
            raise Refused(f"the proxy {name} is a part of the cluster {whole[0]}", hint=f"name {whole[0]} instead")
        if name not in self._kept:
            known = ", ".join(self.names()) or "none"
            raise NotFound(f"this node has no proxy {name}; its proxies: {known}")
        return self._kept[name]

    async def remove(self, name: str) -> None:
        """Stop a proxy and forget it. Raises `NotFound`, and `Refused` while a run uses it."""
        async with self._turn:
            if self._shut.pop(name, None):
                await self._write()
                return
            kept = self._known(name)
            if any(self._in_use(f"proxy:{one}") for one in (name, *kept.parts)):
                raise Refused(
                    f"a fault is, or is about to be, active on the proxy {name}",
                    hint=InspectWith(
                        "raftchaos fault list", "active faults", advice="cancel its task, or remove the toxic"
                    ),
                )
            await self._withdraw(kept)
            self._drop(name)
            await self._write()
            await self._forget_servers(kept)
        self._on_change()

    async def records(self) -> tuple[ProxyRecord, ...]:
        """All proxies by name, with the counters of their process, as far as it answers."""
        stats: dict[str, ProxyStatistics] = {}
        try:
            stats = await self._control.stats()
        except RaftchaosError as error:
            log.debug("the proxy process returned no counters: %s", error)
        found = []
        for record in self.uncounted():
            found += await self._with_parts(record) if record.cluster else [record]
        return tuple(replace(record, stats=stats.get(record.name)) for record in found)

    async def _with_parts(self, first: ProxyRecord) -> list[ProxyRecord]:
        """The first proxy of a cluster, and those of its servers."""
        parts = self._kept[first.name].parts if first.name in self._kept else {}
        try:
            file = self._servers(first.name)
            known = await asyncio.to_thread(read_record, file, formats.CLUSTER_SERVERS, Announced) or Announced()
        except RaftchaosError as error:
            known = Announced(problems=(str(error),))
        servers = dict(zip(parts, known.servers, strict=False))
        return [replace(first, problems=known.problems)] + [
            ProxyRecord(name, listen, servers.get(name, ""), None, first.certificate, part_of=first.name)
            for name, listen in parts.items()
        ]

    def record(self, name: str) -> ProxyRecord | None:
        """One proxy, without counters."""
        return self._kept[name].record() if name in self._kept else None

    def uncounted(self) -> tuple[ProxyRecord, ...]:
        """All proxies by name, without counters, and without those for the servers of clusters."""
        return tuple(self._kept[name].record() for name in sorted(self._kept))

    async def missed(self, called: Collection[str]) -> list[str]:
        """A sentence for each proxy that its clients miss when it ends now: it has connections, or was `called`."""
        found = []
        for one in await self.records():
            count = one.stats.active if one.stats else 0
            if count or one.name in called:
                ended = f", and {count} connection{'s' * (count > 1)} with it" if count else ""
                place = f"the proxy {one.name} at {one.listen}"
                found.append(f"{place} ends with this peer{ended}: let your service connect to {one.upstream} again")
        return found

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()

    # ---- sockets

    async def _open_kept(self, kept: KeptProxy, taken: dict[str, HasFileno]) -> None:
        places = {kept.name: (kept.listen, kept.asked), **{name: (at, at) for name, at in kept.parts.items()}}
        socks: dict[str, HasFileno] = {}
        with contextlib.ExitStack() as stack:  # all or none: clients must not be sent to the port of another program
            for name, (listen, asked) in places.items():
                socks[name] = await at_address(listen, _listen_again, listen, asked, taken.pop(name, None))
                stack.callback(socks[name].close)
            stack.pop_all()
        self._sockets |= socks
        kept, files = replace(kept, listen=address_of(socks[kept.name])), kept.files
        if kept.certificate == OWN:
            made, own = await asyncio.to_thread(stand_in, self._certificates, parse_service(kept.upstream)[0])
            kept, files = replace(kept, own_certificate=own), files._replace(certificate=str(made), key=str(made))
        self._kept[kept.name] = kept
        file = str(self._servers(kept.name).absolute())
        cluster = ClusterSpec(kept.name, kept.listen, kept.cluster, file, self._closed) if kept.cluster else None
        for number, (name, listen) in enumerate({kept.name: kept.listen, **kept.parts}.items()):
            spec = ProxySpec(name, listen, kept.upstream, *files, cluster=cluster, number=number)
            await self._control.add_proxy(spec, socks[name])

    async def _stop(self, kept: KeptProxy) -> None:
        for name in (kept.name, *kept.parts):
            await self._control.remove_proxy(name)

    async def _withdraw(self, kept: KeptProxy) -> None:
        """Stop relaying in the proxy process. If it does not answer, the next process relays as before."""
        try:
            await self._stop(kept)
        except RaftchaosError:
            with contextlib.suppress(RaftchaosError):
                await self._open_kept(kept, dict(self._sockets))
            raise

    def _drop(self, name: str) -> None:
        kept = self._kept.pop(name, None)
        for one in (name, *(kept.parts if kept else ())):
            if (sock := self._sockets.pop(one, None)) is not None:
                sock.close()

    # ---- files

    def _servers(self, name: str) -> Path:
        return self._file.with_name(f"cluster-{name}.msgpack")

    async def _forget_servers(self, kept: KeptProxy) -> None:
        """Its ports are spare again."""
        if kept.cluster:
            await asyncio.to_thread(self._servers(kept.name).unlink, missing_ok=True)

    def _read(self) -> dict[str, KeptProxy]:
        return {kept.name: kept for kept in read_record(self._file, formats.PROXIES, list[KeptProxy]) or ()}

    async def _write(self) -> None:
        kept = [*(self._kept[name] for name in sorted(self._kept)), *self._shut.values()]
        await asyncio.to_thread(write_record, self._file, formats.PROXIES, kept)


def _listen_again(listen: str, asked: str, taken: HasFileno | None) -> HasFileno:
    """Listen where the proxy listened before, with the socket that was `taken` over if that is there; if the kernel
    had chosen that port, another one will do."""
    if taken is not None:
        if address_of(taken) == listen or address_of(taken) == shown(place_of(listen)[1]):
            return taken
        taken.close()
    try:
        return listen_on(listen)
    except MachineUnusable:
        if asked == listen:
            raise
    return listen_on(asked)
