"""Decides which services of a map get experiments, and why the others do not. It does no I/O.

`plan_all_services` chooses the services and links. The caller turns each plan into experiments, with `plan_experiments`
or with dry runs, and hands them to `SystemPlan.add_experiments`.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.suites.planning.known_parts import Decision
from raftchaos.suites.planning.planner import ServiceOptions
from raftchaos.suites.planning.saved_options import SavedOptions
from raftchaos.suites.planning.service_experiments import PlannedExperiment, can_cut_off_instance, find_dependencies
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.system_programs import is_raftchaos, is_system_program


class Omission(StrEnum):
    """The reason why a service gets no new experiments."""

    OWN = "raftchaos"
    SYSTEM_PROGRAM = "systemProgram"
    EXCLUDED = "excluded"
    MAYBE_EXCLUDED = "maybeExcluded"
    """An earlier release has written the other services' folders, and kept no list. The user may have deleted this."""
    NOTHING_TO_TEST = "nothingToTest"
    HAS_EXPERIMENTS = "hasExperiments"
    HAS_OWN_EXPERIMENTS = "hasOwnExperiments"
    NAME_TAKEN = "nameTaken"
    REFUSED = "refused"


_EARLIER_CHOICES: Final = (Omission.HAS_EXPERIMENTS, Omission.HAS_OWN_EXPERIMENTS, Omission.EXCLUDED)
"""The omissions that show that there is something to test."""


class EarlierService(NamedTuple):
    """What an earlier `init` and the user have decided about a service. The default is a service that is new."""

    omission: Omission | None = None
    """Why its experiments are not written anew."""
    has_files: bool = False
    tested_dependencies: frozenset[str] = frozenset()
    """The dependencies that have experiments."""
    listed_dependencies: frozenset[str] = frozenset()
    """The known dependencies. Those without experiments are excluded."""
    may_have_deleted_links: bool = False
    """Whether an earlier release has written its files, so that a new link cannot be told from a deleted one."""
    options: SavedOptions = SavedOptions()


@dataclass
class SystemPlan:
    """The services that get experiments, and those that are left out."""

    plans: list[ServicePlan] = field(default_factory=list)
    omitted: dict[Omission, list[str]] = field(default_factory=dict)
    """The names of the services that are left out, by reason."""
    experiments: dict[str, Sequence[PlannedExperiment]] = field(default_factory=dict)
    """The experiments that have been added, by the name of their service."""
    omitted_links: dict[Omission, list[SystemPart]] = field(default_factory=dict)
    """The links that are left out although their services are not, by reason."""
    decisions: dict[SystemPart, Decision] = field(default_factory=dict)
    """The services and links that are known from now on."""

    @property
    def has_anything_to_test(self) -> bool:
        """Whether a service has experiments, new or earlier ones, or the user has excluded one."""
        return bool(self.experiments) or not self.omitted.keys().isdisjoint(_EARLIER_CHOICES)

    def omit(self, service: str, omission: Omission) -> None:
        """Record that a service is left out."""
        self.omitted.setdefault(omission, []).append(service)

    def add_experiments(self, plan: ServicePlan, accepted: Sequence[PlannedExperiment]) -> bool:
        """Add a plan's experiments and return True, or leave them out if there are none or a name is taken."""
        service = plan.service.name
        if not accepted or _is_name_taken(service, accepted, self.experiments):
            self.omit(service, Omission.NAME_TAKEN if accepted else Omission.REFUSED)
            accepted = ()
        else:
            self.experiments[service] = accepted
        self.decisions.setdefault(SystemPart(service), Decision.SETTLED if accepted else Decision.REFUSED)
        tested = {experiment.position.dependency for experiment in accepted}
        for dependency in plan.dependencies:
            decision = Decision.SETTLED if dependency.name in tested else Decision.REFUSED
            self.decisions.setdefault(SystemPart(service, dependency.name), decision)
        return bool(accepted)

    def choose_links(self, service: str, seen: Set[str], earlier: EarlierService) -> Set[str]:
        """Return the dependencies of a service that are new, and record those that the user may have excluded."""
        without_files = seen - earlier.tested_dependencies
        excluded = without_files if earlier.may_have_deleted_links else without_files & earlier.listed_dependencies
        reason = Omission.MAYBE_EXCLUDED if earlier.may_have_deleted_links else Omission.EXCLUDED
        for dependency in sorted(excluded):
            self.omitted_links.setdefault(reason, []).append(SystemPart(service, dependency))
        if earlier.has_files:
            for known in (None, *sorted(earlier.tested_dependencies | excluded)):
                self.decisions[SystemPart(service, known)] = Decision.SETTLED
        return without_files - excluded


def plan_all_services(
    service_map: ServiceMap,
    options: ServiceOptions,
    environments: Mapping[str, str],
    earlier_services: Mapping[str, EarlierService],
) -> SystemPlan:
    """Return a plan or an omission for each service of a map. One that keeps its files gets a plan for its new links.

    Args:
        options: The consents and the length of the outage.
        environments: The environment of each node that is restricted to one.
    """
    system = SystemPlan()
    for service in service_map.services:
        earlier = earlier_services.get(service.name, EarlierService())
        omission = find_omission(service, service_map, earlier.omission)
        is_addition = omission in (Omission.HAS_EXPERIMENTS, Omission.HAS_OWN_EXPERIMENTS)
        seen = {dependency.name for dependency in find_dependencies(service_map, service)}
        wanted = system.choose_links(service.name, seen, earlier) if omission is None or is_addition else set()
        if omission is None:
            wanted |= seen & earlier.tested_dependencies
            if not wanted and not can_cut_off_instance(service):
                omission = Omission.HAS_EXPERIMENTS if earlier.has_files else Omission.EXCLUDED
        if omission is not None:
            system.omit(service.name, omission)
        if omission in (Omission.EXCLUDED, Omission.MAYBE_EXCLUDED):
            system.decisions[SystemPart(service.name)] = Decision.SETTLED
        if omission is None or wanted:
            plan = earlier.options.plan(service_map, service, options, environments)
            plan = plan._replace(
                dependencies=[dependency for dependency in plan.dependencies if dependency.name in wanted],
                other_dependencies=frozenset(seen - wanted),
                is_addition=is_addition,
            )
            system.plans.append(plan)
    return system


def find_omission(service: MappedService, service_map: ServiceMap, earlier_choice: Omission | None) -> Omission | None:
    """Return why a service gets no new experiments, or None if it does get them."""
    if is_raftchaos(service):
        return Omission.OWN
    if earlier_choice in _EARLIER_CHOICES:
        return earlier_choice
    if is_system_program(service):
        return Omission.SYSTEM_PROGRAM
    if not find_dependencies(service_map, service) and not can_cut_off_instance(service):
        return Omission.NOTHING_TO_TEST
    return earlier_choice


def _is_name_taken(
    service: str, experiments: Sequence[PlannedExperiment], written: Mapping[str, Sequence[PlannedExperiment]]
) -> bool:
    """Return whether a service's folder or one of its experiments would have the name of another service's."""
    if sanitize_name(service) in map(sanitize_name, written):
        return True
    taken_names = {other.name for others in written.values() for other in others}
    return any(experiment.name in taken_names for experiment in experiments)
