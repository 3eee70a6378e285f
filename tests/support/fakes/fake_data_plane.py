"""An in-memory data plane that keeps the contract of the real one without a process or sockets."""

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.system.clock import Clock
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import MAIN_LEASE, NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec


class FakeDataPlane:
    """Implements `proxy.control.interface.ProxyControl`. Use `faults` to inspect it and `touch` to simulate traffic."""

    restarts = 0

    def __init__(self, clock: Clock, socket_path: str = "/nonexistent/proxy.sock") -> None:
        self._clock = clock
        self._socket_path = socket_path
        self._lease_ends = {NODE_LEASE: 0.0, MAIN_LEASE: 0.0}
        self._wanted: dict[str, tuple[str, str]] = {}
        self._under: dict[str, str] = {}  # The name of each fault's lease.
        self._effects: dict[str, dict[str, int]] = {}
        self._proxies: dict[str, HasFileno] = {}
        self.injections: list[str] = []
        """The key of every injection, in order. Injecting a fault that is already active adds nothing."""

    @property
    def ready(self) -> bool:
        """True, because the fake is always ready."""
        return True

    async def ensure_started(self) -> None:
        """Do nothing, because the fake needs no process."""

    @property
    def socket_path(self) -> str:
        """A path at which nothing listens, so that a reaper considers the process dead."""
        return self._socket_path

    @property
    def faults(self) -> dict[str, tuple[str, str]]:
        """The type and the proxy of every active fault, by key."""
        now = self._clock.boot()
        return {key: injection for key, injection in self._wanted.items() if now <= self._lease_ends[self._under[key]]}

    def touch(self, key: str, count: int = 1) -> None:
        """Simulate `count` requests that reach a fault."""
        if key in self.faults:
            self._effects[key]["affected"] += count

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease. If it has already expired, its faults are removed first."""
        self._wanted = self.faults
        self._lease_ends[lease] = max(self._lease_ends[lease], end)

    async def inject(self, fault: FaultSpec) -> None:
        """Inject a fault into a proxy."""
        self.set_lease(fault.lease_end, fault.lease)
        if self._clock.boot() > self._lease_ends[fault.lease]:
            raise Refused("the lease has ended")
        if fault.proxy not in self._proxies:
            raise NotFound(f"there is no proxy {fault.proxy}")
        if fault.key not in self._wanted:
            self.injections.append(fault.key)
        self._wanted[fault.key] = (fault.fault, fault.proxy)
        self._under[fault.key] = fault.lease
        self._effects.setdefault(fault.key, {"affected": 0})

    async def revert(self, run: str) -> dict[str, int]:
        """Revert a fault, and return its counters."""
        self._wanted.pop(run, None)
        return dict(self._effects.get(run, {}))

    @property
    def dropped_buckets(self) -> int:
        """Zero, because the fake produces no traffic buckets."""
        return 0

    def take_buckets(self) -> list[bytes]:
        """Return no traffic buckets, because the fake relays nothing."""
        return []

    async def effects(self) -> dict[str, dict[str, int]]:
        """Return the counters of each fault."""
        return {run: dict(effect) for run, effect in self._effects.items()}

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the active faults."""
        return self.faults

    async def forget(self, run: str) -> None:
        """Drop the counters of a fault that has been reverted."""
        if run not in self._wanted:
            self._effects.pop(run, None)

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Add a proxy."""
        self._proxies[proxy.name] = sockets[0]

    async def add_redirect(self, spec: RedirectSpec, *sockets: HasFileno) -> None:
        """Start the proxy of a redirect on copies of the sockets. It ends with its last fault or with its process."""
        raise Refused("a redirect needs a real proxy process")

    async def set_redirect_rules(self, rules: RedirectRules, owner: HasFileno) -> None:
        """Replace the rules of a redirect that has a fault. The caller must then close its copy of their socket."""
        raise Refused("a redirect needs a real proxy process")

    async def drain_redirect(self, request: DrainRequest) -> int:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        raise Refused("a redirect needs a real proxy process")

    async def remove_proxy(self, name: str) -> None:
        """Remove a proxy and its faults."""
        self._proxies.pop(name, None)
        self._wanted = {key: injection for key, injection in self._wanted.items() if injection[1] != name}

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return no proxies, because the fake never outlives its main process."""
        return {}

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Return no sockets, because the fake never outlives its main process."""
        return {}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return empty statistics for each proxy."""
        return {name: ProxyStatistics() for name in self._proxies}
