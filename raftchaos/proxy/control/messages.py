"""The messages of the control protocol, through which other processes manage the proxy process.

A `ControlRequest` names an operation and gets one `ControlResponse`. The other classes are the arguments and results of
individual operations. `server.ControlServer` has a method for each operation. The decoder validates each message
against its class, so receivers need no checks of their own.

Field names are part of the wire format, and must stay the same across releases.
"""

from typing import Any, Final

from msgspec import Raw

from raftchaos.common.records.record import Record, pack
from raftchaos.proxy.spec.proxy_spec import NODE_LEASE, BootTime, LeaseName, ProxySpec

_ENCODED_NONE: Final = Raw(pack(None))


class ControlMessage(Record, frozen=True, forbid_unknown_fields=False):
    """The base class of all messages.

    Unknown fields are ignored, so that processes of different releases can communicate during an upgrade.
    """


class ControlRequest(ControlMessage, frozen=True):
    """A request to the proxy process."""

    id: int
    """The request ID, which the response repeats."""
    operation: str
    """The name of the operation."""
    argument: Any = None
    """The argument of the operation."""


class ControlResponse(ControlMessage, frozen=True):
    """The response to a request."""

    id: int
    error: str | None = None
    """The reason why the request was rejected, or None if it succeeded."""
    result: Any = None
    """The result of the operation."""


class EncodedControlResponse(ControlMessage, frozen=True):
    """A `ControlResponse` as a client receives it. Only the caller knows the type into which to decode the result."""

    id: int
    error: str | None = None
    result: Raw = _ENCODED_NONE


class LeaseExtension(ControlMessage, frozen=True):
    """The argument of the operation `lease`: the new end time of a lease, and the name of that lease."""

    end: BootTime
    lease: LeaseName = NODE_LEASE


class ProcessInfo(ControlMessage, frozen=True):
    """The result of the operation `hello`: the identity and the state of the proxy process."""

    pid: int
    version: str
    proxies: list[ProxySpec]
    lease_end: float
    """The end time of the lease that the cluster has granted to this node."""
    faults: list[str]
    """The keys of the active faults."""
    installation: str
    """The `installation_id` at the start of the process."""


class Telemetry(ControlMessage, frozen=True):
    """The result of the operation `cells`: traffic statistics and log lines.

    A *traffic bucket* holds the statistics for one second, and "cells" is the protocol's term for buckets. Each bucket
    and each log line is sent only once.
    """

    buckets: list[bytes]
    """The encoded traffic buckets, oldest first."""
    dropped_buckets: int
    """The number of buckets that were dropped because they were not fetched in time."""
    log_lines: list[tuple[int, str]]
    """The level and the text of each log line."""
    traffic: dict[str, Any]
    """The traffic totals since the process started or reset them, as returned by `TrafficTotals.to_builtins`."""
    is_drained: bool = False
    """Whether the process has been told to drain, has no connection left, and has now sent all of their traffic."""
