"""`HostFaultType`, the catalog entry of a built-in fault on hosts or pods."""

from raftchaos.common.schema.fault_type import FaultType, Storage


class HostFaultType(FaultType, frozen=True, kw_only=True):
    """The catalog entry of a built-in fault that no proxy injects."""

    implementation: str
    """The name of the module whose `make(host)` creates the fault. Validation never imports it."""
    affects_calls_unevenly: bool
    stays_on_host: bool = True
    moved_storage: frozenset[Storage]
