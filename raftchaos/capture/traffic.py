"""The traffic that the service or a flow sends to another machine, where the scan injects no faults."""

from dataclasses import dataclass
from enum import StrEnum

from raftchaos.common.network.address import format_address


class TrafficKind(StrEnum):
    """The kind of data that a connection carries. All kinds but `READ` need the user's permission."""

    READ = "read"
    """An HTTP request with a safe method, such as GET."""
    WRITE = "write"
    """Any other HTTP request."""
    MAIL = "mail"
    ENCRYPTED = "encrypted"
    UNREAD = "unread"
    """Another protocol than HTTP/1 and SMTP, or a connection that could not be relayed."""


class Sender(StrEnum):
    """The role of the program that sends the traffic. A service includes the workers that start with it."""

    SERVICE = "service"
    WORKER = "worker"
    BATCH_JOB = "batch job"
    FLOW = "flow"


@dataclass(frozen=True, slots=True, kw_only=True)
class Traffic:
    """A kind of data that a program has sent to one destination."""

    kind: TrafficKind
    sender: Sender
    address: str
    """The address to which the program has connected, which may be that of a forward proxy."""
    host: str
    """The destination's name if that is known, and otherwise its IP address or its `unix:PATH`."""
    port: int | None
    """It is None for a Unix socket."""

    @property
    def destination(self) -> str:
        """The destination as the user writes it in an option."""
        return self.host if self.port is None else format_address(self.host, self.port)
