"""All proxy processes of a peer: each proxy lives in one of them, and whoever asks sees a single data plane."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final, TypeVar

from raftchaos.clock import Clock
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.measures.cells import Cell
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.proxied import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen, together
from raftchaos.errors import UsageError
from raftchaos.identity.local import listens
from raftchaos.proxy.process import ProxyProcess
from raftchaos.proxy.table import Effects, merged

_CELL_LATE: Final = 3  # seconds after which the cell of a process that is busy is not waited for

T = TypeVar("T")

log = logging.getLogger("raftchaos.proxy")


class ProxyWorkers:
    """`core.interfaces.ProxyControl` over up to `most` processes. The first runs always. Another one is started for a
    new proxy while each has one already; after that a new proxy goes to the process with the fewest."""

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
        self._holders: dict[str, ProxyProcess] = {}  # by name of the proxy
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
        while len(self.processes) < min(self._most, proxies):
            path = self._free_path()
            self.processes[path.name] = self._made(path)
        started = await asyncio.gather(*(each.start() for each in self._all), return_exceptions=True)
        for result in started:
            if result is not None:
                raise result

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

    def _free_path(self) -> Path:
        names = (f"{self._path.name}-{number}" for number in range(2, len(self.processes) + 2))
        return self._path.with_name(next(name for name in names if name not in self.processes))

    def _made(self, path: Path) -> ProxyProcess:
        def changed(ready: bool) -> None:
            if ready and self._most > 1:  # a sum that falls when one is replaced would look like new traffic
                self._gone.add(process.traffic)
                process.traffic = Traffic()
            self._on_ready()

        process = ProxyProcess(path, self._clock, arguments=self._arguments, on_ready=changed)
        return process

    # ---- who has what

    def socket_of(self, proxy: str) -> str:
        """See ProxyControl."""
        return self._holder(proxy).socket_of(proxy)

    def _holder(self, proxy: str) -> ProxyProcess:
        """Any process declines what is asked of a proxy that nobody has."""
        return self._holders.get(proxy) or self.processes[self._path.name]

    def _bearers(self, key: str) -> list[ProxyProcess]:
        """Where a fault can be, given its key: anywhere if its proxy is gone."""
        holder = self._holders.get(key.rpartition("@")[2])
        return self._all if holder is None else [holder]

    async def _room(self) -> ProxyProcess:
        """The process for a new proxy."""
        for name in self._removed:
            del self._holders[name]
        self._removed.clear()
        loads = Counter(self._holders.values())
        idlest = min(self._all, key=loads.__getitem__)
        if not loads[idlest] or len(self.processes) >= self._most:
            return idlest
        path = self._free_path()
        process = self._made(path)
        await process.start()
        self.processes[path.name] = process
        return process

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """See ProxyControl. One that comes back right after its removal, with another address, returns to its process:
        the undo records of its faults name that one."""
        if proxy.name not in self._holders:
            first = self.processes[self._path.name]  # `socket_of` says so before there is such a proxy
            beside = self._holders.get(proxy.cluster.name) if proxy.cluster else None  # they share who has which port
            self._holders[proxy.name] = first if proxy.through else beside or await self._room()
        self._removed.discard(proxy.name)
        await self._holders[proxy.name].add_proxy(proxy, sock)

    async def remove_proxy(self, name: str) -> None:
        """See ProxyControl."""
        if name in self._holders:
            await self._holders[name].remove_proxy(name)
            self._removed.add(name)

    async def take_sockets(self) -> dict[str, HasFileno]:
        """See ProxyControl."""
        taken: dict[str, HasFileno] = {}
        for process in self._all:
            found = await process.take_sockets()
            self._holders |= dict.fromkeys(found, process)
            taken |= found
        return taken

    # ---- faults

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """See ProxyControl."""
        for process in self._all:
            process.set_lease(end, lease)

    async def inject(self, wanted: FaultSpec) -> None:
        """See ProxyControl."""
        await self._holder(wanted.proxy).inject(wanted)

    async def revert(self, key: str) -> Effects:
        """See ProxyControl."""
        return merged([await process.revert(key) for process in self._bearers(key)])

    async def forget(self, key: str) -> None:
        """See ProxyControl."""
        for process in self._bearers(key):
            await process.forget(key)

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """See ProxyControl. All get the whole deal: only the one that has the entry uses its tickets."""
        bearers = [process for process in self._all if process.bears(key_prefix)]
        return together(await asyncio.gather(*(process.exchange(key_prefix, deal) for process in bearers)))

    async def effects(self) -> dict[str, Effects]:
        """See ProxyControl."""
        return await self._together(ProxyProcess.effects)

    async def active(self) -> dict[str, tuple[str, str]]:
        """See ProxyControl."""
        return await self._together(ProxyProcess.active)

    async def stats(self) -> dict[str, dict[str, int]]:
        """See ProxyControl."""
        return await self._together(ProxyProcess.stats)

    async def _together(self, ask: Callable[[ProxyProcess], Awaitable[dict[str, T]]]) -> dict[str, T]:
        answers = await asyncio.gather(*map(ask, self._all))
        return {key: value for answer in answers for key, value in answer.items()}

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


def _sum(cells: Sequence[Cell]) -> Cell:
    total, *others = cells
    for cell in others:
        total.add(cell)
    return total
