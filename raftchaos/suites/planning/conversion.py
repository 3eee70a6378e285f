"""Turns a folder with a generated file for each cell into the fields of a suite. It does no I/O.

The invariant: nothing gets a fault, or a side effect, that the folder has spared it, and each experiment of the folder
goes on under its name. A file stays if the user may have edited it, or if the fields cannot say what it does.
"""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER
from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.cells import WORKLOAD_FAULTS, CellPosition, FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent, CellSelector, ServiceSettings, SuitePlan, event_of
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.cell import acceptance_in
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.comparison import current_links, current_services, find_omission
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.generated_folder import GeneratedExperiment, GeneratedFolder, GeneratedService
from raftchaos.suites.planning.planner import plan_service
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_experiments import experiment_file_name, experiment_name, plan_experiments
from raftchaos.suites.planning.service_plan import OUTAGE_SECONDS, READ_ONLY_FAULTS, STEP_SECONDS

_EVENTS_OF_CONSENTS: Final = {
    Consent.CLOSE_DATABASE_CONNECTIONS: FaultKind.ERRORS,
    Consent.RESTART_DEPENDENCY: FaultKind.RESTART,
    Consent.RESTART_SERVICE: FaultKind.START_DURING_OUTAGE,
}
_ERRORS_WITH_OPTIONAL_TLS: Final = ("postgresql_error", "mysql_error")
_ANY_FAULT: Final = "any"
"""The kind of fault in the place of a link that a suite lists."""
_WITHOUT_CONSENT: Final = "It had no opt-in."
_MAYBE_DELETED: Final = "It had no file, which may have been deleted."

type _Place = tuple[str | None, str]
"""The dependency and the kind of fault of one of a service's cells."""


class Conversion(NamedTuple):
    """The contents of a suite that replace a generated folder."""

    services: list[ServiceSettings]
    never: list[str]
    skip: list[CellSelector]
    accepted: list[CellSelector]
    needless_files: list[Path]
    """The experiments that planned cells replace."""
    kept_files: list[Path]
    """The generated experiments that stay, and replace their cells."""


class EarlierSuite(NamedTuple):
    """The suite that a generated folder has made."""

    experiments: Sequence[ResolvedOrchestration]
    """All of its experiments, whoever has written them."""
    allow: Set[Consent]
    """The consents in its own file."""
    options: Mapping[str, ServiceSettings]
    """The options that `init` has stored for each service, with its application."""
    listed: Mapping[str, Collection[str]] = {}
    """The dependencies of the services that its file lists already."""


def convert(generated: GeneratedFolder, earlier: EarlierSuite, system: SeenSystem, now_ms: int) -> Conversion:
    """Return the fields that take the place of a folder's generated files and of its `known-services.txt`."""
    conversion = Conversion(services=[], never=[], skip=[], accepted=[], needless_files=[], kept_files=[])
    places: dict[str, set[_Place]] = {}
    for cell in (experiment.cell for experiment in earlier.experiments if experiment.cell is not None):
        name, dependency = system.full_link(cell.service, cell.dependency)
        places.setdefault(name, set()).add((dependency, cell.fault))
    for listed_name, dependencies in earlier.listed.items():
        name = system.full_name(listed_name)
        places.setdefault(name, set()).update((system.dependency_name(name, each), _ANY_FAULT) for each in dependencies)
    known = _known_parts(generated, places.keys(), system)
    for service in generated.services:
        name = system.full_name(service.name)
        known_links = {part.dependency for part in known if part.service == name and part.dependency is not None}
        _ServiceConverter(service, places.get(name, set()), known_links, earlier, system, now_ms).add_to(conversion)
    excluded = [part.service for part in known if part.dependency is None and part.service not in places]
    for name in excluded:
        protection = Exclusions(SuitePlan(never=(name,)), system)
        # `never` also ends the faults on its callers' links, which the user may have kept.
        if any(map(protection.excludes_experiment, earlier.experiments)):
            conversion.skip.append(CellSelector(service=name))
        else:
            conversion.never.append(name)
    handled = {*excluded, *(system.full_name(service.name) for service in generated.services)}
    for part in known:
        is_tested = any(dependency == part.dependency for dependency, _ in places.get(part.service, ()))
        if part.dependency is None or part.service in handled or is_tested:
            continue
        conversion.skip.append(CellSelector(part.service, part.dependency))
    if _keeps_no_list(generated):
        testable = [each for each in current_services(system, now_ms) if find_omission(each, system, now_ms) is None]
        conversion.skip.extend(
            CellSelector(each.name, reason=_MAYBE_DELETED) for each in testable if each.name not in places
        )
    return conversion


def _keeps_no_list(generated: GeneratedFolder) -> bool:
    """Return whether `init --all` of 0.4.0 has written a folder, so that a new service looks like a deleted one."""
    return generated.known is None and any(
        service.deleted_names is None and service.folder.name == sanitize_name(service.name)
        for service in generated.services
    )


def _known_parts(generated: GeneratedFolder, tested: Iterable[str], system: SeenSystem) -> list[SystemPart]:
    """Return the parts that have had experiments, by their full names. The list may have the name of a subfolder."""
    names = {*system.services, *tested}
    names_by_folder: dict[str, list[str]] = {}
    for name in sorted(names):
        names_by_folder.setdefault(sanitize_name(name), []).append(name)
    parts = [SystemPart(folder.name) for folder in generated.emptied_folders]
    parts += [] if generated.known is None else generated.known.settled
    full_parts = []
    for part in parts:
        name = system.full_name(part.service)
        services = [name] if name in names else names_by_folder.get(sanitize_name(name), [name])
        full_parts += [SystemPart(*system.full_link(service, part.dependency)) for service in services]
    return list(dict.fromkeys(full_parts))


class _ServiceConverter:
    """The conversion of one service's files.

    Args:
        places: The cells for which the folder has an experiment, whoever has written it.
        known_links: The dependencies that `known-services.txt` has for it.
    """

    def __init__(
        self,
        service: GeneratedService,
        places: Set[_Place],
        known_links: Set[str],
        earlier: EarlierSuite,
        system: SeenSystem,
        now_ms: int,
    ) -> None:
        self._service = service
        self._name = system.full_name(service.name)
        self._places = places
        self._known_links = known_links
        self._suite_consents = earlier.allow
        self._options = earlier.options.get(service.name) or ServiceSettings(name=service.name)
        self._system = system
        self._full_name = partial(system.dependency_name, self._name)
        seen = system.services.get(self._name)
        self._links = {link.dependency: link for link in current_links(seen, system, now_ms)} if seen else {}
        self._files = {self._place(each.position): each for each in service.experiments}
        self._listed = sorted({dependency for dependency, _ in self._files if dependency is not None})
        self._unedited = [each for each in service.experiments if each.is_unedited]
        self._consents = _consents_of_service(self._unedited)

    def add_to(self, conversion: Conversion) -> None:
        """Add the service's settings, exceptions and files to a conversion."""
        settings = self._settings()
        conversion.services.append(settings)
        deleted = self._deleted_places()
        excluded_links = self._excluded_links(deleted)
        conversion.skip.extend(excluded_links)
        missing: dict[_Place, str | None] = dict.fromkeys(
            self._places_without_consent({each.dependency for each in excluded_links}), _WITHOUT_CONSENT
        )
        if self._service.deleted_names is None:
            missing = dict.fromkeys(self._planned_places(settings), _MAYBE_DELETED) | missing
        missing |= dict.fromkeys(place for place in deleted if place[0] is None or place[0] in self._listed)
        has_dns_file = any(fault == FaultKind.DNS_FAILURE for _, fault in self._places)
        for (dependency, fault), reason in missing.items():
            # The user may have renamed the file, and then it replaces its cell.
            if (dependency, fault) not in self._places and not (fault == FaultKind.DNS_FAILURE and has_dns_file):
                conversion.skip.append(self._selector(dependency, fault, reason))
        for place, experiment in self._files.items():
            would_lose_consent = not _consents_of(experiment) <= self._consents | self._suite_consents
            if not experiment.is_unedited or would_lose_consent or self._would_gain_consent(place):
                conversion.kept_files.append(experiment.file)
                continue
            conversion.needless_files.append(experiment.file)
            if reason := acceptance_in(experiment.document["metadata"]["annotations"]):
                conversion.accepted.append(self._selector(*place, reason))

    def _place(self, position: CellPosition) -> _Place:
        return position.dependency and self._full_name(position.dependency), position.fault

    def _selector(self, dependency: str | None, fault: str, reason: str | None) -> CellSelector:
        event = event_of(dependency, fault)
        return CellSelector(self._name, None if event is CellEvent.DNS_FAILS else dependency, event, reason)

    def _settings(self) -> ServiceSettings:
        """Return the stored options, with what only the files know. 0.4.0 has stored no options at all."""
        options = self._options
        if self._service.deleted_names is None:
            options = _with_options_of_files(options, self._service.experiments)
        full_name = self._full_name
        http = list(options.http)
        dns_names = dict(options.dns_names)
        for experiment in self._unedited:
            dependency, fault = self._place(experiment.position)
            link = self._links.get(str(dependency))
            parameters = _first_step(experiment).get("parameters", {})
            if parameters.get(SPEAKS_HTTP_PARAMETER) and (link is None or link.protocol is None):
                http.append(str(dependency))
            if fault == FaultKind.NEW_ADDRESS and (link is None or link.host_name is None):
                dns_names[str(dependency)] = parameters["name"]
        # An option may concern a dependency that was silent when the files were last written.
        listable = {*self._listed, *map(full_name, filter(None, self._service.set_aside))}
        named = {*options.optional, *http, *dns_names, *options.restart_commands}
        dependencies = {*self._listed, *listable.intersection(map(full_name, named))}

        def listed[T](values: Mapping[str, T], *others: str) -> dict[str, T]:
            return {
                full_name(key): value for key, value in values.items() if full_name(key) in {*dependencies, *others}
            }

        # The cell for DNS is named after the first dependency that is looked up.
        with_dns_file = {dependency for dependency, fault in self._files if fault == FaultKind.DNS_FAILURE}
        slow = (_first_step(each) for each in self._unedited if each.position.fault is FaultKind.SLOW)
        fault_seconds = next((step["durationSeconds"] for step in slow), STEP_SECONDS)
        return replace(
            options,
            name=self._name,
            dependencies=tuple(sorted(dependencies, key=lambda name: (name not in with_dns_file, name))),
            optional=tuple(listed(dict.fromkeys(options.optional))),
            http=tuple(listed(dict.fromkeys(http))),
            allow=tuple(sorted(self._consents - self._suite_consents)),
            dns_names=listed(dns_names),
            restart_commands=listed(options.restart_commands, self._name),
            fault_seconds=fault_seconds if fault_seconds > STEP_SECONDS else None,
        )

    def _deleted_places(self) -> list[_Place]:
        """Return the cells whose files are in the manifest, and gone."""
        deleted_names = set(self._service.deleted_names or ())
        if not deleted_names:
            return []
        service = self._service.name
        written = {each.position.dependency for each in self._service.experiments}
        addresses = {address for link in self._links.values() for address in link.addresses}
        # For a link that nothing else remembers, the name of the file has that of the dependency, if it is plain.
        guesses = {
            name.partition(f"-{sanitize_name(service)}-")[2].removesuffix(f"-{FaultKind.SHORT_OUTAGE}.yaml")
            for name in deleted_names
            if name.endswith(f"-{FaultKind.SHORT_OUTAGE}.yaml") and name[2:].startswith(f"{sanitize_name(service)}-")
        }
        dependencies = frozenset(filter(None, {*written, *self._known_links, *self._links, *addresses}))
        positions = [CellPosition(service, None, fault) for fault in (FaultKind.DOWN, *WORKLOAD_FAULTS)]
        positions += [
            CellPosition(service, dependency, fault)
            for dependency in (*sorted(dependencies), *sorted(guesses - dependencies))
            for fault in FaultKind
        ]
        places = []
        for position in positions:
            file_names = {
                experiment_file_name(position, experiment_name(position, others))
                for others in (dependencies, frozenset())
            }
            if not file_names.isdisjoint(deleted_names):
                deleted_names -= file_names
                places.append(self._place(position))
        return places

    def _excluded_links(self, deleted: Iterable[_Place]) -> list[CellSelector]:
        """Return the links that have had experiments, or may have had some, and have none now."""
        had_files = {*self._known_links, *(dependency for dependency, _ in deleted)}
        had_files -= {dependency and self._full_name(dependency) for dependency in self._service.set_aside}
        reasons: dict[str | None, str | None] = dict.fromkeys(had_files)
        if self._service.deleted_names is None and not self._known_links:
            reasons = dict.fromkeys(self._links, _MAYBE_DELETED)
        tested = {dependency for dependency, _ in self._places}
        excluded = sorted(filter(None, reasons.keys() - tested))
        return [CellSelector(self._name, dependency, reason=reasons[dependency]) for dependency in excluded]

    def _places_without_consent(self, excluded: Set[str | None]) -> Iterator[_Place]:
        """Yield the cells that the consents of the service or of the suite may enable, now or after a later watch."""
        for dependency in sorted({*self._listed, *self._links} - excluded):
            link = self._links.get(dependency)
            for consent, fault in _EVENTS_OF_CONSENTS.items():
                if consent not in self._consents | self._suite_consents:
                    continue
                has_command = dependency in map(self._full_name, self._options.restart_commands)
                if fault is FaultKind.RESTART and is_address(dependency) and not has_command:
                    continue
                if fault is FaultKind.ERRORS and link is not None and link.speaks_http:
                    continue
                yield dependency, fault

    def _planned_places(self, settings: ServiceSettings) -> Iterator[_Place]:
        suite = SuitePlan(allow=tuple(self._suite_consents))
        system = self._system.with_host_names([settings])
        listed_names = {system.dependency_name(self._name, name): name for name in settings.dependencies}
        for position, _ in plan_experiments(plan_service(settings, suite, system, {}, Exclusions(suite, system))):
            yield position.dependency and listed_names[position.dependency], position.fault

    def _would_gain_consent(self, place: _Place) -> bool:
        """Return whether a planned cell may have a side effect to which only the service's other links had consent."""
        dependency, fault = place
        if fault not in (FaultKind.ERRORS, FaultKind.FAILOVER):
            return False
        on_link = [each for (other, _), each in self._files.items() if other == dependency]
        gained = (self._consents | self._suite_consents).difference(*map(_consents_of, on_link))
        errors = self._files.get((dependency, FaultKind.ERRORS))
        if errors is not None:
            has_optional_tls = _first_step(errors).get("scenario") in _ERRORS_WITH_OPTIONAL_TLS
            return has_optional_tls and Consent.DISABLE_TLS in gained
        link = self._links.get(str(dependency))
        may_be_database = link is None or link.protocol in (None, *READ_ONLY_FAULTS)
        return may_be_database and not gained.isdisjoint((Consent.CLOSE_DATABASE_CONNECTIONS, Consent.DISABLE_TLS))


def _consents_of_service(experiments: Iterable[GeneratedExperiment]) -> set[Consent]:
    """Return the consents of a service's files that its settings may have.

    `restartService` would let every cell restart the service after leaving it broken, so every file must have it.
    """
    of_each = [_consents_of(experiment) for experiment in experiments]
    consents = set[Consent]().union(*of_each)
    if not all(Consent.RESTART_SERVICE in each for each in of_each):
        consents.discard(Consent.RESTART_SERVICE)
    return consents


def _consents_of(experiment: GeneratedExperiment) -> set[Consent]:
    allowed = (experiment.document["spec"].get("safety") or {}).get("allow") or ()
    return {consent for consent in Consent if consent in allowed}


def _first_step(experiment: GeneratedExperiment) -> Json:
    step: Json = (experiment.document["spec"].get("steps") or [{}])[0]
    return step


def _with_options_of_files(options: ServiceSettings, experiments: Iterable[GeneratedExperiment]) -> ServiceSettings:
    """Return settings with the options that some experiments were written with."""
    optional = list(options.optional)
    objectives = list(options.objectives)
    fields: dict[str, Any] = {}
    for experiment in experiments:
        spec = experiment.document["spec"]
        if experiment.position.dependency is not None and " keep working while " in spec.get("description", ""):
            optional.append(experiment.position.dependency)
        objectives += [probe["objective"] for probe in spec.get("steadyState") or () if "objective" in probe]
        match spec.get("load"):
            case [{"name": "audited jobs", "url": str(), "audit": {"read": str(read)}} as load] if not options.audit:
                request = {key: load[key] for key in ("method", "url", "headers", "body") if key in load}
                fields["audit"] = json.dumps({**request, "read": read})
        match experiment.position.fault, _first_step(experiment):
            case FaultKind.DOWN, {"scenario": "packet_reject", "durationSeconds": int(seconds)}:
                fields["outage_seconds"] = options.outage_seconds or (None if seconds == OUTAGE_SECONDS else seconds)
    return replace(options, optional=tuple(optional), objectives=tuple(dict.fromkeys(objectives)), **fields)
