"""The interface of the requests that procedures send."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.history.requests import Response
from raftchaos.scan.model.outcomes import ClientFailure, Outcome
from raftchaos.scan.model.profiles import NextStep, RequestKind

ResponseListener = Callable[[Response], None]


class Sendable(Protocol):
    """The part of a `ScanRequest` that a single send needs."""

    @property
    def name(self) -> str:
        """The name of the request."""

    async def send(self, timeout: float) -> Outcome:
        """Send the request as `ScanRequest.send` does."""


@dataclass(frozen=True)
class IdenticalCopies:
    """A `Sendable` whose sends all have the same bytes, and may overlap."""

    name: str
    send_copy: Callable[[float], Awaitable[Outcome]]

    async def send(self, timeout: float) -> Outcome:
        return await self.send_copy(timeout)


class ScanRequest(Protocol):
    """Something that makes a service call its dependencies: an HTTP request or a batch job."""

    @property
    def name(self) -> str:
        """The name under which results list the request, such as "GET /cart". It is unique within a scan."""

    @property
    def writes(self) -> bool:
        """Whether the request is meant to change data, as with POST. Its calls show whether it does."""

    @property
    def kind(self) -> RequestKind:
        """The way in which the request is sent. Only a standalone one may be sent again before `send` has returned."""

    @property
    def is_webhook(self) -> bool:
        """Whether the request looks like a webhook delivery, whose sender reads only the status of the response."""

    @property
    def unique_values(self) -> Collection[str]:
        """The values that the next send will have, and that no earlier one had. A step must be set up."""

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
class Repeatable(Protocol):
    """An HTTP request, which a client may send more than once."""

    @property
    def has_delivery_id(self) -> bool:
        """Whether the request has an idempotency key or a webhook's ID, by which the service can recognize a copy."""

    async def identical_copies(self, on_response: ResponseListener) -> IdenticalCopies:
        """Fix the values of the next send, and return the means to send it several times.

        A flow continues with the first good response. `on_response` is the same as for `FlowStep.set_up`.
        """


class LaterRead(Protocol):
    """A reading step that a paused run has yet to reach, with the IDs and the cookies of that run."""

    @property
    def name(self) -> str:
        """The name of the step."""

    async def fetch(self, timeout: float, *, is_anonymous: bool = False) -> HttpResponse | None:
        """Send the request without the flow noticing, and return the response, or None if there is none.

        Args:
            is_anonymous: Whether to leave out the headers that carry a login. Without any, nothing is sent.
        """


@dataclass(eq=False)
class FlowRun:
    """A single run of a flow, from its first request to its last."""

    has_trial_data: bool = False
    """Whether a trial has stored more or less than a clean run, so that later steps may meet other data."""
    is_work_lost: Callable[[], bool] | None = None
    """A function that returns whether the later work of the latest write is overdue, or None if that is not watched.

    Once it is overdue, a flow that is being finished need not poll for the result until its own timeout.
    """


@runtime_checkable
class FlowStep(ScanRequest, Protocol):
    """A request of a flow. The earlier steps are its set-up, and the flow stays paused after its send."""

    @property
    def position(self) -> int:
        """The index of the step in its flow."""

    @property
    def flow(self) -> str:
        """The name of the first step of its flow."""

    @property
    def flow_name(self) -> str | None:
        """The name by which the user knows its flow, or None if the scan has built that."""

    @property
    def needed_steps(self) -> frozenset[str]:
        """The names of the steps from whose responses this step takes a value, such as an ID."""

    @property
    def next_step(self) -> NextStep:
        """The kind of step that follows.

        It is `NextStep.NOTHING` in a flow that the scan has built, since such a flow asserts nothing.
        """

    @property
    def has_given_up(self) -> bool:
        """Whether the paused run has ended while its response was kept back, as by its own timeout."""

    @property
    def may_have_login(self) -> bool:
        """Whether the paused run may depend on a session or a token."""

    def later_reads(self) -> Sequence[LaterRead]:
        """Return the later reading steps whose requests are known once this step has had its response."""

    @property
    def run(self) -> FlowRun:
        """The run that is in progress, or else the next one."""

    @property
    def is_ahead(self) -> bool:
        """Whether the paused run has yet to send this step. It is False once the flow has waited at it for too long."""

    @property
    def is_waiting(self) -> bool:
        """Whether the paused run waits at this step, which has not been sent or has been taken back."""

    def take_back(self) -> None:
        """Forget that the step has been sent, so that the same run can send it again."""

    async def set_up(self, on_response: ResponseListener) -> bool:
        """Clean up after the previous send, and set up the next. Return False if that send is bound to fail.

        Args:
            on_response: Receives the response to each other request that this sends.
        """

    async def tear_down(self, on_response: ResponseListener, *, may_repeat: bool = True) -> ClientFailure | None:
        """Let the paused flow end.

        If the flow fails after a response that had seemed good, return at which point it has failed, and otherwise
        None.

        Args:
            may_repeat: Whether a step that has failed may be sent once more.
        """

    async def pair_with(self, later: FlowStep, on_response: ResponseListener) -> tuple[Sendable, Sendable] | None:
        """After `set_up`, return this request and another one, both unsent, or None if the flow breaks before that.

        For a later step, this request is kept back, and the flow continues with a recorded response. For this step
        itself, a second run of the flow goes up to it. `tear_down` ends both runs.
        """

    def standalone_copy(self) -> ScanRequest | None:
        """Return the same request without its flow, or None if sending it alone could interfere with the flow."""


@runtime_checkable
class CopiedStep(Protocol):
    """A standalone request that stands for a step. Its identical copies still come from a run of the flow."""

    @property
    def step(self) -> FlowStep:
        """The step that this request has replaced."""


def step_of(request: ScanRequest) -> FlowStep | None:
    """Return the step that a request is or stands for, or None if it belongs to no flow."""
    if isinstance(request, CopiedStep):
        return request.step
    return request if isinstance(request, FlowStep) else None
