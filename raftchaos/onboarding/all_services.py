"""Decides which services of a map get experiments, and why the others do not. It does no I/O.

`plan_all_services` chooses the services. The caller turns each plan into experiments, with `plan_experiments` or with
dry runs, and hands them to `SystemPlan.add_experiments`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from raftchaos.common.schema.names import sanitize_name
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.onboarding.planning import ServiceOptions, plan_service
from raftchaos.onboarding.service_experiments import PlannedExperiment, can_cut_off_instance, find_dependencies
from raftchaos.onboarding.service_plan import ServicePlan
from raftchaos.onboarding.system_programs import is_raftchaos, is_system_program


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


@dataclass
class SystemPlan:
    """The services that get experiments, and those that are left out."""

    plans: list[ServicePlan] = field(default_factory=list)
    omitted: dict[Omission, list[str]] = field(default_factory=dict)
    """The names of the services that are left out, by reason."""
    experiments: dict[str, Sequence[PlannedExperiment]] = field(default_factory=dict)
    """The experiments that have been added, by the name of their service."""

    @property
    def has_anything_to_test(self) -> bool:
        """Whether a service has experiments, new or earlier ones, or the user has excluded one."""
        return bool(self.experiments) or not self.omitted.keys().isdisjoint(_EARLIER_CHOICES)

    def omit(self, service: str, omission: Omission) -> None:
        """Record that a service is left out."""
        self.omitted.setdefault(omission, []).append(service)

    def add_experiments(self, service: str, accepted: Sequence[PlannedExperiment]) -> bool:
        """Add a service's experiments and return True, or leave it out if there are none or a name is taken."""
        if not accepted:
            self.omit(service, Omission.REFUSED)
            return False
        if _is_name_taken(service, accepted, self.experiments):
            self.omit(service, Omission.NAME_TAKEN)
            return False
        self.experiments[service] = accepted
        return True


def plan_all_services(
    service_map: ServiceMap,
    options: ServiceOptions,
    environments: Mapping[str, str],
    earlier_choices: Mapping[str, Omission],
) -> SystemPlan:
    """Return a plan or an omission for each service of a map.

    Args:
        environments: The environment of each node that is restricted to one.
        earlier_choices: The services that have experiments already, or that the user has excluded.
    """
    system = SystemPlan()
    for service in service_map.services:
        if omission := find_omission(service, service_map, earlier_choices.get(service.name)):
            system.omit(service.name, omission)
        else:
            system.plans.append(plan_service(service_map, service.name, options, environments))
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
    taken_names = {other.document["metadata"]["name"] for others in written.values() for other in others}
    return any(experiment.document["metadata"]["name"] in taken_names for experiment in experiments)
