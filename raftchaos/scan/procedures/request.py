"""The interface of the requests that procedures send."""

from __future__ import annotations

from typing import Protocol, runtime_checkable

from raftchaos.scan.history.outcomes import Outcome


class ScanRequest(Protocol):
    """Something that makes a service call its dependencies: an HTTP request, a command or a test."""

    @property
    def name(self) -> str:
        """The name under which results list the request, such as "GET /cart". It is unique within a scan."""

    @property
    def writes(self) -> bool:
        """Whether the request is meant to change data, as with POST. Its calls show whether it does."""

    @property
    def is_concurrent(self) -> bool:
        """Whether `send` may be called again before it has returned. It is false for commands and tests."""

    async def prepare(self) -> None:
        """Do what must precede the request, such as logging in.

        The scan calls this only while no fault is active, and attributes the resulting calls to no request. It does
        so before the first `send`, after a restart of the service, and when the request keeps failing after a fault. If
        the preparation fails, the next `send` reports that as its outcome.
        """

    async def send(self, timeout: float) -> Outcome:
        """Send the request once, without retries, and wait at most `timeout` seconds for it to end.

        The first good response is the baseline for later ones; no fault is active at that time. A failure is an
        outcome, never an exception. If the call is cancelled, it closes its connection or ends its processes.
        """


@runtime_checkable
class HasFixtures(Protocol):
    """A request that needs a set-up before every single send. It is not concurrent."""

    async def set_up(self) -> bool:
        """Clean up after the previous send, and set up the next. Return False if that send is bound to fail."""


async def set_up_fixtures(request: ScanRequest) -> bool:
    """Set up a request's fixtures, if it has any, and return whether that succeeded. No fault may be active."""
    return await request.set_up() if isinstance(request, HasFixtures) else True
