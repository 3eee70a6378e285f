"""Reads the details of MySQL calls from the packets of the protocol."""

from __future__ import annotations

import re
from typing import Final

from raftchaos.model.scan.calls import LOGIN_CALL, CallKind, CallProtocol
from raftchaos.proxy.calls.call import CallDescription

LOGIN: Final = CallDescription(CallProtocol.MYSQL, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
SESSION_COMMANDS: Final = {
    0x02: CallDescription(CallProtocol.MYSQL, "USE", CallKind.CONTROL, is_idempotent=True),  # COM_INIT_DB
    0x0E: CallDescription(CallProtocol.MYSQL, "PING", CallKind.CONTROL, is_idempotent=True),  # COM_PING
    0x11: LOGIN,  # COM_CHANGE_USER
    0x1F: CallDescription(CallProtocol.MYSQL, "RESET", CallKind.CONTROL, is_idempotent=True),  # COM_RESET_CONNECTION
}
"""The calls other than statements, by the first byte of their command."""

_SERVER_STATUS_IN_TRANS: Final = 0x1
_SERVER_STATUS_AUTOCOMMIT: Final = 0x2
_INTEGER_BYTES_BY_PREFIX: Final = {0xFC: 2, 0xFD: 3, 0xFE: 8}
_MAX_ROWS: Final = 2**63 - 1
_CLIENT_ATTRIBUTES: Final = (
    re.compile(rb"\x0c_client_name(.)", re.DOTALL),
    re.compile(rb"\x0f_client_version(.)", re.DOTALL),
)
"""The connection attributes that name the client library. The group is the length of the value that follows."""


def client_library(handshake_response: bytes) -> bytes:
    """Return the name and version of the client library, or b"" if the client does not send them."""
    matches = filter(None, (attribute.search(handshake_response) for attribute in _CLIENT_ATTRIBUTES))
    return b" ".join(handshake_response[match.end() : match.end() + ord(match[1])] for match in matches)


def changed_rows(call: CallDescription, ok_payload: bytes) -> int | None:
    """Return the number of affected rows in an OK packet, or None if the call does not write."""
    rows, _ = _read_integer(ok_payload, 1)
    return min(rows, _MAX_ROWS) if call.kind is CallKind.WRITE else None


def is_in_transaction(ok_payload: bytes) -> bool:
    """Return whether the statement after this OK packet needs a COMMIT. Without autocommit, every statement does."""
    _, offset = _read_integer(ok_payload, 1)  # The number of affected rows.
    _, offset = _read_integer(ok_payload, offset)  # The last insert ID.
    if offset >= len(ok_payload):
        return False
    status_flags = ok_payload[offset]
    return bool(status_flags & _SERVER_STATUS_IN_TRANS) or not status_flags & _SERVER_STATUS_AUTOCOMMIT


def _read_integer(payload: bytes, offset: int) -> tuple[int, int]:
    """Return a length-encoded integer and the offset after it. Missing bytes count as 0."""
    prefix = payload[offset] if offset < len(payload) else 0
    size = _INTEGER_BYTES_BY_PREFIX.get(prefix, 0)
    end = offset + 1 + size
    return (int.from_bytes(payload[offset + 1 : end], "little") if size else prefix), end
