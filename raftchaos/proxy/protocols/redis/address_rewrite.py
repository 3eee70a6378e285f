"""Rewriting of the server addresses that Redis Cluster nodes and Redis Sentinel announce.

Each address is replaced with that of the server's proxy, so that clients do not bypass the proxies.

A value that an application has stored may look like an address, and must not be changed. The rewriter therefore pairs
replies with commands, and changes only two kinds of replies:

- Replies to *topology queries*, such as CLUSTER SLOTS.
- *Unsolicited* replies, which contain addresses that the client did not ask for: redirections and Sentinel events.

The rewriter finds the addresses with regular expressions, so it never builds a parsed copy of a reply.
"""

import re
from collections import deque
from collections.abc import Callable
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.protocols.address_rewrite import AddressMapper, AddressRewriter, HostPort
from raftchaos.proxy.protocols.redis.codec import CommandReader, RedisCommand, ReplyReader
from raftchaos.proxy.protocols.request_response import ProtocolError

ReplyRewrite = Callable[[bytes, AddressMapper], bytes]

_MAX_UNSOLICITED_BYTES: Final = 1024  # The maximum size of a redirection or a Sentinel event.
_BULK_STRING: Final = rb"\$\d{1,3}\r\n([^\r]*)\r\n"
_ADDRESS_FIELD: Final = re.compile(
    rb"(\$\d\d?\r\n(name|ip|endpoint|hostname|port|tls-port|master-host|master-port)\r\n)(?::(\d{1,5})\r\n|%s)"
    % _BULK_STRING
)
"""A named field that holds part of an address.

Groups: the RESP-encoded field name, the plain field name, the value if it is an integer, and the value if it is a
string.
"""
_ADDRESS_FIELD_GROUP: Final = re.compile(rb"(?:%s){2,8}" % _ADDRESS_FIELD.pattern)
"""The consecutive address fields that describe one server."""
_SLOT_OWNER: Final = re.compile(
    rb"(\*[34]\r\n)(?:%s|\$-1\r\n|_\r\n):(\d{1,5})\r\n(\$40\r\n\w{40}\r\n)((?:[*%%][1-9]\r\n(?:%s){1,2})?)"
    % (_BULK_STRING, _ADDRESS_FIELD.pattern)
)
"""A node in CLUSTER SLOTS. Groups: the array header, the host, the port, the encoded node ID, and the metadata."""
_TEXT_REPLY: Final = re.compile(rb"([$=])\d{1,9}\r\n([^\r]*)\r\n")
_NODE_LINE: Final = re.compile(rb"(?m)^((?:txt:)?\w{40} )([^ @,\n]{0,255}):(\d{1,5})(@\d+)?(,[^ ,\n]+)?")
"""A line of CLUSTER NODES. Groups: the node ID, the host, the port, the cluster bus port, and the hostname."""
_HOST_PORT_ARRAY: Final = re.compile(rb"\*2\r\n%s\$\d\r\n(\d{1,5})\r\n" % _BULK_STRING)
_REDIRECTION: Final = re.compile(rb"(-(?:MOVED \d+|ASK \d+|REDIRECT) )(\S*):(\d{1,5})\r\n")
_SENTINEL_EVENT: Final = re.compile(
    rb"([*>][34]\r\n\$[78]\r\np?message\r\n(?:\$\d+\r\n[^\r]*\r\n)?\$\d\d?\r\n([+-][a-z-]+)\r\n)" + _BULK_STRING
)
"""A Pub/Sub message. Groups: everything before the payload, the channel, and the payload."""
_SWITCH_MASTER_DETAILS: Final = re.compile(rb"(\S+) (\S+) (\d{1,5}) (\S+) (\d{1,5})")
"""The payload of a +switch-master event.

Groups: the primary's name, its old host and port, and its new host and port.
"""
_INSTANCE_DETAILS: Final = re.compile(rb"((?:^master|^slave|^sentinel| @) )(\S+) (\S+) (\d{1,5})\b")
"""A Redis or Sentinel server in the payload of an event. Sentinel calls such a server an *instance*.

Groups: the instance's type, name, host and port.
"""
_EMPTY_REPLY_PREFIXES: Final = (b"-", b"*0\r", b"*-1\r", b"_")
"""The first bytes of a reply that lists no servers: an error, an empty array or a null."""


def _encode_bulk(text: bytes, kind: bytes = b"$") -> bytes:
    return b"%s%d\r\n%s\r\n" % (kind, len(text), text)


def _map_encoded_address(host: bytes, port: bytes, map_address: AddressMapper) -> tuple[bytes, bytes]:
    new_host, new_port = map_address((host.decode("latin-1"), int(port)))
    return new_host.encode("latin-1"), b"%d" % new_port


def _replace_fields(data: bytes, values: dict[bytes, bytes]) -> bytes:
    """Replace the values of the named fields, keeping their RESP types. Empty values stay empty."""

    def replace_field(match: re.Match[bytes]) -> bytes:
        encoded_name, name, integer_value, string_value = match.groups()
        value = values.get(name)
        if value is None or not (integer_value or string_value):
            return match[0]
        return encoded_name + (b":%s\r\n" % value if integer_value else _encode_bulk(value))

    return _ADDRESS_FIELD.sub(replace_field, data)


def _rewrite_server_fields(reply: bytes, map_address: AddressMapper) -> bytes:
    """Rewrite the addresses in a reply that describes servers by named fields.

    CLUSTER SHARDS and Sentinel commands such as SENTINEL REPLICAS have such replies.
    """

    def rewrite_server(match: re.Match[bytes]) -> bytes:
        fields = {
            name: number or text
            for _, name, number, text in (field.groups() for field in _ADDRESS_FIELD.finditer(match[0]))
        }
        hosts = (fields.get(name) for name in (b"endpoint", b"ip", b"master-host"))
        host = next((candidate for candidate in hosts if candidate and candidate != b"?"), b"")
        port = fields.get(b"port") or fields.get(b"tls-port") or fields.get(b"master-port") or b""
        if not (port.isdigit() and 0 < int(port[:6]) < 65_536):
            return match[0]
        new_host, new_port = _map_encoded_address(host, port[:6], map_address)
        values = dict.fromkeys((b"ip", b"endpoint", b"hostname", b"master-host"), new_host)
        values |= dict.fromkeys((b"port", b"tls-port", b"master-port"), new_port)
        return _replace_fields(
            match[0], {**values, b"name": _rewrite_instance_name(fields.get(b"name", b""), port, new_host, new_port)}
        )

    return _ADDRESS_FIELD_GROUP.sub(rewrite_server, reply)


def _rewrite_instance_name(name: bytes, port: bytes, new_host: bytes, new_port: bytes) -> bytes:
    """Return the new address if the instance is named after its old address, and otherwise return `name`.

    Sentinel names each replica after its address, as in "host:port".
    """
    if not name.endswith(b":" + port):
        return name
    return (b"[%s]:%s" if b":" in new_host else b"%s:%s") % (new_host, new_port)


def _rewrite_cluster_slots(reply: bytes, map_address: AddressMapper) -> bytes:
    """Rewrite a reply to CLUSTER SLOTS."""

    def rewrite_owner(match: re.Match[bytes]) -> bytes:
        array_header, old_host, old_port, node_id, old_metadata = match.group(1, 2, 3, 4, 5)
        host, port = _map_encoded_address(old_host or b"", old_port, map_address)
        metadata = _replace_fields(old_metadata, {b"ip": host, b"hostname": host})
        return b"%s%s:%s\r\n%s%s" % (array_header, _encode_bulk(host), port, node_id, metadata)

    return _SLOT_OWNER.sub(rewrite_owner, reply)


def _rewrite_cluster_nodes(reply: bytes, map_address: AddressMapper) -> bytes:
    """Rewrite a reply to CLUSTER NODES or CLUSTER REPLICAS, which has one line for each node."""

    def rewrite_node(match: re.Match[bytes]) -> bytes:
        node_id, old_host, old_port, bus_port, hostname = match.groups(b"")
        if not int(old_port):  # The node has no address.
            return match[0]
        host, port = _map_encoded_address(old_host, old_port, map_address)
        # A value with "=" is an auxiliary field, not a hostname.
        if hostname and b"=" not in hostname:
            hostname = b"," + host
        return b"%s%s:%s%s%s" % (node_id, host, port, bus_port, hostname)

    def rewrite_text(match: re.Match[bytes]) -> bytes:
        type_byte, text = match.groups()
        lines, node_count = _NODE_LINE.subn(rewrite_node, text)
        return _encode_bulk(lines, type_byte) if node_count else match[0]

    return _TEXT_REPLY.sub(rewrite_text, reply)


def _rewrite_primary_address(reply: bytes, map_address: AddressMapper) -> bytes:
    """Rewrite a reply to SENTINEL GET-MASTER-ADDR-BY-NAME."""
    match = _HOST_PORT_ARRAY.fullmatch(reply)
    if match is None:
        return reply
    old_host, old_port = match.groups()
    host, port = _map_encoded_address(old_host, old_port, map_address)
    return b"*2\r\n" + _encode_bulk(host) + _encode_bulk(port)


def _rewrite_unsolicited(reply: bytes, map_address: AddressMapper) -> bytes:
    """Rewrite a redirection or a Sentinel event, and return any other reply unchanged."""
    if match := _REDIRECTION.fullmatch(reply):
        prefix, old_host, old_port = match.groups()
        return b"%s%s:%s\r\n" % (prefix, *_map_encoded_address(old_host, old_port, map_address))
    if (match := _SENTINEL_EVENT.fullmatch(reply)) is None:
        return reply
    prefix, channel, old_payload = match.groups()

    def rewrite_instance(instance: re.Match[bytes]) -> bytes:
        instance_type, name, old_host, old_port = instance.groups()
        host, port = _map_encoded_address(old_host, old_port, map_address)
        return b"%s%s %s %s" % (instance_type, _rewrite_instance_name(name, old_port, host, port), host, port)

    if channel == b"+switch-master" and (switch := _SWITCH_MASTER_DETAILS.fullmatch(old_payload)):
        primary_name, from_host, from_port, to_host, to_port = switch.groups()
        payload = b" ".join(
            (
                primary_name,
                *_map_encoded_address(from_host, from_port, map_address),
                *_map_encoded_address(to_host, to_port, map_address),
            )
        )
    else:
        payload = _INSTANCE_DETAILS.sub(rewrite_instance, old_payload)
    return reply if payload == old_payload else prefix + _encode_bulk(payload)


_TOPOLOGY_QUERIES: Final[dict[tuple[str, str], ReplyRewrite]] = {
    ("cluster", "slots"): _rewrite_cluster_slots,
    ("cluster", "shards"): _rewrite_server_fields,
    **{("cluster", word): _rewrite_cluster_nodes for word in ("nodes", "replicas", "slaves")},
    **{("sentinel", f"get-{word}-addr-by-name"): _rewrite_primary_address for word in ("master", "primary")},
    **{
        ("sentinel", word): _rewrite_server_fields
        for word in ("master", "masters", "primary", "primaries", "replicas", "slaves", "sentinels")
    },
}
_UNPAIRED_REPLY_COMMANDS: Final = frozenset(
    {"monitor", "sync", "psync", "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe"}
)
"""Commands after which the server no longer sends exactly one reply per command.

CLIENT REPLY has the same effect, but is checked separately because it consists of two words.
"""
_INSPECTED_COMMANDS: Final = frozenset(
    name.encode() for name in ("cluster", "sentinel", "client", *_UNPAIRED_REPLY_COMMANDS)
)


class RedisAddressRewriter(AddressRewriter):
    """Rewrites the addresses on one connection to a cluster node or a Sentinel."""

    def __init__(self, map_address: AddressMapper, report_problem: Callable[[str], None]) -> None:
        super().__init__(map_address, report_problem)
        self._command_reader: CommandReader | None = CommandReader()
        self._reply_reader: ReplyReader | None = ReplyReader()
        self._command_count = 0
        self._reply_count = 0
        # The topology queries that have no reply yet, each with its position among the commands.
        self._pending_queries: deque[tuple[int, ReplyRewrite]] = deque(maxlen=limits.MAX_PIPELINED_REQUESTS)
        # Whether the nth reply still answers the nth command. Once this is false, the first reply that has the expected
        # form is taken as the reply to the oldest pending query.
        self._replies_are_paired = True
        # The number of bytes of the current reply that may be buffered, or None between replies.
        self._buffer_limit: int | None = None

    def on_client_data(self, data: bytes) -> None:
        if self._command_reader is None:
            return
        if (name := self._command_reader.read_single(data)) and name not in _INSPECTED_COMMANDS:
            self._command_count += 1
            return
        try:
            for fragment in self._command_reader.feed(data):
                if fragment.request is not None:
                    self._on_command(fragment.request)
        except ProtocolError:
            self._command_reader = None
            self._replies_are_paired = False
            self.report_problem("a client sent an invalid Redis command, so it may see the servers' real addresses")

    def _on_command(self, command: RedisCommand) -> None:
        words = command.name, command.first_argument.lower()
        if words in _TOPOLOGY_QUERIES:
            self._pending_queries.append((self._command_count, _TOPOLOGY_QUERIES[words]))
        elif command.name in _UNPAIRED_REPLY_COMMANDS or words == ("client", "reply"):
            self._replies_are_paired = False
        if command.name:  # An empty line gets no reply.
            self._command_count += 1

    def on_server_data(self, data: bytes) -> bytes:
        reader = self._reply_reader
        if reader is None:
            return data
        if not self._pending_queries and data[:1] != b"-" and reader.is_single_reply(data):
            self._reply_count += 1
            return data
        output = []
        consumed_bytes = 0
        try:
            for fragment in reader.feed(data):
                consumed_bytes += len(fragment.data)
                output.append(
                    self._on_reply_fragment(fragment.data, is_last=fragment.is_last, is_push=fragment.is_push)
                )
        except ProtocolError:
            self._reply_reader = None
            self.report_problem("a server sent an invalid Redis reply, so its client may see the real addresses")
            output += self.flush(), data[consumed_bytes:]
        return b"".join(output)

    def _on_reply_fragment(self, data: bytes, *, is_last: bool, is_push: bool) -> bytes:
        """Return the bytes to send for a fragment. A reply that may contain addresses is buffered until it ends."""
        if self._buffer_limit is None:
            # ">" starts a push message, which answers no command.
            if self._may_answer_query() and data[:1] != b">":
                self._buffer_limit = limits.MAX_REWRITE_BYTES
            elif data[:1] == b"-" or (not self._replies_are_paired and data[:1] in b"*>"):
                self._buffer_limit = _MAX_UNSOLICITED_BYTES  # The reply may be a redirection or a Sentinel event.
            else:
                self._buffer_limit = 0
        if self._buffer_limit:
            self.buffer += data
            if len(self.buffer) > self._buffer_limit:
                if self._buffer_limit > _MAX_UNSOLICITED_BYTES and self._replies_are_paired:
                    self.report_problem(
                        f"a reply exceeds {self._buffer_limit} bytes, so its client sees the servers' real addresses"
                    )
                self._buffer_limit = 0
                data = self.flush()
            else:
                data = self._rewrite_reply(self.flush()) if is_last else b""
        if is_last:
            self._buffer_limit = None
            if self._replies_are_paired and not is_push and self._may_answer_query():
                self._pending_queries.popleft()
            if not is_push:
                self._reply_count += 1
        return data

    def _may_answer_query(self) -> bool:
        """Return whether the current reply may belong to the oldest pending topology query."""
        if not self._pending_queries:
            return False
        command_position, _ = self._pending_queries[0]
        return not self._replies_are_paired or command_position == self._reply_count

    def _rewrite_reply(self, reply: bytes) -> bytes:
        if self._may_answer_query() and reply[:1] != b">":
            _, rewrite = self._pending_queries[0]
            servers: dict[HostPort, HostPort] = {}
            # The first pass only collects the addresses.
            rewrite(reply, lambda server: servers.setdefault(server, server))
            if not self._replies_are_paired and (servers or reply.startswith(_EMPTY_REPLY_PREFIXES)):
                self._pending_queries.popleft()
            if servers:
                # Map the servers in sorted order, so that each one is assigned the same proxy port every time.
                proxy_addresses = {server: self.map_address(server) for server in sorted(servers)}
                return rewrite(reply, proxy_addresses.__getitem__)
        return _rewrite_unsolicited(reply, self.map_address) if len(reply) <= _MAX_UNSOLICITED_BYTES else reply
