"""The exception hierarchy of raftchaos.

Every error that a user can encounter is a subclass of `RaftchaosError`. Its `ErrorSpec` gives a stable code, an HTTP
status, an exit code for the command line, a hint on what to do next, and whether the error is *definite*. A definite
error guarantees that the operation did not happen. After any other error the outcome is unknown, and the caller retries
with the same request id.
"""

import json
from collections.abc import Mapping
from typing import Any, ClassVar, Final, NamedTuple

from raftchaos.common.hints import Hint, RunCommand, decode_hint, encode_hint

START_A_PEER: Final = RunCommand(
    "name a running peer with --peer HOST:PORT or RAFTCHAOS_PEER, or start one", "raftchaos peer"
)


class ErrorSpec(NamedTuple):
    """The properties that all errors of one class share."""

    code: str
    http_status: int
    exit_code: int
    definite: bool
    hint: Hint
    """The general hint, for errors that are raised without a specific one."""


class RaftchaosError(Exception):
    """The base class of all errors whose message is meant for users.

    Attributes:
        message: A description of the problem, which usually states the actual and the expected value.
        hint: The next step for the user. It defaults to the hint of the class.
        details: Machine-readable data, which is included in the problem+json response.
    """

    spec: ClassVar[ErrorSpec] = ErrorSpec("internal", 500, 1, False, "this is a bug in raftchaos; please report it")

    def __init__(self, message: str, *, hint: Hint | None = None, details: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.hint: Hint = hint if hint is not None else self.spec.hint
        self.details: dict[str, Any] = dict(details or {})

    def __str__(self) -> str:
        return self.message

    @property
    def has_specific_hint(self) -> bool:
        """Whether this error has its own hint rather than the default of its class."""
        return self.hint != self.spec.hint

    @property
    def message_with_remedy(self) -> str:
        """The message followed by the error's own hint, for places that have only one text, such as a run's reason."""
        return f"{self.message}; {self.hint}" if self.has_specific_hint and self.hint else self.message

    def problem(self) -> dict[str, Any]:
        """Return the error as a problem+json object (RFC 9457)."""
        return {
            "type": f"urn:raftchaos:problem:{self.spec.code}",
            "title": self.spec.code.replace("-", " "),
            "status": self.spec.http_status,
            "detail": self.message,
            "code": self.spec.code,
            **encode_hint(self.hint),
            "details": self.details,
            "hadNoEffect": self.spec.definite,
        }


class InvalidDocument(RaftchaosError):
    """A document failed validation. `details["problems"]` lists every problem as a dict."""

    spec = ErrorSpec(
        "invalid-document", 422, 2, True, RunCommand("correct the file, then check it", "raftchaos validate FILE")
    )


class UsageError(RaftchaosError):
    """A request or a command line is malformed."""

    # The hint is empty because the CLI supplies its own, which points to --help.
    spec = ErrorSpec("usage", 400, 2, True, "")


class TooLarge(UsageError):
    """A request exceeds a size limit."""

    spec = ErrorSpec("too-large", 413, 2, True, "split the request, or leave out what is not needed")


class NotFound(RaftchaosError):
    """The named task, node or proxy does not exist."""

    spec = ErrorSpec("not-found", 404, 2, True, "check the name against the existing ones")


class TargetNoLongerExists(NotFound):
    """A pod, process or network namespace that was chosen as the target of a fault has ended since."""


class Conflict(RaftchaosError):
    """The request conflicts with existing state: a name is taken, or a task id belongs to another document."""

    spec = ErrorSpec("conflict", 409, 5, True, "use another name, or remove the existing item first")


class Refused(RaftchaosError):
    """The cluster declined a valid request, for example because of a limit or a halt, or because a node is in use."""

    spec = ErrorSpec(
        "refused", 409, 5, True, "check `raftchaos status` and `raftchaos node list`, and fix the reported problem"
    )


class NodeTooSlow(Refused):
    """A node did not say in time whether it can run an experiment. The same request may be accepted a moment later."""

    spec = ErrorSpec("node-too-slow", 409, 5, True, "check the load on that node, and repeat the command")


class Unauthenticated(RaftchaosError):
    """The credentials are missing, unknown, expired or revoked."""

    spec = ErrorSpec(
        "unauthenticated",
        401,
        5,
        True,
        "run the command on the peer's machine as the peer's user, or `raftchaos login HOST:PORT` with a token from "
        "`raftchaos token create`",
    )


class Forbidden(RaftchaosError):
    """The caller is authenticated but lacks permission."""

    spec = ErrorSpec(
        "forbidden", 403, 5, True, RunCommand("an admin can create a token with another role", "raftchaos token create")
    )


class TooManyFailures(RaftchaosError):
    """Too many requests from this address have failed authentication."""

    spec = ErrorSpec("too-many-failures", 429, 5, True, "wait a minute, and check your token")


class Halted(Refused):
    """The cluster is halted, so nothing can start."""

    spec = ErrorSpec(
        "halted", 409, 5, True, RunCommand("`raftchaos status` shows why; to lift the halt", "raftchaos resume")
    )


class NoQuorum(RaftchaosError):
    """The cluster has no leader or no majority. The write was not added to the replicated log."""

    spec = ErrorSpec(
        "no-quorum", 503, 3, True, "start the missing peers; reads and `raftchaos halt` still work in the meantime"
    )


class OutcomeUnknown(RaftchaosError):
    """The write may or may not be committed, because the leader changed or the request timed out."""

    spec = ErrorSpec(
        "outcome-unknown", 503, 3, False, "check whether the request took effect, or safely repeat it with the same id"
    )


class Busy(RaftchaosError):
    """Too many writes are in flight on this peer."""

    spec = ErrorSpec("busy", 503, 3, True, "wait a moment and repeat the request")


class Unreachable(RaftchaosError):
    """No peer answered."""

    spec = ErrorSpec(
        "unreachable",
        503,
        3,
        False,
        START_A_PEER,
    )


class HostEnvironmentError(RaftchaosError):
    """This machine cannot run the peer, for example because a port is taken or a directory is not writable."""

    spec = ErrorSpec(
        "host-environment",
        500,
        5,
        True,
        "check that the path exists, that this user can access it, and that the disk is not full",
    )


class DataCorrupt(HostEnvironmentError):
    """A file in the data directory is damaged. The peer never falls back to starting with empty state."""

    spec = ErrorSpec(
        "data-corrupt",
        500,
        5,
        True,
        "remove the node from the cluster, and let it join again with an empty data directory",
    )


class DiskFull(HostEnvironmentError):
    """A file cannot be written, because its disk has no free blocks or inodes, or a quota is exhausted."""

    spec = ErrorSpec("disk-full", 507, 5, True, "free some space on that disk, then try again")


class UnsupportedFormat(HostEnvironmentError):
    """This build of raftchaos cannot read the format version of some stored data. The data is intact and unchanged."""

    spec = ErrorSpec("unsupported-format", 500, 5, True, "use the build of raftchaos that wrote the data")


class FaultRefused(Refused):
    """The proxy process rejected a fault.

    Either the run is over, a parameter is invalid, or the peer's *lease* (its short-lived permission to keep faults
    active) has expired.
    """

    spec = ErrorSpec("fault-refused", 409, 5, True, "the message says why; nothing was changed")


class ProxyUnavailable(RaftchaosError):
    """The proxy process did not respond, so the request may or may not have been carried out."""

    spec = ErrorSpec(
        "proxy-unavailable", 503, 3, False, "the peer restarts the proxy process automatically; repeat the request"
    )


class AnalystUnavailable(RaftchaosError):
    """The analyst (the process that analyzes metrics) did not respond. Queries are read-only, so nothing changed."""

    spec = ErrorSpec(
        "analyst-unavailable",
        503,
        3,
        True,
        "the peer restarts the analyst automatically; repeat the request in a few seconds",
    )


class RevertFailed(RaftchaosError):
    """A fault could not be reverted."""

    spec = ErrorSpec(
        "revert-failed", 500, 6, False, "check the named target; `raftchaos fault revert --all` tries again"
    )


class InjectionFailed(RaftchaosError):
    """A fault could not be injected. The faults that its run had already injected are reverted."""

    spec = ErrorSpec("injection-failed", 500, 1, False, "the message names the fault, its target and what went wrong")


class ApiServerFailed(RaftchaosError):
    """The Kubernetes API server rejected a request or did not respond."""

    spec = ErrorSpec(
        "kubernetes",
        502,
        3,
        False,
        "check that the API server responds, and that the caller's role permits the request",
    )

    def __init__(
        self,
        message: str,
        status: int = 0,
        *,
        causes: tuple[str, ...] = (),
        resource_name: str = "",
        hint: Hint | None = None,
        details: Mapping[str, Any] | None = None,
    ) -> None:
        """Create the error.

        Args:
            status: The HTTP status of the response, or 0 if there was no response.
            causes: The messages in the response's `details.causes`.
            resource_name: The response's `details.name`.
        """
        super().__init__(message, hint=hint, details=details)
        self.status = status
        self.causes = causes
        self.resource_name = resource_name


def error_classes_by_code() -> dict[str, type[RaftchaosError]]:
    """Return all error classes, keyed by their code."""
    error_classes: list[type[RaftchaosError]] = [RaftchaosError]
    for error_class in error_classes:
        error_classes.extend(error_class.__subclasses__())
    # A subclass may inherit its code, and a class of another module may borrow one. Neither replaces the code's owner.
    classes_by_code: dict[str, type[RaftchaosError]] = {}
    for error_class in sorted(error_classes, key=lambda error_class: error_class.__module__ != __name__):
        classes_by_code.setdefault(error_class.spec.code, error_class)
    return classes_by_code


def error_from_problem(data: bytes) -> RaftchaosError:
    """Rebuild the error from a peer's problem+json response. Raises ValueError for any other data."""
    try:
        problem = json.loads(data)
        code = str(problem["code"])
        detail = str(problem["detail"])
        return error_from_code(code, detail, hint=decode_hint(problem), details=problem.get("details"))
    except (KeyError, TypeError) as error:
        raise ValueError(f"the data is not a peer's problem+json response: {error!r}") from None


def error_from_code(
    code: str, message: str, *, hint: Hint | None = None, details: Mapping[str, Any] | None = None
) -> RaftchaosError:
    """Create the error that has this code, or a plain `RaftchaosError` if this release does not know the code."""
    error_class = error_classes_by_code().get(code)
    if error_class is None:
        return RaftchaosError(message, hint=hint or f"the error code is {code!r}", details=details)
    return error_class(message, hint=hint, details=details)
