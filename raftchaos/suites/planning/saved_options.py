"""The options that the user has given for a service, in this run of `init` or in earlier ones. It does no I/O."""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct, field

from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.suites.planning.planner import ServiceOptions, plan_service
from raftchaos.suites.planning.service_experiments import find_dependencies
from raftchaos.suites.planning.service_plan import ServicePlan


class SavedOptions(Struct, frozen=True, kw_only=True):
    """The options of one service. Consents are not among them, because they were given for particular dependencies."""

    pages: bool = False
    """Whether the experiments probe the requests of the Application document."""
    instance: dict[str, Any] | None = None
    """See `ServicePlan.instance_parameters`."""
    audit: dict[str, Any] | None = None
    """The load that queues jobs and looks for lost ones."""
    objectives: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()
    http: tuple[str, ...] = ()
    restart_commands: dict[str, str] = field(default_factory=dict)
    dns_names: dict[str, str] = field(default_factory=dict)
    outage_seconds: int | None = None

    def plan(
        self, service_map: ServiceMap, service: MappedService, common: ServiceOptions, environments: Mapping[str, str]
    ) -> ServicePlan:
        """Return a service's plan, without the options of the dependencies that it was not seen to call this time.

        Args:
            common: The consents, and what applies to all services.
        """
        seen = {service.name, *(dependency.name for dependency in find_dependencies(service_map, service))}

        def is_seen(name: str) -> bool:
            return name in seen or any(other.name in seen for other in service_map.services_named(name))

        def is_dependency(name: str) -> bool:
            return name != service.name and service not in service_map.services_named(name)

        options = ServiceOptions(
            objectives=self.objectives,
            optional=list(filter(is_seen, [*self.optional, *filter(is_dependency, common.optional)])),
            http=list(filter(is_seen, self.http)),
            consents=common.consents,
            outage_seconds=self.outage_seconds or common.outage_seconds,
            restart_commands=[pair for pair in self.restart_commands.items() if is_seen(pair[0])],
            host_names=[pair for pair in self.dns_names.items() if is_seen(pair[0])],
        )
        plan = plan_service(service_map, service.name, options, environments)
        return plan._replace(has_application=self.pages, instance_parameters=self.instance, audit_load=self.audit)
