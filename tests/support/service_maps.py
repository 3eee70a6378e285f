"""Service maps and the experiments that `init` writes for them, for tests without a running system."""

import json
from typing import Any

from msgspec.structs import replace

from raftchaos.cli.init.watch import Watch
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import ServiceSettings, SuitePlan
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files, resolve
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceInstance, ServiceLink, ServiceMap
from raftchaos.suites.planning.discovery_memory import SeenSystem, remember
from raftchaos.suites.planning.planner import plan_service
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import ServicePlan

NOW_MS = 1_800_000_000_000
APPLICATION = {"baseUrl": "http://shop.example", "requests": [{"name": "cart", "path": "/cart"}]}
_APPLICATION = json.dumps(
    {"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": APPLICATION}
)


def mapped_service(name: str, nodes: str = "a") -> MappedService:
    """Return a systemd unit with an instance on each node, whose names are single letters."""
    instances = tuple(ServiceInstance(node=node, addresses=()) for node in nodes)
    return MappedService(name=name, kind=ServiceKind.UNIT, aliases=(), instances=instances)


def service_link(service: str, dependency: str, **fields: Any) -> ServiceLink:
    """Return a link on the node a, with one lasting connection that is in use."""
    link = ServiceLink(
        service=service,
        nodes=("a",),
        dependency=dependency,
        dependency_kind=DependencyKind.SERVICE,
        dependency_nodes=("a",),
        port=1,
        addresses=(),
        protocol=None,
        open_connections=1,
        new_connections=0,
    )
    return replace(link, **fields)


def map_of_links(*links: ServiceLink | str) -> ServiceMap:
    """Return the map of some links, which may be given as "shop db", with a service for each of their ends."""
    all_links = tuple(service_link(*link.split()) if isinstance(link, str) else link for link in links)
    names = {name for link in all_links for name in (link.service, link.dependency) if name and ":" not in name}
    services = tuple(map(mapped_service, sorted(names)))
    return ServiceMap(watched_seconds=5, services=services, links=all_links, nodes=(), missing_nodes=())


def seen_service(name: str, nodes: str = "a", **fields: Any) -> SeenService:
    """Return what a watch remembers of a `mapped_service`."""
    return replace(remembered(mapped_service(name, nodes)), **fields)


def remembered(service: MappedService) -> SeenService:
    """Return what a watch remembers of a service without links."""
    return remember({}, replace(map_of_links(), services=(service,)), NOW_MS)[service.name]


def seen_system(service_map: ServiceMap) -> SeenSystem:
    """Return what one watch remembers."""
    return SeenSystem(remember({}, service_map, NOW_MS))


def watch_of(service_map: ServiceMap) -> Watch:
    """Return the first watch of a cluster."""
    return Watch(service_map, seen_system(service_map), {}, NOW_MS)


def plan_of(service_map: ServiceMap, name: str, **settings: Any) -> ServicePlan:
    """Return the plan for all links of a service, with further fields of its settings."""
    system = seen_system(service_map)
    dependencies = tuple(link.dependency for link in system.links_of(name))
    suite = SuitePlan()
    given = ServiceSettings(name=name, dependencies=dependencies, **settings)
    return plan_service(given, suite, system, {}, Exclusions(suite, system))


def resolved_experiments(plan: ServicePlan) -> dict[str, ResolvedOrchestration]:
    """Validate the experiments of a plan, and return them by name."""
    files = [(experiment.file_name, json.dumps(experiment.document)) for experiment in plan_experiments(plan)]
    documents = load_files(files, application_files=ApplicationFiles(lambda _: _APPLICATION))
    return {experiment.name: experiment for experiment in resolve(documents)}
