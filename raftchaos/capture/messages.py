"""The messages between a supervisor and the process that started it, its client."""

from enum import StrEnum
from typing import Final

from raftchaos.capture.unavailable import UnavailableReason
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.common.records.record import Record

MAX_MESSAGE_BYTES: Final = 8 * 1024 * 1024
"""More than the kernel allows for a command with its environment, which is the largest message."""


class Start(Record, frozen=True, tag=True):
    """The client's first message. It holds bytes, because arguments and variables need not be valid UTF-8."""

    command: tuple[bytes, ...]
    environment: tuple[tuple[bytes, bytes], ...]
    directory: bytes
    inherited_fds: tuple[int, ...]
    is_captured: bool
    is_foreground: bool
    certificates: str = ""
    """The certificates (PEM) that the command is to trust in addition to its usual ones."""
    ca_files: tuple[bytes, ...] = ()
    """The CA bundles of the command that the user has named."""
    is_repeated: bool = False
    """Whether the supervisor stays after this run, and waits for another `Start` or for the end of the channel."""
    reports_sqlite: bool = False
    """Whether the client gets a `SqliteEvent` for each step of a writing transaction."""


class Route(Record, frozen=True):
    """The path of the connections to a destination: through a proxy, or else directly."""

    proxy: str = ""
    """The address at which the proxy listens. With a `reason`, it is that of a relay, which injects no faults."""
    proxy_ipv6: str = ""
    """The proxy's address for sockets that support only IPv6, if it has one."""
    reason: UntouchedReason | None = None
    """Why the destination is untouched. It is None if there is nothing to report, as when the destination refuses."""
    is_reusable: bool = False
    """Whether the route holds for as long as the same sockets listen at the destination and at the proxy."""
    is_for_closed_port: bool = False
    """Whether it also holds only while the port refuses. A DNAT rule can open a local port without any listener."""
    is_refused: bool = False
    """Whether the caller gets ECONNREFUSED, because it must not reach the destination."""


class RouteAnswer(Record, frozen=True, tag=True):
    """The answer to the `RouteQuery` with the same ID."""

    id: int
    route: Route


class ForwardSignal(Record, frozen=True, tag=True):
    """A signal that the client has received on behalf of the command."""

    number: int


class Stop(Record, frozen=True, tag=True):
    """A request to send SIGTERM to all processes, and SIGKILL after the grace period."""

    grace_seconds: float


class ResumeAt(Record, frozen=True, tag=True):
    """A request to send SIGCONT to all processes at some time, unless another request replaces it before then."""

    deadline: float | None
    """A time of the monotonic clock, or None to withdraw the previous request."""


class Started(Record, frozen=True, tag=True):
    """The command is running."""

    pid: int
    has_partial_trust: bool = False
    """Whether only environment variables, and not the CA files themselves, make the command trust the certificates."""


class StartFailed(Record, frozen=True, tag=True):
    """The command was not started, because capture is unavailable, or because of an OS error or a `problem`."""

    unavailable: UnavailableReason | None = None
    error_number: int = 0
    problem: str = ""


class RouteQuery(Record, frozen=True, tag=True):
    """A question about the destination of a suspended `connect()`."""

    id: int
    destination: str


class PassedUntouched(Record, frozen=True, tag=True):
    """A report of one connection that got no proxy."""

    destination: str
    reason: UntouchedReason


class SqliteStep(StrEnum):
    """A point at which SQLite is about to make a system call on a database."""

    LOCK = "lock"
    """It asks for the write lock, which begins a writing transaction. Another process may have that lock."""
    WRITE = "write"
    """The transaction writes for the first time. One that changes no page lacks this step."""
    UNLOCK = "unlock"
    """The transaction has been committed or rolled back. This step waits for no answer."""
    MAINTENANCE = "maintenance"
    """It asks to have the file to itself outside of a transaction, as for the checkpoint of its last close."""
    UNANSWERED = "unanswered"
    """The earlier step with the same ID has proceeded without its answer, which was late. This waits for none."""


class SqliteEvent(Record, frozen=True, tag=True):
    """A step of SQLite in one of the command's threads."""

    id: int
    step: SqliteStep
    database: bytes
    """The absolute path of the database's main file."""
    process: int
    thread: int
    at: float
    """The time on the boot clock."""


class SqliteAnswer(Record, frozen=True, tag=True):
    """The answer to the `SqliteEvent` with the same ID."""

    id: int
    error_number: int | None = None
    """The error with which the system call fails, or None if it proceeds."""


class SqliteRenewal(Record, frozen=True, tag=True):
    """The client is still working on its answers, so the steps of SQLite are to wait for another lease."""


class Exited(Record, frozen=True, tag=True):
    """The command has exited. Its descendants may still be running."""

    code: int
    """The exit code, or the negated number of the fatal signal."""


class Idle(Record, frozen=True, tag=True):
    """All processes of a repeated command have exited."""


ClientMessage = Start | RouteAnswer | SqliteAnswer | SqliteRenewal | ForwardSignal | Stop | ResumeAt
SupervisorMessage = Started | StartFailed | RouteQuery | PassedUntouched | SqliteEvent | Exited | Idle
