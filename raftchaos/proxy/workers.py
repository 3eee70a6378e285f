"""All proxy processes of a peer: they serve its proxies together, and whoever asks sees a single data plane."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import Final, TypeVar

from msgspec import structs

from raftchaos.clock import Clock
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.measures.cells import Cell
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.proxied import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen, together
from raftchaos.errors import FaultRefused, ProxyUnavailable, UsageError
from raftchaos.identity.local import listens
from raftchaos.proxy.effects import Effects, merged, of_all_processes
from raftchaos.proxy.process import ProxyProcess
from raftchaos.proxy.shared import Memory

_CELL_LATE: Final = 3  # seconds after which the cell of a process that is busy is not waited for

T = TypeVar("T")

log = logging.getLogger("raftchaos.proxy")


class ProxyWorkers:
    """`core.interfaces.ProxyControl` over up to `most` processes. The first runs always, the others are started when a
    proxy needs them. A proxy is served by all, or, if it cannot be shared, by the one that has the fewest."""

    def __init__(
        self,
        socket_path: Path,
        clock: Clock,
        *,
        most: int = 1,
        arguments: Sequence[str] = (),
        on_ready: Callable[[], None] = lambda: None,
    ) -> None:
        """`socket_path` is that of the first; `on_ready` is called when one begins or ceases to be ready."""
        self._path, self._clock, self._most = socket_path, clock, most
        self._arguments = tuple(arguments)
        self._on_ready = on_ready
        self.processes: dict[str, ProxyProcess] = {}
        """By the name of the control socket: `proxy`, `proxy-2`, …"""
        self._holders: dict[str, list[ProxyProcess]] = {}  # by name of the proxy
        self._memories: dict[str, Memory] = {}  # of those that have several
        self._ledgers: dict[str, tuple[FaultSpec, Memory]] = {}  # of their faults, by key
        self._removed: set[str] = set()  # proxies that their holders gave up, and may get back
        self._seconds: dict[int, list[Cell]] = {}  # those that not all processes have told yet
        self._gone = Traffic()  # of processes that were replaced

    # ---- their life

    async def start(self, proxies: int = 1) -> None:
        """Adopt all processes that outlived their main, and start others as `proxies` need them. Raises MachineUnusable
        or ProxyUnavailable if one cannot be started."""
        others = sorted(self._path.parent.glob(f"{self._path.name}-*"))
        for path in [self._path, *filter(listens, others)]:
            self.processes[path.name] = self._made(path)
        for path in self._free_paths(proxies):
            self.processes[path.name] = self._made(path)
        await _each(process.start() for process in self._all)

    async def stop(self, *, shutdown: bool = True) -> None:
        """Stop watching. With `shutdown` the processes and their connections end; else they continue, to be adopted."""
        await asyncio.gather(*(each.stop(shutdown=shutdown) for each in self._all))

    @property
    def ready(self) -> bool:
        """See ProxyControl."""
        return bool(self.processes) and all(each.ready for each in self._all)

    @property
    def _all(self) -> list[ProxyProcess]:
        return list(self.processes.values())

    def _free_paths(self, wanted: int) -> list[Path]:
        """Those of the processes that are missing to have this many, or the most."""
        names = (f"{self._path.name}-{number}" for number in range(2, self._most + 1))
        free = [self._path.with_name(name) for name in names if name not in self.processes]
        return free[: max(0, min(wanted, self._most) - len(self.processes))]

    async def _grow(self, wanted: int) -> None:
        async def start(path: Path) -> None:
            process = self._made(path)
            await process.start()
            self.processes[path.name] = process

        await _each(map(start, self._free_paths(wanted)))

    def _made(self, path: Path) -> ProxyProcess:
        def changed(ready: bool) -> None:
            if ready and self._most > 1:  # a sum that falls when one is replaced would look like new traffic
                self._gone.add(process.traffic)
                process.traffic = Traffic()
            self._on_ready()

        process = ProxyProcess(path, self._clock, arguments=self._arguments, on_ready=changed)
        return process

    # ---- who has what

    def sockets_of(self, proxy: str) -> list[str]:
        """See ProxyControl."""
        return [path for process in self._having(proxy) for path in process.sockets_of(proxy)]

    def _having(self, proxy: str) -> list[ProxyProcess]:
        """Any process declines what is asked of a proxy that nobody has."""
        return self._holders.get(proxy) or [self.processes[self._path.name]]

    def _bearers(self, key: str) -> list[ProxyProcess]:
        """Where a fault can be, given its key: anywhere if its proxy is gone."""
        return self._holders.get(key.rpartition("@")[2]) or self._all

    async def _room(self, proxy: ProxySpec) -> list[ProxyProcess]:
        """The processes for a proxy. One that comes back right after its removal, with another address, returns to its
        own: the undo records of its faults name them."""
        if proxy.through:
            return self._having(proxy.name)  # the first: `sockets_of` says so before there is such a proxy
        if proxy.name not in self._holders:
            for name in self._removed:
                del self._holders[name]
            self._removed.clear()
        if not (proxy.cluster or proxy.learns_pinning):  # what those learn from their traffic is not shared
            await self._grow(self._most)
            return self._all
        known = self._holders.get(proxy.name) or (proxy.cluster and self._holders.get(proxy.cluster.name))
        if known and len(known) == 1:
            return known
        loads = Counter(holders[0] for holders in self._holders.values() if len(holders) == 1)
        if all(loads[process] for process in self._all):
            await self._grow(len(self.processes) + 1)
        return [min(self._all, key=loads.__getitem__)]

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """See ProxyControl."""
        self._holders[proxy.name] = holders = await self._room(proxy)
        self._removed.discard(proxy.name)
        if len(holders) == 1:
            await holders[0].add_proxy(proxy, sock)
            return
        memory = self._memories[proxy.name] = self._memories.get(proxy.name) or Memory.new()
        await _each(
            process.add_proxy(structs.replace(proxy, worker=number, workers=len(holders)), sock, memory)
            for number, process in enumerate(holders)
        )

    async def remove_proxy(self, name: str) -> None:
        """See ProxyControl."""
        if name in self._holders:
            await _each(process.remove_proxy(name) for process in self._holders[name])
            self._removed.add(name)
            self._memories.pop(name, None)
            self._ledgers = {key: kept for key, kept in self._ledgers.items() if kept[0].proxy != name}

    async def take_sockets(self) -> dict[str, HasFileno]:
        """See ProxyControl."""
        taken: dict[str, HasFileno] = {}
        for process in self._all:
            for name, sock in (await process.take_sockets()).items():
                if name in taken:
                    sock.close()
                    self._holders[name].append(process)
                else:
                    taken[name], self._holders[name] = sock, [process]
        return taken

    # ---- faults

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """See ProxyControl."""
        for process in self._all:
            process.set_lease(end, lease)

    async def inject(self, wanted: FaultSpec) -> None:
        """See ProxyControl."""
        holders = self._having(wanted.proxy)
        if len(holders) == 1:
            await holders[0].inject(wanted)
            return
        if not all(process.ready for process in holders):  # else it would begin in some of them only
            raise ProxyUnavailable("a proxy process is being started again")
        before = self._ledgers.get(wanted.key)
        spec = structs.replace(wanted, began=before[0].began if before else self._clock.boot())  # all pulse together
        ledger = before[1] if before and before[0].same_fault(spec) else Memory.new()
        self._ledgers[spec.key] = spec, ledger
        try:
            await _each(process.inject(spec, ledger) for process in holders)
        except FaultRefused:
            self._ledgers.pop(spec.key, None)
            if before:
                self._ledgers[spec.key] = before
            raise

    async def revert(self, key: str) -> Effects:
        """See ProxyControl."""
        self._ledgers.pop(key, None)
        return of_all_processes(await _each(process.revert(key) for process in self._bearers(key)))

    async def forget(self, key: str) -> None:
        """See ProxyControl."""
        self._ledgers.pop(key, None)
        await _each(process.forget(key) for process in self._bearers(key))

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """See ProxyControl. All get the whole deal: those that have the entry share its tickets."""
        bearers = [process for process in self._all if process.bears(key_prefix)]
        now = self._clock.boot()
        return together(await _each(process.exchange(key_prefix, deal, now) for process in bearers))

    async def effects(self) -> dict[str, Effects]:
        """See ProxyControl."""
        told = _by_key(await _each(process.effects() for process in self._all))
        return {key: of_all_processes(parts) for key, parts in told.items()}

    async def active(self) -> dict[str, tuple[str, str]]:
        """See ProxyControl. A fault that one of its processes has ended is not what was asked for, and is left out."""
        told = _by_key(await _each(process.active() for process in self._all))
        return {key: parts[0] for key, parts in told.items() if len(parts) >= len(self._having(parts[0][1]))}

    async def stats(self) -> dict[str, dict[str, int]]:
        """See ProxyControl."""
        told = _by_key(await _each(process.stats() for process in self._all))
        return {name: merged(parts) for name, parts in told.items()}

    # ---- traffic

    @property
    def traffic(self) -> Traffic:
        """What all have relayed, as of their last pings."""
        if len(self.processes) == self._most == 1:
            return self._all[0].traffic
        total = Traffic()
        for part in (self._gone, *(each.traffic for each in self._all)):
            total.add(part)
        return total

    @property
    def cells_dropped(self) -> int:
        """See ProxyControl."""
        return sum(each.cells_dropped for each in self._all)

    def take_cells(self) -> list[bytes]:
        """See ProxyControl. Those of several processes are added up: a second is told once all have told theirs."""
        if len(self.processes) == 1:
            return self._all[0].take_cells()
        told = [data for process in self._all for data in process.take_cells()]
        if not told:
            return []
        newest = 0
        for data in told:
            try:
                cell = Cell.decode(data)
            except UsageError as error:
                log.warning("a proxy process sent invalid figures: %s", error)
                continue
            self._seconds.setdefault(cell.at, []).append(cell)
            newest = max(newest, cell.at)
        telling = sum(each.ready for each in self._all)
        whole = [at for at, cells in self._seconds.items() if len(cells) >= telling or abs(newest - at) > _CELL_LATE]
        return [_sum(self._seconds.pop(at)).encode() for at in sorted(whole)]


async def _each(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Their answers. All are made at once and to their end, so a process that hangs keeps no other from reverting a
    fault; then the first error is raised."""
    waiting = list(calls)
    if len(waiting) == 1:
        return [await waiting[0]]
    answers = []
    for answer in await asyncio.gather(*waiting, return_exceptions=True):
        if isinstance(answer, BaseException):
            raise answer
        answers.append(answer)
    return answers


def _by_key(answers: Iterable[dict[str, T]]) -> dict[str, list[T]]:
    found: dict[str, list[T]] = {}
    for answer in answers:
        for key, value in answer.items():
            found.setdefault(key, []).append(value)
    return found


def _sum(cells: Sequence[Cell]) -> Cell:
    total, *others = cells
    for cell in others:
        total.add(cell)
    return total
