"""Tell which systemd units a service has, and which other services their restart takes down."""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.faults.discovery.deadline import map_within
from raftchaos.faults.discovery.naming import parse_cgroups
from raftchaos.faults.machine import systemd
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.unit_graph import Follower, Unit, UnitGraph
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import LocalService, ServiceKind, service_of_unit

_UNIT_STEM: Final = re.compile(r"\w[\w:.\\-]*(@[\w:.@\\-]+)?", re.ASCII)
"""The name of a single unit, without its type. `systemctl` would expand a pattern."""
_WATCH_QUERY_SECONDS: Final = 1.0
"""How long a watch waits for systemd, which usually answers within some milliseconds."""


def system_unit_of(pid: int) -> str | None:
    """Return the full name of a process's unit, if it has one. A user's own instance of systemd does not count."""
    membership = parse_cgroups(read_cgroup_file(pid) or "")
    return None if membership.unit is None or membership.manager is not None else f"{membership.unit}.service"


def read_units_named(service: str) -> list[Unit]:
    """Return the units of a service by its name alone, so also if they have no process. The call blocks.

    Raises:
        Refused: systemd does not answer.
    """
    stem = service.removesuffix(".service")
    if not _UNIT_STEM.fullmatch(stem):
        return []
    (plain,) = systemd.read_units([f"{stem}.service"])  # The name may be an alias of the unit.
    instances = [] if "@" in stem else systemd.read_units([f"{stem}@*.service"])
    return [plain, *(unit for unit in instances if service_of_unit(unit.name) == stem)]


def other_services(restarted: Collection[str], followers: Iterable[Follower]) -> dict[str, Follower]:
    """Return the services among the followers of some units, without that of the units themselves."""
    own_names = {service_of_unit(unit) for unit in restarted}
    services: dict[str, Follower] = {}
    for follower in followers:
        name = service_of_unit(follower.unit.name)
        if name not in own_names and not follower.unit.is_passive:
            services.setdefault(name, follower)
    return services


def find_bound_services(services: Iterable[LocalService]) -> Mapping[LocalService, tuple[str, ...]]:
    """Return the other services that a restart of each unit takes down, or nothing if systemd is slow or absent."""
    if capabilities.unsupported_reason(["systemd"]):
        return {}
    units_by_service = {
        service: frozenset(filter(None, map(system_unit_of, service.pids)))
        for service in services
        if service.kind is ServiceKind.UNIT
    }
    all_units = frozenset[str]().union(*units_by_service.values())
    graph = map_within(_WATCH_QUERY_SECONDS, _try_read_graph, [all_units]).get(all_units)
    if graph is None:
        return {}
    return {
        service: tuple(sorted(other_services(units, graph.followers(units))))
        for service, units in units_by_service.items()
        if units and units <= graph.units.keys()
    }


def _try_read_graph(units: Collection[str]) -> UnitGraph | None:
    try:
        # Any user with a delegated cgroup can make up a name.
        valid_names = [unit for unit in units if _UNIT_STEM.fullmatch(unit.removesuffix(".service"))]
        return systemd.read_graph(systemd.read_units(valid_names))
    except Refused:
        return None
