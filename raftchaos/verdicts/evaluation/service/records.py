"""The inputs of the judge, and the results that its parts pass to it. All times are in milliseconds."""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum, auto
from operator import attrgetter
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import Defect, StoppedWork
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkActivity, LinkRole, ServiceActivity
from raftchaos.probes.spec.resolved import DEFAULT_MAX_OUTAGE_SECONDS

SECOND_MS: Final = 1000
RECENT_MS: Final = 30_000
"""The time at the end of the records that shows how the service and its servers are doing now."""
_MIN_OBSERVED_SHARE: Final = 0.9
"""The share of a period that records must cover before the absence of something counts as evidence."""
_NO_LINK: Final = LinkActivity(LinkRole.DEPENDENCY)


class Second(NamedTuple):
    """The record of the second that ended at `end_ms`."""

    end_ms: int
    activity: ServiceActivity

    def link(self, role: LinkRole = LinkRole.DEPENDENCY, port: int = 0) -> LinkActivity:
        """Return the activity of a link, which is empty if the record leaves the link out."""
        return next((link for link in self.activity.links if (link.role, link.port) == (role, port)), _NO_LINK)


class Body(NamedTuple):
    """Some successful responses at one time, whose bodies were of one size class."""

    at_ms: int
    size_class: int
    responses: int = 1


class PeriodKind(StrEnum):
    """How a fault or a switch ends, which decides from when the service has to recover."""

    TEMPORARY = auto()
    """A fault that is reverted."""
    ONE_SHOT = auto()
    """An event such as a restart. Requests that come after it still meet what it has changed."""
    OLD_CONNECTIONS_DEAD = auto()
    """A fault on packets with `until: recovered`. The service has to recover while it lasts."""
    OLD_CONNECTIONS_REFUSING = auto()
    """A fault on a proxy with `until: recovered`. The old connections still carry messages."""
    INSTANCE_LOST = auto()
    """A fault with `until: recovered` on one of several servers. The connections to the others stay good."""
    LASTING_ELSEWHERE = auto()
    """A fault with `until: recovered`, as a watcher meets it. Its own connections are not affected."""
    LATE = auto()
    """An attempt that was not active in time. It may have acted, so its harm counts, but it supports no pass."""
    SWITCH = auto()
    """The start or the end of a redirect. The service has to recover, and must not crash. Its errors do not count."""


class FaultPeriod(NamedTuple):
    """The time in which one step or switch disturbed the service."""

    step: str | None
    """The name of the step, or None for a switch."""
    start_ms: int
    end_ms: int = MAX_INT64
    """`MAX_INT64` stands for a fault that is still active."""
    kind: PeriodKind = PeriodKind.TEMPORARY
    lead_ms: int = 0
    """For how long a slow activation may have acted before `start_ms`. That time is no baseline, and proves no pass."""
    restarts_service: bool = False
    """Whether the step restarts the service itself. Its exits and its bad answers then count only if they last."""
    breaks_lookups: bool = False
    spares_new_connections: bool = False
    """Whether the faults act only on the connections that were open at their start."""
    closes_other_links: bool = False
    """Whether the service also loses its other connections, so that any route may now need the dependency."""

    @property
    def onset_ms(self) -> int:
        """The time from which the fault may have done harm."""
        return self.start_ms - self.lead_ms

    @property
    def is_until_recovered(self) -> bool:
        """Whether the service has to recover while the fault lasts."""
        return self.spoils_old_connections or self.kind in (PeriodKind.INSTANCE_LOST, PeriodKind.LASTING_ELSEWHERE)

    @property
    def spoils_old_connections(self) -> bool:
        """Whether the service has to give up the connections that it had at the start."""
        return self.kind in (PeriodKind.OLD_CONNECTIONS_DEAD, PeriodKind.OLD_CONNECTIONS_REFUSING)


class CheckEvidence(NamedTuple):
    """What the checks and audits of a task show beyond their own results."""

    ports: frozenset[int] = frozenset()
    """The ports to which checks keep a connection."""
    has_met_fault: bool = False
    """Whether such a check, or an objective, has suffered from the faults."""
    last_job_done_ms: int = 0
    """The latest time at which the audits have seen a job finish, or 0 if there is none."""


class WatchedService(NamedTuple):
    """A caller of the tested service, or the tested service in its other instances."""

    name: str
    is_caller: bool


class Expectations(NamedTuple):
    """The requirements that an experiment sets for the service."""

    probe: str
    dependency: str | None
    """The dependency that gets the faults, or None if they may affect any link."""
    recovery_ms: int = 90_000
    until_recovered_ms: int = 130_000
    """The time that the service gets under the latest fault with `until: recovered`."""
    tolerated_outage_ms: int | None = None
    """For how long answers may be bad under the faults, or None if they need not stay good."""
    watcher: WatchedService | None = None
    """The service, if it gets no fault. It can fail the task, but need not meet a fault."""
    has_other_instances: bool = False
    checks: CheckEvidence = CheckEvidence()
    keeps_received_sizes: bool = True
    """False if a redirect leads the calls through a proxy, which may join or split the dependency's messages."""
    keeps_sent_sizes: bool = True
    """False if that proxy may also turn off TLS."""
    unrelated_outage_ms: int = 1000 * DEFAULT_MAX_OUTAGE_SECONDS
    """For how long the answers of a route that never calls the dependency may be bad."""
    is_last_recovery: bool = False
    """Whether no fault follows, so that this is the last chance to see a share of errors that remains."""
    earlier_damage: tuple[Defect, ...] = ()
    """What an earlier task has left broken. The first fault waits until it is repaired."""
    dismissed_work: tuple[StoppedWork, ...] = ()
    """The kinds of message that a restart has not brought back. They are not expected after a fault."""
    check_bodies: Mapping[str, Sequence[Body]] = frozendict()
    """The responses to the experiment's `http` probes so far, by the name of the probe."""
    read_back_prefixes: tuple[str, ...] = ()
    """The beginnings of the routes from which audits read their records back, such as `GET /jobs/`."""

    def lasting_part(self) -> Expectations:
        """Return the expectations without the results of the checks that change with each second."""
        return self._replace(checks=self.checks._replace(last_job_done_ms=0), check_bodies={})


@dataclass(frozen=True, slots=True)
class Evidence:
    """The facts of a `ServiceFinding`, and the time from which they showed."""

    cause: ServiceCause
    subject: str | None = None
    count: int = 0
    total: int = 0
    duration_ms: int = 0
    exit_status: int | None = None
    at_ms: int = 0


class Recovery(NamedTuple):
    """The assessment of a recovery by one kind of evidence."""

    objection: Evidence | None = None
    """Why the service is not known to be well, or None if it is. It proves a failure only after the time limit."""
    well_since_ms: int = 0
    """The time from which the service was well again, or 0 if it was not seen to be unwell."""
    damage: tuple[Defect, ...] = ()
    """What the service lacks, in a form that a later task can look for."""


def between(seconds: Sequence[Second], after_ms: int, until_ms: int = MAX_INT64) -> Sequence[Second]:
    """Return the records that end after `after_ms`, and no later than `until_ms`."""
    end_of = attrgetter("end_ms")
    return seconds[bisect_right(seconds, after_ms, key=end_of) : bisect_right(seconds, until_ms, key=end_of)]


def is_observed(seconds: Sequence[Second], after_ms: int, until_ms: int, *, completely: bool) -> bool:
    """Return whether records cover nearly all of a period. With `completely`, those that lack packets do not count."""
    observed = sum(
        not (completely and second.activity.is_incomplete) for second in between(seconds, after_ms, until_ms)
    )
    # The first and the last record cover only a part of the period, and may belong to its neighbors.
    return observed + 1 >= _MIN_OBSERVED_SHARE * (until_ms - after_ms) / SECOND_MS
