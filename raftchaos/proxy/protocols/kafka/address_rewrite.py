"""Rewriting of the broker addresses in Kafka responses, so that clients connect to the brokers' proxies.

Metadata, FindCoordinator and DescribeCluster responses list brokers near their start, in the *prefix*. Produce and
Fetch responses may list new partition leaders at their very end, in the *tail*, using the tagged field NodeEndpoints
(KIP-951). Only the prefix or the tail of a large response therefore has to be buffered.

ApiVersions responses are also changed, so that they offer only the versions that the proxy can decode.
"""

import re
from collections.abc import Callable
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.protocols.address_rewrite import AddressMapper, AddressRewriter
from raftchaos.proxy.protocols.kafka import messages as kafka
from raftchaos.proxy.protocols.kafka.codec import (
    FieldDecoder,
    FieldValues,
    FrameSplitter,
    encode_fields,
    encode_varint,
    splice_frame,
)
from raftchaos.proxy.protocols.kafka.messages import RequestHeader
from raftchaos.proxy.protocols.request_response import ProtocolError

_PREFIX_BYTES: Final = 64 * 1024  # Enough for the addresses of 500 brokers.
_TAIL_BYTES: Final = 4 * 1024  # Enough for 30 new leaders in one response.
_PREFIX_APIS: Final = (kafka.METADATA, kafka.FIND_COORDINATOR, kafka.DESCRIBE_CLUSTER, kafka.API_VERSIONS)
_TAIL_API_MIN_VERSIONS: Final = {kafka.PRODUCE.key: 10, kafka.FETCH.key: 16}
"""By API key, the first version whose responses may have addresses in their tail."""
_MIN_VERSIONS: Final = {**{api.key: 0 for api in _PREFIX_APIS}, **_TAIL_API_MIN_VERSIONS}
"""By API key, the first version whose responses are inspected."""
_NODE_ENDPOINTS_START: Final = re.compile(
    rb"\x01\x00(?=([\x0d-\x7f]|[\x80-\xff].)[\x02-\x7f][\x00-\x7f]...[\x02-\xff])", re.DOTALL
)
"""The start of the NodeEndpoints tagged field.

It consists of the field count 1, the tag 0, the field's size (captured), the number of brokers, and the first broker's
ID and host length.
"""
_UNKNOWN_TAG: Final = b"\x7f"  # Clients ignore a field with this tag.
_MAX_PENDING_RESPONSES_FACTOR: Final = 16
"""Request parsing stops if the pending responses exceed this multiple of `limits.MAX_PIPELINED_REQUESTS`."""
# Higher than any real version, so that APIs not in `_MIN_VERSIONS` are ignored.
_UNREACHABLE_VERSION: Final = 99


class KafkaAddressRewriter(AddressRewriter):
    """Rewrites the addresses on one connection to a broker."""

    def __init__(self, map_address: AddressMapper, report_problem: Callable[[str], None]) -> None:
        super().__init__(map_address, report_problem)
        self._request_frames: FrameSplitter | None = FrameSplitter(lambda prefix, size: kafka.INSPECTED_BYTES)
        self._response_frames: FrameSplitter | None = FrameSplitter(
            # Here, `prefix` is only the first eight bytes of a response: its size and its correlation ID.
            lambda prefix, size: _PREFIX_BYTES if prefix[4:] in self._pending else 0
        )
        # The requests whose responses may contain addresses, by encoded correlation ID.
        self._pending: dict[bytes, RequestHeader] = {}
        self._watching_tail = False  # Whether the end of the current response may contain addresses.

    def on_client_data(self, data: bytes) -> None:
        if self._request_frames is None:
            return
        try:
            for fragment, is_first in self._request_frames.feed(data):
                request = kafka.parse_request_header(fragment) if is_first else None
                if (
                    request is not None
                    and request.expects_response
                    and request.version >= _MIN_VERSIONS.get(request.key, _UNREACHABLE_VERSION)
                ):
                    correlation_id = fragment[8:12]
                    self._pending[correlation_id] = request
            if len(self._pending) > _MAX_PENDING_RESPONSES_FACTOR * limits.MAX_PIPELINED_REQUESTS:
                raise ProtocolError
        except ProtocolError:
            self._request_frames = None
            self.report_problem("a client sent an invalid Kafka request, so it may see the brokers' real addresses")

    def on_server_data(self, data: bytes) -> bytes:
        splitter = self._response_frames
        if splitter is None:
            return data
        output = []
        received_data = splitter.buffer + data
        consumed_bytes = 0
        try:
            for fragment, is_first in splitter.feed(data):
                consumed_bytes += len(fragment)
                request = self._pending.pop(fragment[4:8], None) if is_first else None
                if request is not None and request.key not in _TAIL_API_MIN_VERSIONS:
                    output.append(self._rewrite_prefix(request, fragment))
                elif request is not None and not splitter.remaining_bytes:
                    output.append(self._rewrite_node_endpoints(fragment))
                else:
                    self._watching_tail = request is not None or (self._watching_tail and not is_first)
                    output.append(
                        self._hide_node_endpoints(fragment, splitter.remaining_bytes)
                        if self._watching_tail
                        else fragment
                    )
        except ProtocolError:
            self._response_frames = None
            self.report_problem(
                "a broker sent an invalid Kafka response, so its client may see the brokers' real addresses"
            )
            output.append(received_data[consumed_bytes:])
        return b"".join(output)

    def flush(self) -> bytes:
        return super().flush() + (self._response_frames.buffer if self._response_frames is not None else b"")

    def _rewrite_prefix(self, request: RequestHeader, fragment: bytes) -> bytes:
        """Rewrite the addresses, or limit the API versions, in the first fragment of a response."""
        api = request.api
        if api is kafka.API_VERSIONS and fragment[8:10] != b"\0\0":
            # The error code is not 0. Such a response may be encoded in a version other than the requested one. It can
            # stay unchanged, because the client will retry.
            return fragment
        try:
            if api is None:
                raise ProtocolError
            message = request.read_response(fragment, api.response_prefix_schema or api.response_schema)
        except ProtocolError:
            name = kafka.APIS[request.key].name
            self.report_problem(
                f"cannot decode a {name} response (version {request.version}), so clients may bypass the proxy"
            )
            return fragment
        fields = message.fields
        # "oldest" and "newest" are the range of versions that the broker offers. Limit that range, so that clients do
        # not pick a version that the proxy cannot decode.
        for offered_api in fields.get("apis") or ():
            if (known_api := kafka.APIS.get(offered_api["key"])) is not None and known_api.max_version >= offered_api[
                "oldest"
            ]:
                offered_api["newest"] = min(offered_api["newest"], known_api.max_version)
        # Most responses list the brokers under "brokers". FindCoordinator lists one broker per consumer group under
        # "groups" or, in old versions, names a single broker at the top level.
        top_level_brokers = [fields] if "host" in fields else []
        self._map_brokers(fields.get("brokers") or fields.get("groups") or top_level_brokers)
        return message.encode()

    def _map_brokers(self, brokers: list[FieldValues]) -> None:
        """Replace each broker's address with the address of its proxy.

        The brokers are mapped in the order of their IDs, so that their proxies are assigned in that order too.
        """
        for broker in sorted(brokers, key=lambda entry: entry["node"]):
            if broker["host"] and broker["port"] > 0:
                host, broker["port"] = self.map_address((broker["host"].decode("latin-1"), broker["port"]))
                broker["host"] = host.encode("latin-1")

    def _rewrite_node_endpoints(self, frame: bytes) -> bytes:
        """Rewrite the addresses of new leaders in a complete Produce or Fetch response."""
        if (endpoints := _find_node_endpoints(frame)) is None:
            return frame
        tag_offset, fields = endpoints
        self._map_brokers(fields["brokers"])
        encoded_endpoints = encode_fields(kafka.ENDPOINTS, fields, 0, True)
        return splice_frame(
            frame, tag_offset + 1, len(frame), encode_varint(len(encoded_endpoints)) + encoded_endpoints
        )

    def _hide_node_endpoints(self, fragment: bytes, remaining_bytes: int) -> bytes:
        """Hold back the tail of a large response, and change the tag of any NodeEndpoints field to an unknown one.

        The client has already received the size of the response, so the addresses cannot be replaced with ones of
        another length. Instead, the client ignores the unknown field and finds the new leaders with a Metadata request.
        """
        tail_start = max(0, len(fragment) + remaining_bytes - _TAIL_BYTES)
        self.buffer += fragment[tail_start:]
        if remaining_bytes:
            return fragment[:tail_start]
        # The base class returns and clears only `self.buffer`.
        tail = super().flush()
        if (endpoints := _find_node_endpoints(tail)) is not None:
            tag_offset, _ = endpoints
            tail = tail[:tag_offset] + _UNKNOWN_TAG + tail[tag_offset + 1 :]
        return fragment[:tail_start] + tail


def _find_node_endpoints(response: bytes) -> tuple[int, FieldValues] | None:
    """Find the NodeEndpoints field at the end of a response.

    Returns:
        The offset of the field's tag and the field's decoded value, or None if there is no such field.
    """
    # As a shortcut, rule out the many responses that end in three zero bytes. A list of brokers ends that way only if
    # the last port is a multiple of 256, which the condition in parentheses excludes.
    if response.endswith(b"\0\0\0") and (response[-4:-3] == b"\0" or response[-6:-4] != b"\0\0"):
        return None
    for match in _NODE_ENDPOINTS_START.finditer(response, max(0, len(response) - _TAIL_BYTES)):
        value_start = match.end(1)
        if match[1] == encode_varint(len(response) - value_start):
            decoder = FieldDecoder(response, value_start, 0, True)
            try:
                fields = decoder.read(kafka.ENDPOINTS)
            except ProtocolError:
                continue
            if decoder.offset == len(response):
                return match.start() + 1, fields
    return None
