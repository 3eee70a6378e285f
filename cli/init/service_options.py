"""The options of `raftchaos init --all` that concern one service, whose values begin with `SERVICE=`."""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cli.init.application import ApplicationOptions
from raftchaos.cli.init.files import print_notes
from raftchaos.cli.init.service import draft_healthy_application, parse_audit
from raftchaos.common.errors import Conflict, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.onboarding.application import ApplicationDraft, read_application_spec
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME, HealthCriteria
from raftchaos.suites.planning.all_services import EarlierService
from raftchaos.suites.planning.known_parts import folder_name
from raftchaos.suites.planning.planner import find_service
from raftchaos.suites.planning.service_experiments import find_dependencies

_PREFIXED: Final = re.compile(r"([^\s=:/?][^\s=:?]*)=(.+)", re.DOTALL)
"""A value with its service. No URL, path or request begins like that."""


@dataclass
class GivenOptions:
    """What the command line says about one service."""

    urls: list[str] = field(default_factory=list)
    optional: list[str] = field(default_factory=list)
    audit: tuple[str, str] | None = None
    draft: ApplicationDraft | None = None
    """The application of `urls`, once its requests have been tried."""


class OptionsByService(NamedTuple):
    """The options for single services, by the names that the user has typed."""

    services: dict[str, GivenOptions]
    optional_for_all: Sequence[str] = ()
    """The dependencies that are optional for every service that calls them."""

    def try_pages(self) -> list[ApplicationDraft]:
        """Try the requests of each service, and return the applications. Raises `Refused` if one is unhealthy."""
        for name, given in self.services.items():
            if given.urls:
                options = ApplicationOptions(given.urls, headers=(), login_url=None, user=None, password_stdin=False)
                given.draft = draft_healthy_application(name, options, HealthCriteria())
        return [given.draft for given in self.services.values() if given.draft is not None]

    def by_full_name(self, service_map: ServiceMap, folder: Path) -> dict[str, GivenOptions]:
        """Return the options of the services of a map. Raises `NotFound` or `UsageError` for an unknown name."""
        options: dict[str, GivenOptions] = {}
        for name, given in self.services.items():
            if not service_map.services_named(name) and (folder / folder_name(name)).is_dir():
                print_notes([f"{name} was not seen this time, so its options were not applied"])
                continue
            full_name = find_service(service_map, name).name
            if options.setdefault(full_name, given) is not given:
                raise UsageError(f"found several names for the service {full_name}", hint="use one in all options")
        for name in self.optional_for_all:
            if not service_map.services_named(name) and all(link.dependency != name for link in service_map.links):
                names = [link.dependency for link in service_map.links]
                raise UsageError(
                    f"found {name!r} in --optional, expected a dependency", hint=spelling_hint(name, names)
                )
            for service in service_map.services:
                if _find_dependency(service_map, service, name) is not None:
                    options.setdefault(service.name, GivenOptions()).optional.append(name)
        return options


def parse_service_options(
    urls: Sequence[str], optional: Sequence[str], audits: Sequence[tuple[str, str]]
) -> OptionsByService:
    """Sort the values of --url, --optional and --audit by their services. Raises `UsageError`."""
    services: dict[str, GivenOptions] = {}

    def split(option: str, text: str, example: str) -> tuple[GivenOptions, str]:
        match = _PREFIXED.fullmatch(text)
        if match is None:
            raise UsageError(f"with --all, {option} must name its service", hint=f"for example: {option} {example}")
        return services.setdefault(match[1], GivenOptions()), match[2]

    for text in urls:
        given, url = split("--url", text, "shop=http://shop.example/cart")
        given.urls.append(url)
    for text in filter(_PREFIXED.fullmatch, optional):
        given, dependency = split("--optional", text, "shop=redis")
        given.optional.append(dependency)
    for text, read_url in audits:
        given, write = split("--audit", text, audit_example("worker"))
        if given.audit is not None:
            raise UsageError("found --audit twice for one service, expected it once")
        parse_audit(write, read_url, None)  # Fail before the discovery.
        given.audit = write, read_url
    return OptionsByService(services, [text for text in optional if not _PREFIXED.fullmatch(text)])


def audit_example(service: str) -> str:
    """Return two values of --audit for a service, quoted for a shell."""
    return shlex.join([f"{service}=POST http://shop.example/orders name={{record}}", "/orders/{record}"])


def apply_options(
    earlier: EarlierService,
    given: GivenOptions,
    service_map: ServiceMap,
    service: MappedService,
    folder: Path,
    *,
    force: bool,
) -> EarlierService:
    """Return what is known of a service, with the given options added to its saved ones.

    Args:
        folder: The service's own folder.

    Raises:
        UsageError: An optional dependency is unknown.
        Conflict: The options would change experiments that exist, without `force`.
    """
    saved = earlier.options
    optional = []
    for name in given.optional:
        dependency = _find_dependency(service_map, service, name)
        if dependency is None and name not in saved.optional:
            names = [other.name for other in find_dependencies(service_map, service)]
            raise UsageError(
                f"found {name!r}, expected one dependency of {service.name}", hint=spelling_hint(name, names)
            )
        if name not in saved.optional and dependency not in saved.optional:
            optional.append((name, dependency))
    if given.draft is not None and saved.pages and not force:
        print_notes(
            [f"kept {folder / APPLICATION_FILE_NAME}. To replace it with the URLs that you have given, add --force"]
        )
        given.draft = None
    application = None if given.draft is None else given.draft.document["spec"]
    if application is None and saved.pages:
        application = read_application_spec(folder / APPLICATION_FILE_NAME)
    options = replace(
        saved,
        pages=application is not None,
        optional=(*saved.optional, *dict.fromkeys(name for name, _ in optional)),
        audit=saved.audit if given.audit is None else parse_audit(*given.audit, application),
    )
    if earlier.has_files and force:
        return earlier._replace(options=options, omission=None)
    changes_a_link = any(dependency in earlier.tested_dependencies for _, dependency in optional)
    if earlier.has_files and (changes_a_link or (options.pages, options.audit) != (saved.pages, saved.audit)):
        raise Conflict(
            f"these options would change the experiments in {folder}",
            hint="add --force to replace those that you have not edited, and repeat your --allow options",
        )
    return earlier._replace(options=options)


def _find_dependency(service_map: ServiceMap, service: MappedService, name: str) -> str | None:
    """Return the full name of the service's dependency that has a name or an alias, if it was seen."""
    names = {name, *(other.name for other in service_map.services_named(name))}
    return next((other.name for other in find_dependencies(service_map, service) if other.name in names), None)
