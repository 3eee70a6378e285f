"""The root object of the data plane.

`DataPlane` owns the proxies, their shared resources and the table of active faults. It carries out the requests that
the node's main process sends through the control socket. It also runs three kinds of timer:

- The lease timer reverts faults when their lease expires.
- Each proxy's pulse timer switches its pulsing faults on and off.
- The bucket timer closes the current traffic bucket.
"""

import asyncio
import contextlib
import socket
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import UnsupportedFormat, UsageError
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Clock
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.measurement.calls import take_call_log
from raftchaos.proxy.measurement.effects import Effects
from raftchaos.proxy.results.coverage import TLS_REQUIRED_COUNTER, MissCause
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.runtime.callers import CallerTable
from raftchaos.proxy.runtime.cluster_endpoints import ClusterPortMap
from raftchaos.proxy.runtime.fast_path import ExchangeBatch
from raftchaos.proxy.runtime.fault_table import FaultTable
from raftchaos.proxy.runtime.listener import TcpResetCounter
from raftchaos.proxy.runtime.proxy import ProxyServer
from raftchaos.proxy.runtime.redirects import HostedRedirect
from raftchaos.proxy.runtime.splice import SplicePoller
from raftchaos.proxy.runtime.timers import create_timer_heap
from raftchaos.proxy.spec.proxy_spec import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec
from raftchaos.proxy.tls.sni import PassthroughRelay
from raftchaos.proxy.toxics.delay_queue import BufferBudget
from raftchaos.proxy.toxics.toxic import TrafficFault

_MAX_BUCKET_BYTES_PER_RESPONSE: Final = limits.MAX_CONTROL_FRAME_BYTES - limits.MAX_BUCKET_BYTES
"""Once a response has reached this size, it takes no more traffic buckets: another could exceed the frame limit."""


class DataPlane:
    """All proxies of the process, and the faults on them.

    Args:
        further_faults: Returns the faults of a proxy that are not in the table, given its name. Whoever supplies them
            must end them in time, and call `apply_further_faults` when they change.
    """

    def __init__(self, clock: Clock, further_faults: Callable[[str], Sequence[TrafficFault]] = lambda _: ()) -> None:
        self.clock = clock
        self._further_faults = further_faults
        self.budget = BufferBudget()
        self.timers = create_timer_heap(clock.boot)
        self.splices = SplicePoller() if portability.IS_LINUX else None
        self.exchange_batch = ExchangeBatch()
        self.reset_counter = TcpResetCounter()
        self.passthrough = PassthroughRelay()
        self.proxies: dict[str, ProxyServer] = {}
        self.aggregator = TrafficAggregator()
        self.fault_table = FaultTable(FAULTS, self._on_faults_changed, self.aggregator.traffic.injected_delays)
        self.buckets: deque[bytes] = deque(maxlen=limits.MAX_QUEUED_BUCKETS)
        """The encoded traffic buckets that the main process has not fetched yet, oldest first."""
        self.buckets_dropped = 0
        self.has_faults = asyncio.Event()
        """An event that is set when a fault is injected, and cleared when a lease check finds no active fault."""
        self._second = int(clock.wall())
        self._call_log_start_ms = int(1000 * clock.boot())
        self._bucket_timer = asyncio.get_running_loop().call_later(1.0, self._close_bucket)
        self._lease_timer: asyncio.TimerHandle | None = None
        self._pulse_timers: dict[str, asyncio.TimerHandle] = {}
        self._redirects: dict[str, HostedRedirect] = {}
        self._closing_redirects: set[asyncio.Task[None]] = set()
        self._is_draining = False
        self._has_closed_last_bucket = False

    async def add_proxy(self, spec: ProxySpec, *sockets: socket.socket, callers: CallerTable | None = None) -> str:
        """Start a proxy on listening sockets, and return its address. This takes ownership of the sockets.

        Adding the same proxy again only updates its forbidden ports. Adding a temporary proxy again also changes its
        upstream.

        Raises:
            UsageError: A different proxy has this name, or there are too many proxies.
        """
        existing_proxy = self.proxies.get(spec.name)
        if existing_proxy is not None:
            _close_all(sockets)
            if spec.is_temporary and existing_proxy.spec.listen == spec.listen:
                existing_proxy.set_upstream(spec)
            elif existing_proxy.spec.has_same_settings(spec):
                existing_proxy.spec = spec
            else:
                raise UsageError(f"proxy {spec.name} already exists with different settings")
            return existing_proxy.address
        if len(self.proxies) >= limits.MAX_PROXIES:
            _close_all(sockets)
            raise UsageError(f"the limit of {limits.MAX_PROXIES} proxies has been reached")
        existing_port_maps = (other.cluster for other in self.proxies.values() if other.spec.cluster == spec.cluster)
        try:
            port_map = None
            if spec.cluster is not None:
                port_map = next(existing_port_maps, None) or await ClusterPortMap.load(spec.cluster)
        except UnsupportedFormat:
            _close_all(sockets)
            raise
        proxy = ProxyServer(spec, sockets, self, port_map, callers)
        await proxy.start()
        self.proxies[spec.name] = proxy
        self._apply_if_changed(proxy, self.clock.boot())  # No client knows the address yet.
        return proxy.address

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy, its connections and its faults. Idempotent."""
        self._end_redirect(name)
        proxy = self.proxies.get(name)
        if proxy is not None:
            # Remove the faults first, so that they also end on the connections that stay open.
            self.fault_table.on_proxy_removed(name)
            del self.proxies[name]
            self.aggregator.remove_proxy(name)
            await proxy.stop()

    async def add_redirect(
        self, spec: RedirectSpec, nat_table: socket.socket | None, *listeners: socket.socket
    ) -> None:
        """Start the proxy of a redirect, and take ownership of the sockets. It lasts until its last fault ends.

        Only an outbound redirect has a NAT table.

        Raises:
            UsageError: A different proxy has this name, or there are too many proxies.
        """
        name = spec.proxy.name
        self._end_redirect(name)
        with contextlib.ExitStack() as stack:
            callers = None
            if nat_table is not None and spec.callers is not None:
                callers = CallerTable(spec.callers, stack.enter_context(nat_table))
            await self.add_proxy(spec.proxy, *listeners, callers=callers)
            self._redirects[name] = HostedRedirect(self.proxies[name], nat_table, partial(self._end_redirect, name))
            stack.pop_all()

    def set_redirect_rules(self, rules: RedirectRules, owner: socket.socket) -> None:
        """Replace the rules of a redirect by those that a socket owns. Raises `UsageError` unless it has a fault."""
        if rules.proxy not in self._redirects or not self.fault_table.entries_on(rules.proxy):
            owner.close()
            raise UsageError(f"the interception {rules.proxy} has ended")
        self._redirects[rules.proxy].set_rules(owner, rules.renewal)

    def redirects(self) -> list[str]:
        """Return the names of the active redirects."""
        return sorted(self._redirects)

    def drain_redirect(self, request: DrainRequest) -> int:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        name = self.fault_table.switch_off(request.key)
        if name is None or name not in self._redirects:
            return 0
        if all(entry.is_switched_off for entry in self.fault_table.entries_on(name)):
            self._redirects[name].drain(needs_long_pause=request.needs_long_pause)
        return self.proxies[name].client_count

    def on_other_protocol(self, proxy: ProxyServer) -> None:
        """End the redirect of a proxy, because one of its connections had to be HTTP but is not."""

        def end_redirect() -> None:
            name = proxy.spec.name
            if self.proxies.get(name) is proxy:
                for entry in self.fault_table.entries_on(name):
                    entry.fault.effect.add(MissCause.NOT_HTTP_AS_STATED)
                self._end_redirect(name)

        asyncio.get_running_loop().call_soon(end_redirect)  # The connection is still handling its data.

    def on_tls_required(self, proxy: ProxyServer) -> None:
        """Release the redirect of a proxy, if it has one, because its clients cannot do without TLS."""
        name = proxy.spec.name
        if self.proxies.get(name) is proxy and name in self._redirects:
            self._redirects[name].release()
            self._count_released_clients(name)

    def _count_released_clients(self, name: str) -> None:
        """Make each fault on a released redirect report that the clients have escaped it, with their TLS."""
        if name not in self._redirects or not self._redirects[name].is_released:
            return
        for entry in self.fault_table.entries_on(name):
            if TLS_REQUIRED_COUNTER not in entry.fault.effect.report():
                entry.fault.effect.add(TLS_REQUIRED_COUNTER)
                entry.fault.effect.add(MissCause.TLS)

    def _end_redirect(self, name: str) -> None:
        """End a redirect and its faults, if there is one, and begin to close it. Its name is free at once."""
        redirect = self._redirects.pop(name, None)
        if redirect is None:
            return
        self.fault_table.on_proxy_removed(name)
        del self.proxies[name]
        self.aggregator.remove_proxy(name)
        closing = asyncio.get_running_loop().create_task(redirect.close())
        self._closing_redirects.add(closing)
        closing.add_done_callback(self._closing_redirects.discard)

    async def wait_for_ended_redirects(self) -> None:
        """Wait until the redirects that have ended have no connections and no tables."""
        await asyncio.gather(*map(asyncio.shield, self._closing_redirects))

    async def drain(self) -> None:
        """Stop accepting connections for good. The open ones continue, and faults still act on them. Idempotent."""
        for proxy in list(self.proxies.values()):
            await proxy.drain()
        self._is_draining = True

    @property
    def is_drained(self) -> bool:
        """Whether all connections have closed since `drain`, and the buckets with their traffic have been taken."""
        return self._has_closed_last_bucket and not self.buckets

    def _has_connections(self) -> bool:
        """Return whether a client is connected.

        A proxy does not count a client during its TLS handshake, nor one whose TLS it passes through. The descriptors
        of the process show them all.
        """
        return any(proxy.stats.active for proxy in self.proxies.values()) or any(
            map(_is_tcp_socket, portability.open_descriptors())
        )

    def extend_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease to `end`. If the lease has already expired, its faults are reverted before it is extended."""
        self.fault_table.extend_lease(end, self.clock.boot(), lease)
        self._schedule_lease_expiry()

    def inject(self, spec: FaultSpec) -> None:
        """Inject a fault or change its parameters. Raises FaultRefused if that is not possible."""
        self.aggregator.register_fault(spec.key, spec.fault)
        try:
            self.fault_table.inject(spec, self.proxies, self.clock.boot())
        finally:
            self._schedule_lease_expiry()

    def set_faults(self, specs: Sequence[FaultSpec]) -> Mapping[str, str]:
        """Replace all active faults with `specs`. Return the reason for each refused fault, by key."""
        for spec in specs:
            self.aggregator.register_fault(spec.key, spec.fault)
        try:
            return self.fault_table.replace_all(specs, self.proxies, self.clock.boot())
        finally:
            self._schedule_lease_expiry()

    def revert(self, keys: Sequence[str]) -> dict[str, Effects]:
        """Revert faults, and return their effects by key."""
        return self.fault_table.revert(*keys)

    def apply_further_faults(self) -> None:
        """Update the proxies whose `further_faults` have changed."""
        now = self.clock.boot()
        for proxy in self.proxies.values():
            self._apply_if_changed(proxy, now)

    def _apply_if_changed(self, proxy: ProxyServer, now: float) -> None:
        faults = self._faults_on(proxy.spec.name, now)
        if faults != proxy.injected_faults:
            proxy.set_faults(faults)

    def _faults_on(self, name: str, now: float) -> list[TrafficFault]:
        return [*self.fault_table.faults_on(name, now), *self._further_faults(name)]

    def stats(self) -> dict[str, ProxyStatistics]:
        """Return the counters of each proxy, by name."""
        return {name: proxy.report() for name, proxy in self.proxies.items()}

    def take_buckets(self) -> tuple[list[bytes], int]:
        """Remove as many of the oldest traffic buckets as fit into one response.

        Return these buckets, and the number of buckets lost since the last call because the queue was full.
        """
        buckets: list[bytes] = []
        total_bytes = 0
        while self.buckets and total_bytes < _MAX_BUCKET_BYTES_PER_RESPONSE:
            buckets.append(self.buckets.popleft())
            total_bytes += len(buckets[-1])
        dropped_count = self.buckets_dropped
        self.buckets_dropped = 0
        return buckets, dropped_count

    def _close_bucket(self) -> None:
        """Close the traffic bucket if a wall-clock second has ended, and schedule the next call."""
        second = self._second
        self._second = int(self.clock.wall())
        if second != self._second:
            if len(self.buckets) == self.buckets.maxlen:
                self.buckets_dropped += 1
            now = self.clock.boot()
            resets = self.reset_counter.take_new()
            pending_ages = {name: proxy.poll_second(now, resets) for name, proxy in self.proxies.items()}
            bucket = self.aggregator.close_second(second, self.fault_table.effects(), pending_ages)
            arrivals = {name: proxy.take_arrivals() for name, proxy in self.proxies.items()}
            bucket.arrivals = {name: counts for name, counts in arrivals.items() if counts is not None}
            bucket.open_connections = sum(proxy.long_lived_connections for proxy in self.proxies.values())
            call_counters = {name: proxy.stats.calls for name, proxy in self.proxies.items()}
            bucket.call_log = take_call_log(call_counters, self._call_log_start_ms, int(1000 * now))
            self._call_log_start_ms = bucket.call_log.end_ms
            self.buckets.append(bucket.encode())
            self._has_closed_last_bucket = self._is_draining and not self._has_connections()
        delay = 1.0 - self.clock.wall() % 1.0
        self._bucket_timer = asyncio.get_running_loop().call_later(delay, self._close_bucket)

    async def stop(self) -> None:
        """Stop all proxies and timers."""
        self._bucket_timer.cancel()
        if self._lease_timer is not None:
            self._lease_timer.cancel()
        for timer in self._pulse_timers.values():
            timer.cancel()
        for name in list(self.proxies):
            await self.remove_proxy(name)
        await self.wait_for_ended_redirects()
        self.passthrough.close()
        self.timers.close()
        if self.splices is not None:
            self.splices.close()

    def _on_faults_changed(self, name: str) -> None:
        # Use the same time throughout. Otherwise, a pulse that switches in between would be missed.
        now = self.clock.boot()
        entries = self.fault_table.entries_on(name)
        self._count_released_clients(name)
        if (proxy := self.proxies.get(name)) is not None:
            proxy.must_be_http = name in self._redirects and any(entry.spec.must_be_http for entry in entries)
            proxy.forbids_link_local = any(entry.spec.forbids_link_local for entry in entries)
            proxy.set_faults(self._faults_on(name, now))
        self._schedule_pulse(name, now)
        if redirect := self._redirects.get(name):
            if self.fault_table.entries_on(name):
                redirect.on_fault_injected()
            else:
                self._end_redirect(name)

    def _schedule_pulse(self, name: str, now: float) -> None:
        """Set the timer for the next time at which a proxy's faults switch on or off after `now`."""
        timer = self._pulse_timers.pop(name, None)
        if timer is not None:
            timer.cancel()
        switch_at = self.fault_table.next_switches(now).get(name)
        if switch_at is not None:
            loop = asyncio.get_running_loop()
            delay = max(0.0, switch_at - self.clock.boot())
            self._pulse_timers[name] = loop.call_later(delay, self._on_faults_changed, name)

    def _schedule_lease_expiry(self) -> None:
        """Revert expired faults, and set the timer for the next expiry.

        The event loop's timers stop while the system is suspended, but leases keep running. Each call therefore reads
        the boot clock to determine which leases have expired.
        """
        if self._lease_timer is not None:
            self._lease_timer.cancel()
            self._lease_timer = None
        now = self.clock.boot()
        self.fault_table.expire(now)
        if self.fault_table.keys():
            self.has_faults.set()
            delay = self.fault_table.next_expiry - now
            self._lease_timer = asyncio.get_running_loop().call_later(delay, self._schedule_lease_expiry)
        else:
            self.has_faults.clear()


def _is_tcp_socket(fd: int) -> bool:
    try:
        sock = socket.socket(fileno=fd)
    except OSError:  # The descriptor is closed, or is not a socket.
        return False
    try:
        return sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type == socket.SOCK_STREAM
    finally:
        sock.detach()


def _close_all(sockets: Sequence[socket.socket]) -> None:
    for sock in sockets:
        sock.close()
