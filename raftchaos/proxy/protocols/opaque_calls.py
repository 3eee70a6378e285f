"""The calls of an opaque connection.

Client and server are assumed to take turns. A call starts with the first client data after a reply, and counts as
answered at the first data from the server. Further data from the server belongs to the same reply.

TLS is opaque too, but the types of its records are readable (RFC 8446, 5.1). They keep the handshake and the closing
alert from being mistaken for requests.

Where the two sides do not take turns, a message without a reply merges with the next request, and a message that the
server pushes looks like a reply.
"""

import re
from typing import Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.results.calls import OPAQUE_CALL, TLS_HANDSHAKE_CALL, CallKind, CallProtocol
from raftchaos.proxy.toxics.call_tracker import CallTracker

_TLS_RECORD: Final = re.compile(rb"[\x14-\x17]\x03[\x00-\x04]..", re.DOTALL)
"""The header of a TLS record: its type, the version, and two bytes of length."""
_CLIENT_HELLO: Final = re.compile(rb"\x16\x03[\x00-\x04]..\x01", re.DOTALL)
_CHANGE_CIPHER_SPEC: Final = 0x14
_APPLICATION_DATA: Final = 0x17
_ENCRYPTED_ALERT_BYTES: Final = 19
"""The length of an alert in TLS 1.3, which looks like application data: two bytes, the real type, and the AEAD tag."""

_TCP_EXCHANGE: Final = CallDescription(CallProtocol.TCP, OPAQUE_CALL, CallKind.UNKNOWN)
_TLS_EXCHANGE: Final = CallDescription(CallProtocol.TLS, OPAQUE_CALL, CallKind.UNKNOWN)
_TLS_HANDSHAKE: Final = CallDescription(CallProtocol.TLS, TLS_HANDSHAKE_CALL, CallKind.HANDSHAKE, is_idempotent=True)


def report_opaque_request(calls: CallTracker, data: bytes, now: float) -> None:
    """Start a call for data from the client, unless the data continues a request. Call this before emitting it."""
    current_call = calls.current[UPSTREAM]
    if current_call is not None and not current_call.is_reply_complete:
        current_call.add_content(data)
    elif not _TLS_RECORD.match(data):
        calls.begin(_TCP_EXCHANGE, now, data)
    elif _CLIENT_HELLO.match(data):
        calls.begin(_TLS_HANDSHAKE, now, data)
    elif _has_application_data(data):
        calls.begin(_TLS_EXCHANGE, now, data)


def report_opaque_reply(calls: CallTracker, now: float) -> None:
    """Attribute the server's next data to the calls that are waiting. Call this before emitting it.

    Several calls are waiting only if the connection was parsed until now.
    """
    for call in calls.unanswered_calls():
        calls.current[DOWNSTREAM] = call
        calls.complete(call, now)


def _has_application_data(data: bytes) -> bool:
    """Return whether TLS records from a client contain more than the end of the handshake or an alert."""
    offset = 0
    previous_type = None
    while header := _TLS_RECORD.match(data, offset):
        record_type = data[offset]
        length = int.from_bytes(header[0][-2:])
        # In TLS 1.3, the record after ChangeCipherSpec is the encrypted Finished message.
        is_finished_message = previous_type == _CHANGE_CIPHER_SPEC
        if record_type == _APPLICATION_DATA and not is_finished_message and length != _ENCRYPTED_ALERT_BYTES:
            return True
        previous_type = record_type
        offset = header.end() + length
    return False
