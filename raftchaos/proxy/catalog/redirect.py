"""The internal `redirect` fault, which sends a running program's connections through a proxy without affecting them.

An experiment document cannot specify this fault. A task runs it from before its baseline until after its verdict, so
that the switch to the proxy is not mistaken for the effect of the task's other faults.
"""

from typing import Annotated

from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, ProxyParameters


class RedirectParameters(ProxyParameters):
    """Intercepts the calls that `service`, `dependency` and `externalHost` select."""

    faults: Annotated[list[str] | None, "The types of the faults that will act on the intercepted calls."] = None
    allow: Annotated[list[str] | None, "The opt-ins that the experiment gives."] = None


FAULT = ProxyFaultType(
    type="redirect",
    parameters=RedirectParameters,
    protocol="tcp",
    summary="the calls of a running program pass through a proxy",
    activity_phrase="during the interception",
    affects_calls_unevenly=False,
    call_delay=None,
    stays_in_pods=False,
)
