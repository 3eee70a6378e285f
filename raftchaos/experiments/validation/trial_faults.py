"""Validation of the faults that a scan injects. They follow the same rules as the faults in a document."""

from __future__ import annotations

from typing import Final

from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.common.schema.fault_type import REDIRECT_PARAMETERS
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.experiments.validation.faults import ValidationContext, resolve_fault_list
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.spec.trials import TrialFault

_RESERVED_PARAMETERS: Final = ("proxy", *REDIRECT_PARAMETERS, "pulse")
"""The parameters that say where and when a fault is active, which the scan decides."""


def parse_trial_fault(fault: TrialFault) -> ProxyParameters:
    """Return the parameters of a trial fault as an object.

    Raises:
        UsageError: The type is not a proxy fault that a document could name, or the parameters are invalid.
    """
    if fault.type not in PROXY_FAULTS:
        raise UsageError(
            f"the fault {fault.id!r} has the type {fault.type!r}, expected one of {', '.join(PROXY_FAULTS)}"
        )
    for name in _RESERVED_PARAMETERS:
        if name in fault.parameters:
            raise UsageError(f"the fault {fault.id!r} has the parameter {name}, which is not allowed in a scan")
    problems = Problems()
    context = ValidationContext(Origin(f"the fault {fault.id!r}"), (), problems)
    resolve_fault_list(context, [{"type": fault.type, "parameters": fault.parameters}])
    try:
        problems.raise_if_any()
    except InvalidDocument as error:
        raise UsageError(error.message, details=error.details) from None
    return parse_model_or_raise(proxy_fault_type(fault.type).parameters, fault.parameters)
