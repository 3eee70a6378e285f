"""The *damage* of a task: what a service still lacked when its time to recover was over.

The cluster keeps it for each instance of a service. The next task that watches the instance looks for each part in its
baseline, since a broken service would otherwise be compared with itself. Such a *mark* ends when a task sees the
instance well, or sees that it has been replaced.
"""

import zlib
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.records.record import Count, Finite, Record
from raftchaos.common.text import clip
from raftchaos.probes.results.service_activity import LinkRole

MAX_DEFECTS: Final = 4
"""The most defects that are kept of one instance. A restart that cures these cures the others too."""
MAX_DAMAGED_INSTANCES: Final = 8
"""The most instances whose damage is kept of one task."""
MAX_DAMAGE_BYTES: Final = 64 * 1024
"""The encoded size of all damage in the cluster's state, which is enough for hundreds of instances."""
MAX_DISMISSALS: Final = 100
MAX_DISMISSED_KINDS: Final = 16
"""The most kinds of message in one `Dismissal`. With these limits, all dismissals take less than 64 KiB."""
_MAX_NAME_BYTES: Final = 128
MAX_ROUTE_LENGTH: Final = 200
_CHECKSUM_MASK: Final = 2**24 - 1


class StoppedWork(Record, frozen=True, array_like=True, tag="stoppedWork"):
    """A steady kind of message that has not come back."""

    role: LinkRole
    port: Count
    is_sent: bool
    first_size_class: Count
    last_size_class: Count


class FailingRoute(Record, frozen=True, array_like=True, tag="failingRoute"):
    """A route whose requests still failed or were late."""

    route: Annotated[str, Meta(max_length=MAX_ROUTE_LENGTH)]
    """The name to show. A secret in it is concealed."""
    checksum: Count
    """The `route_checksum` of the whole name, by which the route is recognized."""
    bad_share: Finite
    usual_ms: Count
    """The time that its requests took before the faults."""
    shrunken_class: Count | None = None
    """If its responses had lost their content instead, the largest size class of such a response."""


class MissingProcesses(Record, frozen=True, array_like=True, tag="missingProcesses"):
    """A process that has failed, and was not replaced."""

    usual_count: Count
    """The number of lasting processes before the faults."""


Defect = StoppedWork | FailingRoute | MissingProcesses
_Name = Annotated[str, Meta(max_length=_MAX_NAME_BYTES)]


class Certainty(StrEnum):
    """How much the defects of an instance say about that instance."""

    PROVEN = "proven"
    SUSPECTED = "suspected"
    """Only traffic is missing, which may have ended for other reasons. The service does not count as broken."""
    STARVED = "starved"
    """Only traffic is missing, and the service's clients have stopped sending it. That points to a caller."""
    DISMISSED = "dismissed"
    """A restart has not brought the traffic back. The cluster keeps that as a `Dismissal`, and not as a mark."""


class Damage(Record, frozen=True, array_like=True, omit_defaults=True):
    """The defects of one instance of a service. The names are those of `short_name`."""

    node: _Name
    service: _Name
    instance: _Name
    dependency: _Name | None
    """The server that `LinkRole.DEPENDENCY` stands for in the defects."""
    defects: Annotated[tuple[Defect, ...], Meta(max_length=MAX_DEFECTS)]
    certainty: Certainty = Certainty.PROVEN


TaskDamage = Annotated[tuple[Damage, ...], Meta(max_length=MAX_DAMAGED_INSTANCES)]
DamageKey = tuple[str, str, str]


class StoredDamage(Record, frozen=True, array_like=True, omit_defaults=True):
    """Damage in the cluster's state, with the time at which its task ended."""

    since_ms: Count
    damage: Damage
    was_restarted: bool = False
    """Whether a suite run has restarted the service because of it. No run does that again."""

    @property
    def key(self) -> DamageKey:
        """The node, the service and the instance."""
        return self.damage.node, self.damage.service, self.damage.instance


DismissalKey = tuple[str, str, str]


class Dismissal(Record, frozen=True, array_like=True):
    """The kinds of message that a restart of a service has not brought back, so that no task expects them of it."""

    since_ms: Count
    environment: _Name
    service: _Name
    dependency: _Name | None
    """The server that `LinkRole.DEPENDENCY` stands for in `kinds`."""
    kinds: Annotated[tuple[StoppedWork, ...], Meta(max_length=MAX_DISMISSED_KINDS)]

    @property
    def key(self) -> DismissalKey:
        """The environment, the service and the dependency."""
        return self.environment, self.service, self.dependency or ""


def route_checksum(route: str) -> int:
    """Return a number that tells a service's routes apart, but is too short to reveal a secret in their names."""
    return zlib.crc32(route.encode(errors="replace")) & _CHECKSUM_MASK


def short_name(name: str) -> str:
    """Return the form in which damage names a node, a service, an instance or a dependency."""
    return clip(name, _MAX_NAME_BYTES)
