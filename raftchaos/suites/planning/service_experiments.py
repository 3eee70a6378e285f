"""Generation of the experiments for a running service, from the links that discovery has found.

Each dependency gets the events of `dependency_events`. While a *required* dependency has a fault, requests may fail,
but the service must recover, and must not hang while it is down. While an *optional* one has, the service must keep
working.

An experiment names no host. It affects one instance, which the cluster looks up at its start, and which a `service`
probe observes. That probe sends nothing, so the user's pages add what it cannot see: answers under TLS, hangs whose
clients leave early, and an instance to which a load balancer no longer sends requests. For the last, the pages are also
requested from the instance itself if it answers on loopback.
"""

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common import limits
from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.cells import CellPosition, FaultKind
from raftchaos.experiments.resolved import SERVICE_RECOVERY_TIMEOUT_SECONDS, seed_of_name
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.catalog import service
from raftchaos.suites.planning import cell_checks
from raftchaos.suites.planning.dependency_events import Event, events_of, fault_step
from raftchaos.suites.planning.literal_text import literal_spec
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from raftchaos.suites.planning.workload_events import replacements_of, workload_events

_DIGEST_LENGTH: Final = 6
_FILE_NUMBERS: Final = {
    FaultKind.SLOW: 1,
    FaultKind.SHORT_OUTAGE: 1,
    FaultKind.DOWN: 2,
    FaultKind.ERRORS: 3,
    FaultKind.RESTART: 5,
    FaultKind.FAILOVER: 6,
    FaultKind.REPLICA_DOWN: 6,
    FaultKind.NEW_ADDRESS: 7,
    FaultKind.DNS_FAILURE: 8,
    FaultKind.START_DURING_OUTAGE: 9,
    FaultKind.EVICTION: 5,
    FaultKind.ROLLOUT: 5,
}
"""The numbers with which the files begin. They never change, so that `init --force` replaces the earlier files."""
_INSTANCE_FILE_NUMBER: Final = 4
_DENSE_CHECK_SECONDS: Final = 0.2
"""The interval of the checks while pods are replaced. An ending pod may lose requests for less than a second."""


class PlannedExperiment(NamedTuple):
    """An experiment, and its place in the table of `raftchaos run`."""

    position: CellPosition
    document: Json

    @property
    def name(self) -> str:
        """The name of the experiment."""
        name: str = self.document["metadata"]["name"]
        return name

    @property
    def file_name(self) -> str:
        """The name of its file."""
        return experiment_file_name(self.position, self.name)


def plan_experiments(plan: ServicePlan) -> Iterator[PlannedExperiment]:
    """Yield an experiment for each event that applies to a dependency, and then to the service itself."""
    for dependency in plan.dependencies:
        for fault, event in events_of(plan, dependency):
            yield _dependency_experiment(plan, dependency, fault, event)
    if can_cut_off_instance(plan.service):
        yield _instance_experiment(plan)
    for fault, event in workload_events(plan):
        yield _workload_experiment(plan, fault, event)


def with_restart_opt_in(plan: ServicePlan, experiment: PlannedExperiment) -> PlannedExperiment:
    """Return an experiment after which a run may restart a broken service, if the user has opted in to that.

    A folder without a `suite.yaml` has no other place for this opt-in, and may hold other services that lack it.
    """
    if Consent.RESTART_SERVICE not in plan.consents or not plan.can_restart_service:
        return experiment
    spec = experiment.document["spec"]
    safety = spec.get("safety", {})
    allowed = list(dict.fromkeys([*safety.get("allow", ()), Consent.RESTART_SERVICE.value]))
    document = {**experiment.document, "spec": {**spec, "safety": {**safety, "allow": allowed}}}
    return experiment._replace(document=document)


def has_own_events(service: SeenService) -> bool:
    """Return whether a service can be tested even if it calls nothing."""
    return can_cut_off_instance(service) or (service.listens and bool(replacements_of(service)))


def can_cut_off_instance(service: SeenService) -> bool:
    """Return whether one instance can be cut off while another keeps running."""
    has_selectable_instances = service.kind in (ServiceKind.WORKLOAD, ServiceKind.COMPOSE)
    return (service.instance_count if has_selectable_instances else len(service.nodes)) > 1


def _dependency_experiment(
    plan: ServicePlan, dependency: Dependency, fault: FaultKind, event: Event
) -> PlannedExperiment:
    observed = {"service": plan.service.name}
    if not event.affects_all_calls:
        observed["dependency"] = dependency.name
    must_keep_working = dependency.is_optional and not event.interrupts_service
    probes = _probes(plan, observed, dependency.name, must_keep_working=must_keep_working)
    extra_fields: Json = {}
    if fault is FaultKind.DOWN and not dependency.is_optional and (hang_probes := cell_checks.hang_probes(plan)):
        probes += hang_probes
        # A check that hangs delays the next, so there are too few of them for the probe's own statistics.
        extra_fields["assertions"] = [{"probe": probe["name"], "minSuccessRate": 1} for probe in hang_probes]
    if event.consents:
        extra_fields["safety"] = {"allow": [consent.value for consent in event.consents]}
    if event.recovery_seconds is not None:
        extra_fields["recoveryTimeoutSeconds"] = event.recovery_seconds
    expectation = "keep working while" if must_keep_working else "recover if"
    spec = {
        "description": f"Does {plan.service.name} {expectation} {dependency.name} {event.situation}?",
        **_common_fields(plan, dependency.node, dependency.server_nodes),
        "steadyState": probes,
        "steps": list(event.steps),
        **extra_fields,
    }
    if event.targets is not None:
        spec = _with_other_targets(spec, event.targets)
    return _experiment(plan, CellPosition(plan.service.name, dependency.name, fault), spec)


def _with_other_targets(spec: Json, targets: Json) -> Json:
    """Return a spec with other targets, whose probes still observe an instance of the service.

    Without `from`, a probe or a load of a loopback address runs beside the `service` probe.
    """
    probes = []
    for probe in spec["steadyState"]:
        if probe.get("type") == service.PROBE.type and "role" not in probe["parameters"]:
            probes.append({**probe, "from": "one"})
        else:
            probes.append(_without(probe, "from") if probe.get("from") == "targets" else probe)
    other_fields = _without(spec, "targetNodes", "targetPods")
    if "load" in spec:
        other_fields["load"] = [
            _without(load, "from") if load.get("from") == "targets" else load for load in spec["load"]
        ]
    return {"description": spec["description"], **targets, **other_fields, "steadyState": probes}


def _without(fields: Json, *keys: str) -> Json:
    return {key: value for key, value in fields.items() if key not in keys}


def _instance_experiment(plan: ServicePlan) -> PlannedExperiment:
    node = plan.service.nodes[0]
    selection = {"service": plan.service.container or plan.service.name}
    spec = {
        "description": f"Does {plan.service.name} recover after one of its instances is cut off?",
        **_common_fields(plan, node),
        "steadyState": _probes(plan, selection, None, must_keep_working=False),
        "steps": [fault_step("cut off", "partition", plan.step_seconds, selection)],
    }
    return _experiment(plan, CellPosition(plan.service.name, None, FaultKind.DOWN), spec)


def _workload_experiment(plan: ServicePlan, fault: FaultKind, event: Event) -> PlannedExperiment:
    """Return an eviction or a rollout. The `service` probe demands that no request of any other probe fails."""
    without_instance = plan._replace(instance_parameters=None)  # That instance is about to end.
    probes = _probes(without_instance, {"service": plan.service.name}, None, must_keep_working=False)
    spec = {
        "description": f"Does {plan.service.name} lose no request while {event.situation}?",
        **_common_fields(plan, plan.service.nodes[0]),
        "steadyState": [_with_dense_checks(probe) for probe in probes],
        "steps": list(event.steps),
        "safety": {"allow": [consent.value for consent in event.consents]},
    }
    return _experiment(plan, CellPosition(plan.service.name, None, fault), spec)


def _with_dense_checks(probe: Json) -> Json:
    """Return a probe that runs more often if it only reads a URL. An application's requests keep their pace."""
    parameters = probe.get("parameters", {})
    only_reads = "url" in parameters and parameters.get("method", "GET") in ("GET", "HEAD")
    return {**probe, "intervalSeconds": _DENSE_CHECK_SECONDS} if only_reads and probe["type"] == "http" else probe


def _common_fields(plan: ServicePlan, node: str, server_nodes: Sequence[str] = ()) -> Json:
    fields: Json = {"targetNodes": {"count": 1}}
    if plan.service.kind is ServiceKind.WORKLOAD:
        namespace, _, _ = plan.service.name.partition("/")
        fields = {"targetPods": {"namespace": namespace, "count": 1}}
    elif len(plan.service.nodes) > 1:
        fields["seed"] = seed_of_name(plan.service.name)  # All of its experiments then choose the same node.
    # A dependency on a reserved node is found only by the experiments of its environment.
    if reserved_node := next((name for name in (node, *server_nodes) if name in plan.environments), None):
        fields["environment"] = plan.environments[reserved_node]
    if plan.has_application:
        fields["application"] = f"../{APPLICATION_FILE_NAME}"
    if loads := cell_checks.audit_loads(plan):
        fields["load"] = loads
    fields["recoveryTimeoutSeconds"] = SERVICE_RECOVERY_TIMEOUT_SECONDS
    return fields


def _probes(plan: ServicePlan, observed: Json, dependency: str | None, *, must_keep_working: bool) -> list[Json]:
    """Return the steady state, beginning with the `service` probe, whose parameters are `observed`."""
    # The space keeps the name apart from those of the application's requests.
    name = f"service {sanitize_name(plan.service.name)}"[: limits.MAX_NAME_LENGTH].strip()
    probes: list[Json] = [{"name": name, "type": service.PROBE.type, "parameters": observed}]
    probes += cell_checks.steady_probes(plan)
    probes += _watchers(plan, observed, dependency)
    return probes if must_keep_working else [{**probe, "during": ["before", "after"]} for probe in probes]


def _watchers(plan: ServicePlan, observed: Json, dependency: str | None) -> list[Json]:
    """Return the probes of the other instances and of the callers. A dependency that calls back gets the fault."""
    parameters_by_name = {}
    if plan.service.instance_count > 1 or len(plan.service.nodes) > 1:
        parameters_by_name["other instances"] = {**observed, "service": plan.service.name, "role": "otherInstances"}
    on_the_way = {plan.service.name}
    for caller in plan.callers:
        if caller.name != dependency and caller.dependency in on_the_way:
            on_the_way.add(caller.name)
            parameters = {"service": caller.name, "dependency": caller.dependency, "role": "caller"}
            parameters_by_name[f"caller {sanitize_name(caller.name)}"[: limits.MAX_NAME_LENGTH]] = parameters
    probes = [
        {"name": name, "type": service.PROBE.type, "parameters": each} for name, each in parameters_by_name.items()
    ]
    return probes[: cell_checks.watcher_room(plan)]


def _experiment(plan: ServicePlan, position: CellPosition, spec: Json) -> PlannedExperiment:
    namespace = {"namespace": plan.namespace} if plan.namespace else {}
    name = experiment_name(position, plan.other_dependencies.union(each.name for each in plan.dependencies))
    metadata = {"name": name, **namespace, "annotations": position.to_annotations()}
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": metadata}
    return PlannedExperiment(position, {**document, "spec": literal_spec(_with_deadline(spec), plan.application)})


def _with_deadline(spec: Json) -> Json:
    """Return a spec with a longer deadline if its faults would take most of the usual one."""
    fault_seconds = sum(step["durationSeconds"] for step in spec["steps"])
    if fault_seconds <= limits.DEFAULT_DEADLINE / 2:
        return spec
    return {**spec, "safety": {**spec.get("safety", {}), "deadlineSeconds": 2 * fault_seconds}}


def experiment_file_name(position: CellPosition, name: str) -> str:
    """Return the name of an experiment's file. A folder runs in alphabetical order, so the mildest faults are first."""
    number = _INSTANCE_FILE_NUMBER if position.is_cut_off else _FILE_NUMBERS[position.fault]
    return f"{number}-{name}.yaml"


def experiment_name(position: CellPosition, dependencies: frozenset[str]) -> str:
    """Return a name such as shop-redis-slow. A digest keeps it unique if it is shortened, or resembles another.

    Args:
        dependencies: All dependencies of the service.
    """
    subject = f"{position.service} {position.dependency or 'instance'}"
    stem = sanitize_name(subject)
    suffix = "-cut-off" if position.is_cut_off else f"-{position.fault}"
    if _stem_counts(position.service, dependencies)[stem] > 1 or len(stem + suffix) > limits.MAX_NAME_LENGTH:
        suffix = f"-{hashlib.sha256(subject.encode()).hexdigest()[:_DIGEST_LENGTH]}{suffix}"
    return sanitize_name(stem[: limits.MAX_NAME_LENGTH - len(suffix)] + suffix)


@lru_cache(maxsize=1)
def _stem_counts(service: str, dependencies: frozenset[str]) -> Counter[str]:
    return Counter(sanitize_name(f"{service} {dependency}") for dependency in dependencies)
