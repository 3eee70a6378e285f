"""The *ladder*: the order in which services are blamed, and restarted, when a task ends with something amiss.

A fault spreads from the tested service to its callers, and a broken service makes those look broken too. So the nearest
service with damage of its own comes first. A service without any follows all of those, because its traffic is as it
was before the fault. So does one that only lacks what its clients have stopped sending.

A fault on a link can also break its other end. The dependency comes first if it goes on failing the service's calls,
and otherwise last, since its restart reaches all of its clients.
"""

from collections.abc import Iterable
from typing import Final

from raftchaos.cluster.state.damage import Certainty, Damage, short_name
from raftchaos.experiments.cells import CellJudgment
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.suites.judging.blame import breakable_dependency

_OWN_DAMAGE: Final = (Certainty.PROVEN, Certainty.SUSPECTED)


def way_to_users(experiment: ResolvedOrchestration) -> list[str]:
    """Return the services that an experiment tests, followed by the callers that it watches, nearest first."""
    probes = [probe for probe in experiment.steady_state if probe.watched_service is not None]
    tested = [str(probe.watched_service) for probe in probes if probe.watch_role is None]
    way = list(dict.fromkeys(tested if experiment.cell is None else [experiment.cell.service, *tested]))
    callers = [probe for probe in probes if probe.watch_role == "caller"]
    for callee in way:  # The list grows meanwhile, which makes this a breadth-first search.
        found = (str(probe.watched_service) for probe in callers if probe.watched_dependency == callee)
        way.extend(name for name in dict.fromkeys(found) if name not in way)
    return list(dict.fromkeys([*way, *(str(probe.watched_service) for probe in callers)]))


def by_blame(way: Iterable[str], damage: Iterable[Damage]) -> list[str]:
    """Return the services of `way_to_users`, beginning with the one that is most likely broken."""
    damaged = with_own_damage(damage)
    return sorted(way, key=lambda service: short_name(service) not in damaged)


def with_dependency(services: Iterable[str], cell: CellJudgment) -> list[str]:
    """Return the services of `by_blame`, with the dependency of a cell in its place."""
    dependency = breakable_dependency(cell.position)
    if dependency is None:
        return list(services)
    return list(dict.fromkeys([dependency, *services] if cell.blames_dependency else [*services, dependency]))


def with_own_damage(damage: Iterable[Damage]) -> set[str]:
    """Return the short names of the services that the evidence points to."""
    return {instance.service for instance in damage if instance.certainty in _OWN_DAMAGE}
