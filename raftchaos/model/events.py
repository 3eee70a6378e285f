"""What happened, as every peer tells it: derived from the applied commands, so that all peers tell the same."""

from __future__ import annotations

from enum import StrEnum
from typing import Any

from msgspec import field

from raftchaos.records.record import Record, to_plain


class EventType(StrEnum):
    """The kinds of event. Also the values of the metric label `type`."""

    LEADER_CHANGED = "leaderChanged"
    NODE_REGISTERED = "nodeRegistered"
    NODE_STATUS = "nodeStatus"
    NODE_REMOVED = "nodeRemoved"
    TASK_SUBMITTED = "taskSubmitted"
    TASK_STATUS = "taskStatus"
    RUN_STATUS = "runStatus"
    SCHEDULE_FIRED = "scheduleFired"
    """A schedule was due, and has started a task or not."""
    HOOK_CALLED = "hookCalled"
    """A hook of a task was called, and has worked or not."""
    WEAK_SPOT_FOUND = "weakSpotFound"
    """A search has proved one."""
    HALTED = "halted"
    RESUMED = "resumed"
    TOKEN_CREATED = "tokenCreated"
    TOKEN_REVOKED = "tokenRevoked"
    AUTHORITY_CHANGED = "authorityChanged"


class Event(Record, frozen=True):
    """One event. `index` is the Raft index of the command that caused it, `number` its place among those of the index.

    The pair is the same on every peer, so a stream can be continued from another one.
    """

    index: int
    number: int
    type: EventType
    wall_ms: int
    task: str = ""
    run: str = ""
    node: str = ""
    data: dict[str, Any] = field(default_factory=dict)

    def to_dict(self) -> dict[str, Any]:
        """As the API tells it."""
        told = to_plain(self)
        return {"id": f"{told.pop('index')}-{told.pop('number')}", **told}
