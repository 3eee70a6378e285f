"""The experiment that restarts a broken service through its supervisor, so that the other cells can still run.

It has no baseline, because the service is known to be unhealthy. Its step lasts until the service has new processes
that listen as the old ones did, and then its pages must work. The next cell's own baseline looks for anything else.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.catalog import pod_kill, process_restart
from raftchaos.faults.spec.resolved import PodRule, ResolvedFault, ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.suites.planning.service_plan import RESTART_SECONDS

_NAME_PREFIX: Final = "restart-"


def restart_experiment(
    broken: ResolvedOrchestration,
    *,
    nodes: Sequence[str] = (),
    pods: Sequence[str] = (),
    others: Iterable[ResolvedOrchestration] = (),
    command: Sequence[str] = (),
    also_restarts: Collection[str] = (),
) -> ResolvedOrchestration:
    """Return the experiment that restarts the service of a cell. Its exit code is 0 if the service is back.

    The result has the consent `restartService`, so the caller must have got that from the user.

    Args:
        broken: The experiment that has left the service broken. It must have a cell.
        nodes: The nodes on which it has observed the service. Without them, its own rule selects the nodes.
        pods: The names of the service's pods that it has targeted. Without them, one pod is chosen as it did.
        others: The other experiments of the suite. They may show that the service runs in pods, or name its command.
        command: The command that restarts the service, if its settings have one.
        also_restarts: The other services that may go down with it. A node refuses the restart if any more would.
    """
    assert broken.cell is not None
    service = broken.cell.service
    related = [broken, *(other for other in others if other.environment == broken.environment)]
    steps = [step for experiment in related for step in experiment.steps if service in step.services]
    source = broken  # The experiment that the fault comes from. Its need for approval comes with it.
    if any(step.pod_rules for step in steps):
        namespace, _, _ = service.partition("/")
        fault = ResolvedFault(pod_kill.FAULT.type, {"service": service}, one_shot=True)
        pod_rules: tuple[PodRule, ...] = (PodRule(namespace, names=tuple(pods), count=None if pods else 1),)
        targets = TargetRule()
    else:
        parameters: dict[str, object] = {"service": service}
        if command:
            parameters["command"] = list(command)
        own_restart = ResolvedFault(process_restart.FAULT.type, parameters, one_shot=True)
        source, fault = _find_restart(related, service) or (broken, own_restart)
        fault = _with_also_restarts(fault, also_restarts)
        pod_rules = ()
        targets = TargetRule(tuple(nodes)) if nodes else broken.targets
    step = ResolvedStep("restarts", fault.type, (fault,), float(RESTART_SECONDS), pod_rules=pod_rules)
    return ResolvedOrchestration(
        name=sanitize_name((_NAME_PREFIX + service)[: limits.MAX_NAME_LENGTH]),
        description=f"Restart {service}, which {broken.name} has left broken.",
        mode=CoordinationMode.PARALLEL,
        targets=targets,
        steps=(step,),
        limits=broken.limits,
        deadline_seconds=broken.deadline_seconds,
        seed=broken.seed,
        steady_state=tuple(
            replace(probe, during=(ProbePhase.AFTER,)) for probe in filter(_is_page, broken.steady_state)
        ),
        recovery_timeout_seconds=broken.recovery_timeout_seconds,
        require_approval=broken.require_approval or source.require_approval,
        environment=broken.environment,
        impersonation=broken.impersonation,
        namespace=broken.namespace,
        consents=(Consent.RESTART_SERVICE.value,),
        secrets=broken.secrets,
    )


def _with_also_restarts(fault: ResolvedFault, services: Collection[str]) -> ResolvedFault:
    """Return a restart that lists only these services. Its own list may come from an experiment that is excluded."""
    parameters = {key: value for key, value in fault.parameters.items() if key != "alsoRestarts"}
    if services and fault.type == process_restart.FAULT.type:
        parameters["alsoRestarts"] = sorted(services)
    return replace(fault, parameters=parameters)


def _find_restart(
    experiments: Iterable[ResolvedOrchestration], service: str
) -> tuple[ResolvedOrchestration, ResolvedFault] | None:
    """Return the first experiment that restarts a service, and its fault that does."""
    for experiment in experiments:
        for fault in (fault for step in experiment.steps for fault in step.faults):
            if fault.restarted_service == service:
                return experiment, fault
    return None


def _is_page(probe: ResolvedProbe) -> bool:
    """Return whether a probe shows by its own requests, and without a baseline, that the service works."""
    return probe.http_request_count > 0 and ProbePhase.AFTER in probe.during and not probe.is_recovery_check
