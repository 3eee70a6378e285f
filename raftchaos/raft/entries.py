"""The format of Raft log entries, and the cluster configuration (list of members) that is derived from them.

The payload of an entry is one byte that identifies its kind, followed by msgpack. The Raft library PySyncObj defines
three kinds. The library does not record observers, so raftchaos defines a fourth kind that adds and removes them. The
library replicates entries of the fourth kind but otherwise ignores them.
"""

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from msgspec.msgpack import Decoder

from raftchaos.common.records.record import Record
from raftchaos.raft import codec

CALL: Final = b"\x00"
"""A call of a method with PySyncObj's `@replicated` decorator. Every peer runs the call once it is committed."""
NO_OP: Final = b"\x01"
"""The empty entry with which a leader begins its term."""
VOTER_CHANGE: Final = b"\x02"
OBSERVER_CHANGE: Final = b"\x10"
MEMBER_CHANGES: Final = (VOTER_CHANGE, OBSERVER_CHANGE)

# PySyncObj numbers the `@replicated` methods of `raft.replicated_commands.ReplicatedCommands` in alphabetical order.
APPLY_COMMAND: Final = 0
CONFIRM_RECOVERY: Final = 1

LogEntry = tuple[bytes, int, int]
"""Payload, index and term, in PySyncObj's order."""

FIRST_ENTRY: Final[LogEntry] = (NO_OP, 1, 0)
"""The entry with which every log of every cluster begins."""

_CALL_DECODER: Final = Decoder(tuple[Literal[0, 1], tuple[str, int, bytes]])
_CHANGE_DECODER: Final = Decoder(tuple[Literal["add", "rem"], str, tuple[str, str]])


class Call(NamedTuple):
    """A call of a `@replicated` method. All of those methods take the same arguments."""

    method: int
    """`APPLY_COMMAND` or `CONFIRM_RECOVERY`."""
    request_id: str
    """The ID that identifies the request, so that a retried command is applied only once."""
    wall_ms: int
    """The wall clock of the leader that appended the entry, in milliseconds since the Unix epoch."""
    command: bytes

    def encode(self) -> bytes:
        """Return the payload that PySyncObj writes for this call."""
        return CALL + codec.dumps((self.method, (self.request_id, self.wall_ms, self.command)))

    @classmethod
    def decode(cls, payload: bytes) -> Call:
        """Parse the payload of an entry.

        Raises:
            ValueError: The payload is not a call of a known method.
        """
        if not payload.startswith(CALL):
            raise ValueError(f"found an entry of kind {payload[:1]!r}, expected a call")
        method, arguments = _CALL_DECODER.decode(payload[1:])
        return cls(method, *arguments)


class MemberChange(NamedTuple):
    """The addition or removal of one voter or observer."""

    kind: bytes
    """`VOTER_CHANGE` or `OBSERVER_CHANGE`."""
    action: Literal["add", "rem"]
    """Whether the member is added or removed. "rem" is PySyncObj's abbreviation of "remove"."""
    name: str
    address: str = ""
    """The `HOST:PORT` at which the peer accepts Raft connections, or empty if it is no member afterward.

    A voter that is removed with an address is *demoted*: PySyncObj no longer counts it, and it remains an observer.
    A removal followed by an addition would leave a moment in which the peer is no member, and a new leader would not
    know that it should be one.
    """

    def encode(self) -> bytes:
        """Return the payload, in the format of PySyncObj's `addNodeToCluster` and `removeNodeFromCluster`."""
        return self.kind + codec.dumps((self.action, self.name, (self.name, self.address)))

    @classmethod
    def decode(cls, payload: bytes) -> MemberChange:
        """Parse a payload that begins with one of `MEMBER_CHANGES`.

        Raises:
            ValueError: The rest of the payload is malformed.
        """
        action, name, (_, address) = _CHANGE_DECODER.decode(payload[1:])
        return cls(payload[:1], action, name, address)


class Configuration(Record, frozen=True):
    """The members of a cluster, as maps from name to Raft address."""

    voters: Mapping[str, str]
    observers: Mapping[str, str]
    index: int
    """The index of the entry that made the last change, or 0 if the log holds no change yet."""

    def __contains__(self, name: str) -> bool:
        return name in self.voters or name in self.observers

    @property
    def members(self) -> dict[str, str]:
        """The voters and the observers together."""
        return {**self.voters, **self.observers}

    @property
    def majority(self) -> int:
        """The smallest number of voters that can elect a leader and commit entries."""
        return len(self.voters) // 2 + 1

    def after(self, change: MemberChange, index: int) -> Configuration:
        """Return the configuration that results from `change`, which is the log entry at `index`.

        Adding an existing observer as a voter promotes it.
        """
        voters = dict(self.voters)
        observers = dict(self.observers)
        observers.pop(change.name, None)
        members = voters if change.kind == VOTER_CHANGE else observers
        if change.action == "add":
            members[change.name] = change.address
        else:
            members.pop(change.name, None)
            if change.address:
                observers[change.name] = change.address
        return Configuration(voters, observers, index)

    def removal_of(self, name: str) -> MemberChange:
        """Return the change that removes the named member."""
        return MemberChange(VOTER_CHANGE if name in self.voters else OBSERVER_CHANGE, "rem", name)

    def demotion_of(self, name: str) -> MemberChange:
        """Return the change that makes the named voter an observer."""
        return MemberChange(VOTER_CHANGE, "rem", name, self.voters[name])


NO_MEMBERS: Final = Configuration({}, {}, 0)
