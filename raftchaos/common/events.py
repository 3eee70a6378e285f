"""The events of a cluster.

Events are derived from the commands of the replicated log. Every peer (member of the cluster) therefore reports the
same sequence.
"""

from enum import StrEnum
from typing import Any

from msgspec import field

from raftchaos.common.records.record import Record, to_plain


class EventType(StrEnum):
    """The type of an event. The values also appear in the metric label `type`."""

    LEADER_CHANGED = "leaderChanged"
    NODE_REGISTERED = "nodeRegistered"
    NODE_STATUS = "nodeStatus"
    NODE_REMOVED = "nodeRemoved"
    TASK_SUBMITTED = "taskSubmitted"
    TASK_STATUS = "taskStatus"
    RUN_STATUS = "runStatus"
    SCHEDULE_FIRED = "scheduleFired"
    """A schedule was due, whether or not it started a task."""
    SUITE_RUN_ENDED = "suiteRunEnded"
    HOOK_CALLED = "hookCalled"
    """A hook (an action before or after a task's faults) was called, whether or not it succeeded."""
    HALTED = "halted"
    """An emergency stop has begun."""
    RESUMED = "resumed"
    """An emergency stop has ended."""
    TOKEN_CREATED = "tokenCreated"
    TOKEN_REVOKED = "tokenRevoked"
    AUTHORITY_CHANGED = "authorityChanged"
    """The trusted certificate authorities (CAs) have changed, or a different one now signs certificates."""


class Event(Record, frozen=True):
    """An event, identified by the Raft `index` of its command and its `number` among that command's events.

    The pair is the same on every peer, so a client can resume an event stream at a different peer.
    """

    index: int
    number: int
    type: EventType
    wall_ms: int
    """The wall-clock time of the command, in milliseconds since the Unix epoch."""
    task: str = ""
    run: str = ""
    node: str = ""
    data: dict[str, Any] = field(default_factory=dict)
    """The details. The `reason` of a task or a hook is typed data until `verdicts.wording.event_text` words it."""

    def to_dict(self) -> dict[str, Any]:
        """Return the event as the API presents it."""
        fields = to_plain(self)
        return {"id": f"{fields.pop('index')}-{fields.pop('number')}", **fields}
