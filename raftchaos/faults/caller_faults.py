"""Unmanaged faults, which a caller sets directly on the node's proxies through the toxiproxy API.

They belong to no task, and no leader grants them. Like all faults, they end when the node's lease expires. Unlike
others, they may be set while there is no lease, because a machine that has lost its cluster may be under test.

Their undo records therefore name the main process as the holder. The reaper reverts them when that process dies, and
leaves the expiry of the node's lease to this module. In the data plane they depend on a separate lease, `MAIN_LEASE`,
which this module renews, so they also end if the main process hangs for too long.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from msgspec import ValidationError, convert

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.core.caller_proxies import WantedFault
from raftchaos.core.interfaces import ProxyControl
from raftchaos.core.proxied import MAIN_LEASE, FaultSpec
from raftchaos.errors import FaultRefused, RaftchaosError, Refused
from raftchaos.faults.executor import FaultExecutor
from raftchaos.faults.proxy_fault import encode_for_proxy, key_on
from raftchaos.faults.uses import Use, fault_seed
from raftchaos.faults.watching import start_of
from raftchaos.model.api.faults import TOXIPROXY_RUN
from raftchaos.model.proxy_faults import declared
from raftchaos.model.runs import ON_PROXY

_MAIN_RENEWAL: Final = 0.5
"""How often the main process renews `MAIN_LEASE`."""

log = logging.getLogger(__name__)

_LABEL = 40
"""Labels in keys are truncated, because all keys must fit into one message to the data plane."""


@dataclass(slots=True)
class _Over:
    """Injections that must end. Reverting them is retried until it succeeds."""

    uses: tuple[Use, ...]
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held during a revert. A concurrent revert would find that the executor has forgotten the key."""


class OwnFaults:
    """The faults that callers have set. `run` renews their lease, and ends them when they are not allowed."""

    def __init__(
        self,
        executor: FaultExecutor,
        proxy: ProxyControl,
        clock: Clock,
        *,
        incarnation: int,
        check: Callable[[], None],
    ) -> None:
        """Start without faults. `check` must raise `Refused` with the reason whenever no fault may be active."""
        self._executor = executor
        self._proxy = proxy
        self._clock = clock
        self._incarnation = incarnation
        self._check = check
        self._holder = f"{os.getpid()} {start_of(os.getpid())}"
        self._starting: dict[str, tuple[Use, ...]] = {}
        self._uses: dict[str, tuple[Use, ...]] = {}
        self._ending: dict[str, _Over] = {}
        self._count = 0
        self._lease_end = 0.0
        self._stopping = False
        self._look = asyncio.Event()

    # ---- queries

    def active(self) -> Set[str]:
        """Return the keys of the active faults."""
        return self._uses.keys()

    def uses_target(self, target: str) -> bool:
        """Return whether a fault on the target is starting, active or not yet reverted."""
        ending = [pending.uses for pending in self._ending.values()]
        groups = [*self._starting.values(), *self._uses.values(), *ending]
        return any(injection.target == target for injections in groups for injection in injections)

    # ---- changes

    async def inject(self, label: str, proxy: str, faults: Sequence[WantedFault]) -> str:
        """Inject either all of the faults into a proxy or none of them, and return their common key."""
        await self._until_ready()
        self._count += 1
        key = f"{TOXIPROXY_RUN}{quote(label[:_LABEL], safe='')}/{self._incarnation}/{self._count}"
        injections = tuple(self._use(key, index, requested, ON_PROXY + proxy) for index, requested in enumerate(faults))
        self._starting[key] = injections
        try:
            await self._executor.record(key, injections, self._holder)
            await self._begin(injections)
        except BaseException:
            self._ending[key] = _Over(self._starting.pop(key))
            self.wake()  # `run` retries if the revert below fails.
            await self._end(key)
            raise
        self._uses[key] = self._starting.pop(key)
        if len(self._uses) == 1:
            self.wake()  # There is now a lease to renew.
        return key

    async def replace(self, key: str, faults: Sequence[WantedFault]) -> None:
        """Replace the faults of a key with the same number of other faults.

        The existing undo record covers the new faults, so this does not wait for the disk. If the data plane refuses
        them, the old faults remain. After any other error the key is reverted, because it is unknown which faults are
        active.
        """
        await self._until_ready()
        if key not in self._uses:
            raise Refused("it was reverted meanwhile")
        self._count += 1  # This changes the seed, so that each change draws a different sample.
        current = self._uses[key]
        replacements = [
            self._use(key, injection.index, fault, injection.target)
            for injection, fault in zip(current, faults, strict=True)
        ]
        try:
            await self._begin(replacements)
        except FaultRefused:
            raise
        except BaseException:
            await self.revert(key)
            raise
        finally:
            if key not in self._uses:  # The key was reverted meanwhile, so remove what was injected since.
                await self._off(replacements)
        for injection, replacement in zip(current, replacements, strict=True):
            injection.fault = replacement.fault
            injection.parameters = replacement.parameters
            injection.seed = replacement.seed

    async def again(self, proxy: str) -> None:
        """Inject a proxy's faults again after it was replaced by a new proxy of the same name.

        The first fault that fails and all later ones are reverted, so that no inactive fault is reported as active.
        """
        problem: RaftchaosError | None = None
        for key in self._on(proxy):
            injections = self._uses.get(key, ())
            try:
                if problem is None:
                    await self._until_ready()
                    await self._begin(injections)
            except RaftchaosError as error:
                problem = error
            if problem is not None:
                await self.revert(key)
            if key not in self._uses:  # The key was reverted meanwhile, so remove what was injected since.
                await self._off(injections)
        if problem is not None:
            raise problem

    async def clear(self, proxy: str) -> None:
        """Revert all unmanaged faults of a proxy."""
        for key in self._on(proxy):
            await self.revert(key)

    async def revert(self, key: str) -> None:
        """Revert the faults of a key. This is idempotent, and `run` retries it if it fails."""
        if key in self._uses:
            self._over([key])
            await self._end(key)

    async def stop(self) -> None:
        """Refuse new faults and revert all existing ones, because the peer is shutting down."""
        self._stopping = True
        self._over_all("the peer ends")
        await asyncio.gather(*(self._end(key) for key in list(self._ending)))

    # ---- leases

    def on_renewed(self, end: float, epoch: int) -> None:
        """Do nothing when the node's lease is renewed."""

    def on_lapsed(self, epoch: int) -> None:
        """End all faults, because the node's lease has expired."""
        self._over_all("this node has lost the majority of its cluster")
        self.wake()

    def wake(self) -> None:
        """Make `run` check immediately whether the faults may stay active."""
        self._look.set()

    async def run(self) -> None:
        """Renew the lease and revert faults that must end, until canceled.

        Each revert has its own task, so a slow one delays neither the renewal nor other reverts.
        """
        async with asyncio.TaskGroup() as group:
            while True:
                self._look.clear()
                self._look_once()
                for key, pending in self._ending.items():
                    if not pending.turn.locked():
                        group.create_task(self._end(key))
                try:
                    async with asyncio.timeout(_MAIN_RENEWAL if self._uses or self._ending else None):
                        await self._look.wait()
                except TimeoutError:
                    continue

    def _look_once(self) -> None:
        if not self._uses:
            return
        if self._clock.boot() >= self._lease_end:
            self._over_all(f"the main process stalled for more than {limits.MAIN_LEASE:g} s")
            return
        try:
            self._check()
        except Refused as error:
            self._over_all(str(error))
            return
        self._renew()
        unfinished = self._executor.unfinished()
        reverted_externally = [key for key in self._uses if key not in unfinished]
        if reverted_externally:
            log.warning("reverted by hand: %s", ", ".join(reverted_externally))
            self._over(reverted_externally)

    # ---- helpers

    async def _until_ready(self) -> None:
        """Wait for the reaper and the data plane, which may be starting or restarting."""
        try:
            async with asyncio.timeout(limits.CONTROL_CALL):
                while not self._ready():
                    self._may_begin(allow_unready=True)
                    await asyncio.sleep(limits.CLEAN_POLL)
        except TimeoutError:
            self._may_begin()

    def _ready(self) -> bool:
        return self._executor.clean and self._proxy.ready

    def _may_begin(self, *, allow_unready: bool = False) -> None:
        if self._stopping:
            raise Refused("the peer is about to end")
        self._check()
        if not (allow_unready or self._ready()):
            raise Refused("the reaper or the proxy process of this node is not ready", hint="try again in a second")

    def _renew(self) -> None:
        """Extend the lease, unless that happened very recently, since each change calls this several times.

        An expired lease is not extended. Its faults have ended, which `run` reports.
        """
        now = self._clock.boot()
        end = now + limits.MAIN_LEASE
        if end - self._lease_end >= _MAIN_RENEWAL / 2 and (now < self._lease_end or not self._uses):
            self._lease_end = end
            self._proxy.set_lease(self._lease_end, MAIN_LEASE)

    def _use(self, key: str, index: int, requested: WantedFault, target: str) -> Use:
        fault = self._executor.fault(requested.type)
        try:  # `Fault.decode` would reject the internal parameters that toxics need.
            parameters = convert(requested.parameters, declared(requested.type).parameters)
        except ValidationError as error:
            raise FaultRefused(f"{requested.type}: {error}") from None
        return Use(index, fault, target, parameters, f"{key}#{index}", fault_seed(self._count, key, index))

    def _on(self, proxy: str) -> list[str]:
        return [
            key
            for key, injections in self._uses.items()
            if any(injection.target == ON_PROXY + proxy for injection in injections)
        ]

    async def _begin(self, injections: Sequence[Use]) -> None:
        self._may_begin()  # Check again, because writing the undo record may have been slow.
        self._renew()
        try:
            async with asyncio.timeout(limits.INJECT_TIMEOUT):
                for injection in injections:
                    injection.on = True
                    key = key_on(injection.key, injection.target)
                    proxy = injection.target.removeprefix(ON_PROXY)
                    parameters = encode_for_proxy(injection.parameters)
                    spec = FaultSpec(
                        key, injection.fault.type, proxy, parameters, injection.seed, self._lease_end, lease=MAIN_LEASE
                    )
                    await self._proxy.inject(spec)
        except TimeoutError:
            raise Refused(f"the proxy process did not inject it within {limits.INJECT_TIMEOUT:g} s") from None
        self._may_begin()

    def _over_all(self, reason: str) -> None:
        if self._uses:
            log.warning("reverted the faults set through the toxiproxy API (%d): %s", len(self._uses), reason)
        self._over(list(self._uses))

    def _over(self, keys: Iterable[str]) -> None:
        for key in keys:
            self._ending[key] = _Over(self._uses.pop(key))

    async def _end(self, key: str) -> None:
        """Make one attempt to revert a key that is scheduled for it."""
        pending = self._ending.get(key)
        if pending is None:
            return
        async with pending.turn:
            if key not in self._ending:
                return
            revert = await self._executor.revert(key)
            if revert.ok:
                del self._ending[key]
                await self._executor.forget(key)
            else:
                log.warning("%s could not be reverted yet: %s", key, revert.error)

    async def _off(self, injections: Sequence[Use]) -> None:
        for injection in injections:
            try:
                await self._proxy.revert(key_on(injection.key, injection.target))
            except RaftchaosError as error:  # Reverting the undo record reports the error, and retries.
                log.debug("%s was not reverted at once: %s", injection.key, error)
