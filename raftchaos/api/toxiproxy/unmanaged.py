"""Unmanaged faults, which a caller sets directly on the node's proxies through the toxiproxy API.

These faults belong to no experiment, and the cluster's leader does not schedule them. A key identifies a group of
faults that were set together, each of which is one injection on one proxy.

Two separate leases limit how long the faults stay active:

- When the node's lease expires, this module reverts the existing faults. However, new faults may be set without this
  lease, because the user may be testing a machine that has lost contact with its cluster.
- `MAIN_LEASE` is enforced by the data plane. This module renews it from the main process, so the faults end if the main
  process hangs for too long.

Each key also has a record in the undo journal. The record names the main process as its *holder*. The reaper therefore
ignores the node's lease for this record, and reverts it only when the main process dies or shuts down.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from msgspec import ValidationError, convert

from raftchaos.api.toxiproxy.interface import RequestedFault
from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused, RaftchaosError, Refused
from raftchaos.common.system.clock import Clock
from raftchaos.faults.machine.pid_watch import process_start_time
from raftchaos.faults.proxy_adapter.managed import data_plane_key
from raftchaos.faults.results.observed_faults import TOXIPROXY_RUN_PREFIX
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.injection import Injection, fault_seed
from raftchaos.proxy.catalog import proxy_fault_type
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.proxy.spec.proxy_spec import MAIN_LEASE, FaultSpec, encode_for_proxy

TOXIPROXY_LEASE: Final = 3.0
"""The lease on faults set through the toxiproxy API. They end this long after the main process hangs or is killed."""
_RENEWAL_INTERVAL_SECONDS: Final = 0.5
"""How often the main process renews `MAIN_LEASE`."""

log = logging.getLogger(__name__)

_MAX_LABEL_LENGTH = 40
"""Labels in keys are truncated, because all keys must fit into one message to the data plane."""


@dataclass(slots=True)
class _PendingRevert:
    """Injections that must end. Reverting them is retried until it succeeds."""

    injections: tuple[Injection, ...]
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Allows only one revert at a time, because the first one that succeeds removes the key from the executor."""


class UnmanagedFaults:
    """The faults that callers have set. `run` renews `MAIN_LEASE`, and ends the faults once they are not allowed."""

    def __init__(
        self,
        executor: FaultExecutor,
        proxy: ProxyControl,
        clock: Clock,
        *,
        incarnation: int,
        check: Callable[[], None],
    ) -> None:
        """Initialize the object with no active faults.

        Args:
            incarnation: A number that differs for each start of the main process. It keeps keys unique.
            check: A callback that raises `Refused`, with the reason, while faults are forbidden on this node.
        """
        self._executor = executor
        self._proxy = proxy
        self._clock = clock
        self._incarnation = incarnation
        self._check_allowed = check
        self._holder = f"{os.getpid()} {process_start_time(os.getpid())}"
        self._starting: dict[str, tuple[Injection, ...]] = {}
        self._active: dict[str, tuple[Injection, ...]] = {}
        self._pending_reverts: dict[str, _PendingRevert] = {}
        self._change_count = 0
        # The end of `MAIN_LEASE`, not of the node's lease.
        self._lease_end = 0.0
        self._stopping = False
        self._wakeup = asyncio.Event()

    # ---- queries

    def active_keys(self) -> Set[str]:
        """Return the keys of the active faults."""
        return self._active.keys()

    def affects_target(self, target: str) -> bool:
        """Return whether a fault on the target is starting, active or not yet reverted."""
        ending = [pending.injections for pending in self._pending_reverts.values()]
        groups = [*self._starting.values(), *self._active.values(), *ending]
        return any(injection.target == target for injections in groups for injection in injections)

    # ---- changes

    async def inject(self, label: str, proxy: str, faults: Sequence[RequestedFault]) -> str:
        """Inject either all of the faults into a proxy or none of them, and return their common key."""
        await self._wait_until_ready()
        self._change_count += 1
        quoted_label = quote(label[:_MAX_LABEL_LENGTH], safe="")
        key = f"{TOXIPROXY_RUN_PREFIX}{quoted_label}/{self._incarnation}/{self._change_count}"
        injections = tuple(
            self._create_injection(key, index, requested, PROXY_TARGET_PREFIX + proxy)
            for index, requested in enumerate(faults)
        )
        self._starting[key] = injections
        try:
            await self._executor.record_unmanaged(key, injections, self._holder)
            await self._send_to_data_plane(injections)
        except BaseException:
            self._pending_reverts[key] = _PendingRevert(self._starting.pop(key))
            self.wake()  # `run` retries if the revert below fails.
            await self._try_revert(key)
            raise
        self._active[key] = self._starting.pop(key)
        if len(self._active) == 1:
            self.wake()  # This is the first active key, so `run` must start renewing `MAIN_LEASE`.
        return key

    async def replace_all(self, key: str, faults: Sequence[RequestedFault]) -> None:
        """Replace the faults of a key with the same number of other faults.

        The key's record in the undo journal also covers the new faults, so nothing is written to disk. If the data
        plane refuses the new faults, the old ones remain. After any other error the key is reverted, because it is
        unknown which faults are active.
        """
        await self._wait_until_ready()
        if key not in self._active:
            raise Refused("the fault was reverted in the meantime")
        # The count seeds the faults, so their random choices differ after each change.
        self._change_count += 1
        current = self._active[key]
        replacements = [
            self._create_injection(key, injection.index, fault, injection.target)
            for injection, fault in zip(current, faults, strict=True)
        ]
        try:
            await self._send_to_data_plane(replacements)
        except FaultRefused:
            raise
        except BaseException:
            await self.revert(key)
            raise
        finally:
            # If the key was reverted during the call, the new faults must not stay.
            if key not in self._active:
                await self._remove_from_data_plane(replacements)
        for injection, replacement in zip(current, replacements, strict=True):
            injection.fault = replacement.fault
            injection.parameters = replacement.parameters
            injection.seed = replacement.seed

    async def reinject(self, proxy: str) -> None:
        """Inject the faults of a proxy again, after that proxy was replaced by a new one of the same name.

        If injecting the faults of one key fails, that key and all remaining keys are reverted, so that no inactive
        fault is reported as active.
        """
        problem: RaftchaosError | None = None
        for key in self._keys_on_proxy(proxy):
            injections = self._active.get(key, ())
            try:
                if problem is None:
                    await self._wait_until_ready()
                    await self._send_to_data_plane(injections)
            except RaftchaosError as error:
                problem = error
            if problem is not None:
                await self.revert(key)
            if key not in self._active:  # The key has been reverted, so the faults just sent must not stay.
                await self._remove_from_data_plane(injections)
        if problem is not None:
            raise problem

    async def clear(self, proxy: str) -> None:
        """Revert all unmanaged faults of a proxy."""
        for key in self._keys_on_proxy(proxy):
            await self.revert(key)

    async def revert(self, key: str) -> None:
        """Revert the faults of a key. This is idempotent. If the revert fails, `run` retries it."""
        if key in self._active:
            self._schedule_revert([key])
            await self._try_revert(key)

    async def stop(self) -> None:
        """Refuse new faults and revert all existing ones. This is called when raftchaos shuts down."""
        self._stopping = True
        self._schedule_revert_all("the peer is shutting down")
        await asyncio.gather(*(self._try_revert(key) for key in list(self._pending_reverts)))

    # ---- leases

    def on_renewed(self, end: float, epoch: int) -> None:
        """Do nothing when the node's lease is renewed, because the data plane uses `MAIN_LEASE` for these faults."""

    def on_lapsed(self, epoch: int) -> None:
        """End all faults, because the node's lease has expired."""
        self._schedule_revert_all("this node has lost the majority of its cluster")
        self.wake()

    def wake(self) -> None:
        """Make `run` check immediately whether the faults may stay active."""
        self._wakeup.set()

    async def run(self) -> None:
        """Renew `MAIN_LEASE` and revert faults that must end, until cancelled.

        Each revert has its own task, so a slow one delays neither the renewal nor other reverts.
        """
        async with asyncio.TaskGroup() as group:
            while True:
                self._wakeup.clear()
                self._renew_or_expire()
                for key, pending in self._pending_reverts.items():
                    if not pending.lock.locked():
                        group.create_task(self._try_revert(key))
                try:
                    async with asyncio.timeout(
                        _RENEWAL_INTERVAL_SECONDS if self._active or self._pending_reverts else None
                    ):
                        await self._wakeup.wait()
                except TimeoutError:
                    continue

    def _renew_or_expire(self) -> None:
        if not self._active:
            return
        if self._clock.boot() >= self._lease_end:
            self._schedule_revert_all(f"the main process stalled for more than {TOXIPROXY_LEASE:g} s")
            return
        try:
            self._check_allowed()
        except Refused as error:
            self._schedule_revert_all(str(error))
            return
        self._renew()
        # A key whose journal record is no longer open was reverted by another process.
        open_keys = self._executor.unfinished_runs()
        reverted_externally = [key for key in self._active if key not in open_keys]
        if reverted_externally:
            log.warning("these faults were reverted manually: %s", ", ".join(reverted_externally))
            self._schedule_revert(reverted_externally)

    # ---- helpers

    async def _wait_until_ready(self) -> None:
        """Wait for the reaper and the data plane, which may be starting or restarting."""
        try:
            async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT):
                while not self._is_ready():
                    self._check_can_inject(allow_unready=True)
                    await asyncio.sleep(limits.OLD_REAPER_POLL_INTERVAL)
        except TimeoutError:
            self._check_can_inject()

    def _is_ready(self) -> bool:
        """Return whether the data plane is ready and all faults from before the last restart are reverted."""
        return self._executor.has_reverted_leftovers and self._proxy.ready

    def _check_can_inject(self, *, allow_unready: bool = False) -> None:
        if self._stopping:
            raise Refused("the peer is shutting down")
        self._check_allowed()
        if not (allow_unready or self._is_ready()):
            raise Refused("the watchdog or the proxy process of this node is not ready", hint="try again in a second")

    def _renew(self) -> None:
        """Extend `MAIN_LEASE`, unless it was extended very recently.

        Changing a fault calls this method several times in quick succession, and only the first call is needed. If the
        lease has expired while faults were active, it is not extended: those faults have already ended, and `run` must
        notice and report that.
        """
        now = self._clock.boot()
        end = now + TOXIPROXY_LEASE
        is_due = end - self._lease_end >= _RENEWAL_INTERVAL_SECONDS / 2
        if is_due and (now < self._lease_end or not self._active):
            self._lease_end = end
            self._proxy.set_lease(self._lease_end, MAIN_LEASE)

    def _create_injection(self, key: str, index: int, requested: RequestedFault, target: str) -> Injection:
        fault = self._executor.fault(requested.type)
        try:  # `Fault.decode` would reject the internal parameters that the toxiproxy API needs.
            parameters = convert(requested.parameters, proxy_fault_type(requested.type).parameters)
        except ValidationError as error:
            raise FaultRefused(f"{requested.type}: {error}") from None
        return Injection(
            index=index,
            fault=fault,
            target=target,
            parameters=parameters,
            key=f"{key}#{index}",
            seed=fault_seed(self._change_count, key, index),
        )

    def _keys_on_proxy(self, proxy: str) -> list[str]:
        return [
            key
            for key, injections in self._active.items()
            if any(injection.target == PROXY_TARGET_PREFIX + proxy for injection in injections)
        ]

    async def _send_to_data_plane(self, injections: Sequence[Injection]) -> None:
        # Callers check earlier too, but a slow write to the journal may have followed.
        self._check_can_inject()
        self._renew()
        try:
            async with asyncio.timeout(limits.INJECT_TIMEOUT):
                for injection in injections:
                    injection.maybe_active = True
                    key = data_plane_key(injection.key, injection.target)
                    proxy = injection.target.removeprefix(PROXY_TARGET_PREFIX)
                    parameters = encode_for_proxy(injection.parameters)
                    spec = FaultSpec(
                        key=key,
                        fault=injection.fault.type,
                        proxy=proxy,
                        parameters=parameters,
                        seed=injection.seed,
                        lease_end=self._lease_end,
                        lease=MAIN_LEASE,
                    )
                    await self._proxy.inject(spec)
        except TimeoutError:
            raise Refused(f"the proxy process did not inject the fault within {limits.INJECT_TIMEOUT:g} s") from None
        self._check_can_inject()

    def _schedule_revert_all(self, reason: str) -> None:
        if self._active:
            log.warning("reverting the faults set through the toxiproxy API (%d): %s", len(self._active), reason)
        self._schedule_revert(list(self._active))

    def _schedule_revert(self, keys: Iterable[str]) -> None:
        for key in keys:
            self._pending_reverts[key] = _PendingRevert(self._active.pop(key))

    async def _try_revert(self, key: str) -> None:
        """Make one attempt to revert a key, if it is in `_pending_reverts`."""
        pending = self._pending_reverts.get(key)
        if pending is None:
            return
        async with pending.lock:
            if key not in self._pending_reverts:
                return
            result = await self._executor.revert(key)
            if result.ok:
                del self._pending_reverts[key]
                await self._executor.forget(key)
            else:
                log.warning("%s could not be reverted yet: %s", key, result.error)

    async def _remove_from_data_plane(self, injections: Sequence[Injection]) -> None:
        for injection in injections:
            try:
                await self._proxy.revert(data_plane_key(injection.key, injection.target))
            except RaftchaosError as error:  # The revert of the whole key reports such errors and is retried.
                log.debug("%s could not be reverted immediately: %s", injection.key, error)
