"""Reads the details of MySQL calls from the packets of the protocol."""

from __future__ import annotations

import re
from typing import Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.protocols.mysql.codec import STATUS_AUTOCOMMIT, STATUS_IN_TRANSACTION, ok_status, read_integer
from raftchaos.proxy.results.calls import LOGIN_CALL, CallKind, CallProtocol

LOGIN: Final = CallDescription(CallProtocol.MYSQL, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
SESSION_COMMANDS: Final = {
    0x02: CallDescription(CallProtocol.MYSQL, "USE", CallKind.CONTROL, is_idempotent=True),  # COM_INIT_DB
    0x0E: CallDescription(CallProtocol.MYSQL, "PING", CallKind.CONTROL, is_idempotent=True),  # COM_PING
    0x11: LOGIN,  # COM_CHANGE_USER
    0x1F: CallDescription(CallProtocol.MYSQL, "RESET", CallKind.CONTROL, is_idempotent=True),  # COM_RESET_CONNECTION
}
"""The calls other than statements, by the first byte of their command."""

_MAX_ROWS: Final = 2**63 - 1
_CLIENT_ATTRIBUTES: Final = (
    re.compile(rb"\x0c_client_name(.)", re.DOTALL),
    re.compile(rb"\x0f_client_version(.)", re.DOTALL),
)
"""The connection attributes that name the client library. The group is the length of the value that follows."""
_MATCHED_ROWS: Final = re.compile(rb".{0,32}Rows matched: [1-9]", re.DOTALL)
"""The message that follows the fixed fields of the OK packet for an UPDATE."""


def client_library(handshake_response: bytes) -> bytes:
    """Return the name and version of the client library, or b"" if the client does not send them."""
    matches = filter(None, (attribute.search(handshake_response) for attribute in _CLIENT_ATTRIBUTES))
    return b" ".join(handshake_response[match.end() : match.end() + ord(match[1])] for match in matches)


def changed_rows(call: CallDescription, ok_payload: bytes) -> int | None:
    """Return the number of affected rows in an OK packet, or None if that says nothing about the call's writes."""
    rows, _ = read_integer(ok_payload, 1)
    return call.row_count.rows_changed(min(rows, _MAX_ROWS)) if call.kind is CallKind.WRITE else None


def has_matched_rows(ok_packet: bytes) -> bool:
    """Return whether an OK packet says that its UPDATE has found any row."""
    return _MATCHED_ROWS.match(ok_packet) is not None


def is_in_transaction(ok_payload: bytes) -> bool:
    """Return whether the statement after this OK packet needs a COMMIT. Without autocommit, every statement does."""
    status = ok_status(ok_payload)
    return status is not None and (bool(status & STATUS_IN_TRANSACTION) or not status & STATUS_AUTOCOMMIT)
