"""The proxy process as a twin in memory: the same promises, no process, no socket. For simulations and tests."""

from __future__ import annotations

from collections.abc import Callable

from raftchaos.clock import Clock
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.proxied import MAIN_LEASE, NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.errors import NotFound, Refused
from raftchaos.model.proxy_statistics import ProxyStatistics


class InMemoryProxy:
    """`core.interfaces.ProxyControl`. `faults` is what is on now; `touch` plays traffic."""

    def __init__(self, clock: Clock, socket_path: str = "/nonexistent/proxy.sock") -> None:
        self._clock = clock
        self._socket_path = socket_path
        self._lease_ends = {NODE_LEASE: 0.0, MAIN_LEASE: 0.0}
        self._wanted: dict[str, tuple[str, str]] = {}
        self._under: dict[str, str] = {}  # the lease of each
        self._effects: dict[str, dict[str, int]] = {}
        self._proxies: dict[str, HasFileno] = {}
        self.injections: list[str] = []
        """Every key that was ever put on, in order; a key that was on already does not stand here again."""
        self.explored: Callable[[str, Deal | None], Seen] = lambda key_prefix, deal: Seen()
        """Plays the traffic of a search for weak spots: gets each deal while its faults are on."""

    @property
    def ready(self) -> bool:
        """It always is."""
        return True

    @property
    def socket_path(self) -> str:
        """Nobody listens there: to a reaper this process is gone."""
        return self._socket_path

    @property
    def faults(self) -> dict[str, tuple[str, str]]:
        """Type and proxy of every fault that is on, by key."""
        now = self._clock.boot()
        return {run: use for run, use in self._wanted.items() if now <= self._lease_ends[self._under[run]]}

    def touch(self, key: str, count: int = 1) -> None:
        """So many requests reach the fault."""
        if key in self.faults:
            self._effects[key]["touched"] += count

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """A later end; everything under it is gone first if the old one has passed."""
        self._wanted = self.faults
        self._lease_ends[lease] = max(self._lease_ends[lease], end)

    async def inject(self, wanted: FaultSpec) -> None:
        """Put a fault on a proxy."""
        self.set_lease(wanted.lease_end, wanted.lease)
        if self._clock.boot() > self._lease_ends[wanted.lease]:
            raise Refused("the lease has ended")
        if wanted.proxy not in self._proxies:
            raise NotFound(f"there is no proxy {wanted.proxy}")
        if wanted.key not in self._wanted:
            self.injections.append(wanted.key)
        self._wanted[wanted.key] = (wanted.fault, wanted.proxy)
        self._under[wanted.key] = wanted.lease
        self._effects.setdefault(wanted.key, {"touched": 0})

    async def revert(self, run: str) -> dict[str, int]:
        """Take a fault off."""
        self._wanted.pop(run, None)
        return dict(self._effects.get(run, {}))

    @property
    def cells_dropped(self) -> int:
        """It makes none."""
        return 0

    def take_cells(self) -> list[bytes]:
        """It relays nothing."""
        return []

    async def effects(self) -> dict[str, dict[str, int]]:
        """What each has done."""
        return {run: dict(effect) for run, effect in self._effects.items()}

    async def active(self) -> dict[str, tuple[str, str]]:
        """What is on."""
        return self.faults

    async def forget(self, run: str) -> None:
        """Drop the counters."""
        if run not in self._wanted:
            self._effects.pop(run, None)

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """Take a deal, and tell what was seen."""
        return self.dealt(key_prefix, deal)

    def dealt(self, key_prefix: str, deal: Deal | None) -> Seen:
        """The same, at once."""
        on = any(key.rpartition("@")[0] == key_prefix for key in self.faults)
        return self.explored(key_prefix, deal) if on else Seen()

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """Take a proxy."""
        self._proxies[proxy.name] = sock

    async def remove_proxy(self, name: str) -> None:
        """Drop a proxy and the faults on it."""
        self._proxies.pop(name, None)
        self._wanted = {run: use for run, use in self._wanted.items() if use[1] != name}

    async def take_sockets(self) -> dict[str, HasFileno]:
        """It never outlives its main."""
        return {}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """No traffic."""
        return {name: ProxyStatistics() for name in self._proxies}
