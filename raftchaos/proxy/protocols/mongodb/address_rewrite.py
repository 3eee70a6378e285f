"""Rewriting of the members' addresses in replies to hello, so that drivers connect to the members' proxies.

The requests need no parsing: no user's data is at the top level of a reply, so its fields identify a reply to hello.
"""

import contextlib
from collections.abc import Callable
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import format_address, parse_address
from raftchaos.proxy.protocols.address_rewrite import AddressMapper, AddressRewriter
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.codec import Document
from raftchaos.proxy.protocols.request_response import ProtocolError

REPLICA_SET_MARKER: Final = b"\x02setName\0"
"""The bytes that occur in every reply to hello from a member of a replica set."""
_MEMBER_LISTS: Final = ("hosts", "passives", "arbiters")
_SINGLE_MEMBERS: Final = ("primary", "me")  # Drivers drop a member whose `me` is not the address that they used.


def announced_members(hello: Document) -> list[str]:
    """Return the addresses of the members that a reply to hello lists."""
    member_lists = [members for key in _MEMBER_LISTS if isinstance(members := hello.get(key), list)]
    return [member for members in member_lists for member in members if isinstance(member, str)]


class MongoDbAddressRewriter(AddressRewriter):
    """Rewrites the addresses on one connection to a member of a replica set."""

    def __init__(self, map_address: AddressMapper, report_problem: Callable[[str], None]) -> None:
        super().__init__(map_address, report_problem)
        self._replies: codec.MessageSplitter | None = codec.MessageSplitter(lambda: codec.INSPECTED_BYTES)
        if not codec.has_bson():
            self._replies = None
            report_problem(f"clients of a MongoDB replica set bypass raftchaos, because {codec.MISSING_BSON}")

    def on_client_data(self, data: bytes) -> None:
        pass

    def on_server_data(self, data: bytes) -> bytes:
        if self._replies is None:
            return data
        output = []
        received_data = self._replies.buffer + data
        consumed_bytes = 0
        try:
            for fragment, is_first in self._replies.feed(data):
                consumed_bytes += len(fragment)
                is_whole = is_first and not self._replies.remaining_bytes and len(fragment) <= codec.INSPECTED_BYTES
                # Drivers never compress a hello, so its reply is not compressed either.
                output.append(self._rewrite(fragment) if is_whole and REPLICA_SET_MARKER in fragment else fragment)
        except ProtocolError:
            self._replies = None
            self.report_problem("a server sent an invalid MongoDB reply, so its client may see the real addresses")
            output.append(received_data[consumed_bytes:])
        return b"".join(output)

    def flush(self) -> bytes:
        if self._replies is None:
            return b""
        data = self._replies.buffer
        self._replies.buffer = b""
        return data

    def _rewrite(self, reply: bytes) -> bytes:
        try:
            message = codec.parse_message(reply, codec.INSPECTED_BYTES)
            hello = dict(codec.decode(message.body))
            if "setName" not in hello or message.opcode == codec.OP_QUERY:
                return reply
            for key in _MEMBER_LISTS:
                if isinstance(members := hello.get(key), list):
                    hello[key] = [self._proxy_address(member) for member in members]
            for key in _SINGLE_MEMBERS:
                if key in hello:
                    hello[key] = self._proxy_address(hello[key])
            return codec.encode_message(message, hello)
        except ProtocolError:
            self.report_problem("cannot decode a MongoDB reply to hello, so clients may bypass the proxy")
            return reply

    def _proxy_address(self, member: object) -> object:
        """Return the address of a member's proxy. Something that is no address is returned unchanged."""
        if isinstance(member, str):
            with contextlib.suppress(UsageError):
                return format_address(*self.map_address(parse_address(member)))
        return member
