"""The `grpc` probe, which makes a unary call and checks its status. By default, it calls the standard health check."""

import base64
import re
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.secrets import SECRET
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, Violation
from raftchaos.probes.catalog.base import EvidenceSource, Latency, PolledExpected, ProbeType, Text, Url, WebParameters
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.proxy.catalog.grpc import StatusName

HEALTH_METHOD: Final = "/grpc.health.v1.Health/Check"
_METHOD_PATH: Final = re.compile(r"/[\w.]+/\w+", re.ASCII)
_RESERVED_HEADERS: Final = frozenset({"connection", "content-length", "content-type", "host", "te", "upgrade"})


def _is_base64(text: str) -> bool:
    try:
        base64.b64decode(text, validate=True)
    except ValueError:
        return False
    return True


GrpcMessage = Annotated[
    Annotated[Text, Constraint(_is_base64, "Base64, such as CgRjYXJ0"), SECRET] | None,
    "The serialized request of a gRPC method, in Base64; if omitted, the empty message.",
]
HealthService = Annotated[
    Text | None, "The service about which gRPC's health check asks; if omitted, the server as a whole."
]


class GrpcParameters(WebParameters):
    """The call to make. `headers` are its metadata. No call is retried."""

    url: Annotated[
        Url,
        "The server, such as http://shop.example:50051, or https:// with TLS. A path such as /shop.Cart/Get names the "
        "method; without one, the standard health check is called.",
    ]
    message: GrpcMessage = None
    service: HealthService = None
    keep_alive: Annotated[
        bool, "Whether the connection is kept, even after a timeout, as gRPC clients do; default true."
    ] = True
    alternate: Annotated[
        bool | None, "With keepAlive: whether every second check opens a new connection instead; if omitted, false."
    ] = None

    @property
    def method_path(self) -> str:
        """The path of the called method."""
        return _method_path(self.url)

    def validate(self) -> Violation | None:
        if not _METHOD_PATH.fullmatch(self.method_path) or "@" in self.url:
            return InvalidValue("a url with a host, a port, and no path other than a method such as /shop.Cart/Get")
        if self.service is not None and (self.message is not None or self.method_path != HEALTH_METHOD):
            return FieldConflict("service only for the health check, without a message")
        if self.alternate and not self.keep_alive:
            return FieldConflict("keepAlive: true together with alternate")
        if self.proxy_url is not None:
            return FieldConflict("no proxyUrl, because a gRPC call goes directly to its server")
        if reserved := _RESERVED_HEADERS.intersection(map(str.lower, self.headers or {})):
            return InvalidValue(f"no header {min(reserved)}, which gRPC reserves")
        return super().validate()


class GrpcExpected(PolledExpected):
    """The expected response. A health check with the status OK must also say SERVING."""

    status: Annotated[Literal["OK"] | StatusName, "Expected gRPC status, such as NOT_FOUND; default OK."] = "OK"
    max_latency_ms: Annotated[Latency | None, "Time limit for receiving the whole response, in milliseconds."] = None
    allow_errors: Annotated[
        bool | None, "Whether only a timeout or `maxLatencyMs` fails a check, as for `http`; if omitted, false."
    ] = None


def _method_path(url: str) -> str:
    _, path = split_origin(url)
    return HEALTH_METHOD if path in ("", "/") else path


def _only_reads(parameters: Mapping[str, Any]) -> bool:
    return _method_path(parameters["url"]) == HEALTH_METHOD


PROBE = ProbeType(
    type="grpc",
    source=EvidenceSource.REQUEST,
    parameters=GrpcParameters,
    expect=GrpcExpected,
    summary="a gRPC call gets the expected status",
    example={"parameters": {"url": "http://127.0.0.1:50051"}},
    only_reads=_only_reads,
)
