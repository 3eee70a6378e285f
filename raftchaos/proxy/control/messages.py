"""The messages of the control protocol, through which other processes manage the proxy process.

A `ControlRequest` names an operation and gets one `ControlResponse`. The other classes are the arguments and results of
single operations, which `raftchaos/proxy/DESIGN.md` lists. The decoder validates each message against its class, so
receivers need no checks of their own.

A *lease* is the time until which faults may stay active. A *trial* is one request with a chosen set of faults, in the
automatic search for faults that break a service. An *assignment* holds the trials for the next few seconds.

Field names are part of the wire format, and must stay the same across releases.
"""

from __future__ import annotations

from typing import Any

from raftchaos.core.explore.messages import Assignment
from raftchaos.core.ports.proxy_spec import NODE_LEASE, BootTime, LeaseName, ProxySpec
from raftchaos.records.record import Record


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


class LeaseExtension(ControlMessage, frozen=True):
    """The argument of `lease`: the new end of a lease."""

    end: BootTime
    lease: LeaseName = NODE_LEASE


class TrialExchange(ControlMessage, frozen=True):
    """The argument of `exchange`: an assignment of trials for the `explore` faults whose keys have this prefix."""

    key_prefix: str
    assignment: Assignment | None
    """The new assignment, or None to keep the current one."""
    sent_at: BootTime
    """The time at which the main process sent this message. The assignment's lifetime starts then, not on receipt."""


class ProcessInfo(ControlMessage, frozen=True):
    """The result of `hello`: the identity and the state of the proxy process."""

    pid: int
    version: str
    proxies: list[ProxySpec]
    lease_end: float
    """The end of the node's lease."""
    faults: list[str]
    """The keys of the active faults."""


class Telemetry(ControlMessage, frozen=True):
    """The result of the operation `cells`: traffic statistics and log lines. Buckets and lines are sent only once."""

    buckets: list[bytes]
    """The encoded traffic buckets (the statistics of one second each), oldest first."""
    dropped_buckets: int
    """The number of buckets that were dropped because they were not fetched in time."""
    log_lines: list[tuple[int, str]]
    """The level and the text of each log line."""
    traffic: dict[str, Any]
    """The packed totals since the process started (`raftchaos.core.stats.traffic_totals`)."""
