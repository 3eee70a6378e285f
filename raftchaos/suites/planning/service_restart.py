"""The experiment that restarts a service through its supervisor, to learn whether that service was broken.

It has no baseline, because the system is known to be unhealthy. Its step lasts until the service has new processes that
listen as the old ones did. Then the checks, the audits and the `service` probes of the cell must find the harm gone.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final, get_args

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.catalog import pod_kill, process_restart
from raftchaos.faults.spec.resolved import PodRule, ResolvedFault, ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe, SourcePolicy
from raftchaos.probes.spec.write_audit import Defect
from raftchaos.suites.planning.service_plan import RESTART_SECONDS

_NAME_PREFIX: Final = "restart-"
_RECOVERY_SECONDS: Final = 25.0
"""The time that the users get to be well before the next service is restarted. The verdict takes some 15 s more."""
_PAUSES_OF_CURE: Final = 3.0
"""A cure lasts this many times as long as the harm has ever paused. After seven random pauses, the chance that the next
is so long is below 1 %. Unlike a share of bad requests, a pause also describes a harm that comes in bursts."""
_MAX_CONFIRMATION_SECONDS: Final = 180.0


def restart_experiment(
    broken: ResolvedOrchestration,
    *,
    other: ResolvedOrchestration | None = None,
    nodes: Sequence[str] = (),
    tested_nodes: Sequence[str] = (),
    pods: Sequence[str] = (),
    others: Iterable[ResolvedOrchestration] = (),
    command: Sequence[str] = (),
    also_restarts: Collection[str] = (),
    has_full_time: bool = True,
    harm_pause_seconds: int = 0,
) -> ResolvedOrchestration:
    """Return the experiment that restarts the service of a cell, or another. Its exit code is 0 if the harm is gone.

    The result has the consent `restartService`, so that must have come from the user.

    Args:
        broken: The experiment after which a service may be broken. It must have a cell.
        other: An experiment that tests the caller or the dependency to restart, or None for the service of `broken`.
        nodes: The nodes on which to restart. Without them, another service is restarted wherever it runs, and the
            tested one where the rule of `broken` selects it.
        tested_nodes: The nodes on which `broken` has observed its service, if they are known.
        pods: The names of the pods to delete. Without them, one pod is chosen.
        others: The other experiments of the suite. They may show that the service runs in pods, or name its command.
        command: The command that restarts the service, if its settings have one.
        also_restarts: The other services that may go down with it. A node refuses the restart if any more would.
        has_full_time: Whether the users get as long to be well as in `broken`, rather than `_RECOVERY_SECONDS`.
        harm_pause_seconds: The longest time for which the harm has paused by itself.
    """
    own = other or broken
    assert own.cell is not None
    service = own.cell.service
    related = [own, *(each for each in others if each.environment == broken.environment)]
    steps = [step for experiment in related for step in experiment.steps if service in step.services]
    source = own  # The experiment that the fault comes from. Its need for approval comes with it.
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
        source, fault = _find_restart(related, service) or (own, own_restart)
        fault = _with_also_restarts(fault, also_restarts)
        pod_rules = ()
        targets = TargetRule(tuple(nodes)) if nodes else own.targets
        if other is not None:
            targets = replace(targets, count=None, percent=None)
    step = ResolvedStep("restarts", fault.type, (fault,), float(RESTART_SECONDS), pod_rules=pod_rules)
    probes = [probe for probe in broken.steady_state if _needs_no_baseline(probe)]
    if other is not None and broken.targets_pods:  # These requests would go to the pods of the other service.
        probes = [probe for probe in probes if probe.watches_service or probe.source_nodes is not SourcePolicy.TARGETS]
    audits = [assertion for assertion in broken.assertions if assertion.kind is AssertionKind.AUDIT]
    loads = [_without_demands(load) for load in broken.load if load.parameters.audit is not None]
    # A pod that replaces another may start on any node.
    places = () if pod_rules and other is None else tuple(tested_nodes)
    recovery_seconds = broken.recovery_timeout_seconds
    return ResolvedOrchestration(
        name=sanitize_name((_NAME_PREFIX + service)[: limits.MAX_NAME_LENGTH]),
        description=f"Restart {service}, which {broken.name} may have left broken.",
        mode=CoordinationMode.PARALLEL,
        targets=targets,
        steps=(step,),
        limits=own.limits,
        deadline_seconds=broken.deadline_seconds,
        seed=broken.seed,
        steady_state=tuple(_after_restart(probe, places) for probe in probes),
        assertions=tuple(audits),
        load=tuple(replace(load, source_nodes=_pinned(load.source_nodes, places)) for load in loads),
        recovery_timeout_seconds=recovery_seconds if has_full_time else min(recovery_seconds, _RECOVERY_SECONDS),
        min_confirmation_seconds=min(_PAUSES_OF_CURE * harm_pause_seconds, _MAX_CONFIRMATION_SECONDS),
        require_approval=broken.require_approval or own.require_approval or source.require_approval,
        environment=broken.environment,
        impersonation=broken.impersonation,
        namespace=broken.namespace,
        consents=(Consent.RESTART_SERVICE.value,),
        secrets={**own.secrets, **broken.secrets},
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


def _needs_no_baseline(probe: ResolvedProbe) -> bool:
    """Return whether a probe shows within seconds, and by itself, that the system works."""
    is_check = probe.sends_requests and not probe.is_recovery_check
    return ProbePhase.AFTER in probe.during and (is_check or probe.watches_service)


def _without_demands(load: ResolvedLoad) -> ResolvedLoad:
    """Return an audit's load that only has to see jobs finish again. A restart may lose or repeat those in progress."""
    assert load.parameters.audit is not None
    audit = replace(load.parameters.audit, allow=list(get_args(Defect)))
    return replace(load, parameters=replace(load.parameters, audit=audit))


def _after_restart(probe: ResolvedProbe, tested_nodes: tuple[str, ...]) -> ResolvedProbe:
    # A service that has died could not be looked up.
    placement = SourcePolicy.TARGETS if probe.watches_tested_service and tested_nodes else probe.source_nodes
    return replace(
        probe,
        during=(ProbePhase.AFTER,),
        source_nodes=_pinned(placement, tested_nodes),
        derives_timeout=False,  # A broken service may answer much sooner than a healthy one.
    )


def _pinned(placement: SourcePolicy | TargetRule, tested_nodes: tuple[str, ...]) -> SourcePolicy | TargetRule:
    """Keep on the nodes of the tested service what has run there, since the restart may target others."""
    return TargetRule(tested_nodes) if placement is SourcePolicy.TARGETS and tested_nodes else placement
