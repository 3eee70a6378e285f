"""Generation of the experiments for a running service, from the links that discovery has found.

Each dependency is slow, is down, and answers with its protocol's errors. While a *required* dependency has a fault,
requests may fail, but the service must recover, and must not hang while it is down. While an *optional* one has,
the service must keep working.

An experiment affects one node. A load balancer may hide that the instance there stays broken, so that instance is also
probed directly if its address is known.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.cli.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.cli.onboarding.http_request import Json
from raftchaos.common import limits
from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER
from raftchaos.experiments.results.dependency_matrix import CellPosition, FaultKind
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.faults.results.inventory import OWN_SERVICE, ServiceKind
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceLink, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.peer.config import sanitize_name
from raftchaos.probes.spec.application import EVERY_REQUEST

STEP_SECONDS: Final = 15
"""The usual length of a fault: three times the outage that a probe tolerates, so that a longer one is certain."""
_DELAY_MS: Final = 2000
"""Well above the usual latency limit. Below it, a cell would depend on whether a check had to open a connection."""
_HANG_SECONDS: Final = 10
"""The time after which a request without a response counts as hanging."""
_HANG_PROBE: Final = "no hang"
_SILENCE_SECONDS: Final = 2 * _HANG_SECONDS
"""The time for which a required dependency is silent. Behind a load balancer, not every check meets the fault."""
_DIGEST_LENGTH: Final = 6
_ERROR_FAULTS: Final[Mapping[str | None, tuple[str, Json]]] = {
    "http": ("http_error", {"statusCode": 503}),
    "redis": ("redis_error", {"error": "loading"}),
    "postgresql": ("postgresql_error", {"error": "query_canceled", "match": {"query": "*"}}),
    "mysql": ("mysql_error", {"error": "interrupted", "match": {"query": "*"}}),
    "mongodb": ("mongodb_error", {"error": "max_time_expired"}),
    "amqp": ("amqp_error", {"error": "connection_close"}),
    "kafka": ("kafka_error", {"error": "not_leader_or_follower"}),
}
"""The fault and its parameters for each protocol. These errors reach reads too, and discard no data unnoticed."""
_PROTOCOLS_WITH_OPTIONAL_TLS: Final = ("postgresql", "mysql")


class Dependency(NamedTuple):
    """A server that the service calls."""

    name: str
    """The name of its service, or HOST:PORT."""
    protocol: str | None
    """The protocol whose errors it gets. Its other ports may have other protocols."""
    node: str
    """The node on which the service gets the faults."""
    is_optional: bool = False
    speaks_http: bool = False
    """Whether all calls to it were observed to be HTTP, or the user has said so."""
    server_nodes: tuple[str, ...] = ()
    """The nodes on which the dependency itself runs."""

    @property
    def has_error_fault(self) -> bool:
        """Whether raftchaos can imitate the errors of its protocol."""
        return self.protocol in _ERROR_FAULTS

    @property
    def relevant_consents(self) -> tuple[Consent, ...]:
        """The consents that injecting these errors may need."""
        if self.protocol in _PROTOCOLS_WITH_OPTIONAL_TLS:
            return Consent.CLOSE_DATABASE_CONNECTIONS, Consent.DISABLE_TLS
        return (Consent.CLOSE_DATABASE_CONNECTIONS,) if self.has_error_fault and not self.speaks_http else ()


class ServicePlan(NamedTuple):
    """Everything that determines the experiments of a service."""

    service: MappedService
    dependencies: Sequence[Dependency]
    has_application: bool
    """Whether there is an Application document with requests to probe."""
    objectives: Sequence[str] = ()
    consents: frozenset[Consent] = frozenset()
    instance_parameters: Mapping[str, Json] = {}
    """For a node, the parameters with which an `http` probe reaches the instance there."""
    environments: Mapping[str, str] = {}
    """The environment of each node that is restricted to one."""
    step_seconds: int = STEP_SECONDS

    def missing_consents(self, dependency: Dependency) -> list[Consent]:
        """Return the consents that a dependency's errors may need, and that the user has not given."""
        return [consent for consent in dependency.relevant_consents if consent not in self.consents]


class PlannedExperiment(NamedTuple):
    """An experiment, and its place in the table of `raftchaos run`."""

    position: CellPosition
    document: Json

    @property
    def file_name(self) -> str:
        """The name of its file. A folder runs in alphabetical order, so the number puts the mildest faults first."""
        kinds = list(FaultKind)
        rank = len(kinds) if self.position.dependency is None else kinds.index(self.position.fault)
        return f"{rank + 1}-{self.document['metadata']['name']}.yaml"


def find_dependencies(service_map: ServiceMap, service: MappedService) -> list[Dependency]:
    """Return the servers that a service calls, sorted by name, without itself and those that are down already."""
    links_by_name: dict[str, list[ServiceLink]] = {}
    for link in service_map.links_from(service.name):
        is_other_server = link.dependency not in (service.name, OWN_SERVICE)
        if is_other_server and link.dependency_kind is not DependencyKind.NOT_LISTENING:
            links_by_name.setdefault(link.dependency, []).append(link)
    dependencies = []
    for name, links in sorted(links_by_name.items()):
        main_link = max(links, key=lambda link: (link.protocol in _ERROR_FAULTS, link.open_connections))
        # A redirect covers all ports of a dependency.
        speaks_http = all(link.protocol == "http" for link in links)
        dependencies.append(
            Dependency(
                name=name,
                protocol=main_link.protocol,
                node=min(main_link.nodes),
                speaks_http=speaks_http,
                server_nodes=main_link.dependency_nodes,
            )
        )
    return dependencies


def plan_experiments(plan: ServicePlan) -> Iterator[PlannedExperiment]:
    """Yield the experiments of a service. Unless a dependency speaks HTTP, its errors need a consent."""
    for dependency in plan.dependencies:
        yield _dependency_experiment(plan, dependency, FaultKind.SLOW)
        yield _dependency_experiment(plan, dependency, FaultKind.DOWN)
        if dependency.has_error_fault and Consent.CLOSE_DATABASE_CONNECTIONS not in plan.missing_consents(dependency):
            yield _dependency_experiment(plan, dependency, FaultKind.ERRORS)
    if can_cut_off_instance(plan.service):
        yield _instance_experiment(plan)


def can_cut_off_instance(service: MappedService) -> bool:
    """Return whether one instance can be cut off while another keeps running."""
    has_selectable_instances = service.kind in (ServiceKind.WORKLOAD, ServiceKind.COMPOSE)
    return len(service.instances if has_selectable_instances else service.nodes) > 1


def _dependency_experiment(plan: ServicePlan, dependency: Dependency, fault: FaultKind) -> PlannedExperiment:
    selection = {"service": plan.service.name, "dependency": dependency.name}
    probes = _probes(plan, dependency.node, must_keep_working=dependency.is_optional)
    extra_fields: Json = {}
    if fault is FaultKind.SLOW:
        situation = "is slow"
        steps = [_step("slow", "network_delay", plan.step_seconds, {**selection, "delayMs": _DELAY_MS})]
    elif fault is FaultKind.DOWN:
        situation = "is down"
        silence_seconds = plan.step_seconds
        if plan.has_application and not dependency.is_optional:
            probes.append(_hang_probe(plan, dependency.node))
            # A check that hangs delays the next, so there are too few of them for the probe's own statistics.
            extra_fields["assertions"] = [{"probe": _HANG_PROBE, "minSuccessRate": 1}]
            silence_seconds = max(silence_seconds, _SILENCE_SECONDS)
        # Only resets show whether a pool reconnects, and only silence shows whether calls have a timeout.
        steps = [
            _step("refuses connections", "packet_reject", plan.step_seconds, selection),
            _step("does not answer", "partition", silence_seconds, selection),
        ]
    else:
        situation = "answers with errors"
        fault_type, parameters = _ERROR_FAULTS[dependency.protocol]
        if dependency.speaks_http:
            parameters = {**parameters, SPEAKS_HTTP_PARAMETER: True}
        steps = [_step("errors", fault_type, plan.step_seconds, {**selection, **parameters})]
        if consents := [consent.value for consent in dependency.relevant_consents if consent in plan.consents]:
            extra_fields["safety"] = {"allow": consents}
    expectation = "keep working while" if dependency.is_optional else "recover if"
    spec = {
        "description": f"Does {plan.service.name} {expectation} {dependency.name} {situation}?",
        **_common_fields(plan, dependency.node, dependency.server_nodes),
        "steadyState": probes,
        "steps": steps,
        **extra_fields,
    }
    return _experiment(plan, CellPosition(plan.service.name, dependency.name, fault), spec)


def _instance_experiment(plan: ServicePlan) -> PlannedExperiment:
    node = plan.service.nodes[0]
    instance = next(instance for instance in plan.service.instances if instance.node == node)
    container = instance.container if plan.service.kind is ServiceKind.COMPOSE else None
    spec = {
        "description": f"Does {plan.service.name} recover after one of its instances is cut off?",
        **_common_fields(plan, node),
        "steadyState": _probes(plan, node, must_keep_working=False),
        "steps": [_step("cut off", "partition", plan.step_seconds, {"service": container or plan.service.name})],
    }
    return _experiment(plan, CellPosition(plan.service.name, None, FaultKind.DOWN), spec)


def _common_fields(plan: ServicePlan, node: str, server_nodes: Sequence[str] = ()) -> Json:
    fields: Json = {"targetNodes": {"names": [node]}}
    if plan.service.kind is ServiceKind.WORKLOAD:
        # Pods move between nodes, so the name of a node would not outlast a rollout.
        namespace, _, _ = plan.service.name.partition("/")
        fields = {"targetPods": {"namespace": namespace, "count": 1}}
    # A dependency on a reserved node is found only by the experiments of its environment.
    if reserved_node := next((name for name in (node, *server_nodes) if name in plan.environments), None):
        fields["environment"] = plan.environments[reserved_node]
    if plan.has_application:
        fields["application"] = f"../{APPLICATION_FILE_NAME}"
    return fields


def _probes(plan: ServicePlan, node: str, *, must_keep_working: bool) -> list[Json]:
    probes: list[Json] = [{"objective": objective} for objective in plan.objectives]
    if plan.has_application:
        probes.append({"request": EVERY_REQUEST})
    if node in plan.instance_parameters:
        probes.append({"name": f"instance on {node}"[: limits.MAX_NAME_LENGTH], **_instance_requests(plan, node)})
    return probes if must_keep_working else [{**probe, "during": ["before", "after"]} for probe in probes]


def _instance_requests(plan: ServicePlan, node: str) -> Json:
    """Return the fields of a probe that sends every request to the instance on a node, or else to the service."""
    if node not in plan.instance_parameters:
        return {"request": EVERY_REQUEST}
    return {"request": EVERY_REQUEST, "from": "targets", "parameters": plan.instance_parameters[node]}


def _hang_probe(plan: ServicePlan, node: str) -> Json:
    """Return a probe that accepts an error, but not a request that hangs."""
    return {
        "name": _HANG_PROBE,
        **_instance_requests(plan, node),
        "expect": {"allowErrors": True, "maxLatencyMs": None},
        "timeoutSeconds": _HANG_SECONDS,
        "during": ["before", "chaos"],
    }


def _step(name: str, fault_type: str, seconds: int, parameters: Json) -> Json:
    return {"name": name, "scenario": fault_type, "durationSeconds": seconds, "parameters": parameters}


def _experiment(plan: ServicePlan, position: CellPosition, spec: Json) -> PlannedExperiment:
    metadata = {"name": _experiment_name(plan, position), "annotations": position.to_annotations()}
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": metadata, "spec": spec}
    return PlannedExperiment(position, document)


def _experiment_name(plan: ServicePlan, position: CellPosition) -> str:
    """Return a name such as shop-redis-slow. A digest keeps it unique if it is shortened, or resembles another."""
    subject = f"{position.service} {position.dependency or 'instance'}"
    stem = sanitize_name(subject)
    suffix = "-cut-off" if position.dependency is None else f"-{position.fault}"
    stems = [sanitize_name(f"{position.service} {dependency.name}") for dependency in plan.dependencies]
    if stems.count(stem) > 1 or len(stem + suffix) > limits.MAX_NAME_LENGTH:
        suffix = f"-{hashlib.sha256(subject.encode()).hexdigest()[:_DIGEST_LENGTH]}{suffix}"
    return sanitize_name(stem[: limits.MAX_NAME_LENGTH - len(suffix)] + suffix)
