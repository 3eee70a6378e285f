"""Supervises the proxy process from within the main process.

The supervisor starts the proxy process, or *adopts* one that has outlived the previous main process. It keeps the
*desired state*: the listening sockets, the leases and the faults. If the proxy process exits or hangs, the supervisor
starts another and restores that state.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar, cast

from msgspec import structs

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.clock import Backoff, Clock
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.proxied import LEASES, NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.errors import ProxyUnavailable, RaftchaosError
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.child import Child
from raftchaos.proxy.client import ProxyClient
from raftchaos.proxy.effects import Effects, merged
from raftchaos.subprocesses.shielded import shielded

_CONTROL_START: Final = 30.0  # This is long enough even for an overloaded machine.
_CONTROL_BACKOFF: Final = 2.0  # This caps the pause between restarts of a process that keeps failing.

T = TypeVar("T")

log = logging.getLogger("raftchaos.proxy")


class ProxyProcess:
    """Implements `raftchaos.core.interfaces.ProxyControl` with a real proxy process.

    The process is pinged regularly. One that hangs is killed and replaced. One that is merely busy is left alone,
    because a restart would break the connections of real clients. The effects that a lost process had reported up to
    its last ping are kept. `on_ready` is called with the new value whenever `ready` changes.
    """

    def __init__(
        self,
        socket_path: Path,
        clock: Clock,
        *,
        log_path: Path | None = None,
        arguments: Sequence[str] = (),
        on_ready: Callable[[bool], None] = lambda ready: None,
    ) -> None:
        self._path = socket_path
        self._clock = clock
        self._log_path = log_path
        self._arguments = tuple(arguments)
        self._on_ready = on_ready
        self._child: Child | None = None
        self._client: ProxyClient | None = None
        self._proxies: dict[str, tuple[ProxySpec, HasFileno]] = {}
        self._wanted: dict[str, FaultSpec] = {}
        self._seen: dict[str, Effects] = {}  # The running process reported these at its last ping.
        self._before: dict[str, Effects] = {}
        self._inherited: dict[str, HasFileno] = {}  # These come from a process of another release.
        self._lease_ends = dict.fromkeys(LEASES, 0.0)
        self._lease_news = asyncio.Event()
        self._injecting = 0
        self._bringing_up = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._asked: dict[str, asyncio.Future[Any]] = {}
        self._ending: dict[str, None] = {}  # This ordered set has the keys whose revert was not sent yet.
        self._ended: dict[str, Effects] = {}  # These are kept until `forget` is called.
        self._end_turn = asyncio.Lock()
        self._cells: deque[bytes] = deque(maxlen=limits.CELLS_WAITING)
        self.cells_dropped = 0
        """The number of traffic buckets that were dropped because they were not fetched in time."""
        self.traffic = Traffic()
        """The traffic totals of the process at its last ping.

        The totals of a lost process remain until its successor reports, because a counter that fell to 0 and came back
        would look like new traffic.
        """
        self.restarts = 0
        """The number of times that a lost process was replaced."""

    # ---- Lifecycle

    async def start(self) -> None:
        """Adopt the process that answers on the control socket, or start one, and then supervise it.

        Raises:
            HostEnvironmentError: The process cannot be started.
            ProxyUnavailable: The process does not respond.
        """
        if not await self._adopt():
            await self._bring_up()
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def stop(self, *, shutdown: bool = True) -> None:
        """Stop supervising, and end the process unless `shutdown` is false. It is then left for adoption."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._task = None
        client = self._client
        child = self._child
        try:
            if shutdown and client is not None:
                with contextlib.suppress(RaftchaosError):
                    await client.shutdown()
        finally:
            self._set_client(None)
            if child is not None and shutdown:
                await child.end(limits.CONTROL_CALL)
        if child is not None and not shutdown:
            child.detach()
        self._child = None

    @property
    def ready(self) -> bool:
        """Whether the process is running, responds, and has received the desired state."""
        return self._client is not None

    @property
    def socket_path(self) -> str:
        """The path of the control socket."""
        return str(self._path)

    @property
    def pid(self) -> int | None:
        """The ID of the current proxy process, or None if there is none."""
        return None if self._child is None else self._child.pid

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._supervise())
            group.create_task(self._send_leases())

    async def _supervise(self) -> None:
        backoff = Backoff(limits.CONTROL_RETRY, _CONTROL_BACKOFF)
        while True:
            if self._client is not None:
                reason = await self._watch()
                log.warning("the proxy process is gone, another is started: %s", reason)
                backoff.reset()
            await self._lose()
            try:
                await self._bring_up()
                self.restarts += 1
            except RaftchaosError as error:
                log.error("the proxy process could not be started again: %s", error)
                await asyncio.sleep(backoff.next())

    async def _watch(self) -> str:
        """Ping the process until it exits or hangs, and return the reason."""
        child = self._child
        assert child is not None
        cpu_ticks = child.used()
        answered_at = self._clock.boot()
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.CONTROL_PING):
                    await child.ended()
                return "it has ended"
            try:
                if self._client is None or self._client.is_closed:  # A call has timed out.
                    self._client = await self._connected()
                if self._wanted or self._seen:
                    self._seen = await self._client.effects()
                telemetry = await self._client.cells()
                self._keep_cells(telemetry.cells, telemetry.dropped)
                self.traffic = Traffic.unpacked(telemetry.traffic)
                for level, text in telemetry.said:
                    log.log(level, "%s", text, extra={"component": "proxy"})
                cpu_ticks = child.used()
                answered_at = self._clock.boot()
            except RaftchaosError as error:
                silent_seconds = self._clock.boot() - answered_at
                if child.alive and (child.hangs(cpu_ticks) or silent_seconds > limits.CONTROL_BUSY):
                    return str(error)
                log.warning("the proxy process is busy: it has not responded for %.0f s", silent_seconds)

    async def _lose(self) -> None:
        """Save the effects of a lost process, and kill it if it is still running."""
        self._set_client(None)
        for key, effect in self._seen.items():
            self._before[key] = merged([self._before.pop(key, {}), effect])
        while len(self._before) > limits.PROXY_EFFECTS:
            del self._before[next(iter(self._before))]
        self._seen = {}
        if self._child is not None:
            child = self._child
            self._child = None
            await child.end(0.0)

    async def _adopt(self) -> bool:
        """Take over a running proxy process, and return whether that succeeded.

        A process of another release is shut down instead, after its listening sockets have been taken.
        """
        try:
            client = await ProxyClient.connect(self._path)
            hello = await client.hello()
            self._child = Child(hello.pid, None)
        except (ProxyUnavailable, ProcessLookupError):
            return False
        if hello.version != VERSION:
            log.info("the proxy process %d is of release %s and is being replaced", self._child.pid, hello.version)
            self._inherited = dict(await client.take_sockets())
            await client.shutdown()
            client.close()
            child = self._child
            self._child = None
            await child.end(limits.CONTROL_CALL)
            return False
        log.info("the proxy process %d outlived its main process and continues under this one", self._child.pid)
        self._seen = await client.effects()
        await client.set_faults(())  # Its faults belong to the previous main process.
        self._set_client(client)
        return True

    async def _bring_up(self) -> None:
        """Start a process and send it the desired state."""
        async with self._bringing_up:
            self._child = Child.start(self._path, self._log_path, self._arguments)
            try:
                client = await self._answering(self._child)
                await self._hand_over(client)
            except BaseException:
                child = self._child
                self._child = None
                await child.end(0.0)
                raise
            self._set_client(client)

    async def _answering(self, child: Child) -> ProxyClient:
        try:
            async with asyncio.timeout(_CONTROL_START):
                while child.alive:
                    with contextlib.suppress(ProxyUnavailable):
                        return await self._connected()
                    await asyncio.sleep(limits.CONTROL_RETRY)
        except TimeoutError:
            raise ProxyUnavailable(f"the proxy process did not respond within {_CONTROL_START:g} s") from None
        raise ProxyUnavailable(f"the proxy process ended at once; {self._log_path or 'its log'} says why")

    async def _connected(self) -> ProxyClient:
        client = await ProxyClient.connect(self._path)
        await client.hello()
        return client

    async def _hand_over(self, client: ProxyClient) -> None:
        for proxy, sock in self._proxies.values():
            await client.add_proxy(proxy, sock)
        self._expire()
        await self._tell_leases(client)
        refused = await client.set_faults([self._with_lease(spec) for spec in self._wanted.values()])
        for key, reason in refused.items():
            log.error("the fault %s is no longer active after the restart of the proxy process: %s", key, reason)
            self._wanted.pop(key, None)

    def _set_client(self, client: ProxyClient | None) -> None:
        previous = self._client
        self._client = client
        if previous is not None and previous is not client:
            previous.close()
        if (previous is None) != (client is None):
            self._on_ready(client is not None)

    def _present(self) -> ProxyClient:
        if self._client is None:
            raise ProxyUnavailable("the proxy process is being started again")
        return self._client

    # ---- Leases

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease without waiting for the process. A process without faults is not woken for this."""
        self._expire()
        if end > self._lease_ends[lease]:
            self._lease_ends[lease] = end
            if self._wanted or self._injecting:  # Otherwise, the next injection carries the lease.
                self._lease_news.set()

    def _expire(self) -> None:
        now = self._clock.boot()
        self._wanted = {key: spec for key, spec in self._wanted.items() if now < self._lease_ends[spec.lease]}

    def _with_lease(self, spec: FaultSpec) -> FaultSpec:
        return structs.replace(spec, lease_end=max(spec.lease_end, self._lease_ends[spec.lease]))

    async def _tell_leases(self, client: ProxyClient) -> None:
        for lease, end in self._lease_ends.items():
            if end:
                await client.set_lease(end, lease)

    async def _send_leases(self) -> None:
        while True:
            await self._lease_news.wait()
            self._lease_news.clear()
            with contextlib.suppress(RaftchaosError):  # A restarted process receives the leases as well.
                if self._client is not None:
                    await self._tell_leases(self._client)

    # ---- Faults

    async def inject(self, wanted: FaultSpec) -> None:
        """Inject a fault or change its parameters, and return once it is active. Idempotent.

        Raises:
            FaultRefused: The proxy process rejects the fault.
            ProxyUnavailable: The proxy process does not respond.
        """
        existing = self._wanted.get(wanted.key)
        spec = structs.replace(wanted, began=(existing or wanted).began or self._clock.boot())
        self.set_lease(wanted.lease_end, wanted.lease)
        client = self._present()
        if wanted.lease_end < self._lease_ends[wanted.lease]:
            self._lease_news.set()
        self._injecting += 1
        try:
            await client.inject(spec)
        finally:
            self._injecting -= 1
        self._wanted[wanted.key] = spec
        if self._client is not client:  # The process was lost after it had responded.
            raise ProxyUnavailable("the proxy process ended during the injection")

    async def revert(self, key: str) -> Effects:
        """Revert a fault, remove it from the desired state, and return its effect. Idempotent.

        Raises:
            ProxyUnavailable: A process is running but does not respond. A lost process has no faults, so that is not an
                error.
        """
        self._wanted.pop(key, None)
        effect: Effects = {}
        try:
            async with asyncio.timeout(limits.CONTROL_CALL):
                async with self._bringing_up:
                    client = self._client
                if client is not None:
                    effect = await self._end(client, key)
                elif self._child is not None and self._child.alive:
                    raise ProxyUnavailable("the proxy process does not respond; it is being killed")
        except TimeoutError:
            raise ProxyUnavailable("the proxy process is being started again") from None
        except ProxyUnavailable:
            if self._child is not None and self._child.alive:
                raise
        self._wanted.pop(key, None)  # A concurrent injection may have added it again.
        return merged([self._before.get(key, {}), effect or self._seen.get(key, {})])

    async def _end(self, client: ProxyClient, key: str) -> Effects:
        """Revert a fault in one call with all others that were requested while the previous call was in progress."""
        self._ending[key] = None
        async with self._end_turn:
            if key in self._ending:
                keys = self._ending
                self._ending = {}
                try:
                    self._ended |= await client.revert(*keys)
                except BaseException:
                    self._ending = {**keys, **self._ending}  # The next call includes them again.
                    raise
        return self._ended.get(key, {})

    async def effects(self) -> dict[str, Effects]:
        """Return the effects of the active faults and of the reverted ones that were not forgotten, by key."""
        if self._client is not None:
            self._seen = await self._shared("effects", self._client.effects)
        return {
            key: merged([self._before.get(key, {}), self._seen.get(key, {})]) for key in {**self._before, **self._seen}
        }

    async def active(self) -> dict[str, tuple[str, str]]:
        """Return the type and proxy of each active fault, as the process reports them. Raises ProxyUnavailable."""
        return await self._shared("active", self._present().active)

    async def _shared(self, name: str, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Share one call among all concurrent callers with the same `name`, because every fault polls the same data."""
        future = self._asked.get(name)
        if future is None:
            future = self._asked[name] = asyncio.ensure_future(call())
            future.add_done_callback(lambda _: self._asked.pop(name))
        return cast(T, await shielded(future))

    async def forget(self, key: str) -> None:
        """Discard the effect of a reverted fault. Idempotent."""
        for effects_by_key in (self._before, self._seen, self._ended):
            effects_by_key.pop(key, None)
        if self._client is not None:
            await self._client.forget(key)

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """Send an assignment to the `explore` faults of a run, and return their report. Raises ProxyUnavailable."""
        return await self._present().exchange(key_prefix, deal, self._clock.boot())

    # ---- Proxies

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """Start a proxy on a listening socket, which the caller continues to own. Idempotent. Raises Refused."""
        if self._client is not None:
            try:
                await self._client.add_proxy(proxy, sock)
            except ProxyUnavailable:
                self._proxies[proxy.name] = proxy, sock  # The next process will serve it.
                raise
        self._proxies[proxy.name] = proxy, sock

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy, and close the process's copy of its socket. Idempotent."""
        self._proxies.pop(name, None)
        self._wanted = {key: spec for key, spec in self._wanted.items() if spec.proxy != name}
        if self._client is not None:
            await self._client.remove_proxy(name)

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Return copies of the process's listening sockets by proxy name. The caller must close them."""
        inherited = self._inherited
        self._inherited = {}
        return {**await self._present().take_sockets(), **inherited}

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return the proxies that the process is running. After an adoption, the previous main process created them."""
        return {spec.name: spec for spec in (await self._present().hello()).proxies}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the traffic counters of each proxy by name, or nothing while there is no process."""
        return {} if self._client is None else await self._client.stats()

    def take_cells(self) -> list[bytes]:
        """Remove and return the encoded traffic buckets, one for each second, oldest first."""
        buckets = list(self._cells)
        self._cells.clear()
        return buckets

    def _keep_cells(self, buckets: Sequence[bytes], dropped: int) -> None:
        free_slots = limits.CELLS_WAITING - len(self._cells)
        self.cells_dropped += dropped + max(0, len(buckets) - free_slots)
        self._cells.extend(buckets)
