"""The `http_modify` fault: a proxy changes the status, headers or body of HTTP responses or requests."""

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.common.schema.base import ONE_OR_MORE, Constraint
from raftchaos.common.schema.secrets import SECRET
from raftchaos.common.schema.values import Body, ByteCount, CorruptionRate, HeaderValue, HttpToken
from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, ResponseFaultParameters

_HEADER_COUNT_RANGE: Final = Meta(min_length=1, max_length=32)

FRAMING_HEADERS = frozenset({"content-length", "transfer-encoding", "connection", "upgrade", "expect", "trailer"})
"""The headers that determine where a message ends. Changing them could make one message be read as two."""

_HeaderName = Annotated[
    HttpToken,
    Constraint(
        lambda name: name.lower() not in FRAMING_HEADERS, "a header that does not determine where a message ends"
    ),
]


class HttpModifyParameters(ResponseFaultParameters):
    """Changes HTTP responses or requests. Their declared length is adjusted to the new body, so they remain valid.

    `keepBytes` and `corruptRate` act on the decoded content of a body in gzip, deflate or zstd.
    """

    direction: Annotated[
        Literal["downstream", "upstream"],
        "Which messages are changed: downstream (responses, the default) or upstream (requests).",
    ] = "downstream"
    status_code: Annotated[
        Annotated[
            int, Meta(ge=200, le=599), Constraint(lambda code: code not in (204, 304), "a status that allows a body")
        ]
        | None,
        "Replacement status code for responses, 200 to 599.",
    ] = None
    set_headers: Annotated[
        Annotated[dict[_HeaderName, Annotated[HeaderValue, SECRET]], _HEADER_COUNT_RANGE] | None,
        "Header names and values to set. Existing headers with the same name are replaced.",
    ] = None
    remove_headers: Annotated[
        Annotated[list[_HeaderName], _HEADER_COUNT_RANGE, ONE_OR_MORE] | None,
        "Name of a header to remove, or a list.",
    ] = None
    body: Annotated[
        Body | None, "Replacement body: text, or data that is sent as JSON. Set its content type with setHeaders."
    ] = None
    keep_bytes: Annotated[
        ByteCount | None,
        "Truncates the body to this many bytes and delivers it as if it were complete; if omitted, the whole body is "
        "kept.",
    ] = None
    corrupt_rate: Annotated[
        CorruptionRate | None,
        "Share of the body's bytes that are corrupted, 0 to 0.1. The first byte is always corrupted. If omitted, "
        "nothing is corrupted.",
    ] = None

    def validate(self) -> Violation | None:
        if self.direction == "upstream" and (self.status_code or (self.match and self.match.status)):
            return FieldConflict("direction: downstream, since requests have no status")
        changes = (
            self.status_code,
            self.set_headers,
            self.remove_headers,
            self.body,
            self.keep_bytes,
            self.corrupt_rate,
        )
        if all(change is None for change in changes):
            return MissingField("what to change: statusCode, setHeaders, removeHeaders, body, keepBytes or corruptRate")
        return None


FAULT = ProxyFaultType(
    type="http_modify",
    parameters=HttpModifyParameters,
    protocol="http",
    summary="the status, headers or bodies of HTTP messages are changed, truncated or corrupted",
    symptom="wrong",
    activity_phrase="while its messages were changed",
    example={"removeHeaders": ["Cache-Control"]},
    affects_calls_unevenly=False,
    call_delay=None,
)
