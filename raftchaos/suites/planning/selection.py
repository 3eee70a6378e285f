"""Applies the exceptions of a suite (`never`, `skip` and `accepted`) to cells and to links."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent, CellSelector, SuitePlan, event_of
from raftchaos.faults.catalog import dns_failure
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.suites.planning.discovery_memory import SeenSystem


class _Rule(NamedTuple):
    """A selector with the full names of its dependency."""

    selector: CellSelector
    dependencies: Collection[str] | None


class Selectors:
    """The entries of `skip` or of `accepted`, by the full names of their services."""

    def __init__(self, selectors: Iterable[CellSelector], system: SeenSystem) -> None:
        self._rules: dict[str | None, list[_Rule]] = defaultdict(list)
        for selector in selectors:
            rule = _Rule(selector, None if selector.dependency is None else system.all_names(selector.dependency))
            for service in [None] if selector.service is None else system.all_names(selector.service):
                self._rules[service].append(rule)

    def matching(self, service: str, dependency: str | None, event: CellEvent | None) -> Iterator[CellSelector]:
        """Yield the entries that select a cell. Without an event, they must select a whole link or service."""
        for selector, dependencies in (*self._rules.get(service, ()), *self._rules.get(None, ())):
            # A service has one cell for DNS, whose dependency may change with what discovery sees.
            is_dns_cell = selector.event is event is CellEvent.DNS_FAILS
            has_dependency = dependencies is None or is_dns_cell or _is_among(dependency, dependencies)
            if has_dependency and selector.event in (None, event):
                yield selector

    def selects(self, service: str, dependency: str | None = None, event: CellEvent | None = None) -> bool:
        """Return whether `matching` yields anything."""
        return next(self.matching(service, dependency, event), None) is not None


class Exclusions:
    """What a suite must not affect."""

    def __init__(self, plan: SuitePlan, system: SeenSystem) -> None:
        system = system.within(plan.namespace)
        self._system = system
        self._never = {full_name for name in plan.never for full_name in system.all_names(name)}
        self._skipped = Selectors(plan.skip, system)

    def is_protected(self, name: str | None) -> bool:
        """Return whether `never` has a service or a dependency."""
        return name is not None and _is_among(self._system.full_name(name), self._never)

    def excludes_service(self, service: str) -> bool:
        """Return whether a service gets no cell at all."""
        return self.is_protected(service) or self._skipped.selects(service)

    def excludes_link(self, service: str, dependency: str) -> bool:
        """Return whether a link gets no cell at all."""
        is_protected = self.is_protected(service) or self.is_protected(dependency)
        return is_protected or self._skipped.selects(service, dependency)

    def excludes_cell(self, service: str, dependency: str | None, event: CellEvent | None) -> bool:
        """Return whether a cell is skipped, or would affect something protected."""
        if self.is_protected(service) or self.is_protected(dependency):
            return True
        return self._skipped.selects(service, dependency, event) or self.reaches_protected(service, dependency, event)

    def reaches_protected(self, service: str, dependency: str | None, event: CellEvent | None) -> bool:
        """Return whether an event breaks more connections than those of its link, and a protected service has some."""
        match event:
            case CellEvent.RESTART:
                return self._has_protected_caller(dependency or service)
            case CellEvent.START_DURING_OUTAGE:
                return self._has_protected_caller(service)
            case CellEvent.DNS_FAILS:
                return self._calls_protected(service)
            case CellEvent.ONE_INSTANCE:
                return self._has_protected_caller(service) or self._calls_protected(service)
            case _:
                return False

    def excludes_experiment(self, experiment: ResolvedOrchestration) -> bool:
        """Return whether a handwritten experiment has an excluded cell, or a fault that names something protected."""
        if (cell := experiment.cell) is not None:
            service = self._system.full_name(cell.service)
            dependency = cell.dependency and self._system.full_name(cell.dependency)
            if self.excludes_cell(service, dependency, event_of(cell.dependency, cell.fault)):
                return True
        for fault in (fault for step in experiment.steps for fault in step.faults):
            target = fault.target_service
            if any(map(self.is_protected, (target, fault.common.service, fault.common.dependency))):
                return True
            if (
                fault.type == dns_failure.FAULT.type
                and target
                and self._calls_protected(self._system.full_name(target))
            ):
                return True
        return False

    def _has_protected_caller(self, service: str) -> bool:
        return bool(self._never) and any(map(self.is_protected, self._system.callers_of(service)))

    def _calls_protected(self, service: str) -> bool:
        return bool(self._never) and any(self.is_protected(link.dependency) for link in self._system.links_of(service))


def _is_among(name: str | None, names: Collection[str]) -> bool:
    """Return whether some names include a service, or a dependency with or without its port."""
    if name is None:
        return False
    return name in names or (is_address(name) and name.rpartition(":")[0].strip("[]") in names)
