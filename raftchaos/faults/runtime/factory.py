"""Creates the implementation of a fault type from its name."""

import importlib

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.system import portability
from raftchaos.faults.base import Fault, Host
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.plugins.packages import PLUGIN_MODULES
from raftchaos.faults.proxy_adapter.managed import build_proxy_fault
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.catalog import ALL_PROXY_FAULTS


def build_fault(host: Host, name: str) -> Fault:
    """Import and create the fault whose type is `name`.

    The fault may be unusable on this machine. Call `Fault.unsupported_reason` to find out.

    Raises:
        HostEnvironmentError: The fault acts on the host rather than in a proxy, and this is not Linux.
    """
    if name in ALL_PROXY_FAULTS:
        return build_proxy_fault(name, host)
    if not portability.IS_LINUX:
        raise HostEnvironmentError("host faults need Linux; only the faults of proxies work on this system")
    entry = FAULTS[name]
    module = entry.implementation if isinstance(entry, HostFaultType) else PLUGIN_MODULES[name]
    fault: Fault = importlib.import_module(module).make(host)
    return fault
