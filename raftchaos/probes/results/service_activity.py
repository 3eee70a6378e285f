"""The activity of one instance of a service in one second, as the `service` probe sees it from outside.

The records hold counts, sizes and times, but no payload. They state facts and judge nothing:
`raftchaos.verdicts.evaluation.service` judges a sequence of them.

A *link* is all traffic with one counterpart of the service. A *message* is a packet that carries data, unless it is a
retransmission or a keep-alive probe of TCP.
"""

import math
from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Count, Record
from raftchaos.probes.results.pod_incidents import PodIncident

MAX_ROUTES: Final = 32
"""The most routes in one record. The requests of all further routes are counted under `OTHER_ROUTES`."""
OTHER_ROUTES: Final = "other routes"
MAX_BODY_SIZES: Final = 16
"""The most size classes of one route in one record: the smallest, the largest, and the most frequent others."""
MAX_LINKS: Final = 16
"""The most links in one record. The dependency is always among them, and the choice of the others does not change."""
MAX_PROCESS_EVENTS: Final = 16
"""The most started processes, and the most ended ones, in one record. Main processes come first, then older ones."""

HANDSHAKE_MS: Final = 1000
"""For how long after a connection was opened its messages may be a handshake or a login, rather than work."""
PROMPT_CALL_MS: Final = 50
"""The time after its arrival in which a request that needs the dependency usually calls it."""
MAX_BASELINE_SECONDS: Final = 50
"""The most records from before the first fault with which an instance is compared."""
LASTING_PROCESS_MS: Final = 3000
"""The age from which a process counts as a part of the service, rather than as a command that the service runs."""

_SIZE_CLASS_RATIO: Final = 1.06
_SIZE_CLASS_OFFSET_BYTES: Final = 25
"""This widens the classes of small messages, whose sizes vary by a few bytes with the digits of a number."""
_MAX_MESSAGE_BYTES: Final = 65_535


def size_class(payload_bytes: int) -> int:
    """Return the class, from 0 to 135, of a message with this many bytes. Each is about 6% wider than the last."""
    relative_size = 1 + min(payload_bytes, _MAX_MESSAGE_BYTES) / _SIZE_CLASS_OFFSET_BYTES
    return int(math.log(relative_size, _SIZE_CLASS_RATIO))


def smallest_size(class_number: int) -> int:
    """Return the number of bytes at which a size class begins."""
    return math.ceil(_SIZE_CLASS_OFFSET_BYTES * (_SIZE_CLASS_RATIO**class_number - 1))


class RouteActivity(Record, frozen=True, array_like=True, gc=False):
    """The HTTP requests or gRPC calls for one route that ended in this second, or were unanswered at its end."""

    route: str
    """The method and the template of the path, without a query, such as `GET /items/{id}`.

    Requests whose paths cannot be read on every connection are all `a call to port 50051`.
    """
    good: Count = 0
    """The number of answers with a status below 500. A status of gRPC counts as its equivalent in HTTP."""
    server_errors: Count = 0
    """The number of answers with a status of 500 or more."""
    cut_off: Count = 0
    """The number of requests whose connection the service closed or reset without an answer, or in the middle of one.

    An answer that breaks off in a later second than that of its status line has already been counted as `good` too.
    """
    abandoned: Count = 0
    """The number of requests whose client left before an answer came."""
    with_calls: Count = 0
    """For how many of the ended requests the service sent a message to the dependency, or tried to connect to it,
    between the request and its end."""
    total_ms: Count = 0
    """The sum of the durations of all ended requests, each from its first packet to its answer or other end."""
    slowest_ms: Count = 0
    """The longest of those durations."""
    pending: Count = 0
    """The number of requests that were unanswered at the end of the second."""
    oldest_pending_ms: Count = 0
    """The age of the oldest of them."""
    declined: Count = 0
    """How many of the `good` answers were client errors or HTTP redirects, such as 404, or one to a login page."""
    with_prompt_calls: Count = 0
    """For how many of `with_calls` the first call came within `PROMPT_CALL_MS`. Waiting for a thread delays it."""
    unverified: Count = 0
    """The number of `good` answers that ended without being seen to be complete, or whose status is unknown.

    An old connection of HTTP/2 can hide a status. If that is known not to be 200 or OK, the answer is also `declined`.
    """
    body_sizes: tuple[tuple[Count, Count], ...] = ()
    """The size class and the number of the successful responses whose bodies were measured in this second."""

    @property
    def ended(self) -> int:
        """The number of requests that ended in any way."""
        return self.good + self.server_errors + self.cut_off + self.abandoned


class LinkRole(StrEnum):
    """The role of the other end of a link."""

    DEPENDENCY = "dependency"
    """The dependency that the probe names, at all of its addresses, including a new one."""
    SERVER = "server"
    """Any other server that the service connects to on one port."""
    CLIENTS = "clients"
    """The clients of one port on which the service listens."""


class MessageCount(Record, frozen=True, array_like=True, gc=False):
    """The number of messages of one size class in one direction, in each half of the second."""

    is_sent: bool
    """Whether the service sent the messages, rather than received them."""
    size_class: Count
    first_half: Count = 0
    second_half: Count = 0
    in_handshake: bool = False
    """Whether their connections were younger than `HANDSHAKE_MS`."""


class LinkActivity(Record, frozen=True, array_like=True, gc=False):
    """The traffic and the connections of one link. A link without either may be left out of a record."""

    role: LinkRole
    port: Count = 0
    """The server's port. It is 0 for the dependency."""
    messages: tuple[MessageCount, ...] = ()
    """What the service sent, even if a fault then dropped it, and what really reached the service."""
    attempts: Count = 0
    """The number of attempts to connect, whether or not they succeeded."""
    refused: Count = 0
    """How many attempts were refused. For `LinkRole.CLIENTS`, these are clients that the service turned away."""
    open_connections: Count = 0
    """The number of established connections at the end of the second."""
    oldest_connection_ms: Count = 0
    """The age of the oldest of them. One that is older than the observation counts from the observation's start."""
    keep_alive_ms: Count | None = None
    """The longest time that TCP keep-alive needs to give up on one of them. None if that is unknown or it is off."""
    unacknowledged_ms: Count = 0
    """The longest time for which one of them has had sent data that the other end has not acknowledged."""
    is_http: bool = False
    """For `LinkRole.CLIENTS`, whether the port speaks HTTP without TLS, so that its requests are among the routes."""
    longest_wait_ms: Count = 0
    """The longest wait for a server that ended in this second, with a reply or by closing a new connection."""
    abandoned_wait_ms: Count = 0
    """The longest wait for a server that the service gave up in this second, by closing a connection of any age."""
    turns: RouteActivity | None = None
    """For clients that cannot be read, the exchanges on their connections, from a question to the first reply."""
    is_http2: bool = False
    """Whether the link carries HTTP/2 without TLS, which includes gRPC."""
    resent_wait_ms: Count = 0
    """The longest time for which a call had waited when TCP sent it again in this second."""
    answered_calls: Count = 0
    """For the dependency, the calls that got a reply, other than a status of 500 or more in HTTP/1."""
    lost_calls: Count = 0
    """For the dependency, the calls that got such a status or no reply, and the attempts to connect that failed."""

    @property
    def calls(self) -> int:
        """The number of sent messages and of attempts to connect."""
        return self.attempts + sum(counts.first_half + counts.second_half for counts in self.messages if counts.is_sent)


class ProcessEvent(Record, frozen=True, array_like=True, gc=False):
    """The start or the end of one process of the service."""

    name: str
    """The name of the program, without arguments."""
    is_main: bool = False
    """Whether its parent is no part of the service, so that only a supervisor can replace it."""
    age_ms: Count = 0
    """For a process that has ended, how long it had been running."""
    status: int | None = None
    """For a process that has ended, its exit status or the negated number of its signal. None if that is unknown."""


class ServiceActivity(Record, frozen=True, array_like=True, gc=False):
    """The activity of an instance in one second. The sample that carries it has the time of that second's end.

    There is a record for every second, even if nothing happened or the instance has no process. Only a pod that was
    deleted has none, because its replacement may run on another node.
    """

    processes: Count = 0
    """The number of processes at the end of the second."""
    lasting_processes: Count = 0
    """How many of them were at least `LASTING_PROCESS_MS` old."""
    routes: tuple[RouteActivity, ...] = ()
    links: tuple[LinkActivity, ...] = ()
    started: tuple[ProcessEvent, ...] = ()
    ended: tuple[ProcessEvent, ...] = ()
    is_incomplete: bool = False
    """Whether packets were lost or only sampled, so that the absence of a message or an answer proves nothing."""
    instance: str = ""
    """What tells this instance from others that the same node observes. A replacement keeps the value."""
    background_calls: Count = 0
    """The messages to the dependency, and the attempts to connect to it, while no HTTP request was unanswered."""
    is_from_earlier_task: bool = False
    """Whether this record is from the baseline of the preceding task. Its sample then has a made-up time."""
    refused_calls: Count = 0
    """The number of calls that a proxy has refused for the task since the previous record."""
    accepted_calls: Count = 0
    """The number of other calls through that proxy."""
    uptime_ms: Count | None = None
    """The age of the oldest process, or None if there is none."""
    descriptors: Count | None = None
    """The number of open file descriptors of the lasting processes, or None if they were not counted."""
    threads: Count | None = None
    """The number of threads of the lasting processes, or None if they were not counted."""
    pod_incidents: tuple[PodIncident, ...] | None = None
    """What the pod's status has newly shown, which lags by a few seconds. None if no status is being read."""
