"""The connections and programs that a capture leaves without a proxy, and the reasons why."""

from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Count, Record, Text


class UntouchedReason(StrEnum):
    """A reason why the connections to a destination get no faults."""

    REMOTE = "remote"
    OUTSIDE_PROJECT = "outside_project"
    TUNNEL = "tunnel"
    UNKNOWN_OWNER = "unknown_owner"
    SYSTEM_SOCKET = "system_socket"
    OWN_PROCESS = "own_process"
    RAFTCHAOS = "raftchaos"
    OTHER_USER = "other_user"
    OTHER_NAMESPACE = "other_namespace"
    NOT_CAPTURABLE = "not_capturable"
    NO_ANSWER = "no_answer"
    NO_PROXY = "no_proxy"
    FLOW = "flow"


OVERRIDABLE_REASONS: Final = frozenset(
    {
        UntouchedReason.REMOTE,
        UntouchedReason.OUTSIDE_PROJECT,
        UntouchedReason.TUNNEL,
        UntouchedReason.UNKNOWN_OWNER,
        UntouchedReason.RAFTCHAOS,
    }
)
"""The reasons that no longer apply if the user names the destination."""

CAPTURE_FAILURES: Final = frozenset({UntouchedReason.NO_PROXY, UntouchedReason.NOT_CAPTURABLE})
"""The reasons that are failures rather than decisions: the destination may be a dependency that was due for faults."""

_DESCRIPTIONS: Final = {
    UntouchedReason.REMOTE: "it is on another machine",
    UntouchedReason.OUTSIDE_PROJECT: "it is not a container of the Compose project",
    UntouchedReason.TUNNEL: "it is a tunnel, which may lead to another machine",
    UntouchedReason.UNKNOWN_OWNER: "the program that listens there cannot be identified, and may be a tunnel",
    UntouchedReason.SYSTEM_SOCKET: "it is a service of the operating system",
    UntouchedReason.OWN_PROCESS: "it is part of the command itself",
    UntouchedReason.RAFTCHAOS: "it is a peer or a proxy of raftchaos, which may lead to another machine",
    UntouchedReason.OTHER_USER: "its client runs as another user, whom the server would not recognize behind a proxy",
    UntouchedReason.OTHER_NAMESPACE: "its client has its own network or file system",
    UntouchedReason.NOT_CAPTURABLE: "the system does not let raftchaos capture this client",
    UntouchedReason.NO_ANSWER: "it did not accept a connection in time",
    UntouchedReason.NO_PROXY: "no proxy could be started for it",
    UntouchedReason.FLOW: "the flow itself calls it",
}


def describe_untouched(reason: str) -> str:
    """Return a clause about a destination, such as "it is on another machine". Raise ValueError for an unknown code."""
    return _DESCRIPTIONS[UntouchedReason(reason)]


class UntouchedDestination(Record, frozen=True):
    """A destination whose connections passed without a proxy, and therefore got no faults."""

    address: Text
    reason: Text
    """The code of the reason, as `raftchaos.capture` reports it."""
    connections: Count = 0
    traffic: tuple[Text, ...] = ()
    """The codes of the `TrafficKind`s that it has got, if it may be on another machine."""
    is_blocked: bool = False
    """Whether traffic to it has lacked permission, and so has ended the scan."""


class LeftOutService(Record, frozen=True):
    """A running program that uses dependencies of the captured one, but is not captured itself."""

    name: Text
    dependencies: tuple[Text, ...]
    is_container: bool
    """Whether the name is that of a Compose service, as opposed to a process of this machine."""
