"""Applies the exceptions of a suite (`never`, `skip` and `accepted`) to cells and to links."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent, CellSelector, SuitePlan, event_of
from raftchaos.faults.catalog import process_restart
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.parameters.network_parameters import NetworkParameters
from raftchaos.faults.results.inventory import service_of_unit
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.discovery_memory import SeenSystem, host_of


class _Rule(NamedTuple):
    """A selector with the full names of its dependency."""

    selector: CellSelector
    dependencies: Collection[str] | None


class Selectors:
    """The entries of `skip` or of `accepted`, by the full names of their services."""

    def __init__(self, selectors: Iterable[CellSelector], system: SeenSystem) -> None:
        self._system = system
        self._rules: dict[str | None, list[_Rule]] = defaultdict(list)
        for selector in selectors:
            rule = _Rule(selector, None if selector.dependency is None else system.all_names(selector.dependency))
            for service in [None] if selector.service is None else system.all_names(selector.service):
                self._rules[service].append(rule)

    def matching(self, service: str, dependency: str | None, event: CellEvent | None) -> Iterator[CellSelector]:
        """Yield the entries that select a cell. Without an event, they must select a whole link or service."""
        for selector, dependencies in (*self._rules.get(service, ()), *self._rules.get(None, ())):
            if selector.event not in (None, event):
                continue
            if dependencies is None or _is_among(dependency, dependencies):
                yield selector
            elif selector.event is CellEvent.DNS_FAILS:
                # A service has one cell for DNS, which stands for all of its dependencies.
                called = (link.dependency for link in self._system.links_of(service))
                if selector.service is not None or any(_is_among(each, dependencies) for each in called):
                    yield selector

    def selects(self, service: str, dependency: str | None = None, event: CellEvent | None = None) -> bool:
        """Return whether `matching` yields anything."""
        return next(self.matching(service, dependency, event), None) is not None


class Exclusions:
    """The services, links and cells that a suite must not affect."""

    def __init__(self, plan: SuitePlan, system: SeenSystem) -> None:
        system = system.as_named_by(plan)
        self._plan = plan
        self._system = system
        self._never = {full_name for name in plan.never for full_name in system.all_names(name)}
        self._skipped = Selectors(plan.skip, system)

    def is_protected(self, name: str | None) -> bool:
        """Return whether `never` has a service or a dependency."""
        if name is None or not self._never:
            return False
        names = self._system.names_of_address(name) if is_address(name) else {self._system.full_name(name)}
        return any(_is_among(each, self._never) for each in names)

    def excludes_service(self, service: str) -> bool:
        """Return whether a service gets no cell at all."""
        return self.is_protected(service) or self._skipped.selects(service)

    def may_restart(self, service: str) -> bool:
        """Return whether the suite lists a service with the consent `restartService`, and does not exclude it."""
        return service in self._consenting and not self.excludes_service(service)

    @cached_property
    def _consenting(self) -> set[str]:
        return {
            self._system.full_name(settings.name)
            for settings in self._plan.services or ()
            if Consent.RESTART_SERVICE in (*self._plan.allow, *settings.allow)
        }

    def restart_harms_protected(self, service: str) -> bool:
        """Return whether a service that goes down is protected, or has a protected caller."""
        return self.is_protected(service) or self._has_protected_caller(service)

    def excludes_link(self, service: str, dependency: str) -> bool:
        """Return whether a link gets no cell at all."""
        is_protected = self.is_protected(service) or self.is_protected(dependency)
        return is_protected or self._skipped.selects(service, dependency)

    def excludes_cell(self, service: str, dependency: str | None, event: CellEvent | None) -> bool:
        """Return whether a cell is skipped, or would affect something protected."""
        if self.is_protected(service) or self.is_protected(dependency):
            return True
        return self._skipped.selects(service, dependency, event) or self.reaches_protected(service, dependency, event)

    def excludes_outage(self, service: str, dependency: str) -> bool:
        """Return whether either of the events that close a link's connections is excluded."""
        outages = (CellEvent.SHORT_OUTAGE, CellEvent.LONG_OUTAGE)
        return any(self.excludes_cell(service, dependency, event) for event in outages)

    def reaches_protected(self, service: str, dependency: str | None, event: CellEvent | None) -> bool:
        """Return whether an event breaks more connections than those of its link, and a protected service has some."""
        if self._shares_protected_address(service, dependency):
            return True
        match event:
            case CellEvent.RESTART:
                return self._restart_reaches_protected(dependency or service)
            case CellEvent.START_DURING_OUTAGE | CellEvent.EVICTION | CellEvent.ROLLOUT:
                return self._restart_reaches_protected(service)
            case CellEvent.DNS_FAILS:
                return self._calls_protected(service)
            case CellEvent.ONE_INSTANCE:
                return self._has_protected_caller(service) or self._calls_protected(service)
            case _:
                return False

    def excludes_experiment(self, experiment: ResolvedOrchestration) -> bool:
        """Return whether a handwritten experiment has an excluded cell, or a fault on something protected."""
        if (cell := experiment.cell) is not None:
            service, dependency = self._system.full_link(cell.service, cell.dependency)
            if self.excludes_cell(service, dependency, event_of(cell.dependency, cell.fault)):
                return True
        faults = (fault for step in experiment.steps for fault in step.faults)
        return bool(self._never) and any(
            self._names_protected(fault) or self._cuts_off_protected(fault) for fault in faults
        )

    def _names_protected(self, fault: ResolvedFault) -> bool:
        hosts = _remote_hosts(fault)
        if fault.common.external_host is not None:
            hosts.append(fault.common.external_host)
        on_hosts = (name for host in hosts for name in self._system.all_names(host))
        names = (fault.common.service, fault.common.dependency, *fault.common.reconnected, *on_hosts)
        return any(map(self.is_protected, names))

    def _cuts_off_protected(self, fault: ResolvedFault) -> bool:
        """Return whether a fault breaks the connections of something protected that it does not name."""
        full_name = self._system.full_name
        common = fault.common
        if any(self.restart_harms_protected(full_name(name)) for name in fault.also_restarted):
            return True
        if fault.restarted_name is not None:
            return self._restart_reaches_protected(full_name(fault.restarted_name))
        if (unit_service := _service_of_restarted_unit(fault)) is not None:
            return self.is_protected(unit_service) or self._restart_reaches_protected(unit_service)
        if common.service is None:  # The fault affects every caller.
            return common.dependency is not None and self._has_protected_caller(full_name(common.dependency))
        service, dependency = self._system.full_link(common.service, common.called)
        if dependency is not None:
            return self._shares_protected_address(service, dependency)
        if traits_of(fault.type).breaks_lookups:
            return self._calls_protected(service)
        affects_all_links = _selects_packets(fault) and not _remote_hosts(fault)
        return affects_all_links and (self._has_protected_caller(service) or self._calls_protected(service))

    def _shares_protected_address(self, service: str, dependency: str | None) -> bool:
        """Return whether a service reaches something protected at an address of a dependency, as behind a gateway."""
        if not self._never or dependency is None or not is_address(dependency):
            return False
        links = self._system.links_of(service)
        addresses = {address for link in links if link.dependency == dependency for address in link.addresses}
        return any(not addresses.isdisjoint(link.addresses) and self.is_protected(link.dependency) for link in links)

    def _restart_reaches_protected(self, service: str) -> bool:
        """Return whether a restart cuts off a protected caller, or takes down something protected through systemd."""
        bound_services = self._system.bound_to(service)
        return self._has_protected_caller(service) or any(map(self.restart_harms_protected, bound_services))

    def _has_protected_caller(self, service: str) -> bool:
        return bool(self._never) and any(map(self.is_protected, self._system.callers_of(service)))

    def _calls_protected(self, service: str) -> bool:
        return bool(self._never) and any(self.is_protected(link.dependency) for link in self._system.links_of(service))


def _service_of_restarted_unit(fault: ResolvedFault) -> str | None:
    unit = fault.parameters.get("unit") if fault.type == process_restart.FAULT.type else None
    return None if unit is None else service_of_unit(unit)


def _selects_packets(fault: ResolvedFault) -> bool:
    return issubclass(traits_of(fault.type).parameters, NetworkParameters)


def _remote_hosts(fault: ResolvedFault) -> list[str]:
    """Return the `hosts` to which a packet fault is limited."""
    hosts = fault.parameters.get("hosts", ()) if _selects_packets(fault) else ()
    return [hosts] if isinstance(hosts, str) else list(hosts)


def _is_among(name: str | None, names: Collection[str]) -> bool:
    """Return whether some names include a service, or a dependency with or without its port."""
    if name is None:
        return False
    return name in names or (is_address(name) and host_of(name) in names)
