"""The part of a suite from which the leader plans cells: the services, their options, and the exceptions.

Names are stored as the user has written them. They may be aliases, which only the running system can resolve.
"""

import json
from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Any, Final, Self

from msgspec import Meta, field

from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.cells import FaultKind
from raftchaos.faults.spec.traffic_access import Consent

MAX_SUITE_CELLS: Final = 2_000
MAX_SUITE_SERVICES: Final = 500
MAX_SERVICE_DEPENDENCIES: Final = 200
DEFAULT_MAX_RESULT_AGE_DAYS: Final = 35
"""A result counts for this long, so that a monthly schedule keeps its matrix complete."""

ServiceName = Annotated[str, Meta(max_length=MAX_CELL_TEXT_LENGTH)]


class CellEvent(StrEnum):
    """A column of the result matrix, by the name that the reports and a suite's file give it."""

    SLOW = "slow"
    ERRORS = "errors"
    SHORT_OUTAGE = "short outage"
    LONG_OUTAGE = "long outage"
    RESTART = "restart"
    FAILOVER = "failover"
    REPLICA_DOWN = "replica down"
    NEW_ADDRESS = "new address"
    DNS_FAILS = "DNS fails"
    START_DURING_OUTAGE = "start during outage"
    ONE_INSTANCE = "one instance"
    EVICTION = "eviction"
    ROLLOUT = "rollout"


EVENTS_OF_FAULTS: Final[Mapping[str, CellEvent]] = {
    FaultKind.SLOW: CellEvent.SLOW,
    FaultKind.ERRORS: CellEvent.ERRORS,
    FaultKind.SHORT_OUTAGE: CellEvent.SHORT_OUTAGE,
    FaultKind.DOWN: CellEvent.LONG_OUTAGE,
    FaultKind.RESTART: CellEvent.RESTART,
    FaultKind.FAILOVER: CellEvent.FAILOVER,
    FaultKind.REPLICA_DOWN: CellEvent.REPLICA_DOWN,
    FaultKind.NEW_ADDRESS: CellEvent.NEW_ADDRESS,
    FaultKind.DNS_FAILURE: CellEvent.DNS_FAILS,
    FaultKind.START_DURING_OUTAGE: CellEvent.START_DURING_OUTAGE,
    FaultKind.EVICTION: CellEvent.EVICTION,
    FaultKind.ROLLOUT: CellEvent.ROLLOUT,
}


def event_of(dependency: str | None, fault: str) -> CellEvent | None:
    """Return the event of a cell, or None if this release does not know its kind of fault."""
    if dependency is None and fault == FaultKind.DOWN:
        return CellEvent.ONE_INSTANCE
    return EVENTS_OF_FAULTS.get(fault)


def find_event(text: str) -> CellEvent | None:
    """Return the event that a user means by its name, its column or its kind of fault, however it is spelled."""

    def letters(name: str) -> str:
        return "".join(filter(str.isalpha, name)).casefold()

    spellings = {**EVENTS_OF_FAULTS, "cut off": CellEvent.ONE_INSTANCE, **{event.value: event for event in CellEvent}}
    return next((event for name, event in spellings.items() if letters(name) == letters(text)), None)


class CellSelector(Record, frozen=True, omit_defaults=True):
    """An entry of `skip` or `accepted`. A field that is None matches every cell."""

    service: ServiceName | None = None
    dependency: ServiceName | None = None
    event: CellEvent | None = None
    reason: ServiceName | None = None


class CheckSettings(Record, frozen=True, omit_defaults=True):
    """An entry of `checks`. `spec.checks.SuiteCheck` describes the fields."""

    url: str
    node: str | None = None
    other_fields: str | None = None
    """The remaining fields as JSON. They are copied into each experiment as written."""

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> Self:
        """Return the settings for a valid entry."""
        others = {key: value for key, value in fields.items() if key not in ("url", "node") and value is not None}
        return cls(fields["url"], fields.get("node"), json.dumps(others, separators=(",", ":")) if others else None)

    def as_written(self) -> dict[str, Any]:
        """Return the entry as a ChaosSuite has it."""
        node = {} if self.node is None else {"node": self.node}
        return {"url": self.url, **json.loads(self.other_fields or "{}"), **node}

    @property
    def is_audit(self) -> bool:
        """Whether the check queues jobs and reads them back."""
        return self.as_written().get("read") is not None


class ServiceSettings(Record, frozen=True, omit_defaults=True):
    """A suite's settings for one service. `spec.suite.SuiteService` describes the fields."""

    name: ServiceName
    dependencies: Annotated[tuple[ServiceName, ...], Meta(max_length=MAX_SERVICE_DEPENDENCIES)] = ()
    optional: tuple[ServiceName, ...] = ()
    http: tuple[ServiceName, ...] = ()
    allow: tuple[Consent, ...] = ()
    objectives: tuple[str, ...] = ()
    dns_names: Mapping[str, str] = field(default_factory=dict)
    restart_commands: Mapping[str, str] = field(default_factory=dict)
    outage_seconds: Count | None = None
    fault_seconds: Count | None = None
    application: str | None = None
    """The spec of an Application as JSON. Like the next two fields, it is copied into each experiment as written."""
    instance: str | None = None
    audit: str | None = None


class SuitePlan(Record, frozen=True, omit_defaults=True):
    """The user's choices for the cells of a suite."""

    services: Annotated[tuple[ServiceSettings, ...], Meta(max_length=MAX_SUITE_SERVICES)] | None = None
    """The services that get planned cells, or None if the suite has only its listed experiments."""
    allow: tuple[Consent, ...] = ()
    checks: tuple[CheckSettings, ...] = ()
    never: tuple[ServiceName, ...] = ()
    skip: tuple[CellSelector, ...] = ()
    accepted: tuple[CellSelector, ...] = ()
    outage_seconds: Count | None = None
    max_result_age_days: Count = DEFAULT_MAX_RESULT_AGE_DAYS
    namespace: str = ""
    """The `metadata.namespace` of the suite, which its planned experiments get too."""
    watched_namespaces: tuple[str, ...] | None = None
    """The only namespaces in which callers are watched, if the suite is that of a confined Kubernetes user."""
