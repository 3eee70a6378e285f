"""The table of the active faults of all proxies, with their leases and their effects.

Each fault has a unique key and depends on a lease, which the main process keeps extending. There are two leases:
`NODE_LEASE`, which the cluster grants for the faults of experiments, and one that lasts as long as the main process
runs. When a lease expires, its faults end permanently, even if the lease is renewed afterward. Every method that
changes the table and takes `now` checks the leases first.

A pulsing fault stays in the table while it is off.

The table has no clock: callers pass the time in CLOCK_BOOTTIME seconds.
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.errors import FaultRefused
from raftchaos.common.schema.fault_type import Pulse
from raftchaos.proxy.measurement.effects import Effects, merge_effects
from raftchaos.proxy.spec.proxy_spec import LEASES, NODE_LEASE, FaultSpec
from raftchaos.proxy.toxics.toxic import TrafficFault

_MIN_SWITCH_DELAY_SECONDS = 0.001  # This keeps rounding errors from making a timer fire repeatedly.

# The keys of ended faults are kept so that a late request cannot revive them.
_MAX_ENDED_KEYS: Final = 10_000

_REPLACED_KEY: Final = ""
"""The temporary key of a fault that is being replaced, while its successor starts."""


@dataclass(frozen=True, slots=True)
class PulseSchedule:
    """A repeating cycle of an on phase and an off phase, which begins at `starts_at` (CLOCK_BOOTTIME seconds)."""

    starts_at: float
    active_seconds: float
    dormant_seconds: float

    def is_on(self, now: float) -> bool:
        """Return whether the pulse is on at this time. The moment of a switch belongs to the new state."""
        if now < self.starts_at:
            return False
        _, elapsed_seconds = self._current_cycle(now)
        return elapsed_seconds < self.active_seconds

    def next_switch_at(self, now: float) -> float:
        """Return the time of the next switch, which is always later than `now`."""
        if now < self.starts_at:
            return self.starts_at
        cycle_start, elapsed_seconds = self._current_cycle(now)
        if elapsed_seconds < self.active_seconds:
            return max(cycle_start + self.active_seconds, now + _MIN_SWITCH_DELAY_SECONDS)
        return max(cycle_start + self.active_seconds + self.dormant_seconds, now + _MIN_SWITCH_DELAY_SECONDS)

    def _current_cycle(self, now: float) -> tuple[float, float]:
        """Return the start of the current cycle, and the seconds that have elapsed since."""
        period_seconds = self.active_seconds + self.dormant_seconds
        elapsed_seconds = (now - self.starts_at) % period_seconds
        return now - elapsed_seconds, elapsed_seconds


def pulse_schedule(pulse: Pulse | None, injected_at: float) -> PulseSchedule | None:
    """Return the schedule of a fault that was injected at `injected_at`, or None if it has no pulse."""
    if pulse is None:
        return None
    return PulseSchedule(injected_at + pulse.initial_delay_seconds, pulse.active_seconds, pulse.dormant_seconds)


@dataclass(frozen=True, slots=True)
class ActiveFault:
    """An entry of the fault table."""

    spec: FaultSpec
    fault: TrafficFault
    schedule: PulseSchedule | None = None
    """The schedule of the fault's pulse, or None if the fault is always on."""
    is_switched_off: bool = False
    """Whether the fault is off for good, and only keeps its redirect in place until it is reverted."""

    def is_on(self, now: float) -> bool:
        """Return whether the fault is switched on at this time."""
        return not self.is_switched_off and (self.schedule is None or self.schedule.is_on(now))


class FaultTable:
    """The faults of all proxies of the process."""

    def __init__(
        self,
        fault_classes: Mapping[str, type[TrafficFault]],
        on_change: Callable[[str], None],
        delays: LogHistogram | None = None,
    ) -> None:
        """Create an empty table.

        Args:
            fault_classes: The fault classes, by type.
            on_change: Called with the name of a proxy whenever the table adds or removes one of its faults.
            delays: The histogram in which all faults record their delays, in milliseconds.
        """
        self._delays = delays or LogHistogram()
        self._fault_classes = fault_classes
        self._on_change = on_change
        self._active: dict[str, ActiveFault] = {}
        self._ended_keys: dict[str, None] = {}  # This is an ordered set, oldest first.
        self._ended_effects: dict[str, Effects] = {}  # The oldest entry comes first.
        self._lease_ends = dict.fromkeys(LEASES, 0.0)  # A lease that has never been set ends at 0.
        self.next_expiry = math.inf
        """The earliest end of a lease on which an active fault depends."""

    # ---- Queries

    def entries_on(self, proxy: str) -> list[ActiveFault]:
        """Return the faults on a proxy, oldest first."""
        return [entry for entry in self._active.values() if entry.spec.proxy == proxy]

    def faults_on(self, proxy: str, now: float) -> list[TrafficFault]:
        """Return the faults that act on a proxy's traffic now, sorted by `order` and then by time of injection."""
        faults = [entry.fault for entry in self.entries_on(proxy) if entry.is_on(now) and entry.fault.acts_on_traffic]
        return sorted(faults, key=lambda fault: fault.order)

    def next_switches(self, now: float) -> dict[str, float]:
        """Return, by proxy, the next time at which a pulse switches on or off."""
        switch_times: dict[str, float] = {}
        for entry in self._active.values():
            if entry.schedule is not None:
                proxy = entry.spec.proxy
                switch_at = entry.schedule.next_switch_at(now)
                switch_times[proxy] = min(switch_at, switch_times.get(proxy, switch_at))
        return switch_times

    def keys(self) -> list[str]:
        """Return the sorted keys of the active faults."""
        return sorted(self._active)

    def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the type and the proxy of each fault by key, including pulses that are currently off."""
        return {key: (entry.spec.fault, entry.spec.proxy) for key, entry in self._active.items()}

    def effects(self) -> dict[str, Effects]:
        """Return the effects of all active and ended faults, by key."""
        return {key: self.effect(key) for key in {**self._ended_effects, **self._active}}

    def effect(self, key: str) -> Effects:
        """Return the effect of one fault, which is empty if the key is unknown."""
        entry = self._active.get(key)
        return merge_effects([self._ended_effects.get(key, {}), entry.fault.effect.report() if entry else {}])

    # ---- Leases

    @property
    def lease_end(self) -> float:
        """The end of the lease `NODE_LEASE`, or 0 if it has never been set."""
        return self._lease_ends[NODE_LEASE]

    def expire(self, now: float) -> bool:
        """End the faults whose lease has expired, and return whether there were any."""
        if now < self.next_expiry:
            return False
        self._end([key for key, entry in self._active.items() if self._lease_ends[entry.spec.lease] <= now])
        return True

    def extend_lease(self, end: float, now: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease to `end`. If the lease has already expired, its faults end before it is extended."""
        self.expire(now)
        self._lease_ends[lease] = max(self._lease_ends[lease], end)
        self._update_next_expiry()

    # ---- Changes

    def inject(self, spec: FaultSpec, proxies: Iterable[str], now: float) -> None:
        """Inject a fault. If a fault with the same key but different parameters is active, replace it.

        Args:
            proxies: The names of the existing proxies.

        Raises:
            FaultRefused: The fault cannot be injected. Any active fault with the same key stays active.
        """
        self._check_lease(spec, now)
        self.extend_lease(spec.lease_end, now, spec.lease)
        self._begin(spec, set(proxies), now)

    def replace_all(self, specs: Sequence[FaultSpec], proxies: Iterable[str], now: float) -> dict[str, str]:
        """Replace all active faults with `specs`. A fault in `specs` that is already active continues unchanged.

        Return the reason for each fault that could not be injected, by key.
        """
        keys = {spec.key for spec in specs}
        self.expire(now)
        self._end([key for key in self._active if key not in keys])
        refusal_reasons: dict[str, str] = {}
        proxy_names = set(proxies)
        for spec in specs:
            try:
                self._check_lease(spec, now)
                self.extend_lease(spec.lease_end, now, spec.lease)
                self._begin(spec, proxy_names, now)
            except FaultRefused as error:
                refusal_reasons[spec.key] = str(error)
        return refusal_reasons

    def switch_off(self, key: str) -> str | None:
        """Keep a fault from affecting anything, and return the name of its proxy, or None if it has ended."""
        entry = self._active.get(key)
        if entry is None:
            return None
        if not entry.is_switched_off:
            self._active[key] = replace(entry, is_switched_off=True)
            self._on_change(entry.spec.proxy)
        return entry.spec.proxy

    def revert(self, *keys: str) -> dict[str, Effects]:
        """End faults permanently, so that a late request cannot inject them again. Return their effects."""
        self._end(self._active.keys() & set(keys))
        for key in keys:
            self._mark_ended(key)
        return {key: self._ended_effects.get(key, {}) for key in keys}

    def forget(self, key: str) -> None:
        """Discard the effect counters of a fault that has ended."""
        self._ended_effects.pop(key, None)

    def on_proxy_removed(self, proxy: str) -> None:
        """End the faults of a removed proxy."""
        self._end([key for key, entry in self._active.items() if entry.spec.proxy == proxy], permanently=False)

    # ---- Internals

    def _check_lease(self, spec: FaultSpec, now: float) -> None:
        if spec.lease_end <= now:
            raise FaultRefused(f"cannot inject {spec.key}: its lease ended {now - spec.lease_end:.3f} s ago")

    def _begin(self, spec: FaultSpec, proxies: set[str], now: float) -> None:
        key = spec.key
        previous_entry = self._active.get(key)
        if previous_entry is not None and previous_entry.spec.is_same_fault(spec):
            return
        if spec.key in self._ended_keys:
            raise FaultRefused(f"{spec.key} has already ended and cannot be injected again")
        if spec.proxy not in proxies:
            raise FaultRefused(f"there is no proxy {spec.proxy!r} on this node")
        fault_class = self._fault_classes.get(spec.fault)
        if fault_class is None:
            known_types = ", ".join(sorted(self._fault_classes))
            raise FaultRefused(f"{spec.fault!r} is not a proxy fault, expected one of {known_types}")
        try:
            fault = fault_class.from_parameters(spec.parameters, spec.seed)
        except ValueError as error:
            raise FaultRefused(f"{spec.fault}: {error}") from None
        fault.effect.delays = self._delays
        fault.exempt_probes = spec.exempt_probes
        # The old fault ends only after the new one has started, so that the data that the old fault has queued passes
        # to the new one.
        if previous_entry is not None:
            previous_entry.fault.on_replaced()
            self._active[_REPLACED_KEY] = self._active.pop(key)
        self._active[key] = ActiveFault(spec, fault, pulse_schedule(fault.pulse, spec.first_injected_at or now))
        self._update_next_expiry()
        try:
            self._on_change(spec.proxy)
        finally:
            if previous_entry is not None:
                self._end([_REPLACED_KEY], permanently=False)

    def _end(self, keys: Collection[str], *, permanently: bool = True) -> None:
        ended_entries = [self._active.pop(key) for key in keys]
        self._update_next_expiry()
        for proxy in sorted({entry.spec.proxy for entry in ended_entries}):
            # Notify the proxy first. It then releases the data that the faults were holding, which must be included in
            # the effects that are read below.
            self._on_change(proxy)
        for entry in ended_entries:
            key = entry.spec.key
            self._ended_effects[key] = merge_effects([self._ended_effects.pop(key, {}), entry.fault.effect.report()])
            if permanently:
                self._mark_ended(key)
        while len(self._ended_effects) > limits.MAX_RETAINED_EFFECTS:
            del self._ended_effects[next(iter(self._ended_effects))]

    def _update_next_expiry(self) -> None:
        lease_ends = {self._lease_ends[entry.spec.lease] for entry in self._active.values()}
        self.next_expiry = min(lease_ends, default=math.inf)

    def _mark_ended(self, key: str) -> None:
        self._ended_keys.pop(key, None)
        self._ended_keys[key] = None
        while len(self._ended_keys) > _MAX_ENDED_KEYS:
            del self._ended_keys[next(iter(self._ended_keys))]
