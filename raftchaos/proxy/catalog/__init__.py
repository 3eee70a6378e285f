"""The declarations of the faults that a proxy injects.

Each module is named after one fault type. It defines the class of the fault's parameters and its catalog entry,
`FAULT`. The same parameter classes validate documents and configure the implementations in `raftchaos.proxy.faults`.
"""

from importlib import import_module
from pkgutil import iter_modules
from typing import Final

lazy from raftchaos.proxy.spec.fault_parameters import ProxyFaultType

REDIRECT: Final = "redirect"
INTERNAL_FAULTS: Final = (REDIRECT,)
"""The fault types that only raftchaos itself adds to an experiment. They are hidden from the catalog of faults."""
ALL_PROXY_FAULTS: Final = tuple(sorted(file.name for file in iter_modules(__path__)))
"""All fault types that proxies implement, including the internal ones."""
PROXY_FAULTS: Final = tuple(name for name in ALL_PROXY_FAULTS if name not in INTERNAL_FAULTS)
"""The proxy fault types that users can specify in experiment documents."""


def proxy_fault_type(name: str) -> ProxyFaultType:
    """Import and return the catalog entry of a type in `ALL_PROXY_FAULTS`."""
    fault: ProxyFaultType = import_module(f"{__name__}.{name}").FAULT
    return fault
