"""The `http_abort` fault: a proxy interrupts an HTTP response partway through its body."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.faults.proxy_base import ProxyFaultType, ResponseFaultParameters
from raftchaos.model.schema.values import ByteCount


class HttpAbortParameters(ResponseFaultParameters):
    """Delivers only the beginning of a response. Responses without a body pass unchanged.

    With `afterEvents`, only streams of server-sent events are affected, such as those that language models send.
    """

    after_bytes: Annotated[
        ByteCount,
        "Number of body bytes that are delivered before the interruption; default 0. A body of at most this size "
        "passes unchanged.",
    ] = 0
    after_events: Annotated[
        ByteCount | None,
        "Number of server-sent events that are delivered before the interruption. `afterBytes` then counts from the "
        "start of the next event.",
    ] = None
    ending: Annotated[
        Literal["reset", "close", "stall", "complete"],
        "How the response is interrupted. reset (the default): the connection is reset (RST); close: the connection "
        "is closed (FIN); stall: nothing more arrives until the fault ends; complete: the response ends as if the "
        "body were complete.",
    ] = "reset"


FAULT = ProxyFaultType(
    type="http_abort",
    parameters=HttpAbortParameters,
    protocol="http",
    summary="responses or event streams are cut off, stall, or end too early",
    symptom="down",
    activity_phrase="while its responses broke off",
    example={"afterBytes": 100},
)
