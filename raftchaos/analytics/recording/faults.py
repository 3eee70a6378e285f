"""Records which faults were active and when, to distinguish expected anomalies from unexpected ones."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import asdict, replace

from raftchaos.common.records.record import Record
from raftchaos.common.schema.fault_type import ALL_STORAGE, Storage

TimeRange = tuple[float, float]
"""A start and an end, in seconds since the epoch."""
_MAX_FAULTS: Final = 1_000

AFTER_FAULT_SECONDS: Final = 120.0
"""A fault still explains anomalies for this long after its end."""


class SavedFault(Record, frozen=True):
    """The part of a `KnownFault` that a recording stores as one item, in a form that every release reads."""

    id: str
    start: float
    end: float | None = None
    nodes: frozenset[str] = frozenset()
    services: frozenset[str] = frozenset()


class KnownFault(SavedFault, frozen=True):
    """An injected fault: when it was active, where, and what it can have moved.

    `end` is None while the fault is active. An empty set of nodes, services, hosts or namespaces means all of them.
    """

    moved_storage: frozenset[Storage] = ALL_STORAGE
    hosts: frozenset[str] = frozenset()
    """The names and addresses of the hosts on which the fault acted."""
    namespaces: frozenset[str] = frozenset()
    """The Kubernetes namespaces to which the fault was confined."""

    def can_move(self, storage: Storage | None) -> bool:
        """Return whether the fault can change the usage of a storage. None stands for a load, which any fault can."""
        return storage is None or storage in self.moved_storage

    def explains(self, time: float, nodes: Iterable[str], services: Iterable[str]) -> bool:
        """Return whether this fault could have caused an observation at `time` on these nodes and services.

        At `time`, the fault must be active or have ended at most `AFTER_FAULT_SECONDS` earlier. It must also affect one
        of the nodes and one of the services. If the argument `nodes` or `services` is empty, that argument is not
        checked.
        """
        explains_until = time if self.end is None else self.end + AFTER_FAULT_SECONDS
        if not self.start <= time <= explains_until:
            return False
        observed_nodes = set(nodes)
        observed_services = set(services)
        nodes_match = not self.nodes or not observed_nodes or bool(self.nodes & observed_nodes)
        services_match = not self.services or not observed_services or bool(self.services & observed_services)
        return nodes_match and services_match


class FaultHistory:
    """The most recently reported faults, up to `_MAX_FAULTS`."""

    def __init__(self) -> None:
        self._faults: dict[str, KnownFault] = {}

    def __iter__(self) -> Iterator[KnownFault]:
        return iter(self._faults.values())

    def intervals(self, present: float, storage: Storage | None = None) -> list[TimeRange]:
        """Return when each fault was active, up to the time `present`. With `storage`, only those that can move it."""
        started = (fault for fault in self if fault.start <= present and fault.can_move(storage))
        return [(fault.start, present if fault.end is None else min(present, fault.end)) for fault in started]

    def update(self, faults: Iterable[KnownFault]) -> None:
        """Add active or ended faults, replacing those with the same ID.

        If there are more than `_MAX_FAULTS` faults, the least recently reported ones are evicted. Eviction ignores the
        faults' own timestamps, because those may be wrong.
        """
        for fault in faults:
            self._faults.pop(fault.id, None)
            self._faults[fault.id] = fault
        for fault_id in list(self._faults)[:-_MAX_FAULTS]:
            del self._faults[fault_id]

    def set_active(self, faults: Iterable[KnownFault], present: float) -> None:
        """Record that exactly these faults are active. Any other active fault ends at `present`, the current time."""
        active = {fault.id: fault for fault in faults}
        ended = [replace(fault, end=present) for fault in self if fault.end is None and fault.id not in active]
        self.update([*ended, *active.values()])

    def snapshot(self, present: float) -> list[SavedFault]:
        """Return all faults for saving, with the active ones marked as ending at `present`, the current time.

        Otherwise a fault whose end is never reported would stay active forever. A fault that is still active after a
        restart will be passed to `set_active` again.
        """
        return [
            SavedFault(fault.id, fault.start, present if fault.end is None else fault.end, fault.nodes, fault.services)
            for fault in self
        ]

    def restore(self, faults: Iterable[SavedFault], storage_by_id: Mapping[str, frozenset[Storage]]) -> None:
        """Add saved faults. One whose storage was not saved can have moved any."""
        self.update(
            KnownFault(**asdict(fault), moved_storage=storage_by_id.get(fault.id, ALL_STORAGE)) for fault in faults
        )
