"""What a scan and the proxies exchange: the faults of the current trials, and the calls that the proxies have seen.

A *trial* is one request, or one run of a test command, with a chosen set of faults.
"""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta, field

from raftchaos import limits
from raftchaos.model.scan.calls import Call, ProxyClient
from raftchaos.records.record import Count, Record

_Name = Annotated[str, Meta(min_length=1, max_length=limits.MAX_PROXY_NAME_LENGTH)]


class TrialFault(Record, frozen=True):
    """An ordinary proxy fault that a scan injects into one of its proxies."""

    id: _Name
    """An ID that the scan chooses. It must not be reused for a different fault."""
    proxy: _Name
    type: _Name
    parameters: dict[str, Any] = field(default_factory=dict)
    """The parameters as in an experiment document, but without `proxy` and `pulse`."""


class Trace(Record, frozen=True):
    """What the proxies of a scan have seen since the previous exchange."""

    calls: tuple[Call, ...] = ()
    """The calls that started or ended. A call that was still pending is reported again when it ends."""
    clients: tuple[ProxyClient, ...] = ()
    """The protocol and the client library of each proxy for which they are known so far."""
    affected: dict[str, Count] = field(default_factory=dict)
    """How often each fault has affected traffic since its injection, by its ID.

    It lists the faults that are active now, and those that this exchange has reverted.
    """
    dropped_calls: Count = 0
    """The number of calls that are missing from `calls`, because there were too many."""
