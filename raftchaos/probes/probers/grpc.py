"""The `grpc` probe, which makes one unary call over HTTP/2 for each check."""

import base64
import contextlib
import socket
import struct
import time
from collections.abc import Mapping
from http import HTTPStatus
from itertools import cycle
from typing import Final, get_args

from yarl import URL

from raftchaos.measurements.probe_failures import (
    NotServing,
    PendingOperation,
    ProbeFailure,
    UnexpectedGrpcStatus,
    UnexpectedStatus,
    check_latency,
)
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.grpc import HEALTH_METHOD, GrpcExpected, GrpcParameters
from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError, fetch_secrets
from raftchaos.probes.probers.base import Prober
from raftchaos.probes.probers.http2_connection import Http2Connection, Http2Response
from raftchaos.proxy.catalog.grpc import StatusName
from raftchaos.proxy.wire.http2 import HeaderList

_STATUS_NAMES: Final[Mapping[bytes, str]] = {
    b"%d" % number: name for number, name in enumerate(("OK", *get_args(StatusName)))
}
_MESSAGE_PREFIX: Final = struct.Struct(">?I")  # whether it is compressed, and its length
_SERVICE_FIELD: Final = b"\x0a"
"""The tag of `HealthCheckRequest.service` in Protocol Buffers: field 1, with a length."""
_SERVING: Final = b"\x08\x01"
"""The beginning of a `HealthCheckResponse` whose field 1 is SERVING."""
_DEAD_CONNECTION_MS: Final = 20_000
"""The time without an acknowledgment after which TCP gives up a kept connection, as in gRPC's keepalive."""


class GrpcProber(Prober):
    """The prober for `grpc` probes."""

    def __init__(self, parameters: GrpcParameters, expect: GrpcExpected, access: ProbeAccess) -> None:
        self._parameters = parameters
        self._expect = expect
        self._access = access
        self._client = ServiceClient(access)
        self._url = URL(parameters.url)
        message = _request_message(parameters)
        self._body = _MESSAGE_PREFIX.pack(False, len(message)) + message
        self._keeps_connection = cycle([True, False] if parameters.alternate else [parameters.keep_alive])
        self._kept: Http2Connection | None = None
        self._awaits_secrets = False

    async def check(self) -> ProbeFailure | None:
        """Make the call, and check its status and its latency."""
        headers = await self._headers()
        started_at = time.monotonic()
        try:
            failure = self._check_response(await self._call(headers))
        except ServiceUnreachableError as error:
            failure = error.failure
        if self._expect.allow_errors:
            failure = None
        return failure or check_latency(self._expect.max_latency_ms, 1000 * (time.monotonic() - started_at))

    def pending_operation(self) -> PendingOperation | None:
        """Return the operation that must finish before the call, such as a DNS lookup, or None if there is none."""
        return "secret" if self._awaits_secrets else self._client.pending_operation

    async def close(self) -> None:
        """Close the kept connection."""
        if self._kept is not None:
            self._kept.close()
            self._kept = None

    async def _headers(self) -> HeaderList:
        self._awaits_secrets = bool(self._parameters.secret_names())
        secrets = await fetch_secrets(self._access, self.key) if self._awaits_secrets else {}
        self._awaits_secrets = False
        fields = {
            ":method": "POST",
            ":scheme": self._url.scheme,
            ":path": self._parameters.method_path,
            ":authority": self._url.raw_authority,
            "content-type": "application/grpc",
            "te": "trailers",
            "user-agent": "raftchaos",
        }
        for name, value in (self._parameters.headers or {}).items():
            fields[name.lower()] = value if isinstance(value, str) else secrets[value.value_from]
        return [(name.encode(), value.encode()) for name, value in fields.items()]

    async def _call(self, headers: HeaderList) -> Http2Response:
        if not next(self._keeps_connection):
            with contextlib.closing(await self._connect()) as connection:
                return await connection.request(headers, self._body)
        if self._kept is None or not self._kept.is_usable:
            await self.close()
            self._kept = await self._connect()
        return await self._kept.request(headers, self._body)

    async def _connect(self) -> Http2Connection:
        reader, writer = await self._client.open_http2_stream(self._parameters)
        if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
            with contextlib.suppress(OSError):  # The server may have closed it already, which the call reports.
                writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, option, _DEAD_CONNECTION_MS)
        return Http2Connection(reader, writer)

    def _check_response(self, response: Http2Response) -> ProbeFailure | None:
        grpc_status = response.fields.get(b"grpc-status")
        http_status = response.fields.get(b":status", b"")
        if grpc_status is None and http_status.isdigit() and http_status != b"200":
            return UnexpectedStatus(int(http_status[:3]), (str(HTTPStatus.OK.value),))
        status = None if grpc_status is None else _STATUS_NAMES.get(grpc_status, "UNKNOWN")
        if status != self._expect.status:
            return UnexpectedGrpcStatus(status, self._expect.status)
        is_health_report = status == "OK" and self._parameters.method_path == HEALTH_METHOD
        if is_health_report and not response.body.startswith(_SERVING, _MESSAGE_PREFIX.size):
            return NotServing()
        return None


def _request_message(parameters: GrpcParameters) -> bytes:
    if parameters.service is None:
        return base64.b64decode(parameters.message or "")
    name = parameters.service.encode()
    return _SERVICE_FIELD + _varint(len(name)) + name


def _varint(number: int) -> bytes:
    """Encode a number as Protocol Buffers do: seven bits in each byte, the lowest first."""
    rest, low_bits = divmod(number, 0x80)
    return bytes([low_bits | 0x80]) + _varint(rest) if rest else bytes([low_bits])


PROBER = GrpcProber
