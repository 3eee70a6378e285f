"""Supervises the proxy process from within the main process.

The supervisor starts the proxy process, or *adopts* one that has outlived the previous main process. The supervisor
keeps the *desired state*: the listening sockets, the leases and the faults. If the proxy process exits or hangs, the
supervisor starts another and restores that state. The supervisor can be *dormant*: it then starts the first process
only when one is needed.

If the process that it finds runs other code than is installed now, the supervisor starts a new one and passes the
listening sockets to it. The old process then *drains*: it keeps its connections until their clients close them.
"""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Final, cast

from msgspec import structs

from raftchaos.common import limits
from raftchaos.common.errors import (
    FaultRefused,
    HostEnvironmentError,
    ProxyUnavailable,
    RaftchaosError,
    Refused,
    UsageError,
)
from raftchaos.common.system.clock import Backoff, Clock
from raftchaos.common.system.threads import shielded
from raftchaos.measurements.merging import BucketMerger
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.draining import DrainingProcess, DrainingProcesses
from raftchaos.proxy.control.inherited import connect_to_inherited
from raftchaos.proxy.control.installation import installation_id
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.messages import Telemetry
from raftchaos.proxy.control.process_handle import CONTROL_BUSY_TIMEOUT, ProxyProcessHandle
from raftchaos.proxy.control.redirect_watchdog import RedirectWatchdog
from raftchaos.proxy.control.socket_paths import draining_socket_path, draining_socket_paths
from raftchaos.proxy.measurement.effects import Effects, merge_effects, merge_effects_by_key
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import LEASES, NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec

CONTROL_PING_INTERVAL: Final = 1.0
"""The main process checks this often whether the proxy process responds."""
_MAX_RESTART_BACKOFF_SECONDS: Final = 2.0  # This caps the pause between restarts of a process that keeps failing.


log = logging.getLogger("raftchaos.proxy")


class ProxySupervisor:
    """Implements `raftchaos.proxy.control.interface.ProxyControl` with a real proxy process.

    The process is pinged regularly. One that hangs is killed and replaced. One that is merely busy is left alone,
    because a restart would break the connections of real clients. When a process is *lost* (it has exited or hangs),
    the effect counters from its last ping are kept. `on_ready` is called with the new value whenever `ready` changes.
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
        self._socket_path = socket_path
        self._clock = clock
        self._log_path = log_path
        self._arguments = tuple(arguments)
        self._on_ready = on_ready
        self._child: ProxyProcessHandle | None = None
        self._client: ProxyClient | None = None
        self._proxies: dict[str, tuple[ProxySpec, Sequence[HasFileno]]] = {}
        self._desired_faults: dict[str, FaultSpec] = {}
        self._current_effects: dict[str, Effects] = {}  # The running process reported these at its last ping.
        self._lost_process_effects: dict[str, Effects] = {}
        self._draining = DrainingProcesses()
        self._redirect_watchdog = RedirectWatchdog(lambda: (self._child, self._client))
        self._bucket_merger = BucketMerger()
        self._own_traffic = TrafficTotals().to_builtins()  # They change every second, but are rarely read.
        self._lease_ends = dict.fromkeys(LEASES, 0.0)
        self._lease_changed = asyncio.Event()
        self._draining_lease_changed = asyncio.Event()
        self._injections_in_flight = 0
        self._start_lock = asyncio.Lock()
        self._is_dormant = False
        self._has_started = asyncio.Event()  # Set once there has been a process to supervise.
        self._next_empty_second = int(clock.wall())
        self._task: asyncio.Task[None] | None = None
        self._calls_in_flight: dict[str, asyncio.Future[Any]] = {}
        # An ordered set of the fault keys waiting to be reverted.
        self._pending_reverts: dict[str, None] = {}
        self._reverted_effects: dict[str, Effects] = {}  # These are kept until `forget` is called.
        self._revert_lock = asyncio.Lock()
        self._buckets: deque[bytes] = deque(maxlen=limits.MAX_QUEUED_BUCKETS)
        self._dropped_buckets = 0
        self.has_inherited_process = False
        """Whether `start` has found a process of the previous main process, on which a service may depend."""
        self.lost_at: float | None = None
        """The time since boot at which the latest loss of a process was noticed."""
        self.restarts = 0
        """The number of times that a lost process was replaced."""

    # ---- Lifecycle

    async def start(self, *, on_first_use: bool = False) -> None:
        """Adopt the process that answers on the control socket, or start one, and then supervise it.

        The faults of the previous main process are reverted. No connection is lost, even if this method fails.

        Args:
            on_first_use: Whether to stay dormant if the previous main process has left no process behind.

        Raises:
            HostEnvironmentError: The process cannot be started.
            ProxyUnavailable: The process does not respond.
        """
        is_adopted = await self._adopt()
        await self._find_replaced_processes()
        if is_adopted:
            self._has_started.set()
        elif on_first_use and not self.has_inherited_process:
            self._is_dormant = True
        else:
            await self._start_first_process()
        for process in self._draining.processes:
            await self._take_over_listeners(process)
        if self.has_inherited_process:  # The traffic of a draining process counts from its first report.
            self._store_telemetry(await self._require_client().telemetry(), await self._draining.poll())
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def ensure_started(self) -> None:
        """Start the first process if the supervisor is dormant, and wait for it. Raises like `start`."""
        if self._is_dormant:
            await self._coalesce("start", self._start_first_process)

    async def _start_first_process(self) -> None:
        await self._start_process()
        self._is_dormant = False
        self._has_started.set()

    async def stop(self, *, shutdown: bool = True) -> None:
        """Stop supervising. If `shutdown` is true, end all processes; otherwise, leave them running for adoption."""
        self._is_dormant = False
        if (first_start := self._calls_in_flight.get("start")) is not None:
            await asyncio.gather(first_start, return_exceptions=True)  # Its caller reports a failure.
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
            await self._draining.stop(shutdown=shutdown)
            if child is not None and shutdown:
                await child.wait_or_kill(limits.CONTROL_CALL_TIMEOUT)
        if child is not None and not shutdown:
            child.detach()
        self._child = None

    @property
    def ready(self) -> bool:
        """Whether the process is running, responds, and has received the desired state, or is not needed yet."""
        return self._client is not None or self._is_dormant

    @property
    def socket_path(self) -> str:
        """The path of the control socket."""
        return str(self._socket_path)

    @property
    def pid(self) -> int | None:
        """The ID of the current proxy process, or None if there is none."""
        return None if self._child is None else self._child.pid

    @property
    def draining_pids(self) -> list[int]:
        """The IDs of the replaced processes that still have connections."""
        return [process.handle.pid for process in self._draining.processes]

    @property
    def traffic(self) -> TrafficTotals:
        """The traffic totals of all processes at their last ping.

        Prometheus takes the whole value of a counter that has fallen for new traffic, so the sum must fall only to
        zero. All its parts are therefore reset when the main process starts, and when it replaces a lost process.
        That also drops names whose secrets a new main process could not conceal.
        """
        return self._draining.add_traffic(TrafficTotals.from_builtins(self._own_traffic))

    @property
    def dropped_buckets(self) -> int:
        """The number of traffic buckets that were dropped because they were not fetched in time."""
        return self._dropped_buckets + self._bucket_merger.dropped_buckets

    async def wait_for_error(self) -> None:
        """Raise the error that ends the supervision, which only a bug can cause. Runs until cancelled otherwise."""
        assert self._task is not None
        await asyncio.shield(self._task)

    async def _run(self) -> None:
        await self._has_started.wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._supervise())
            group.create_task(self._redirect_watchdog.run())
            group.create_task(self._forward_lease_changes())
            group.create_task(self._forward_leases_to_draining())

    async def _supervise(self) -> None:
        backoff = Backoff(limits.CONTROL_RETRY_DELAY, _MAX_RESTART_BACKOFF_SECONDS)
        while True:
            if self._client is not None:
                reason = await self._wait_for_failure()
                log.warning("restarting the proxy process: %s", reason)
                self.lost_at = self._clock.boot()
                backoff.reset()
            await self._discard_process()
            try:
                await self._start_process()
                self.restarts += 1
                self._draining.reset_traffic()
                self._own_traffic = TrafficTotals().to_builtins()
            except RaftchaosError as error:
                log.error("cannot restart the proxy process: %s", error)
                await asyncio.sleep(backoff.next())

    async def _wait_for_failure(self) -> str:
        """Ping the process until it exits or hangs, and return the reason."""
        child = self._child
        assert child is not None
        cpu_ticks = child.cpu_ticks()
        answered_at = self._clock.boot()
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CONTROL_PING_INTERVAL):
                    await child.wait()
                return "the process has exited"
            try:
                if self._client is None or self._client.is_closed:  # The client closes when a call times out.
                    self._client = await self._connect()
                if self._desired_faults or self._current_effects:
                    self._current_effects = await self._client.effects()
                telemetry = await self._client.telemetry()
                # The draining processes come second, so that they have also closed each second that this one has.
                self._store_telemetry(telemetry, await self._draining.poll())
                cpu_ticks = child.cpu_ticks()
                answered_at = self._clock.boot()
            except RaftchaosError as error:
                silent_seconds = self._clock.boot() - answered_at
                if child.is_alive and (child.is_hung(cpu_ticks) or silent_seconds > CONTROL_BUSY_TIMEOUT):
                    return str(error)
                log.warning("the proxy process is busy: it has not responded for %.0f s", silent_seconds)

    async def _discard_process(self) -> None:
        """Save the effects of a lost process, and kill it if it is still running."""
        self._set_client(None)
        for key, effects in self._current_effects.items():
            self._lost_process_effects[key] = merge_effects([self._lost_process_effects.pop(key, {}), effects])
        while len(self._lost_process_effects) > limits.MAX_RETAINED_EFFECTS:
            del self._lost_process_effects[next(iter(self._lost_process_effects))]
        self._current_effects = {}
        if self._child is not None:
            child = self._child
            self._child = None
            await child.wait_or_kill(0.0)

    async def _adopt(self) -> bool:
        """Take control of the process at the control socket if it runs the installed code, and return whether it does.

        The socket of any other process is renamed, so that a new one can listen at its path.
        """
        inherited = await connect_to_inherited(self._socket_path, self._clock)
        if inherited is None:
            return False
        self.has_inherited_process = True
        client, child, process_info = inherited
        if process_info.installation != await asyncio.to_thread(installation_id):
            log.info(
                "replacing the proxy process %d, which runs the code of release %s", child.pid, process_info.version
            )
            client.close()
            child.detach()
            try:
                self._socket_path.rename(draining_socket_path(self._socket_path, child.pid))
            except OSError as error:
                raise HostEnvironmentError(f"cannot rename {self._socket_path}: {error.strerror}") from None
            return False
        self._child = child
        log.info("adopted the proxy process %d, which outlived the previous main process", child.pid)
        self._current_effects = await client.effects()
        await client.set_faults(())  # Revert the faults of the previous main process.
        await client.reset_totals()
        self._set_client(client)
        return True

    async def _find_replaced_processes(self) -> None:
        """Take control of the processes whose sockets have been renamed, and revert their faults."""
        for path in await asyncio.to_thread(draining_socket_paths, self._socket_path):
            inherited = await connect_to_inherited(path, self._clock)
            if inherited is None:
                path.unlink(missing_ok=True)
                continue
            process = DrainingProcess(path, inherited, self._clock)
            self.has_inherited_process = True
            self._draining.processes.append(process)
            await process.call(lambda client: client.set_faults(()))
            await process.refresh()

    async def _take_over_listeners(self, process: DrainingProcess) -> None:
        """Let the current process accept on the sockets of a replaced one, and only then have that one stop.

        The sockets stay open throughout. Each step can be repeated, so the next main process completes a takeover that
        was interrupted.
        """
        client = self._require_client()
        running_proxies = await self.proxies()
        sockets = await process.call(ProxyClient.take_sockets) or {}
        try:
            for name, sock in sockets.items():
                if name not in running_proxies:
                    await client.add_proxy(process.proxies[name], sock)
        finally:
            for sock in sockets.values():
                sock.close()
        try:
            await process.call(ProxyClient.drain)
        except Refused:
            log.warning("release %s cannot keep its connections during an upgrade; closing them", process.version)
            await process.call(ProxyClient.shutdown)
            await process.handle.wait_or_kill(limits.CONTROL_CALL_TIMEOUT)

    async def _start_process(self) -> None:
        """Start a process and send it the desired state."""
        async with self._start_lock:
            self._child = ProxyProcessHandle.start(self._socket_path, self._log_path, self._arguments)
            try:
                client = await self._child.connect_when_ready(self._socket_path)
                await self._restore_state(client)
            except BaseException:
                child = self._child
                self._child = None
                await child.wait_or_kill(0.0)
                raise
            self._set_client(client)

    async def _connect(self) -> ProxyClient:
        client = await ProxyClient.connect(self._socket_path)
        await client.hello()
        return client

    async def _restore_state(self, client: ProxyClient) -> None:
        for proxy, sockets in list(self._proxies.values()):
            await client.add_proxy(proxy, *sockets)
        self._drop_expired_faults()
        await self._send_all_leases(client)
        refusal_reasons = await client.set_faults([self._with_lease(spec) for spec in self._desired_faults.values()])
        for key, reason in refusal_reasons.items():
            log.error("the fault %s is no longer active after the restart of the proxy process: %s", key, reason)
            self._desired_faults.pop(key, None)

    def _set_client(self, client: ProxyClient | None) -> None:
        previous = self._client
        self._client = client
        if previous is not None and previous is not client:
            previous.close()
        if (previous is None) != (client is None):
            self._on_ready(client is not None)

    def _require_client(self) -> ProxyClient:
        if self._client is None:
            raise ProxyUnavailable("the proxy process is restarting")
        return self._client

    # ---- Leases

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease without waiting for the proxy process.

        The extension is sent only if a fault is active or being injected. Otherwise, the proxy process receives it when
        the next fault is injected.
        """
        self._drop_expired_faults()
        if end > self._lease_ends[lease]:
            self._lease_ends[lease] = end
            if self._desired_faults or self._injections_in_flight:
                self._lease_changed.set()

    def _drop_expired_faults(self) -> None:
        now = self._clock.boot()
        self._desired_faults = {
            key: spec for key, spec in self._desired_faults.items() if now < self._lease_ends[spec.lease]
        }

    def _with_lease(self, spec: FaultSpec) -> FaultSpec:
        return structs.replace(spec, lease_end=max(spec.lease_end, self._lease_ends[spec.lease]))

    async def _send_all_leases(self, client: ProxyClient) -> None:
        for lease, end in self._lease_ends.items():
            if end:
                await client.set_lease(end, lease)

    async def _forward_leases_to_draining(self) -> None:
        """Forward the leases separately, so that a draining process that hangs cannot end the other's faults."""
        while True:
            await self._draining_lease_changed.wait()
            self._draining_lease_changed.clear()
            for lease, end in self._lease_ends.items():
                with contextlib.suppress(RaftchaosError):  # The next poll kills a process that hangs.
                    await self._draining.set_lease(end, lease)

    async def _forward_lease_changes(self) -> None:
        while True:
            await self._lease_changed.wait()
            self._lease_changed.clear()
            self._draining_lease_changed.set()
            # If the process is lost, its replacement receives the leases.
            with contextlib.suppress(RaftchaosError):
                if self._client is not None:
                    await self._send_all_leases(self._client)

    # ---- Faults

    async def inject(self, fault: FaultSpec) -> None:
        """Inject a fault or change its parameters, and return once it is active. Idempotent.

        Raises:
            FaultRefused: The proxy process rejects the fault.
            ProxyUnavailable: The proxy process does not respond.
        """
        await self.ensure_started()
        existing_fault = self._desired_faults.get(fault.key)
        first_injected_at = (existing_fault or fault).first_injected_at or self._clock.boot()
        spec = structs.replace(fault, first_injected_at=first_injected_at)
        self.set_lease(fault.lease_end, fault.lease)
        client = self._require_client()
        if fault.lease_end < self._lease_ends[fault.lease]:
            self._lease_changed.set()
        self._injections_in_flight += 1
        try:
            await self._inject_everywhere(client, spec, existing_fault)
        finally:
            self._injections_in_flight -= 1
        self._desired_faults[fault.key] = spec
        if self._client is not client:  # The process was lost after it had responded.
            raise ProxyUnavailable("the proxy process exited while injecting the fault")

    async def _inject_everywhere(self, client: ProxyClient, spec: FaultSpec, previous: FaultSpec | None) -> None:
        """Inject a fault into all processes. If one of them refuses, the others return to the previous state."""
        try:
            # The draining processes come first. If they refuse, the fault has then not touched a new connection.
            await self._draining.inject(self._with_lease(spec))
            await client.inject(spec)
        except FaultRefused:
            if previous is None:
                await self._draining.revert(spec.key)
            else:
                await self._draining.inject(self._with_lease(previous))
            raise

    async def revert(self, key: str) -> Effects:
        """Revert a fault, remove it from the desired state, and return its effects. Idempotent.

        Raises:
            ProxyUnavailable: A proxy process is running but does not respond. A process that has exited causes no
                error, because its faults have ended with it.
        """
        self._desired_faults.pop(key, None)
        # A process that does not respond must not keep the fault active in the others.
        outcomes = await asyncio.gather(
            self._revert_in_current_process(key), self._draining.revert(key), return_exceptions=True
        )
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome
        return merge_effects(cast(list[Effects], outcomes))

    async def _revert_in_current_process(self, key: str) -> Effects:
        final_effects: Effects = {}
        try:
            async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT):
                async with self._start_lock:
                    client = self._client
                if client is not None:
                    final_effects = await self._revert_batched(client, key)
                elif self._child is not None and self._child.is_alive:
                    raise ProxyUnavailable("the proxy process does not respond; it is being killed")
        except TimeoutError:
            raise ProxyUnavailable("the proxy process is restarting") from None
        except ProxyUnavailable:
            if self._child is not None and self._child.is_alive:
                raise
        self._desired_faults.pop(key, None)  # A concurrent injection may have added it again.
        return merge_effects(
            [self._lost_process_effects.get(key, {}), final_effects or self._current_effects.get(key, {})]
        )

    async def _revert_batched(self, client: ProxyClient, key: str) -> Effects:
        """Revert a fault. Reverts that are requested while a call is in progress are batched into the next call."""
        self._pending_reverts[key] = None
        async with self._revert_lock:
            if key in self._pending_reverts:
                keys = self._pending_reverts
                self._pending_reverts = {}
                try:
                    self._reverted_effects |= await client.revert(*keys)
                except BaseException:
                    self._pending_reverts = {**keys, **self._pending_reverts}  # The next call includes them again.
                    raise
        return self._reverted_effects.get(key, {})

    async def effects(self) -> dict[str, Effects]:
        """Return the effects of all active faults, and of reverted faults until `forget` is called, by key."""
        if self._client is not None:
            self._current_effects = await self._coalesce("effects", self._client.effects)
        draining_effects = await self._draining.effects()
        return merge_effects_by_key([self._lost_process_effects, self._current_effects, draining_effects])

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the type and proxy of each active fault, as the process reports them. Raises ProxyUnavailable."""
        if self._is_dormant:
            return {}
        return await self._coalesce("active", self._require_client().active)

    async def _coalesce[T](self, name: str, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `call`, or wait for the result of a call with the same `name` that is already in progress.

        The same data is polled separately for every active fault, so this avoids many identical requests.
        """
        future = self._calls_in_flight.get(name)
        if future is None:
            future = self._calls_in_flight[name] = asyncio.ensure_future(call())
            future.add_done_callback(lambda _: self._calls_in_flight.pop(name))
        return cast(T, await shielded(future))

    async def forget(self, key: str) -> None:
        """Discard the effects of a reverted fault. Idempotent."""
        for effects_by_key in (self._lost_process_effects, self._current_effects, self._reverted_effects):
            effects_by_key.pop(key, None)
        if self._client is not None:
            await self._client.forget(key)
        await self._draining.forget(key)

    # ---- Proxies

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Start a proxy on listening sockets, which the caller continues to own. Idempotent. Raises Refused."""
        await self.ensure_started()
        if self._client is not None:
            try:
                await self._client.add_proxy(proxy, *sockets)
            except ProxyUnavailable:
                self._proxies[proxy.name] = proxy, sockets  # The next process will serve it.
                raise
        self._proxies[proxy.name] = proxy, sockets

    async def add_redirect(self, spec: RedirectSpec, *sockets: HasFileno) -> None:
        """Start the proxy of a redirect on copies of the sockets. It ends with its last fault or with its process."""
        await self.ensure_started()
        await self._require_client().add_redirect(spec, *sockets)
        self._redirect_watchdog.wake()

    async def set_redirect_rules(self, rules: RedirectRules, owner: HasFileno) -> None:
        """Replace the rules of a redirect that has a fault. The caller must then close its copy of their socket."""
        await self._require_client().set_redirect_rules(rules, owner)

    async def drain_redirect(self, request: DrainRequest) -> int:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        return await self._require_client().drain_redirect(request)

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy, and close the process's copy of its socket. Idempotent."""
        self._proxies.pop(name, None)
        self._desired_faults = {key: spec for key, spec in self._desired_faults.items() if spec.proxy != name}
        if self._client is not None:
            await self._client.remove_proxy(name)
        await self._draining.remove_proxy(name)

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Return copies of the process's listening sockets by proxy name. The caller must close them."""
        return {} if self._is_dormant else dict(await self._require_client().take_sockets())

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return the proxies that the process is running, including any that the previous main process created."""
        if self._is_dormant:
            return {}
        return {spec.name: spec for spec in (await self._require_client().hello()).proxies}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the traffic counters of each proxy by name, or an empty dictionary while there is no process."""
        return {} if self._client is None else self._draining.add_stats(await self._client.stats())

    def take_buckets(self) -> list[bytes]:
        """Remove and return the encoded traffic buckets, one for each second, oldest first."""
        if self._is_dormant:
            return self._take_empty_buckets()
        buckets = list(self._buckets)
        self._buckets.clear()
        return buckets

    def _take_empty_buckets(self) -> list[bytes]:
        """Return the buckets of a process without proxies. Their readers also learn from them that time has passed."""
        current_second = int(self._clock.wall())
        first_second = max(self._next_empty_second, current_second - limits.MAX_QUEUED_BUCKETS)
        self._next_empty_second = current_second
        return [TrafficBucket(at, endpoints_by_proxy={}).encode() for at in range(first_second, current_second)]

    def _store_telemetry(self, own: Telemetry, draining: Sequence[Telemetry]) -> None:
        """Keep the traffic statistics of the current and the draining processes, and log their log lines."""
        for telemetry in (own, *draining):
            self._dropped_buckets += telemetry.dropped_buckets
            for level, text in telemetry.log_lines:
                log.log(level, "%s", text, extra={"component": "proxy"})
        self._own_traffic = own.traffic
        for telemetry in draining:
            try:
                self._bucket_merger.add_others(telemetry.buckets)
            except UsageError as error:
                log.warning("a draining proxy process sent invalid measurements: %s", error)
        buckets = self._bucket_merger.merge(own.buckets)
        self._dropped_buckets += max(0, len(self._buckets) + len(buckets) - limits.MAX_QUEUED_BUCKETS)
        self._buckets.extend(buckets)
