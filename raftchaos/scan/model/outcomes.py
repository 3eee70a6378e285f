"""The outcome of sending one request during a scan."""

from enum import StrEnum
from functools import cached_property
from http import HTTPStatus

from msgspec.structs import replace

from raftchaos.common.records.record import Finite, Integer, Record, Text
from raftchaos.scan.model.content import Content


class OutcomeKind(StrEnum):
    """How a request ended."""

    GOOD = "good"
    """The response resembles those that the request gets without faults. A batch job or a verification succeeded."""
    BAD_STATUS = "bad_status"
    """The response has an unexpected HTTP status."""
    BAD_CONTENT = "bad_content"
    """The response has the expected status, but does not resemble a good one in another respect."""
    NO_RESPONSE = "no_response"
    """The request had not ended when its timeout expired."""
    NO_CONNECTION = "no_connection"
    """The service refused the connection, or closed it without a complete response."""
    EXIT_CODE = "exit_code"
    """A command exited with a code other than 0."""
    EXCEPTION = "exception"
    """A verification raised an exception."""
    NOT_REACHED = "not_reached"
    """The flow failed before this step. The status and the detail are those of the step that it failed at."""


class ClientFailure(StrEnum):
    """When the client of a request has failed, although the response had its usual status."""

    AT_ONCE = "at_once"
    """The response did not meet a declared expectation, or the flow failed without a further step."""
    LATER = "later"


class Outcome(Record, frozen=True, dict=True):
    """How a request ended. It holds no secrets, because it is stored and shown in reports."""

    kind: OutcomeKind
    status: Integer | None = None
    """The HTTP status of the response, if there was one. It is set for good responses, too."""
    exit_code: Integer | None = None
    detail: Text = ""
    """A short text for people, such as the exception or the way in which the content differed."""
    lacks_content: bool = False
    """Whether a good response lacks something that all responses without faults had."""
    client_failure: ClientFailure | None = None
    retry_after_seconds: Finite | None = None
    """The pause that a response with an unexpected status has asked for."""

    @property
    def is_good(self) -> bool:
        return self.kind is OutcomeKind.GOOD

    @cached_property
    def content(self) -> Content:
        """The content of a good HTTP response. It is not a field, so that it is neither compared nor stored."""
        return Content()

    def with_content(self, content: Content) -> Outcome:
        """Return a copy that has this content."""
        outcome = replace(self)
        outcome.__dict__["content"] = content
        return outcome

    @cached_property
    def message(self) -> str:
        """The service's own words for a refusal, if any. They may hold secrets, so this is not a field either."""
        return ""

    def with_message(self, message: str) -> Outcome:
        """Return a copy that has this message."""
        outcome = replace(self)
        outcome.__dict__["message"] = message
        return outcome

    def with_detail(self, detail: str) -> Outcome:
        """Return a copy of a failure that has another detail, and the same message."""
        return replace(self, detail=detail).with_message(self.message)

    def with_client_failure(self, failure: ClientFailure) -> Outcome:
        """Return a copy after which the client has failed."""
        return replace(self, client_failure=failure).with_content(self.content)

    @property
    def is_rate_limited(self) -> bool:
        """Whether the service has refused the request because there were too many."""
        return self.status == HTTPStatus.TOO_MANY_REQUESTS

    @property
    def blames_client(self) -> bool:
        """Whether the response has an unexpected status of the class 4xx, or a flow fails without a server error."""
        if self.kind is OutcomeKind.NOT_REACHED:
            return self.status is not None and self.status < HTTPStatus.INTERNAL_SERVER_ERROR
        is_client_error = HTTPStatus.BAD_REQUEST <= (self.status or 0) < HTTPStatus.INTERNAL_SERVER_ERROR
        return self.kind is OutcomeKind.BAD_STATUS and is_client_error
