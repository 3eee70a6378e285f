"""Describes Kafka requests as calls."""

import contextlib
from typing import Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.calls.destinations import MAX_DESTINATIONS
from raftchaos.proxy.protocols.kafka.codec import STRING, SchemaField
from raftchaos.proxy.protocols.kafka.messages import PRODUCE, RequestHeader, api_name
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import CallKind, CallProtocol

_KIND_BY_API: Final = {
    **dict.fromkeys(("ApiVersions", "SaslHandshake", "SaslAuthenticate", "InitProducerId"), CallKind.HANDSHAKE),
    **dict.fromkeys(("Produce", "OffsetCommit", "TxnOffsetCommit"), CallKind.WRITE),
    **dict.fromkeys(("ListOffsets", "OffsetFetch"), CallKind.READ),
    **dict.fromkeys(("Fetch", "JoinGroup", "SyncGroup"), CallKind.BLOCKING),
    "EndTxn": CallKind.COMMIT,
}
_NO_PRODUCER_ID: Final = b"\xff" * 14
"""The producer ID, epoch and base sequence of a record batch that the broker cannot deduplicate. All three are -1."""
_CLIENT_SOFTWARE: Final = (SchemaField("name", STRING, since=3), SchemaField("version", STRING, since=3))


def describe_request(header: RequestHeader, frame: bytes) -> CallDescription:
    """Return the description of a request, given the start of its frame."""
    name = api_name(header.key)
    is_idempotent = name != "Produce" or _NO_PRODUCER_ID not in frame
    kind = _KIND_BY_API.get(name, CallKind.CONTROL)
    return CallDescription(CallProtocol.KAFKA, name, kind, is_idempotent, is_message=name == "Produce")


def topics_of(header: RequestHeader, frame: bytes) -> list[bytes]:
    """Return the names or the IDs of the topics of a Produce request. There are none unless `frame` is all of it."""
    with contextlib.suppress(ProtocolError):
        if header.api is PRODUCE:
            topics = header.read(frame, PRODUCE.request_schema).fields["topics"] or ()
            return [topic.get("name") or b"%d" % topic.get("id", 0) for topic in topics[:MAX_DESTINATIONS]]
    return []


def client_software(header: RequestHeader, frame: bytes) -> bytes:
    """Return the name and version of the client from an ApiVersions request (KIP-511), or b"" if it has none."""
    with contextlib.suppress(ProtocolError):  # The broker, not the proxy, rejects a malformed request.
        return b" ".join(filter(None, header.read(frame, _CLIENT_SOFTWARE).fields.values()))
    return b""
