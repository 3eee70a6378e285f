"""The restart of systemd units: which units it needs, and whether it may take down the others that it spreads to.

An experiment lists those other services in `alsoRestarts`, where its consent, a suite's `never` and the verdict can see
them. The node compares that list with what systemd says at the time of the restart, so a plan that is out of date is
refused. All functions that ask systemd block.
"""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.common.errors import Refused
from raftchaos.faults.discovery.units import other_services, read_units_named
from raftchaos.faults.machine import systemd
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.unit_graph import Follower, Relation, Unit, UnitGraph
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import service_of_unit
from raftchaos.faults.spec.traffic_access import Consent

_SETTINGS: Final = {
    Relation.REQUIRED_BY: "{follower} has Requires={source}",
    Relation.REQUISITE_OF: "{follower} has Requisite={source}",
    Relation.BOUND_BY: "{follower} has BindsTo={source}",
    Relation.CONSISTS_OF: "{follower} has PartOf={source}",
    Relation.PROPAGATES_STOP_TO: "{source} has PropagatesStopTo={follower}",
    Relation.CONFLICTS: "{source} has Conflicts={follower}",
    Relation.CONFLICTED_BY: "{follower} has Conflicts={source}",
}
"""Each relation as it is written in a unit's file."""


class UnitRestart(NamedTuple):
    """The units to restart or to start, and those that go down with them."""

    units: Sequence[Unit]
    followers: Sequence[Follower]

    @property
    def other_services(self) -> dict[str, Follower]:
        """The other services that go down, by name."""
        return other_services([unit.name for unit in self.units], self.followers)

    def check(self, allowed: Collection[str], own_pids: Collection[int]) -> None:
        """Raise `Refused` if the restart takes down this peer, or a service other than the allowed ones."""
        own_cgroups = [read_cgroup_file(pid) for pid in own_pids]
        for follower in self.followers:
            cgroup = follower.unit.cgroup
            if cgroup.strip("/") and any(systemd.is_in_cgroup(own, cgroup) for own in own_cgroups):
                raise Refused(
                    f"systemd would also take down this peer, because {_describe(follower)}",
                    hint="a peer never restarts itself",
                )
        services = self.other_services
        if unlisted := sorted(services.keys() - allowed):
            raise Refused(
                f"systemd would also take down {', '.join(unlisted)}, because {_describe(services[unlisted[0]])}",
                hint=f"if that is acceptable, allow {Consent.RESTART_SERVICE} for each in the suite, or in the "
                f"experiment with the parameter `alsoRestarts: [{', '.join(sorted(services))}]`",
            )

    def command(self, *, may_start: bool) -> list[str]:
        """Return the command for the restart. Raises `Refused` if that would leave a running unit stopped.

        Args:
            may_start: Whether a unit is started even if it has ended, as another fault of the step may cause.
        """
        if stopped := next((follower for follower in self.followers if not follower.starts_again), None):
            raise Refused(
                f"systemd would stop {stopped.unit.name} and not start it again, because {_describe(stopped)}",
                hint="put a command that restarts both into the peer's --plugins folder, and use that",
            )
        return systemd.restart_command(self.units, [each.unit for each in self.followers], may_start=may_start)

    def catch_up_command(self) -> list[str] | None:
        """Return the command that starts the followers if systemd has given them up, or None if there are none."""
        # A unit that is still starting may be a job of a timer, which must not run a second time.
        active = [each.unit for each in self.followers if each.unit.active_state == "active"]
        return systemd.catch_up_command(self.units, active) if active else None


def _describe(follower: Follower) -> str:
    return _SETTINGS[follower.relation].format(follower=follower.unit.name, source=follower.source)


def failed_units(service: str) -> list[Unit]:
    """Return the units of a service that have failed, and the sockets that systemd has given up together with them."""
    if capabilities.unsupported_reason(["systemd"]):
        return []
    failed = [unit for unit in read_units_named(service) if unit.has_failed]
    sockets = {name for unit in failed for name in unit.triggered_by if name.endswith(".socket")}
    return [*(socket for socket in systemd.read_units(sorted(sockets)) if socket.has_failed), *failed]


def failed_copies(running: Sequence[Unit]) -> list[Unit]:
    """Return the failed instances that belong to the same service as some running ones, as shop@2 does with shop@1."""
    services = {service_of_unit(unit.name) for unit in running if "@" in unit.name}
    return [unit for service in sorted(services) for unit in failed_units(service) if "@" in unit.name]


def plan_restart(units: Sequence[Unit], listed: Collection[str]) -> UnitRestart:
    """Ask systemd what a restart of some units involves. `listed` is the parameter `alsoRestarts`."""
    return plan_in_graph(systemd.read_graph(units), [unit.name for unit in units], listed)


def plan_in_graph(graph: UnitGraph, names: Sequence[str], listed: Collection[str]) -> UnitRestart:
    """Return the restart of some units. It also starts the listed services that have gone down with a failed one."""
    dependents = graph.dependents([name for name in names if graph.units[name].has_failed])
    lost = [
        unit.name
        for unit in dependents
        if not (unit.is_running or unit.is_oneshot) and service_of_unit(unit.name) in listed
    ]
    all_names = list(dict.fromkeys([*names, *lost]))
    return UnitRestart([graph.units[name] for name in all_names], graph.followers(all_names))
