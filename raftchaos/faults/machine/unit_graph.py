"""The relations between systemd units by which the restart of one takes down others. Nothing here performs I/O.

systemd.unit(5) describes them. A restart spreads to each running unit that has `Requires=`, `Requisite=`, `BindsTo=` or
`PartOf=` on a restarted one, also through a target. It ends at a unit that is not running. `Conflicts=` and
`PropagatesStopTo=` stop a unit without starting it again.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple, Self

_PULLING_PROPERTIES: Final = ("Wants", "Requires", "BindsTo")
_STATES_WITHOUT_RESTART: Final = frozenset({"inactive", "failed", "deactivating", "maintenance"})
_PASSIVE_SUFFIXES: Final = (".target", ".socket", ".timer", ".path")
"""The types of units that only group or trigger others."""


class Relation(StrEnum):
    """A property of a unit that lists the units which its restart may affect."""

    REQUIRED_BY = "RequiredBy"
    REQUISITE_OF = "RequisiteOf"
    BOUND_BY = "BoundBy"
    CONSISTS_OF = "ConsistsOf"
    PROPAGATES_STOP_TO = "PropagatesStopTo"
    CONFLICTS = "Conflicts"
    CONFLICTED_BY = "ConflictedBy"


_RESTARTING_RELATIONS: Final = (Relation.REQUIRED_BY, Relation.REQUISITE_OF, Relation.BOUND_BY, Relation.CONSISTS_OF)
_CONFLICTS: Final = (Relation.CONFLICTS, Relation.CONFLICTED_BY)
UNIT_PROPERTIES: Final = (
    *("Id", "LoadState", "ActiveState", "SubState", "Type", "Transient", "ControlGroup", "TriggeredBy"),
    *_PULLING_PROPERTIES,
    *Relation,
)
"""The properties that `Unit.parse` reads."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Unit:
    """The properties of a unit, as systemd reports them."""

    name: str
    """The full name, such as shop@8080.service, and never an alias."""
    load_state: str = "loaded"
    active_state: str = "active"
    awaits_restart: bool = False
    """Whether its process has ended, and `RestartSec=` has not passed yet."""
    is_oneshot: bool = False
    is_transient: bool = False
    """Whether it has no file, like those of `systemd-run`."""
    cgroup: str = ""
    triggered_by: tuple[str, ...] = ()
    pulls_in: tuple[str, ...] = ()
    """The units that are started with it."""
    related: Mapping[Relation, tuple[str, ...]] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the output of `systemctl show` for one unit."""
        values = dict(line.split("=", 1) for line in text.splitlines() if "=" in line)

        def names(key: str) -> tuple[str, ...]:
            # A name with an escape sequence, such as a\x2db.service, is quoted as for a shell.
            return tuple(word.strip('"').replace("\\\\", "\\") for word in values.get(key, "").split())

        return cls(
            name=values.get("Id", ""),
            load_state=values.get("LoadState") or "unknown",
            active_state=values.get("ActiveState", "inactive"),
            awaits_restart=values.get("SubState", "").startswith("auto-restart"),
            is_oneshot=values.get("Type") == "oneshot",
            is_transient=values.get("Transient") == "yes",
            cgroup=values.get("ControlGroup", ""),
            triggered_by=names("TriggeredBy"),
            pulls_in=tuple(name for key in _PULLING_PROPERTIES for name in names(key)),
            related={relation: names(relation) for relation in Relation},
        )

    @property
    def is_running(self) -> bool:
        """Whether it runs or is starting, so that a restart of another unit spreads to it."""
        return self.active_state not in _STATES_WITHOUT_RESTART

    @property
    def has_failed(self) -> bool:
        """Whether it should be running, but has ended. One that was stopped has not failed."""
        return (self.active_state == "failed" or self.awaits_restart) and not self.is_oneshot

    @property
    def is_passive(self) -> bool:
        """Whether it does no work of its own."""
        return self.name.endswith(_PASSIVE_SUFFIXES)


class Follower(NamedTuple):
    """A running unit that goes down with a restart of others."""

    unit: Unit
    relation: Relation
    source: str
    """The name of the unit whose `relation` lists it."""
    starts_again: bool


@dataclass(frozen=True, slots=True)
class UnitGraph:
    """Some units, with all those that their relations lead to."""

    units: Mapping[str, Unit]
    restart_propagates_stop: bool = True
    """Whether `PropagatesStopTo=` also applies to the stop within a restart."""

    def followers(self, restarted: Collection[str]) -> list[Follower]:
        """Return the other units that go down if these are restarted, or started."""
        found: dict[str, Follower] = {}

        def spread(sources: Iterable[str], relations: Collection[Relation], *, starts_again: bool) -> list[str]:
            """Add the running units that some relations lead to in one step, and return those that are new."""
            added = []
            for source in sources:
                for relation, unit in self._neighbors(source, relations):
                    if unit.is_running and unit.name not in found and unit.name not in restarted:
                        found[unit.name] = Follower(unit, relation, source, starts_again)
                        added.append(unit.name)
            return added

        latest = sorted(restarted)
        while latest:
            latest = spread(latest, _RESTARTING_RELATIONS, starts_again=True)
        starting = [*sorted(restarted), *found]
        latest = spread(starting, _CONFLICTS, starts_again=False)
        if self.restart_propagates_stop:
            latest += spread(starting, [Relation.PROPAGATES_STOP_TO], starts_again=False)
        while latest:
            latest = spread(latest, [*_RESTARTING_RELATIONS, Relation.PROPAGATES_STOP_TO], starts_again=False)
        # systemd turns a propagated stop into a restart if the same transaction also starts the unit.
        pulled_in = {name for source in starting for name in self.units[source].pulls_in}
        return [each._replace(starts_again=True) if name in pulled_in else each for name, each in found.items()]

    def dependents(self, names: Collection[str]) -> list[Unit]:
        """Return the other units that a restart of these would spread to, if all of them were running."""
        found: dict[str, Unit] = {}
        pending = list(names)
        while pending:
            for _, unit in self._neighbors(pending.pop(), _RESTARTING_RELATIONS):
                if unit.name not in found and unit.name not in names:
                    found[unit.name] = unit
                    pending.append(unit.name)
        return list(found.values())

    def _neighbors(self, name: str, relations: Iterable[Relation]) -> Iterator[tuple[Relation, Unit]]:
        for relation in relations:
            for other in sorted(self.units[name].related.get(relation, ())):
                if other in self.units:
                    yield relation, self.units[other]
