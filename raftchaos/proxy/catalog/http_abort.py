"""The `http_abort` fault: a proxy interrupts an HTTP response partway through its body."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import ByteCount
from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.proxy.catalog.http_error import StatusCode
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, ResponseFaultParameters
from raftchaos.proxy.spec.provider_errors import ModelProvider


class HttpAbortParameters(ResponseFaultParameters):
    """Delivers only the beginning of a response. Responses without a body pass unchanged.

    With `afterEvents`, only streams of server-sent events or JSON lines are affected, such as those that language
    models send. `ending: error` needs server-sent events. In a compressed response, the bytes and events of the decoded
    body count.
    """

    after_bytes: Annotated[
        ByteCount,
        "Number of body bytes that are delivered before the interruption; default 0. A body of at most this size "
        "passes unchanged.",
    ] = 0
    after_events: Annotated[
        ByteCount | None,
        "Number of server-sent events or JSON lines that are delivered before the interruption. `afterBytes` then "
        "counts from the start of the next event.",
    ] = None
    ending: Annotated[
        Literal["reset", "close", "stall", "complete", "error"],
        "How the response is interrupted. reset (the default): the connection is reset (RST); close: the connection "
        "is closed (FIN); stall: nothing more arrives until the fault ends; complete: the response ends as if the "
        "body were complete; error: the stream ends with the error event of `provider`.",
    ] = "reset"
    provider: Annotated[
        ModelProvider | None,
        "For `ending: error`, the provider whose error event is imitated: anthropic, gemini or openai (Chat "
        "Completions and Responses).",
    ] = None
    status_code: Annotated[
        StatusCode | None,
        "For `ending: error`, the status whose error the event reports, 400 to 599; if omitted, that of an overloaded "
        "provider. The response itself keeps its status.",
    ] = None

    def validate(self) -> Violation | None:
        if self.ending != "error":
            has_error_fields = self.provider is not None or self.status_code is not None
            return FieldConflict("provider and statusCode only with ending: error") if has_error_fields else None
        if self.provider is None:
            return MissingField(
                'the parameter provider as well (anthropic, gemini or openai), because the ending "error" sends that '
                "provider's error event"
            )
        if self.after_bytes:
            return FieldConflict("afterEvents without afterBytes, since an error event follows a complete event")
        return None


FAULT = ProxyFaultType(
    type="http_abort",
    parameters=HttpAbortParameters,
    protocol="http",
    summary="responses or event streams are cut off, stall, end too early, or end with an error event",
    symptom="down",
    activity_phrase="while its responses broke off",
    example={"afterBytes": 100},
    affects_calls_unevenly=False,
    call_delay=None,
)
