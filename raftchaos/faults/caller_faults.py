"""Faults that a caller sets on the node's proxies directly: they belong to no task, and no leader grants them.

They end with the node's lease, as all faults do. A caller may also set some while there is no lease, since a machine
that has lost its cluster may be under test. So their records in the undo journal name main as their holder: the reaper
reverts them when main is dead, and leaves the end of the lease to main. In the proxy process they depend on
`MAIN_LEASE`, which is renewed here: if main hangs for too long, they end there for good.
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

_MAIN_RENEWAL: Final = 0.5  # main renews that lease this often

log = logging.getLogger(__name__)

_LABEL = 40  # characters of a label in a key: all keys must fit into one message to the proxy process


@dataclass(slots=True)
class _Over:
    """What must not be on any more but is not reverted yet: tried again until it is."""

    uses: tuple[Use, ...]
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held by who reverts it: a second one would find the books of the first closed."""


class OwnFaults:
    """The callers' faults since the peer started. `run` renews their lease and ends them when they may not continue."""

    def __init__(
        self,
        executor: FaultExecutor,
        proxy: ProxyControl,
        clock: Clock,
        *,
        incarnation: int,
        check: Callable[[], None],
    ) -> None:
        """`check` raises `Refused` with the reason while nothing may be active."""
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

    # ---- looking

    def active(self) -> Set[str]:
        """The keys of what is active."""
        return self._uses.keys()

    def uses_target(self, target: str) -> bool:
        """Whether something is, or may be, done to this target."""
        ending = [over.uses for over in self._ending.values()]
        every = [*self._starting.values(), *self._uses.values(), *ending]
        return any(use.target == target for uses in every for use in uses)

    # ---- changing

    async def inject(self, label: str, proxy: str, faults: Sequence[WantedFault]) -> str:
        """Inject faults into a proxy, all or none; returns their key."""
        await self._until_ready()
        self._count += 1
        key = f"{TOXIPROXY_RUN}{quote(label[:_LABEL], safe='')}/{self._incarnation}/{self._count}"
        uses = tuple(self._use(key, index, wanted, ON_PROXY + proxy) for index, wanted in enumerate(faults))
        self._starting[key] = uses
        try:
            await self._executor.record(key, uses, self._holder)
            await self._begin(uses)
        except BaseException:
            self._ending[key] = _Over(self._starting.pop(key))
            self.wake()  # if it cannot be reverted now, it is tried again
            await self._end(key)
            raise
        self._uses[key] = self._starting.pop(key)
        if len(self._uses) == 1:
            self.wake()  # from now on there is a lease to renew
        return key

    async def replace(self, key: str, faults: Sequence[WantedFault]) -> None:
        """Replace the faults of a key by as many others. The undo record of the old ones covers the new ones, so nobody
        waits for the disk. If the proxy process refuses them, the old ones stay; after any other error the key is over,
        since nobody knows which of them are active."""
        await self._until_ready()
        if key not in self._uses:
            raise Refused("it was reverted meanwhile")
        self._count += 1  # another seed, so that changes do not all start the same sample again
        present = self._uses[key]
        wanted = [self._use(key, use.index, fault, use.target) for use, fault in zip(present, faults, strict=True)]
        try:
            await self._begin(wanted)
        except FaultRefused:
            raise
        except BaseException:
            await self.revert(key)
            raise
        finally:
            if key not in self._uses:  # it ended meanwhile: what was injected after that goes too
                await self._off(wanted)
        for use, new in zip(present, wanted, strict=True):
            use.fault, use.parameters, use.seed = new.fault, new.parameters, new.seed

    async def again(self, proxy: str) -> None:
        """Inject a proxy's faults again, because it was replaced by a new one of the same name. The first that fails
        and all after it are over, so that nothing is shown as on that is not."""
        problem: RaftchaosError | None = None
        for key in self._on(proxy):
            uses = self._uses.get(key, ())
            try:
                if problem is None:
                    await self._until_ready()
                    await self._begin(uses)
            except RaftchaosError as error:
                problem = error
            if problem is not None:
                await self.revert(key)
            if key not in self._uses:  # it ended meanwhile: what was injected after that goes too
                await self._off(uses)
        if problem is not None:
            raise problem

    async def clear(self, proxy: str) -> None:
        """End all callers' faults of a proxy."""
        for key in self._on(proxy):
            await self.revert(key)

    async def revert(self, key: str) -> None:
        """End the faults of a key. Idempotent. What cannot be reverted now is tried again."""
        if key in self._uses:
            self._over([key])
            await self._end(key)

    async def stop(self) -> None:
        """Before the peer ends: nothing new begins, and everything is reverted."""
        self._stopping = True
        self._over_all("the peer ends")
        await asyncio.gather(*(self._end(key) for key in list(self._ending)))

    # ---- its life

    def on_renewed(self, end: float, epoch: int) -> None:
        """The lease keeper's listener."""

    def on_lapsed(self, epoch: int) -> None:
        """The lease keeper's listener: what was set before is over."""
        self._over_all("this node has lost the majority of its cluster")
        self.wake()

    def wake(self) -> None:
        """What may be on has perhaps changed: look now."""
        self._look.set()

    async def run(self) -> None:
        """Renew the lease, and revert what must not be active, until cancelled. A slow revert delays neither the
        renewal nor other reverts."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._look.clear()
                self._look_once()
                for key, over in self._ending.items():
                    if not over.turn.locked():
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
            self._over_all(f"main stood still for more than {limits.MAIN_LEASE:g} s")
            return
        try:
            self._check()
        except Refused as error:
            self._over_all(str(error))
            return
        self._renew()
        unfinished = self._executor.unfinished()
        by_hand = [key for key in self._uses if key not in unfinished]
        if by_hand:
            log.warning("reverted by hand: %s", ", ".join(by_hand))
            self._over(by_hand)

    # ---- inside

    async def _until_ready(self) -> None:
        """Wait for the reaper and the proxy process, which may be starting, at first or again."""
        try:
            async with asyncio.timeout(limits.CONTROL_CALL):
                while not self._ready():
                    self._may_begin(or_wait=True)
                    await asyncio.sleep(limits.CLEAN_POLL)
        except TimeoutError:
            self._may_begin()

    def _ready(self) -> bool:
        return self._executor.clean and self._proxy.ready

    def _may_begin(self, *, or_wait: bool = False) -> None:
        if self._stopping:
            raise Refused("the peer is about to end")
        self._check()
        if not (or_wait or self._ready()):
            raise Refused("the reaper or the proxy process of this node is not ready", hint="try again in a second")

    def _renew(self) -> None:
        """Extend the lease, unless that was done a moment ago: each change calls this several times. A lease that has
        ended is not extended: its faults are over, and `run` reports that."""
        now = self._clock.boot()
        end = now + limits.MAIN_LEASE
        if end - self._lease_end >= _MAIN_RENEWAL / 2 and (now < self._lease_end or not self._uses):
            self._lease_end = end
            self._proxy.set_lease(self._lease_end, MAIN_LEASE)

    def _use(self, key: str, index: int, wanted: WantedFault, target: str) -> Use:
        fault = self._executor.fault(wanted.type)
        try:  # not `Fault.decode`, which rejects the internal parameters that toxics need
            parameters = convert(wanted.parameters, declared(wanted.type).parameters)
        except ValidationError as error:
            raise FaultRefused(f"{wanted.type}: {error}") from None
        return Use(index, fault, target, parameters, f"{key}#{index}", fault_seed(self._count, key, index))

    def _on(self, proxy: str) -> list[str]:
        return [key for key, uses in self._uses.items() if any(use.target == ON_PROXY + proxy for use in uses)]

    async def _begin(self, uses: Sequence[Use]) -> None:
        self._may_begin()  # writing may have taken long
        self._renew()
        try:
            async with asyncio.timeout(limits.INJECT_TIMEOUT):
                for use in uses:
                    use.on = True
                    key, proxy = key_on(use.key, use.target), use.target.removeprefix(ON_PROXY)
                    parameters = encode_for_proxy(use.parameters)
                    spec = FaultSpec(
                        key, use.fault.type, proxy, parameters, use.seed, self._lease_end, lease=MAIN_LEASE
                    )
                    await self._proxy.inject(spec)
        except TimeoutError:
            raise Refused(f"the proxy process did not inject it within {limits.INJECT_TIMEOUT:g} s") from None
        self._may_begin()

    def _over_all(self, reason: str) -> None:
        if self._uses:
            log.warning("what the toxiproxy API has set is reverted (%d): %s", len(self._uses), reason)
        self._over(list(self._uses))

    def _over(self, keys: Iterable[str]) -> None:
        for key in keys:
            self._ending[key] = _Over(self._uses.pop(key))

    async def _end(self, key: str) -> None:
        """Revert what is over, again if that has failed before."""
        over = self._ending.get(key)
        if over is None:
            return
        async with over.turn:
            if key not in self._ending:
                return
            revert = await self._executor.revert(key)
            if revert.ok:
                del self._ending[key]
                await self._executor.forget(key)
            else:
                log.warning("%s could not be reverted yet: %s", key, revert.error)

    async def _off(self, uses: Sequence[Use]) -> None:
        for use in uses:
            try:
                await self._proxy.revert(key_on(use.key, use.target))
            except RaftchaosError as error:  # reverting the record reports it, and tries again
                log.debug("%s was not reverted at once: %s", use.key, error)
