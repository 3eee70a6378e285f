"""Supervises the proxy process from within the main process.

The supervisor starts the proxy process, or *adopts* one that has outlived the previous main process. The supervisor
keeps the *desired state*: the listening sockets, the leases and the faults. If the proxy process exits or hangs, the
supervisor starts another and restores that state.

`ProxyProcessHandle` represents the operating system process, whether it was started or adopted.

A fault's *key* is its unique ID, and its *effects* are counters of what it has affected. A *traffic bucket* holds the
statistics for one second.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Final, Self, TypeVar, cast

from msgspec import structs

from raftchaos._version import VERSION
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, ProxyUnavailable, RaftchaosError
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Backoff, Clock
from raftchaos.common.system.threads import shielded
from raftchaos.probes.traffic.traffic_totals import TrafficTotals
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.scan_messages import ScanCommand, ScanReply
from raftchaos.proxy.measurement.effects import Effects, merge_effects
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import LEASES, NODE_LEASE, FaultSpec, ProxySpec

CONTROL_PING_INTERVAL: Final = 1.0
"""The main process checks this often whether the proxy process responds."""
CONTROL_BUSY_TIMEOUT: Final = 30.0
"""Even a busy proxy process counts as hung after this long without a response."""
_START_TIMEOUT_SECONDS: Final = 30.0  # This is long enough even for an overloaded machine.
_MAX_RESTART_BACKOFF_SECONDS: Final = 2.0  # This caps the pause between restarts of a process that keeps failing.

T = TypeVar("T")

log = logging.getLogger("raftchaos.proxy")


class ProxyProcessHandle:
    """A handle on a process. Its signals do not reach a later process with the same ID."""

    def __init__(self, pid: int, popen: spawn.Process | None) -> None:
        """Open a handle on the process `pid`. Raises ProcessLookupError if the process does not exist.

        `popen` is None if the process was adopted.
        """
        self.pid = pid
        self._popen = popen
        self._exited = asyncio.Event()
        self._watch = portability.watch_exit(asyncio.get_running_loop(), pid, self._on_exit)

    @classmethod
    def start(cls, socket_path: Path, log_path: Path | None, arguments: Sequence[str] = ()) -> Self:
        """Start a proxy process in its own session, so that signals to the main process's group do not reach it.

        Its output is appended to `log_path`, or discarded if that is None.

        Raises:
            HostEnvironmentError: The process cannot be started.
        """
        command = spawn.python_command("-m", "raftchaos.proxy", "--socket", os.path.abspath(socket_path), *arguments)
        try:
            with open(log_path or os.devnull, "ab") as log_file:
                popen = spawn.start(
                    command, spawn.inherited_environment(), stdout=log_file, stderr=log_file, start_new_session=True
                )
        except OSError as error:
            raise HostEnvironmentError(f"cannot start the proxy process: {error}") from None
        return cls(popen.pid, popen)

    @property
    def is_alive(self) -> bool:
        """Whether the process has not exited yet."""
        return not self._exited.is_set()

    def cpu_ticks(self) -> int:
        """Return the CPU time that the process has used, in clock ticks."""
        _state, ticks = self._read_stat()
        return ticks

    def is_hung(self, previous_ticks: int) -> bool:
        """Return whether the process is making no progress.

        A stopped or dead process counts as hung. Any other process is hung if its CPU time has not grown beyond
        `previous_ticks`, unless it is waiting for a CPU or a disk.
        """
        state, ticks = self._read_stat()
        is_stopped_or_dead = state in "TtZX"
        is_waiting_for_cpu_or_disk = state in "RD"
        return is_stopped_or_dead or (ticks <= previous_ticks and not is_waiting_for_cpu_or_disk)

    def _read_stat(self) -> tuple[str, int]:
        """Return the state letter of the process and its CPU time in clock ticks, as proc_pid_stat(5) defines them."""
        if not portability.IS_LINUX:
            process = portability.inspect_process(self.pid)
            return ("X", 0) if process is None else (process.state, process.cpu_ticks)
        try:
            text = Path(f"/proc/{self.pid}/stat").read_text(errors="replace")
        except OSError:
            return "X", 0
        fields = text.rpartition(")")[2].split()  # These are the fields after the command name, from field 3 on.
        user_ticks = int(fields[11])
        system_ticks = int(fields[12])
        return fields[0], user_ticks + system_ticks

    async def wait(self) -> None:
        """Wait until the process has exited."""
        await self._exited.wait()

    def kill(self) -> None:
        """Send SIGKILL if the process is still running."""
        if self.is_alive:
            self._watch.kill()

    async def wait_or_kill(self, timeout: float) -> None:
        """Wait for the process to exit, and release the handle.

        Kill the process if it is still running after `timeout` seconds, or if this call is cancelled.
        """
        try:
            async with asyncio.timeout(timeout):
                await self.wait()
        except TimeoutError:
            self.kill()
            await self.wait()
        finally:
            self.kill()
            self.release()

    def release(self) -> None:
        """Stop watching the process, whether or not it has exited. Idempotent."""
        self._watch.close()

    def _on_exit(self) -> None:
        if self._popen is not None:
            self._popen.wait()  # The process has exited, so this does not block.
        self._exited.set()

    def detach(self) -> None:
        """Release the handle and leave the process running."""
        self.release()
        if self._popen is not None:
            self._popen.returncode = 0  # Otherwise, Python warns that the process is still running.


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
        # The listening sockets that were taken over from a proxy process of another raftchaos release.
        self._inherited_sockets: dict[str, HasFileno] = {}
        self._lease_ends = dict.fromkeys(LEASES, 0.0)
        self._lease_changed = asyncio.Event()
        self._injections_in_flight = 0
        self._start_lock = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._calls_in_flight: dict[str, asyncio.Future[Any]] = {}
        # An ordered set of the fault keys waiting to be reverted.
        self._pending_reverts: dict[str, None] = {}
        self._reverted_effects: dict[str, Effects] = {}  # These are kept until `forget` is called.
        self._revert_lock = asyncio.Lock()
        self._buckets: deque[bytes] = deque(maxlen=limits.MAX_QUEUED_BUCKETS)
        self.dropped_buckets = 0
        """The number of traffic buckets that were dropped because they were not fetched in time."""
        self.traffic = TrafficTotals()
        """The traffic totals of the process at its last ping.

        When a process is lost, its totals are kept until the next process reports its own. If a counter were reset to 0
        and then returned to its old value, the increase would look like new traffic.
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
            await self._start_process()
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def stop(self, *, shutdown: bool = True) -> None:
        """Stop supervising. If `shutdown` is true, end the process; otherwise, leave it running for adoption."""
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
                await child.wait_or_kill(limits.CONTROL_CALL_TIMEOUT)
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
        return str(self._socket_path)

    @property
    def pid(self) -> int | None:
        """The ID of the current proxy process, or None if there is none."""
        return None if self._child is None else self._child.pid

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._supervise())
            group.create_task(self._forward_lease_changes())

    async def _supervise(self) -> None:
        backoff = Backoff(limits.CONTROL_RETRY_DELAY, _MAX_RESTART_BACKOFF_SECONDS)
        while True:
            if self._client is not None:
                reason = await self._wait_for_failure()
                log.warning("restarting the proxy process: %s", reason)
                backoff.reset()
            await self._discard_process()
            try:
                await self._start_process()
                self.restarts += 1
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
                self._store_buckets(telemetry.buckets, telemetry.dropped_buckets)
                self.traffic = TrafficTotals.from_builtins(telemetry.traffic)
                for level, text in telemetry.log_lines:
                    log.log(level, "%s", text, extra={"component": "proxy"})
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
        """Take over a running proxy process, and return whether that succeeded.

        If the process runs another release of raftchaos, take over only its listening sockets, shut it down, and return
        False.
        """
        try:
            client = await ProxyClient.connect(self._socket_path)
            process_info = await client.hello()
            self._child = ProxyProcessHandle(process_info.pid, None)
        except (ProxyUnavailable, ProcessLookupError):
            return False
        if process_info.version != VERSION:
            log.info(
                "replacing the proxy process %d, which runs a different release (%s)",
                self._child.pid,
                process_info.version,
            )
            self._inherited_sockets = dict(await client.take_sockets())
            await client.shutdown()
            client.close()
            child = self._child
            self._child = None
            await child.wait_or_kill(limits.CONTROL_CALL_TIMEOUT)
            return False
        log.info("adopted the proxy process %d, which outlived the previous main process", self._child.pid)
        self._current_effects = await client.effects()
        await client.set_faults(())  # Revert the faults of the previous main process.
        self._set_client(client)
        return True

    async def _start_process(self) -> None:
        """Start a process and send it the desired state."""
        async with self._start_lock:
            self._child = ProxyProcessHandle.start(self._socket_path, self._log_path, self._arguments)
            try:
                client = await self._connect_when_ready(self._child)
                await self._restore_state(client)
            except BaseException:
                child = self._child
                self._child = None
                await child.wait_or_kill(0.0)
                raise
            self._set_client(client)

    async def _connect_when_ready(self, child: ProxyProcessHandle) -> ProxyClient:
        try:
            async with asyncio.timeout(_START_TIMEOUT_SECONDS):
                while child.is_alive:
                    with contextlib.suppress(ProxyUnavailable):
                        return await self._connect()
                    await asyncio.sleep(limits.CONTROL_RETRY_DELAY)
        except TimeoutError:
            raise ProxyUnavailable(f"the proxy process did not respond within {_START_TIMEOUT_SECONDS:g} s") from None
        raise ProxyUnavailable(f"the proxy process exited during startup; see {self._log_path or 'its log'}")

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

    async def _forward_lease_changes(self) -> None:
        while True:
            await self._lease_changed.wait()
            self._lease_changed.clear()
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
        existing_fault = self._desired_faults.get(fault.key)
        first_injected_at = (existing_fault or fault).first_injected_at or self._clock.boot()
        spec = structs.replace(fault, first_injected_at=first_injected_at)
        self.set_lease(fault.lease_end, fault.lease)
        client = self._require_client()
        if fault.lease_end < self._lease_ends[fault.lease]:
            self._lease_changed.set()
        self._injections_in_flight += 1
        try:
            await client.inject(spec)
        finally:
            self._injections_in_flight -= 1
        self._desired_faults[fault.key] = spec
        if self._client is not client:  # The process was lost after it had responded.
            raise ProxyUnavailable("the proxy process exited while injecting the fault")

    async def revert(self, key: str) -> Effects:
        """Revert a fault, remove it from the desired state, and return its effects. Idempotent.

        Raises:
            ProxyUnavailable: The proxy process is running but does not respond. A process that has exited causes no
                error, because its faults have ended with it.
        """
        self._desired_faults.pop(key, None)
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
        return {
            key: merge_effects([self._lost_process_effects.get(key, {}), self._current_effects.get(key, {})])
            for key in {**self._lost_process_effects, **self._current_effects}
        }

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the type and proxy of each active fault, as the process reports them. Raises ProxyUnavailable."""
        return await self._coalesce("active", self._require_client().active)

    async def _coalesce(self, name: str, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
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

    async def exchange_scan(self, command: ScanCommand) -> ScanReply:
        """Pass a message of a scan's client to the proxy process. Raises Refused or ProxyUnavailable."""
        return await self._require_client().exchange_scan(command)

    # ---- Proxies

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Start a proxy on listening sockets, which the caller continues to own. Idempotent. Raises Refused."""
        if self._client is not None:
            try:
                await self._client.add_proxy(proxy, *sockets)
            except ProxyUnavailable:
                self._proxies[proxy.name] = proxy, sockets  # The next process will serve it.
                raise
        self._proxies[proxy.name] = proxy, sockets

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy, and close the process's copy of its socket. Idempotent."""
        self._proxies.pop(name, None)
        self._desired_faults = {key: spec for key, spec in self._desired_faults.items() if spec.proxy != name}
        if self._client is not None:
            await self._client.remove_proxy(name)

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Return copies of the process's listening sockets by proxy name. The caller must close them."""
        inherited_sockets = self._inherited_sockets
        self._inherited_sockets = {}
        return {**await self._require_client().take_sockets(), **inherited_sockets}

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return the proxies that the process is running, including any that the previous main process created."""
        return {spec.name: spec for spec in (await self._require_client().hello()).proxies}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the traffic counters of each proxy by name, or an empty dictionary while there is no process."""
        return {} if self._client is None else await self._client.stats()

    def take_buckets(self) -> list[bytes]:
        """Remove and return the encoded traffic buckets, one for each second, oldest first."""
        buckets = list(self._buckets)
        self._buckets.clear()
        return buckets

    def _store_buckets(self, buckets: Sequence[bytes], dropped_count: int) -> None:
        free_capacity = limits.MAX_QUEUED_BUCKETS - len(self._buckets)
        self.dropped_buckets += dropped_count + max(0, len(buckets) - free_capacity)
        self._buckets.extend(buckets)
