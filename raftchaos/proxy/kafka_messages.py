"""The messages of Kafka that proxies read or change: their layouts in all versions up to those of Kafka 4.2. Pure."""

from __future__ import annotations

import re
import struct
from functools import cache
from typing import Final, NamedTuple

from raftchaos.core.measures.operations import REST
from raftchaos.proxy.kafka_wire import BYTES, COUNT, NUMBERS, STRING, TAGS, Cursor, Fields, Layout, spliced, written
from raftchaos.proxy.kafka_wire import Field as F
from raftchaos.proxy.spoken import Unreadable

HEAD: Final = 1024
"""Bytes of a request that tell what it is, and whether it gets an answer."""
_HEAD: Final = struct.Struct(">hhih")  # api, version, correlation id, length of the client's name


class Api(NamedTuple):
    """A kind of request."""

    name: str
    key: int
    flexible: int
    """The first version with compact lengths and tagged fields."""
    newest: int
    request: Layout
    """As far as it is needed."""
    answer: Layout
    beginning: Layout = ()
    """As much of its answer as is needed where that may be large."""


def _topics(named_until: int, *partition: F) -> F:
    """Topics with their partitions; in later versions they have an id in place of a name."""
    which = F("name", STRING, until=named_until), F("id", 16, named_until + 1)
    return F("topics", (*which, F("partitions", (F("index", 4), *partition))))


def _throttle(since: int) -> F:
    return F("throttle", 4, since)


def _unknown(name: str, size: int, since: int = 0, until: int = 99) -> F:
    return F(name, size, since, until, -1)


def _null(name: str, since: int = 0, until: int = 99) -> F:
    return F(name, STRING, since, until, None)


_ERROR: Final = F("error", 2)
_GROUP: Final = F("group", STRING)
_BROKER: Final = F("node", 4), F("host", STRING), F("port", 4)
ENDPOINTS: Final = (F("brokers", (*_BROKER, _null("rack"))),)
"""A tagged field at the end of answers to Produce and Fetch: where new leaders are."""
ACKS: Final = _null("transaction", 3), F("acks", 2)

# fmt: off
PRODUCE: Final = Api(
    "Produce", 0, 9, 13,
    (*ACKS, F("timeout", 4), _topics(12, F("records", BYTES))),
    (_topics(12, _ERROR, _unknown("offset", 8), _unknown("time", 8, 2), _unknown("start", 8, 5),
             F("wrong", (F("index", 4), _null("message")), 8), _null("message", 8)),
     _throttle(1)),
)
FETCH: Final = Api(
    "Fetch", 1, 12, 18,
    (F("replica", 4, until=14), F("wait", 4), F("least", 4), F("most", 4, 3), F("isolation", 1, 4),
     F("session", 4, 7), F("epoch", 4, 7),
     _topics(12, F("leader_epoch", 4, 9), F("offset", 8), F("last_epoch", 4, 12), F("start", 8, 5), F("most", 4))),
    (_throttle(1), F("error", 2, 7), F("session", 4, 7),
     _topics(12, _ERROR, _unknown("end", 8), _unknown("stable", 8, 4), _unknown("start", 8, 5),
             F("aborted", (F("producer", 8), F("offset", 8)), 4), _unknown("preferred", 4, 11), F("records", BYTES))),
    (_throttle(1), F("error", 2, 7), F("session", 4, 7), F("count", COUNT)),
)
LIST_OFFSETS: Final = Api(
    "ListOffsets", 2, 6, 11,
    (F("replica", 4), F("isolation", 1, 2), _topics(99, F("leader_epoch", 4, 4), F("time", 8), F("most", 4, until=0))),
    (_throttle(2),
     _topics(99, _ERROR, F("offsets", (F("offset", 8),), until=0), _unknown("time", 8, 1), _unknown("offset", 8, 1),
             _unknown("leader_epoch", 4, 4))),
)
_BROKERS: Final = _throttle(3), F("brokers", (*_BROKER, _null("rack", 1)))
METADATA: Final = Api(
    "Metadata", 3, 9, 13,
    (),
    (*_BROKERS, _null("cluster", 2), F("controller", 4, 1),
     F("topics", (_ERROR, F("name", STRING), F("id", 16, 10), F("internal", 1, 1),
                  F("partitions", (_ERROR, F("index", 4), F("leader", 4), F("leader_epoch", 4, 7),
                                   F("replicas", NUMBERS), F("in_sync", NUMBERS), F("offline", NUMBERS, 5))),
                  F("allowed", 4, 8)))),
    _BROKERS,
)
OFFSET_COMMIT: Final = Api(
    "OffsetCommit", 8, 8, 10,
    (_GROUP, F("generation", 4, 1), F("member", STRING, 1), _null("instance", 7), F("retention", 8, 2, 4),
     _topics(9, F("offset", 8), F("leader_epoch", 4, 6), F("time", 8, 1, 1), _null("note"))),
    (_throttle(3), _topics(9, _ERROR)),
)
_COMMITTED: Final = _topics(9, _unknown("offset", 8), _unknown("leader_epoch", 4, 5), F("note", STRING), _ERROR)
_WANTED: Final = F("topics", (F("name", STRING, until=9), F("id", 16, 10), F("indexes", NUMBERS)))
OFFSET_FETCH: Final = Api(
    "OffsetFetch", 9, 6, 10,
    (F("group", STRING, until=7), _WANTED._replace(until=7),
     F("groups", (_GROUP, _null("member", 9), F("epoch", 4, 9), _WANTED), 8)),
    (_throttle(3), _COMMITTED._replace(until=7), F("error", 2, 2, 7), F("groups", (_GROUP, _COMMITTED, _ERROR), 8)),
)
FIND_COORDINATOR: Final = Api(
    "FindCoordinator", 10, 3, 6,
    # several keys are an array of strings; clients of groups name one
    (F("group", STRING, until=3), F("type", 1, 1), F("count", COUNT, 4), F("group", STRING, 4)),
    (_throttle(1), F("error", 2, until=3), _null("message", 1, 3),
     _unknown("node", 4, until=3), F("host", STRING, until=3), _unknown("port", 4, until=3),
     F("groups", (_GROUP, _unknown("node", 4), F("host", STRING), _unknown("port", 4), _ERROR, _null("message")), 4)),
)
JOIN_GROUP: Final = Api(
    "JoinGroup", 11, 6, 9,
    (_GROUP, F("session", 4), F("rebalance", 4, 1), F("member", STRING)),
    (_throttle(2), _ERROR, _unknown("generation", 4), _null("type", 7), F("protocol", STRING), F("leader", STRING),
     F("skip", 1, 9), F("member", STRING),
     F("members", (F("member", STRING), _null("instance", 5), F("about", BYTES)))),
)
HEARTBEAT: Final = Api("Heartbeat", 12, 4, 4, (_GROUP,), (_throttle(1), _ERROR))
SYNC_GROUP: Final = Api(
    "SyncGroup", 14, 4, 5,
    (_GROUP,),
    (_throttle(1), _ERROR, _null("type", 5), _null("protocol", 5), F("assignment", BYTES)),
)
API_VERSIONS: Final = Api(
    "ApiVersions", 18, 3, 9,
    (),
    (_ERROR, F("apis", (F("key", 2), F("oldest", 2), F("newest", 2)))),
)
DESCRIBE_CLUSTER: Final = Api(
    "DescribeCluster", 60, 0, 2,
    (),
    (_throttle(0), _ERROR, _null("message"), F("type", 1, 1), F("cluster", STRING), F("controller", 4),
     F("brokers", (*_BROKER, _null("rack"), F("fenced", 1, 2)))),
)
GROUP_HEARTBEAT: Final = Api(
    "ConsumerGroupHeartbeat", 68, 0, 1,
    (_GROUP,),
    (_throttle(0), _ERROR, _null("message"), _null("member"), F("epoch", 4), F("interval", 4),
     _unknown("assignment", 1)),
)
APIS: Final = {
    api.key: api
    for api in (PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR, JOIN_GROUP,
                HEARTBEAT, SYNC_GROUP, API_VERSIONS, DESCRIBE_CLUSTER, GROUP_HEARTBEAT)
}
_NAMES: Final = {
    13: "LeaveGroup", 17: "SaslHandshake", 22: "InitProducerId", 23: "OffsetForLeaderEpoch", 24: "AddPartitionsToTxn",
    25: "AddOffsetsToTxn", 26: "EndTxn", 28: "TxnOffsetCommit", 36: "SaslAuthenticate",
    **{key: api.name for key, api in APIS.items()},
}
# fmt: on
_NO_OFFSETS: Final = b"\xff" * 16
"""What a partition has behind its error in an answer to Fetch."""
_USUAL: Final = (0, 35, 79)
"""No error, and those that are a step of a handshake: UNSUPPORTED_VERSION, MEMBER_ID_REQUIRED."""


class Message(NamedTuple):
    """Fields that were read from a frame, or from its beginning."""

    fields: Fields
    layout: Layout
    begin: int
    cursor: Cursor

    def frame(self, more: bytes = b"") -> bytes:
        """The same bytes with the fields as they are now, and with `more` right behind these."""
        cursor = self.cursor
        body = written(self.layout, self.fields, cursor.version, cursor.flexible)
        return spliced(cursor.data, self.begin, cursor.at, body + more)


class Request(NamedTuple):
    """What the head of a request says. Its methods raise Unreadable."""

    key: int
    version: int
    number: int
    """Its answer has the same."""
    api: Api | None
    """None: this kind, or this version of it, is not known."""
    answered: bool
    """Producers may ask for no answer."""

    def read(self, frame: bytes, layout: Layout) -> Message:
        """These fields at the beginning of its body."""
        return self._read(frame, 14 + max(0, _HEAD.unpack_from(frame, 4)[3]), layout, tagged=True)

    def read_answer(self, frame: bytes, layout: Layout) -> Message:
        """These fields at the beginning of its answer's body."""
        return self._read(frame, 8, layout, tagged=self.api is not API_VERSIONS)

    def _read(self, frame: bytes, at: int, layout: Layout, *, tagged: bool) -> Message:
        assert self.api is not None
        cursor = Cursor(frame, at, self.version, self.version >= self.api.flexible)
        if tagged:
            cursor.tags()
        begin = cursor.at
        return Message(cursor.read(layout), layout, begin, cursor)

    def failed(self, answer: bytes) -> bool:
        """Whether this whole answer has an error, for any partition. A large one is not read: it brings records."""
        api = self.api
        if api is None or len(answer) > HEAD:
            return False
        if api is PRODUCE and _written(self.version).fullmatch(answer):
            return False
        if api is FETCH and _NO_OFFSETS not in answer:
            return self.version >= 7 and not answer.startswith(b"\0\0", 12 + (self.version >= FETCH.flexible))
        try:
            return _has_error(self.read_answer(answer, api.answer).fields)
        except Unreadable:
            return False

    def answer(self, fields: Fields) -> bytes:
        """A whole answer to it."""
        assert self.api is not None
        layout = F("number", 4), F("head", TAGS), *self.api.answer, F("end", TAGS)
        body = written(layout, {**fields, "number": self.number}, self.version, self.version >= self.api.flexible)
        return len(body).to_bytes(4) + body


def _has_error(fields: Fields) -> bool:
    lists = (value for value in fields.values() if isinstance(value, list))
    return fields.get("error", 0) not in _USUAL or any(_has_error(one) for each in lists for one in each)


@cache
def _written(version: int) -> re.Pattern[bytes]:
    """The usual answer to Produce: all partitions of one topic have taken their records. Ten times as fast to tell."""
    if version < PRODUCE.flexible:
        rest = 8 + 8 * (version >= 2) + 8 * (version >= 5) + 6 * (version >= 8)
        return re.compile(rb".{8}\0\0\0\x01\0.[\w.-]+\0\0\0.(?:....\0\0.{%d})+(?:....)?" % rest, re.DOTALL)
    topic = rb".{16}" if version >= 13 else rb".[\w.-]+"
    return re.compile(rb".{8}\0\x02%s[\x02-\x1f](?:....\0\0.{24}\x01\0\0)+\0....\0" % topic, re.DOTALL)


def name_of(key: int) -> str:
    """Kafka's name of a kind of request, such as Produce."""
    return _NAMES.get(key, REST)


def request_of(frame: bytes) -> Request | None:
    """The request that begins so; None for a frame without a head, as old clients send for SASL."""
    if len(frame) < 14:
        return None
    key, version, number, name = _HEAD.unpack_from(frame, 4)
    if not (0 <= key < 256 and 0 <= version < 64):
        return None
    api = APIS.get(key)
    request = Request(key, version, number, api if api is not None and version <= api.newest else None, True)
    if api is not PRODUCE or frame.startswith(_acknowledged(version), 14 + max(0, name)):
        return request
    try:
        return request._replace(answered=request._replace(api=api).read(frame, ACKS).fields["acks"] != 0)
    except Unreadable:
        return request


def _acknowledged(version: int) -> tuple[bytes, bytes]:
    """How the usual Produce begins: in no transaction, and for all replicas or for one. Eight times as fast to tell."""
    return _ACKNOWLEDGED[(version >= 3) + (version >= PRODUCE.flexible)]


_ACKNOWLEDGED: Final = [(before + b"\xff\xff", before + b"\0\1") for before in (b"", b"\xff\xff", b"\0\0")]
