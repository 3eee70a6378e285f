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
        ByteCount, "Bytes of the body that still arrive; a body of at most this size passes. Default 0."
    ] = 0
    after_events: Annotated[
        ByteCount | None, "Events of a stream that still arrive, before afterBytes of the next one."
    ] = None
    ending: Annotated[
        Literal["reset", "close", "stall", "complete"],
        "What happens then. reset (the default) and close: the connection ends, by RST or FIN. stall: nothing "
        "more arrives until the fault ends. complete: the response ends as if the body were complete.",
    ] = "reset"


FAULT = ProxyFaultType(
    type="http_abort",
    parameters=HttpAbortParameters,
    protocol="http",
    summary="responses or streams of events break off, stall or end too early",
    symptom="down",
    activity_phrase="while its responses broke off",
    example={"afterBytes": 100},
)
