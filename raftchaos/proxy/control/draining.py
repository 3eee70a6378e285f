"""Controls the proxy processes that an upgrade has replaced, for as long as they have connections.

A *draining* process has given up its listening sockets, like an old worker after a reload of HAProxy. It receives the
same faults and leases as the process that accepts new connections, and its counters are added to that process's. It is
stopped when its last connection has closed, and killed if it hangs. It is never restarted.

A draining process has no deadline: a pool's connection may last for months, and closing it is the harm that draining
avoids. A process that runs the installed code is adopted instead, so that restarts do not pile up processes.

The main process and the reaper each call every process themselves. If the new process forwarded their requests, its
death would look like the end of all faults. Each process therefore keeps its own limits across connections.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import reduce
from pathlib import Path

from msgspec import structs

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused, ProxyUnavailable, RaftchaosError
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.merging import merge_totals, subtract_totals
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.inherited import InheritedProcess
from raftchaos.proxy.control.messages import Telemetry
from raftchaos.proxy.control.process_handle import CONTROL_BUSY_TIMEOUT
from raftchaos.proxy.measurement.effects import Effects, merge_effects_by_key
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import FaultSpec

log = logging.getLogger("raftchaos.proxy")


class DrainingProcess:
    """A replaced process, with the counters that it has last reported."""

    def __init__(self, socket_path: Path, process: InheritedProcess, clock: Clock) -> None:
        self.socket_path = socket_path
        self.handle = process.handle
        self.version = process.info.version
        self.proxies = {spec.name: spec for spec in process.info.proxies}
        self.effects: dict[str, Effects] = {}
        self.stats: dict[str, ProxyStatistics] = {}
        self.traffic = TrafficTotals()
        """The traffic since the first report after the last reset."""
        self._earlier_traffic: TrafficTotals | None = None
        self._client = process.client
        self._clock = clock
        self._cpu_ticks = self.handle.cpu_ticks()
        self._answered_at = clock.boot()

    async def call[T](self, request: Callable[[ProxyClient], Awaitable[T]]) -> T | None:
        """Send a request and return its result, or None if the process has exited, and with it its faults.

        Raises:
            ProxyUnavailable: The process is running, but does not respond.
            Refused: The process rejects the request.
        """
        try:
            if self._client.is_closed:  # The client closes when a call times out.
                self._client = await ProxyClient.connect(self.socket_path)
                await self._client.hello()
            result = await request(self._client)
        except ProxyUnavailable:
            # The socket of an exiting process closes a moment before its exit can be seen.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.handle.wait(), limits.CONTROL_RETRY_DELAY)
            if self.handle.is_alive:
                raise
            return None
        self._cpu_ticks = self.handle.cpu_ticks()
        self._answered_at = self._clock.boot()
        return result

    async def refresh(self) -> None:
        """Fetch the effects and the counters of the proxies. Raises ProxyUnavailable."""
        effects = await self.call(ProxyClient.effects)
        stats = await self.call(ProxyClient.stats)
        if effects is not None and stats is not None:
            self.effects = effects
            self.stats = stats

    def store_traffic(self, reported: TrafficTotals) -> None:
        """Update `traffic` from the totals that the process has reported."""
        if self._earlier_traffic is None:
            self._earlier_traffic = reported
        self.traffic = subtract_totals(reported, self._earlier_traffic)

    def reset_traffic(self) -> None:
        """Begin `traffic` at zero. The process is not asked, because it may hang, or be of a release that cannot."""
        self._earlier_traffic = None
        self.traffic = TrafficTotals()

    @property
    def is_hung(self) -> bool:
        """Whether a process that has just failed to respond should be given up. A busy one gets more time."""
        silent_seconds = self._clock.boot() - self._answered_at
        return self.handle.is_hung(self._cpu_ticks) or silent_seconds > CONTROL_BUSY_TIMEOUT

    async def end(self, *, gracefully: bool) -> None:
        """End the process and its connections, and remove its socket."""
        try:
            if gracefully:
                with contextlib.suppress(RaftchaosError):  # The process is then killed.
                    await self.call(ProxyClient.shutdown)
        finally:
            self._client.close()
            await self.handle.wait_or_kill(limits.CONTROL_CALL_TIMEOUT if gracefully else 0.0)
        with contextlib.suppress(OSError):  # A socket without a process is harmless.
            self.socket_path.unlink()

    def detach(self) -> None:
        """Leave the process running for the next main process."""
        self._client.close()
        self.handle.detach()


class DrainingProcesses:
    """All draining processes of a peer. Usually there is none, and the methods then return at once."""

    def __init__(self) -> None:
        self.processes: list[DrainingProcess] = []
        # The final counters of the processes that have ended, without which the sums would decrease.
        self._ended_effects: dict[str, Effects] = {}
        self._ended_stats: list[dict[str, ProxyStatistics]] = []
        self._ended_traffic: list[TrafficTotals] = []

    async def poll(self) -> list[Telemetry]:
        """Fetch and return what each process has to report, and end those that are drained or hang."""
        reports = await asyncio.gather(*(self._poll(process) for process in self.processes))
        return [report for report in reports if report is not None]

    async def _poll(self, process: DrainingProcess) -> Telemetry | None:
        pid = process.handle.pid
        telemetry = None
        try:
            telemetry = await process.call(ProxyClient.telemetry)
            await process.refresh()
        except RaftchaosError as error:
            if process.is_hung:
                log.warning("killing the draining proxy process %d, which closes its connections: %s", pid, error)
                await self._end(process, gracefully=False)
            return telemetry
        if telemetry is None:
            log.warning("the draining proxy process %d has exited, which closed its connections", pid)
            await self._end(process, gracefully=False)
            return None
        process.store_traffic(TrafficTotals.from_builtins(telemetry.traffic))
        if telemetry.is_drained:
            log.info("the proxy process %d of release %s has no connections left", pid, process.version)
            await self._end(process, gracefully=True)
        return telemetry

    async def _end(self, process: DrainingProcess, *, gracefully: bool) -> None:
        await process.end(gracefully=gracefully)
        self.processes.remove(process)
        self._ended_effects = merge_effects_by_key([self._ended_effects, process.effects])
        self._ended_stats.append({name: structs.replace(stats, active=0) for name, stats in process.stats.items()})
        self._ended_traffic.append(structs.replace(process.traffic, oldest_pending_seconds=0.0))

    async def stop(self, *, shutdown: bool) -> None:
        """End all processes if `shutdown` is true. Otherwise, leave them running for the next main process."""
        processes = self.processes
        self.processes = []
        if shutdown:
            await asyncio.gather(*(process.end(gracefully=True) for process in processes))
            return
        for process in processes:
            process.detach()

    async def _call_all[T](
        self, request: Callable[[ProxyClient], Awaitable[T]], processes: Iterable[DrainingProcess] | None = None
    ) -> None:
        """Send a request to every process, even if one fails, and then raise the first error."""
        selected = list(self.processes if processes is None else processes)
        outcomes = await asyncio.gather(*(process.call(request) for process in selected), return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome

    # ---- Faults and proxies

    async def set_lease(self, end: float, lease: str) -> None:
        """Extend a lease in every process. Raises ProxyUnavailable."""
        await self._call_all(lambda client: client.set_lease(end, lease))

    async def inject(self, spec: FaultSpec) -> None:
        """Inject a fault into the connections that the processes have at its proxy.

        Raises:
            FaultRefused: Some of these connections would escape the fault.
            ProxyUnavailable: A process does not respond.
        """
        for process in [process for process in self.processes if spec.proxy in process.proxies]:
            try:
                await process.call(lambda client: client.inject(spec))
            except FaultRefused as error:
                await self._refuse_if_connected(process, spec.proxy, error)

    async def _refuse_if_connected(self, process: DrainingProcess, proxy: str, refusal: FaultRefused) -> None:
        await process.refresh()
        if process.handle.is_alive and (connections := process.stats.get(proxy, ProxyStatistics()).active):
            raise FaultRefused(
                f"the proxy {proxy} has connections from before the upgrade ({connections} open). They are relayed by "
                f"the process of release {process.version}, which refuses the fault ({refusal}); "
                "restart their clients, and try again"
            )

    async def revert(self, key: str) -> Effects:
        """Revert a fault in every process, and return the sum of its effects. Raises ProxyUnavailable."""
        await self._call_all(lambda client: client.revert(key))
        return (await self.effects()).get(key, {})

    async def effects(self) -> dict[str, Effects]:
        """Return the sum of the effects of each fault, by key. Raises ProxyUnavailable."""
        for process in list(self.processes):
            process.effects = await process.call(ProxyClient.effects) or process.effects
        return merge_effects_by_key([self._ended_effects, *(process.effects for process in self.processes)])

    async def forget(self, key: str) -> None:
        """Discard the effects of a reverted fault. Raises ProxyUnavailable."""
        await self._call_all(lambda client: client.forget(key))
        for effects_by_key in (self._ended_effects, *(process.effects for process in self.processes)):
            effects_by_key.pop(key, None)

    async def remove_proxy(self, name: str) -> None:
        """Close the connections of a proxy in every process. Raises ProxyUnavailable."""
        processes = [process for process in self.processes if name in process.proxies]
        await self._call_all(lambda client: client.remove_proxy(name), processes)
        for process in processes:
            process.proxies.pop(name, None)
        for stats_by_proxy in (*self._ended_stats, *(process.stats for process in processes)):
            stats_by_proxy.pop(name, None)

    # ---- Counters, as of the last poll

    def add_stats(self, stats_by_proxy: Mapping[str, ProxyStatistics]) -> dict[str, ProxyStatistics]:
        """Return the counters of the given proxies, with those of the replaced processes added."""
        others: Sequence[dict[str, ProxyStatistics]] = [
            *self._ended_stats,
            *(process.stats for process in self.processes),
        ]
        return {
            name: reduce(ProxyStatistics.plus, (other[name] for other in others if name in other), stats)
            for name, stats in stats_by_proxy.items()
        }

    def reset_traffic(self) -> None:
        """Begin the traffic totals of the replaced processes at zero."""
        for process in self.processes:
            process.reset_traffic()
        self._ended_traffic.clear()

    def add_traffic(self, traffic: TrafficTotals) -> TrafficTotals:
        """Return the traffic totals with those of the replaced processes added."""
        return reduce(merge_totals, [*self._ended_traffic, *(process.traffic for process in self.processes)], traffic)
