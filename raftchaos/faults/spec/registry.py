"""The catalog of all built-in fault types, `FAULTS`.

Each fault type is declared in a module of the same name. The catalog lists those modules, and imports a module only
when its entry is needed.

The entries describe only how faults are written in experiment documents. The implementations are in `raftchaos.faults`
and `raftchaos.proxy.faults`.
"""

from collections import UserDict
from collections.abc import Iterable
from importlib import import_module
from typing import Final

from raftchaos.common.schema.fault_type import FaultParameters, FaultType, Storage
from raftchaos.faults import catalog
from raftchaos.proxy.catalog import INTERNAL_FAULTS, PROXY_FAULTS, proxy_fault_type


class _LazyCatalog(UserDict[str, FaultType]):
    """A mapping that imports each fault's module on first access, because a document uses only a few faults.

    Until then, the stored value is None.
    """

    def __getitem__(self, name: str) -> FaultType:
        fault: FaultType | None = self.data[name]
        if fault is None:
            fault = (
                proxy_fault_type(name) if name in PROXY_FAULTS else import_module(f"{catalog.__name__}.{name}").FAULT
            )
            self.data[name] = fault
        return fault


_FAULT_NAMES: Final = sorted([*PROXY_FAULTS, *catalog.HOST_FAULTS])
FAULTS: Final = _LazyCatalog(dict.fromkeys(_FAULT_NAMES))  # type: ignore[arg-type]
"""The catalog entry of every fault type, keyed by the type's name, in alphabetical order."""

_UNKNOWN: Final = FaultType(
    type="unknown",
    kind="continuous",
    parameters=FaultParameters,
    summary="a fault of a plug-in that is not installed here",
    revert_seconds=0.0,
)


def traits_of(name: str) -> FaultType:
    """Return the catalog entry that has the traits of any fault type that a task may contain.

    That includes the internal types. A plug-in that this process lacks has the default of every trait.
    """
    return proxy_fault_type(name) if name in INTERNAL_FAULTS else FAULTS.get(name, _UNKNOWN)


def storage_moved_by(names: Iterable[str]) -> frozenset[Storage]:
    """Return the storage that any of these fault types can fill or free."""
    return frozenset(storage for name in names for storage in traits_of(name).moved_storage)
