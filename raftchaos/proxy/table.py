"""Which faults are active, under which lease, and what they did. Pure: callers pass the time.

A fault with a pulse is always in the table; its schedule says when it is active at its proxy.

Each fault depends on one of two leases. A lease that has ended is not extended: its faults are over for good. Every
method that takes `now` (CLOCK_BOOTTIME seconds) first checks both leases.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos import limits
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.proxied import LEASES, NODE_LEASE, FaultSpec
from raftchaos.errors import FaultRefused
from raftchaos.proxy.effects import Effects, merged
from raftchaos.proxy.schedule import Schedule, schedule_of
from raftchaos.proxy.toxic import Fault

_PROXY_RUNS_REMEMBERED: Final = 10_000  # ended runs that are refused when they are asked for again

_LEAVING: Final = ""
"""The key of what another one takes the place of, while that begins."""


@dataclass(frozen=True, slots=True)
class ActiveFault:
    """A fault that is active."""

    spec: FaultSpec
    fault: Fault
    schedule: Schedule | None = None
    """When it comes and goes; None if it is active all the time."""

    def on(self, now: float) -> bool:
        """Whether it touches anything now."""
        return self.schedule is None or self.schedule.on(now)


class FaultTable:
    """The faults of all proxies. `on_change(proxy)` is called whenever the answer of `faults(proxy)` changes."""

    def __init__(
        self,
        catalogue: Mapping[str, type[Fault]],
        on_change: Callable[[str], None],
        delays: LogHistogram | None = None,
        place: Callable[[Fault, str], None] = lambda fault, proxy: None,
    ) -> None:
        """`delays` records the delays made by all faults, in milliseconds. `place` tells a new fault of its proxy."""
        self._place = place
        self._delays = delays or LogHistogram()
        self._catalogue = catalogue
        self._on_change = on_change
        self._active: dict[str, ActiveFault] = {}  # by key
        self._over: dict[str, None] = {}  # keys of those that have ended, oldest first
        self._effects: dict[str, Effects] = {}  # of those that have ended, oldest first
        self._lease_ends = dict.fromkeys(LEASES, 0.0)  # 0: there was no such lease yet
        self.next_end = math.inf
        """When something that is on ends by itself, unless its lease is renewed."""

    # ---- looking

    def faults(self, proxy: str, now: float) -> list[Fault]:
        """The faults on at one proxy now: by their `order`, then by when they began."""
        found = [active.fault for active in self._active.values() if active.spec.proxy == proxy and active.on(now)]
        return [part for fault in sorted(found, key=lambda fault: fault.order) for part in fault.parts(now)]

    def of_run(self, key_prefix: str) -> list[ActiveFault]:
        """The active faults whose keys are `<key_prefix>@<proxy>`."""
        return [active for key, active in self._active.items() if key == f"{key_prefix}@{active.spec.proxy}"]

    def switches(self, now: float) -> dict[str, float]:
        """When the next pulse switches or turn ends, by proxy; only proxies that have one."""
        found: dict[str, float] = {}
        for active in self._active.values():
            proxy, instant = active.spec.proxy, (active.schedule or active.fault).next_switch(now)
            if instant != math.inf:
                found[proxy] = min(instant, found.get(proxy, instant))
        return found

    def keys(self) -> list[str]:
        """The keys of what is active, sorted."""
        return sorted(self._active)

    def active(self) -> dict[str, tuple[str, str]]:
        """Type and proxy of each fault, by key; pulses that are off now included."""
        return {key: (active.spec.fault, active.spec.proxy) for key, active in self._active.items()}

    def effects(self) -> dict[str, Effects]:
        """What every known fault did, the ended ones included."""
        return {key: self.effect(key) for key in {**self._effects, **self._active}}

    def effect(self, key: str) -> Effects:
        """What one fault did; empty if it is not known."""
        active = self._active.get(key)
        return merged([self._effects.get(key, {}), active.fault.effect.report() if active else {}])

    # ---- the lease

    @property
    def lease_end(self) -> float:
        """When the node's lease ends; 0: there was none yet."""
        return self._lease_ends[NODE_LEASE]

    def expire(self, now: float) -> bool:
        """End everything whose lease has ended; True if something was active."""
        if now < self.next_end:
            return False
        self._end([key for key, active in self._active.items() if self._lease_ends[active.spec.lease] <= now])
        return True

    def take_lease(self, end: float, now: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease. If it has ended already, all its faults end first."""
        self.expire(now)
        self._lease_ends[lease] = max(self._lease_ends[lease], end)
        self._find_next_end()

    # ---- changing

    def inject(self, spec: FaultSpec, proxies: Iterable[str], now: float) -> None:
        """Begin a fault, or replace the one with its key if the values differ.

        Raises FaultRefused; then the old one stays.
        """
        self._check_lease(spec, now)
        self.take_lease(spec.lease_end, now, spec.lease)
        self._begin(spec, set(proxies), now)

    def replace(self, wanted: Sequence[FaultSpec], proxies: Iterable[str], now: float) -> dict[str, str]:
        """Make these the only faults; those that are active already continue unchanged.

        Returns the keys of those that cannot begin, each with the reason.
        """
        keys = {spec.key for spec in wanted}
        self.expire(now)
        self._end([key for key in self._active if key not in keys])
        refused: dict[str, str] = {}
        present = set(proxies)
        for spec in wanted:
            try:
                self._check_lease(spec, now)
                self.take_lease(spec.lease_end, now, spec.lease)
                self._begin(spec, present, now)
            except FaultRefused as error:
                refused[spec.key] = str(error)
        return refused

    def revert(self, *keys: str) -> dict[str, Effects]:
        """End faults for good: even a late request cannot begin them again. Returns what each did."""
        self._end(self._active.keys() & set(keys))
        for key in keys:
            self._remember(key)
        return {key: self._effects.get(key, {}) for key in keys}

    def forget(self, key: str) -> None:
        """Drop the effect of an ended fault."""
        self._effects.pop(key, None)

    def proxy_removed(self, proxy: str) -> None:
        """End the faults of a removed proxy."""
        self._end([key for key, active in self._active.items() if active.spec.proxy == proxy], over=False)

    # ---- inside

    def _check_lease(self, spec: FaultSpec, now: float) -> None:
        if spec.lease_end <= now:
            raise FaultRefused(f"{spec.key}: its lease ended {now - spec.lease_end:.3f} s ago")

    def _begin(self, spec: FaultSpec, proxies: set[str], now: float) -> None:
        key = spec.key
        before = self._active.get(key)
        if before is not None and before.spec.same_fault(spec):
            return
        if spec.key in self._over:
            raise FaultRefused(f"{spec.key} is over; a fault does not begin twice")
        if spec.proxy not in proxies:
            raise FaultRefused(f"there is no proxy {spec.proxy!r} on this node")
        kind = self._catalogue.get(spec.fault)
        if kind is None:
            known = ", ".join(sorted(self._catalogue))
            raise FaultRefused(f"{spec.fault!r} is no fault of the proxy, expected one of {known}")
        try:
            fault = kind.read(spec.parameters, spec.seed)
            self._place(fault, spec.proxy)
        except ValueError as error:
            raise FaultRefused(f"{spec.fault}: {error}") from None
        fault.effect.delays, fault.spares = self._delays, spec.spares
        if before is not None:  # it ends after the new one has begun behind it, so that its held data moves there
            before.fault.replaced()
            self._active[_LEAVING] = self._active.pop(key)
        self._active[key] = ActiveFault(spec, fault, schedule_of(fault.pulse, spec.began or now))
        self._find_next_end()
        try:
            self._on_change(spec.proxy)
        finally:
            if before is not None:
                self._end([_LEAVING], over=False)

    def _end(self, keys: Collection[str], *, over: bool = True) -> None:
        ended = [self._active.pop(key) for key in keys]
        self._find_next_end()
        for proxy in sorted({active.spec.proxy for active in ended}):
            self._on_change(proxy)  # before the effects are read below: what is released now still counts
        for active in ended:
            key = active.spec.key
            self._effects[key] = merged([self._effects.pop(key, {}), active.fault.effect.report()])
            if over:
                self._remember(key)
        while len(self._effects) > limits.PROXY_EFFECTS:
            del self._effects[next(iter(self._effects))]

    def _find_next_end(self) -> None:
        ends = {self._lease_ends[active.spec.lease] for active in self._active.values()}
        self.next_end = min(ends, default=math.inf)

    def _remember(self, key: str) -> None:
        self._over.pop(key, None)
        self._over[key] = None
        while len(self._over) > _PROXY_RUNS_REMEMBERED:
            del self._over[next(iter(self._over))]
