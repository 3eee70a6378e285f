"""Derives the redirects that the steps of an experiment need.

To a node, a redirect is a step with one internal fault. The replicated state machine calls this module, so it does not
read the fault catalog.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.schema.fault_type import SELECTION_PARAMETERS, SPEAKS_HTTP_PARAMETER
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.proxy.catalog import REDIRECT


def selection_of(fault: ResolvedFault) -> dict[str, str]:
    """Return the parameters that say whose connections to which server a fault or a redirect affects."""
    values = {name: fault.parameters.get(name) for name in SELECTION_PARAMETERS}
    return {name: value for name, value in values.items() if isinstance(value, str)}


def uses_redirect(step: ResolvedStep, redirect: ResolvedStep) -> bool:
    """Return whether a fault of the step acts on the connections of this redirect."""
    key = _redirect_key(redirect, redirect.faults[0])
    return any(fault.is_redirected and _redirect_key(step, fault) == key for fault in step.faults)


def redirect_steps(steps: Sequence[ResolvedStep]) -> tuple[ResolvedStep, ...]:
    """Return one redirect for each distinct selection of the redirected faults, in the order of their first use."""
    uses_by_key: dict[bytes, list[tuple[ResolvedStep, ResolvedFault]]] = {}
    for step in steps:
        for fault in step.faults:
            if fault.is_redirected:
                uses_by_key.setdefault(_redirect_key(step, fault), []).append((step, fault))
    return tuple(_redirect_step(uses) for uses in uses_by_key.values())


def _redirect_key(step: ResolvedStep, fault: ResolvedFault) -> bytes:
    return pack((selection_of(fault), bool(step.pod_rules)))


def _redirect_step(uses: Sequence[tuple[ResolvedStep, ResolvedFault]]) -> ResolvedStep:
    first_step, first_fault = uses[0]
    fault_types = sorted({fault.type for _, fault in uses})
    parameters: dict[str, object] = {
        **selection_of(first_fault),
        "faults": fault_types,
        "allow": list(first_step.consents),
    }
    if all(fault.parameters.get(SPEAKS_HTTP_PARAMETER) for _, fault in uses):
        parameters[SPEAKS_HTTP_PARAMETER] = True
    # A step that is over keeps its pods even if they were replaced, so the last step with the same rules counts.
    last_step_by_rules = {pack(step.pod_rules): step for step, _ in uses}
    pod_by_uid = {pod.uid: pod for step in last_step_by_rules.values() for pod in step.pods}
    return replace(
        first_step,
        scenario=REDIRECT,
        faults=(ResolvedFault(REDIRECT, parameters, consents=first_step.consents, environment=first_step.environment),),
        duration_seconds=limits.MAX_STEP_DURATION,
        stage=None,
        when=None,
        pods=tuple(pod_by_uid.values()),
    )
