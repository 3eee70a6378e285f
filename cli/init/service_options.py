"""The options of `raftchaos init --all` that concern one service, whose values begin with `SERVICE=`."""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cli.init.application import health_criteria
from raftchaos.cli.init.earlier_options import read_earlier_application, read_earlier_options, recall_with_requests
from raftchaos.cli.init.files import print_notes
from raftchaos.cli.init.service import (
    describes_application,
    draft_healthy_application,
    parse_audit,
    recalled_application,
    saved_options,
)
from raftchaos.cli.remembered_options import Recalled, forgotten_options
from raftchaos.common.errors import Conflict, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.onboarding.application import ApplicationDraft
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME
from raftchaos.suites.planning.all_services import EarlierService
from raftchaos.suites.planning.experiment_files import uses_application
from raftchaos.suites.planning.known_parts import folder_name
from raftchaos.suites.planning.planner import find_service
from raftchaos.suites.planning.service_experiments import find_dependencies
from raftchaos.suites.planning.service_folders import project_folder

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
    outage_seconds: int | None = None

    def recall(self, folder: Path, service: str) -> Recalled:
        """Return these options with the earlier ones in the service's own folder."""
        typed = {
            "url": self.urls,
            "optional": self.optional,
            "audit": self.audit and [self.audit],
            "outage-seconds": self.outage_seconds,
        }
        earlier = read_earlier_options(folder, service, uses_application=uses_application(folder, service))
        return recall_with_requests(earlier, {name: value for name, value in typed.items() if value})


class OptionsByService(NamedTuple):
    """The options for single services, by the names that the user has typed."""

    services: dict[str, GivenOptions]
    optional_for_all: Sequence[str] = ()
    """The dependencies that are optional for every service that calls them."""

    def try_pages(self, folder: Path) -> list[ApplicationDraft]:
        """Try the requests of each service, and return the applications. Raises `Refused` if one is unhealthy."""
        for name, given in self.services.items():
            if given.urls:
                own_folder = project_folder(folder, name)
                given.draft = _draft(own_folder, name, given.recall(own_folder, name))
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


def _draft(folder: Path, service: str, recalled: Recalled) -> ApplicationDraft:
    return draft_healthy_application(service, recalled_application(folder, recalled), health_criteria(recalled.options))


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
) -> tuple[EarlierService, Recalled]:
    """Return what is known of a service, and its options: the given ones and the earlier ones.

    Args:
        folder: The service's own folder.

    Raises:
        UsageError: An optional dependency is unknown.
        Conflict: The options would change experiments that exist, without `force`.
    """
    is_named = bool(given.urls or given.optional or given.audit)
    before = read_earlier_options(folder, service.name, uses_application=earlier.options.pages)
    earlier_optional = () if "optional" in forgotten_options() else before.get("optional", ())
    optional = {}
    for name in given.optional:
        dependency = _find_dependency(service_map, service, name)
        if dependency is None and name not in earlier_optional:
            names = [other.name for other in find_dependencies(service_map, service)]
            raise UsageError(
                f"found {name!r}, expected one dependency of {service.name}", hint=spelling_hint(name, names)
            )
        if name not in earlier_optional and dependency not in earlier_optional:
            optional[name] = dependency
    given.optional = list(optional)
    forgets = not forgotten_options().isdisjoint(before)
    if given.urls and "url" in before and not force:
        print_notes([f"kept {folder / APPLICATION_FILE_NAME}. To add the URLs that you have given, add --force"])
        given.urls = []
        given.draft = None
    recalled = given.recall(folder, service.name)
    has_pages = "url" in recalled.options
    # A draft that was made under an alias of the service lacks its earlier requests.
    is_incomplete = given.draft is not None and len(given.draft.trials) < len(recalled.options["url"])
    if has_pages and force and (is_incomplete or (forgets and given.draft is None and describes_application({}))):
        given.draft = _draft(folder, service.name, recalled)
    application = None
    if has_pages:
        application = read_earlier_application(folder) if given.draft is None else given.draft.document["spec"]
    instance = earlier.options.instance if has_pages else None
    options = replace(saved_options(recalled.options, application), instance=instance)
    if earlier.has_files and force:
        return earlier._replace(options=options, omission=None if is_named or forgets else earlier.omission), recalled
    changes_a_link = not earlier.tested_dependencies.isdisjoint(optional.values())
    changes_audit = options.audit != saved_options(before, application).audit
    if earlier.has_files and (forgets or changes_a_link or changes_audit or has_pages != ("url" in before)):
        raise Conflict(
            f"these options would change the experiments in {folder}",
            hint="add --force to replace those that you have not edited, and repeat your --allow options",
        )
    return earlier._replace(options=options), recalled


def _find_dependency(service_map: ServiceMap, service: MappedService, name: str) -> str | None:
    """Return the full name of the service's dependency that has a name or an alias, if it was seen."""
    names = {name, *(other.name for other in service_map.services_named(name))}
    return next((other.name for other in find_dependencies(service_map, service) if other.name in names), None)
