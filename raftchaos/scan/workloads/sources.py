"""The interface through which a scan gets its requests, whether they come from URLs, flows or an OpenAPI document."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.results.scan_result import SkippedRequest


@dataclass(frozen=True)
class NewRequests:
    """Requests that have worked without faults, and that are learned together: standalone ones, or a flow's steps."""

    requests: Sequence[ScanRequest]
    first_sends: Mapping[str, Period] = field(default_factory=dict)
    """The time of each request's first send, by its name. That send may have made calls that later ones do not."""
    skipped_requests: Sequence[SkippedRequest] = ()
    """The requests that were found with these, but cannot be scanned."""


class RequestSource(Protocol):
    """Provides requests one flow at a time, so that the trials of a flow need not wait until all others are made."""

    @property
    def has_more_requests(self) -> bool:
        """Whether `next_requests` may return further requests."""

    async def next_requests(self) -> NewRequests | None:
        """Return further requests, or None once there are no more.

        The scan calls this only while no fault is active, no flow is paused, and the service is known to work. It
        cancels the call if its time ends.
        """
