"""The options that the user has given for a service, which `init --all` applies to the experiments that it adds later.

They are kept beside the service's folder `experiments`, by the service's name, since several may share that folder.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Self

import msgspec
from msgspec import Struct, field

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.system.files import read_text
from raftchaos.experiments.files.folder import SERVICE_OPTIONS_FILE_NAME
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.suites.planning.planner import ServiceOptions, plan_service
from raftchaos.suites.planning.service_experiments import find_dependencies
from raftchaos.suites.planning.service_plan import ServicePlan

_HEADER: Final = """\
# The options that `raftchaos init --all` applies when it writes experiments for a service.
# After a change, `init --all --force` applies them to the experiments that exist.
"""


class SavedOptions(Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True):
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

    @classmethod
    def of_plan(cls, plan: ServicePlan, options: ServiceOptions) -> Self:
        """Return the options from which a plan was made."""
        return cls(
            pages=plan.has_application,
            instance=plan.instance_parameters,
            audit=plan.audit_load,
            objectives=tuple(options.objectives),
            optional=tuple(options.optional),
            http=tuple(options.http),
            restart_commands=dict(options.restart_commands),
            dns_names=dict(options.host_names),
            outage_seconds=options.outage_seconds,
        )

    def plan(
        self, service_map: ServiceMap, service: MappedService, common: ServiceOptions, environments: Mapping[str, str]
    ) -> ServicePlan:
        """Return a service's plan, without the options of the dependencies that it was not seen to call this time.

        Args:
            common: The consents and the length of the outage, as given for all services.
        """
        seen = {service.name, *(dependency.name for dependency in find_dependencies(service_map, service))}

        def is_seen(name: str) -> bool:
            return name in seen or any(other.name in seen for other in service_map.services_named(name))

        options = ServiceOptions(
            objectives=self.objectives,
            optional=list(filter(is_seen, self.optional)),
            http=list(filter(is_seen, self.http)),
            consents=common.consents,
            outage_seconds=common.outage_seconds or self.outage_seconds,
            restart_commands=[pair for pair in self.restart_commands.items() if is_seen(pair[0])],
            host_names=[pair for pair in self.dns_names.items() if is_seen(pair[0])],
        )
        plan = plan_service(service_map, service.name, options, environments)
        return plan._replace(has_application=self.pages, instance_parameters=self.instance, audit_load=self.audit)


def read_saved_options(folder: Path) -> dict[str, SavedOptions]:
    """Return the options in a project's folder, by service. Raises `InvalidDocument` or `UsageError`."""
    file = folder / SERVICE_OPTIONS_FILE_NAME
    if not file.exists():
        return {}
    problems = Problems()
    documents = read_yaml(read_text(file), str(file), problems)
    problems.raise_if_any()
    try:
        return msgspec.convert(documents[0].data if documents else {}, dict[str, SavedOptions])
    except msgspec.ValidationError as error:
        raise UsageError(f"{file} is invalid: {error}", hint="correct it, or delete it") from None


def save_options(folder: Path, service: str, options: SavedOptions) -> None:
    """Replace a service's options in a project's folder. The file is written only if they have changed."""
    by_service = read_saved_options(folder)
    if by_service.get(service, SavedOptions()) != options:
        data = msgspec.json.decode(msgspec.json.encode({**by_service, service: options}))
        (folder / SERVICE_OPTIONS_FILE_NAME).write_text(_HEADER + as_yaml([data]), encoding="utf-8")
