"""The cells of a suite: those that are planned from its services, and its handwritten experiments.

The list is a pure function of the suite and of what discovery has seen, so nothing stores it. A planned cell is only a
document until it is due, because resolving thousands of them would take seconds.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.cells import CellKey, StoredCell, cell_key
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.common import limits
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.common.schema.yaml_loader import RawDocument
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent, SuitePlan, event_of
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.application import expand_references
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.estimate import estimate_planned_seconds, estimate_seconds
from raftchaos.suites.planning.handwritten_checks import with_checks
from raftchaos.suites.planning.literal_text import as_literal
from raftchaos.suites.planning.planner import plan_service
from raftchaos.suites.planning.selection import Exclusions, Selectors
from raftchaos.suites.planning.service_experiments import PlannedExperiment, plan_experiments
from raftchaos.suites.planning.service_plan import ServicePlan

_DIGEST_LENGTH: Final = 12
_NAME_DIGEST_LENGTH: Final = 6


class PlannedSource(NamedTuple):
    """The origin of a planned cell."""

    plan: ServicePlan
    experiment: PlannedExperiment


class SuiteCell(NamedTuple):
    """An experiment that a suite runs."""

    name: str
    environment: str
    namespace: str
    definition: CellDefinition | None
    """None for a handwritten experiment without a place in the matrix."""
    estimated_seconds: float
    may_restart_service: bool
    """Whether a run may restart its service if it leaves that broken."""
    source: ResolvedOrchestration | PlannedSource
    release: str | None = None
    """The release that its service was last seen to run, if that is known."""

    @property
    def consents(self) -> frozenset[str]:
        """The consents that its experiment may use."""
        if not isinstance(self.source, PlannedSource):
            return frozenset(self.source.consents)
        # The consent to restart a service that is bound to a dependency comes from that service's own settings.
        plan, experiment = self.source
        return frozenset([*plan.consents, *experiment.document["spec"].get("safety", {}).get("allow", ())])


def suite_cells(suite: ResolvedSuite, seen: SeenServices, environments: Mapping[str, str]) -> list[SuiteCell]:
    """Return the cells of a suite, without those that it excludes. Their names are unique.

    Args:
        environments: The environment of each node that is restricted to one.
    """
    system = SeenSystem(seen).as_named_by(suite.plan)
    exclusions = Exclusions(suite.plan, system)
    handwritten = [
        _handwritten_cell(suite, experiment)
        for experiment in suite.experiments
        if not exclusions.excludes_experiment(experiment)
    ]
    taken_places = {_place(cell.definition, system) for cell in handwritten if cell.definition is not None}
    taken_names = {experiment.name for experiment in suite.experiments}
    planned = []
    tested_links: set[tuple[str, str | None]] = set()
    for plan in service_plans(suite.plan, system, environments):
        for experiment in sorted(plan_experiments(plan), key=lambda experiment: experiment.file_name):
            position = experiment.position
            event = event_of(position.dependency, position.fault)
            place = _place(CellDefinition(position.service, position.dependency, position.fault), system)
            if place in taken_places or exclusions.excludes_cell(position.service, position.dependency, event):
                continue
            link = position.service, position.dependency
            named = _with_free_name(experiment, taken_names)
            cell = _planned_cell(plan, named, is_first_of_link=link not in tested_links)
            tested_links.add(link)
            taken_places.add(place)  # The suite may list one service under two names.
            taken_names.add(cell.name)
            planned.append(cell)
    accepted = Selectors(suite.plan.accepted, system)
    return [_completed(cell, accepted, exclusions, system) for cell in (*planned, *handwritten)]


def with_past_duration(cell: SuiteCell, stored_cells: Mapping[CellKey, StoredCell]) -> SuiteCell:
    """Return a cell whose estimate is the time that it has last taken, unless it has never run as it is now."""
    if cell.definition is None:
        return cell
    stored = stored_cells.get(cell_key(cell.name, cell.environment, cell.namespace, cell.definition))
    if stored is None or stored.history.duration_ms is None or stored.is_edited_in(cell.definition):
        return cell
    return cell._replace(estimated_seconds=round(stored.history.duration_ms / 1000))


def service_plans(plan: SuitePlan, system: SeenSystem, environments: Mapping[str, str]) -> Iterator[ServicePlan]:
    """Yield the plan of each service of a suite that is not excluded."""
    system = system.as_named_by(plan)
    exclusions = Exclusions(plan, system)
    for settings in plan.services or ():
        if not exclusions.excludes_service(system.full_name(settings.name)):
            yield plan_service(settings, plan, system, environments, exclusions)


def _place(cell: CellDefinition, system: SeenSystem) -> tuple[str, str | None, str]:
    """Return what a handwritten experiment must share with a planned cell in order to replace it."""
    has_dependency = event_of(cell.dependency, cell.fault) is not CellEvent.DNS_FAILS
    service, dependency = system.full_link(cell.service, cell.dependency if has_dependency else None)
    return service, dependency, str(cell.fault)


def _handwritten_cell(suite: ResolvedSuite, experiment: ResolvedOrchestration) -> SuiteCell:
    return SuiteCell(
        name=experiment.name,
        environment=experiment.environment,
        namespace=experiment.namespace,
        definition=experiment.cell,
        estimated_seconds=estimate_seconds(experiment),
        may_restart_service=suite.may_restart_services or Consent.RESTART_SERVICE in experiment.consents,
        source=experiment,
    )


def _planned_cell(plan: ServicePlan, experiment: PlannedExperiment, *, is_first_of_link: bool) -> SuiteCell:
    position = experiment.position
    spec = experiment.document["spec"]
    digest = _digest([spec, plan.application])[:_DIGEST_LENGTH]
    return SuiteCell(
        name=experiment.name,
        environment=spec.get("environment", ""),
        namespace=plan.namespace,
        definition=CellDefinition(position.service, position.dependency, position.fault.value, source_digest=digest),
        estimated_seconds=estimate_planned_seconds(spec, is_first_of_link=is_first_of_link),
        may_restart_service=Consent.RESTART_SERVICE in plan.consents,
        source=PlannedSource(plan, experiment),
    )


def _with_free_name(experiment: PlannedExperiment, taken_names: set[str]) -> PlannedExperiment:
    """Return an experiment with a digest in its name if that is taken, as `a-b` calling `c` and `a` calling `b-c`."""
    if experiment.name not in taken_names:
        return experiment
    suffix = f"-{_digest(experiment.position.to_annotations())[:_NAME_DIGEST_LENGTH]}"
    name = experiment.name[: limits.MAX_NAME_LENGTH - len(suffix)] + suffix
    document = {**experiment.document, "metadata": {**experiment.document["metadata"], "name": name}}
    return experiment._replace(document=document)


def _digest(data: object) -> str:
    return hashlib.sha256(json.dumps(data, sort_keys=True).encode()).hexdigest()


def _completed(cell: SuiteCell, accepted: Selectors, exclusions: Exclusions, system: SeenSystem) -> SuiteCell:
    """Return a cell with its acceptance and its service's release, and without a restart that `never` forbids."""
    definition = cell.definition
    if definition is None:
        return cell
    service = system.full_name(definition.service)
    release = system.services[service].release if service in system.services else None
    return cell._replace(
        definition=replace(definition, acceptance=acceptance_of(definition, accepted, system)),
        release=release,
        may_restart_service=(
            cell.may_restart_service and not exclusions.reaches_protected(service, None, CellEvent.RESTART)
        ),
    )


def acceptance_of(definition: CellDefinition, accepted: Selectors, system: SeenSystem) -> str | None:
    """Return the reason for which a suite, or else the cell's own experiment, accepts a failure of a cell."""
    service, dependency = system.full_link(definition.service, definition.dependency)
    selector = next(accepted.matching(service, dependency, event_of(dependency, definition.fault)), None)
    return definition.acceptance if selector is None else selector.reason


def cell_document(cell: SuiteCell) -> Json | None:
    """Return the ChaosOrchestration of a planned cell, which can run by itself, or None for a handwritten one."""
    if not isinstance(cell.source, PlannedSource) or cell.definition is None:
        return None
    document = self_contained(cell.source.experiment.document, cell.source.plan.application)
    if cell.definition.acceptance is not None:
        document["metadata"]["annotations"][ACCEPTED_ANNOTATION] = cell.definition.acceptance
    return document


def self_contained(document: Json, application: Json | None) -> Json:
    """Return a copy of a planned document with the requests of its application in place of the references to them."""
    expanded: Any = document
    if application is not None:
        origin = Origin(document["metadata"]["name"])
        problems = Problems()
        application_document = RawDocument({"spec": as_literal(application)}, origin)
        expanded = expand_references(RawDocument(document, origin), application_document, problems).data
        problems.raise_if_any()
    return dict(json.loads(json.dumps(expanded)))


def resolve_cell(suite: ResolvedSuite, cell: SuiteCell) -> ResolvedOrchestration:
    """Return the experiment of a cell. Raises `InvalidDocument` if the settings of its service do not fit together."""
    if isinstance(cell.source, ResolvedOrchestration):
        return with_checks(replace(cell.source, cell=cell.definition, release=cell.release), suite.plan.checks)
    document = self_contained(cell.source.experiment.document, cell.source.plan.application)
    experiment = parse_submission(document, f"the cell {cell.name}")
    return replace(experiment, cell=cell.definition, release=cell.release, impersonation=suite.impersonation)


def without_consents(cell: SuiteCell) -> SuiteCell | None:
    """Return a planned cell without its steps that need a consent, or None unless it has both kinds of steps.

    A node may refuse the redirect that such a step needs, which must not cost the other steps.
    """
    if not isinstance(cell.source, PlannedSource):
        return None
    plan, full = cell.source
    for reduced in plan_experiments(plan._replace(consents=frozenset())):
        if reduced.position == full.position and reduced.document["spec"]["steps"] != full.document["spec"]["steps"]:
            document = {**reduced.document, "metadata": full.document["metadata"]}
            return cell._replace(source=PlannedSource(plan, reduced._replace(document=document)))
    return None
