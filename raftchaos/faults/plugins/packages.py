"""Load the faults of installed Python packages from the entry point group `raftchaos.faults`.

An entry point names a module that defines `FAULT` (a `FaultType`) and `make(host)` (which returns a `Fault`). If the
fault can be reverted, the module also defines `undo(step)`. That function executes an undo step. The step's key `do`
has the value `plugin:<type>`.

The reaper, a small watchdog process, imports the plug-in's module to call `undo`. A plug-in's module should therefore
have few dependencies.
"""

import importlib
import logging
from importlib.metadata import EntryPoint, entry_points
from typing import Final

from raftchaos.common.schema.fault_type import FaultType
from raftchaos.faults.journal.plugin_steps import ENTRY_POINT_GROUP
from raftchaos.faults.spec.registry import FAULTS
lazy from raftchaos.faults.requirements.capabilities import REQUIREMENTS

log = logging.getLogger(__name__)


PLUGIN_MODULES: Final[dict[str, str]] = {}
"""The name of the module that implements each fault type from a third-party package, keyed by fault type."""


def load() -> dict[str, str]:
    """Register the faults of installed packages. Calling this function again is harmless.

    Returns:
        The error message for each plug-in that failed to load, by entry point name.
    """
    errors: dict[str, str] = {}
    for entry_point in sorted(entry_points(group=ENTRY_POINT_GROUP)):
        try:
            fault_type = _load_fault_type(entry_point)
        except Exception as error:  # noqa: BLE001 - a broken plug-in must not stop the others
            errors[entry_point.name] = f"{type(error).__name__}: {error}"
            log.warning(
                "ignoring the plug-in %s from %s: %s", entry_point.name, entry_point.value, errors[entry_point.name]
            )
        else:
            FAULTS[fault_type.type] = fault_type
            PLUGIN_MODULES[fault_type.type] = entry_point.value
    # Sort the catalog by fault type. Use the underlying dictionary, because `FAULTS` loads its values lazily and
    # `FAULTS.items()` would load all of them.
    FAULTS.data = dict(sorted(FAULTS.data.items()))
    return errors


def _load_fault_type(entry_point: EntryPoint) -> FaultType:
    module = importlib.import_module(entry_point.value)
    fault_type = module.FAULT
    if not isinstance(fault_type, FaultType) or fault_type.type != entry_point.name:
        raise TypeError(f"FAULT must be a FaultType named {entry_point.name}, but is {fault_type!r}")
    fault_type.parameters.field_names()  # This raises TypeError if a parameter has no description.
    if fault_type.type in FAULTS and PLUGIN_MODULES.get(fault_type.type) != entry_point.value:
        raise ValueError(f"the type {fault_type.type} is taken by {PLUGIN_MODULES.get(fault_type.type, 'raftchaos')}")
    unknown_needs = sorted(set(fault_type.needs) - set(REQUIREMENTS))
    if unknown_needs:
        raise ValueError(
            f"unknown requirements in `needs`: {', '.join(unknown_needs)}; available: {', '.join(REQUIREMENTS)}"
        )
    # A continuous fault stays active until it is reverted, so it must define `undo`.
    required_functions = ("make", "undo") if fault_type.kind == "continuous" else ("make",)
    missing = [name for name in required_functions if not hasattr(module, name)]
    if missing:
        raise TypeError(f"the plug-in's module does not define {' and '.join(missing)}")
    return fault_type
