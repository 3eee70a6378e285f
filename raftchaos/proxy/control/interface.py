"""The interface through which the main process controls the proxy process.

`tests/support/fakes` has an in-memory fake, which passes the same conformance suite as the real implementation.
"""

from typing import Protocol

from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec


class HasFileno(Protocol):
    """An open socket, reduced to the methods for getting its file descriptor and closing it."""

    def fileno(self) -> int:
        """Return the file descriptor."""
        ...

    def close(self) -> None:
        """Close the socket."""
        ...


class ProxyControl(Protocol):
    """The interface through which the main process controls the data plane.

    The implementation keeps the *desired state* (proxies and faults) and resends it to a restarted data plane, except
    for faults whose lease has expired. A `key` identifies one `FaultSpec`. Every method raises `RaftchaosError` if the
    data plane fails to perform the operation.
    """

    @property
    def ready(self) -> bool:
        """Whether the data plane is running, responds, and has the whole desired state, or is not needed yet."""
        ...

    @property
    def restarts(self) -> int:
        """How often the data plane has been started again, because it had exited or stopped responding."""
        ...

    async def ensure_started(self) -> None:
        """Start the data plane if it was not needed until now, and wait for it.

        Adding a proxy or a redirect does this too. Call it earlier if that call must be quick.
        """
        ...

    @property
    def socket_path(self) -> str:
        """The path of the control socket. Undo records contain it, so that the reaper can connect on its own."""
        ...

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Send the data plane a lease's new expiry time, without waiting for a reply.

        If the previous expiry time has passed, all faults under that lease are first removed from the desired state and
        from the data plane.
        """
        ...

    async def inject(self, fault: FaultSpec) -> None:
        """Inject a fault into a proxy, and return once it is active. The call is idempotent.

        If the call raises, the fault is either inactive or can be reverted with `revert`. A fault that is already
        active is updated atomically and keeps its connections. If the update raises `FaultRefused`, the fault keeps its
        old parameters.
        """
        ...

    async def revert(self, key: str) -> dict[str, int]:
        """Revert a fault and return its effects, or {} for an unknown key. The call is idempotent.

        If the fault was the last on a redirect, the connections are closed and the tables deleted when this returns.
        If the data plane has died, its faults ended with it. The call then succeeds with the last known effects.
        """
        ...

    async def effects(self) -> dict[str, dict[str, int]]:
        """Return the effect counters of each fault, by key. Reverted faults are included until `forget` is called.

        The counter `affected` is the number of requests or connections that a fault affected.
        """
        ...

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the type and proxy of each active fault by key, as the data plane itself reports them.

        Raises:
            ProxyUnavailable: If the data plane does not respond.
        """
        ...

    async def forget(self, key: str) -> None:
        """Drop the counters of a reverted fault. The call is idempotent."""
        ...

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Start a proxy on listening sockets, which the caller continues to own. The call is idempotent.

        Only a temporary proxy has several sockets. If it exists, it gets the new upstream.

        Raises:
            Refused: If the data plane rejects the proxy.
        """
        ...

    async def add_redirect(self, spec: RedirectSpec, *sockets: HasFileno) -> None:
        """Start the proxy of a redirect, which ends with its last fault or with its process.

        Args:
            sockets: The owner of the NAT table, if the redirect is outbound, and then the listening sockets. The caller
                must close its copies afterwards.
        """
        ...

    async def set_redirect_rules(self, rules: RedirectRules, owner: HasFileno) -> None:
        """Replace the rules of a redirect that has a fault. The caller must then close its copy of their socket."""
        ...

    async def drain_redirect(self, request: DrainRequest) -> int:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        ...

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy and close the data plane's copy of its socket. The call is idempotent."""
        ...

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Take over the listening sockets of a data plane that outlived the previous main process.

        Return the sockets by proxy name, or {} if there is no such data plane.
        """
        ...

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return the running proxies by name, including any that the previous main process started."""
        ...

    @property
    def dropped_buckets(self) -> int:
        """The number of traffic buckets that were dropped because `take_buckets` was not called in time."""
        ...

    def take_buckets(self) -> list[bytes]:
        """Remove and return the buffered traffic buckets, oldest first, without blocking.

        A *traffic bucket* holds the traffic statistics of one second, in the encoding of
        `raftchaos.measurements.traffic_bucket`. The buffer is bounded.
        """
        ...

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the traffic counters of each proxy, by name."""
        ...
