"""kafka_error: brokers of Kafka refuse requests with their own errors, or throttle a client."""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos.model.proxy_faults.kafka_error import KafkaErrorParameters, KafkaMatch
from raftchaos.patterns import Glob
from raftchaos.proxy import kafka_messages as kafka
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.kafka import TOPICS, Change, KafkaToxic
from raftchaos.proxy.kafka_messages import Api, Message, Request
from raftchaos.proxy.kafka_wire import TAGS, Field, Fields, written
from raftchaos.proxy.spoken import Unreadable
from raftchaos.proxy.toxic import Chunks, Client, Fault, Toxic

_WRITES: Final = (kafka.PRODUCE,)
_READS: Final = (kafka.FETCH, kafka.LIST_OFFSETS)
_OF_LEADERS: Final = (*_WRITES, *_READS)
_OF_MEMBERS: Final = (kafka.SYNC_GROUP, kafka.HEARTBEAT, kafka.OFFSET_COMMIT)
_OF_LOADED: Final = (kafka.JOIN_GROUP, kafka.SYNC_GROUP, kafka.OFFSET_COMMIT, kafka.OFFSET_FETCH, kafka.GROUP_HEARTBEAT)
_OF_COORDINATORS: Final = (*_OF_LOADED, kafka.HEARTBEAT)  # one that loads its groups accepts these

_ERRORS: Final[dict[str, tuple[int, tuple[Api, ...]]]] = {
    "unknown_server_error": (-1, (kafka.PRODUCE, kafka.FETCH)),
    "throttle": (0, (kafka.PRODUCE, kafka.FETCH)),
    "offset_out_of_range": (1, (kafka.FETCH,)),
    "corrupt_message": (2, _WRITES),
    "unknown_topic_or_partition": (3, (*_OF_LEADERS, kafka.METADATA)),
    "leader_not_available": (5, (*_OF_LEADERS, kafka.METADATA)),
    "not_leader_or_follower": (6, _OF_LEADERS),
    "request_timed_out": (7, _WRITES),
    "message_too_large": (10, _WRITES),
    "coordinator_load_in_progress": (14, _OF_LOADED),
    "coordinator_not_available": (15, (*_OF_COORDINATORS, kafka.FIND_COORDINATOR)),
    "not_coordinator": (16, _OF_COORDINATORS),
    "record_list_too_large": (18, _WRITES),
    "not_enough_replicas": (19, _WRITES),
    "not_enough_replicas_after_append": (20, _WRITES),
    "illegal_generation": (22, _OF_MEMBERS),
    "unknown_member_id": (25, (*_OF_MEMBERS, kafka.GROUP_HEARTBEAT)),
    "rebalance_in_progress": (27, (kafka.HEARTBEAT,)),
    "topic_authorization_failed": (29, (*_OF_LEADERS, kafka.METADATA, kafka.OFFSET_COMMIT)),
    "group_authorization_failed": (30, (*_OF_COORDINATORS, kafka.FIND_COORDINATOR)),
    "out_of_order_sequence_number": (45, _WRITES),
    "invalid_producer_epoch": (47, _WRITES),
    "kafka_storage_error": (56, _OF_LEADERS),
    "unknown_producer_id": (59, _WRITES),
    "fenced_leader_epoch": (74, _READS),
    "unknown_leader_epoch": (75, _READS),
    "invalid_record": (87, _WRITES),
}
"""Kafka's number of each, and the requests that brokers answer with it."""
_THROTTLE, _NO_LEADER, _NOT_LEADER, _NO_SESSION = 0, 5, 6, 70
_AFTER_WRITING: Final = (7, 20)
_BY_TOPIC: Final = (*_OF_LEADERS, kafka.OFFSET_COMMIT)
_BY_NAME: Final = {api.name.lower(): api for api in kafka.APIS.values()}


class _Toxic(KafkaToxic):
    """Changes what one connection asks for, and what it is told."""

    __slots__ = ("_count", "_deaf_until", "_fault", "_position")

    def __init__(self, fault: KafkaError, position: int) -> None:
        super().__init__()
        self._fault, self._position, self._count = fault, position, -1
        self._deaf_until = 0.0

    def not_http(self, kind: str, count: int = 1) -> None:
        if kind != "skipped_kafka":
            self._fault.effect.add(kind, count)

    def shapes(self, direction: int) -> bool:
        return direction == UPSTREAM and self._fault.code == _THROTTLE

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        return [(max(at, self._deaf_until), data)]

    def wants(self, key: int) -> bool:
        return key in self._fault.keys

    def _hits(self, matched: object) -> bool:
        """Whether this request, which has `matched` or not, gets the error."""
        fault = self._fault
        if not matched:
            return fault.unmatched()
        self._count += 1
        if not fault.hits(self._position, self._count):
            return fault.passed()
        fault.effect.touch("requests")
        return True

    def change(self, request: Request, frame: bytes) -> Change | None:
        fault, api = self._fault, request.api
        assert api is not None
        if api is kafka.METADATA:
            return Change(frame, amend=lambda answer, now: self._metadata(request, answer))
        message = request.read(frame, api.request)
        if api not in _BY_TOPIC:
            return self._of_group(request, message.fields)
        topics = message.fields["topics"] or []
        meant = [one for one in topics if fault.means(one, message.fields.get("group"))]
        if fault.code == _THROTTLE:  # the Fetch of a session may name no topic at all
            hits = request.answered and self._hits(meant or not fault.topics)
            return Change(frame, amend=lambda answer, now: self._throttled(request, answer, now)) if hits else None
        if api is kafka.PRODUCE and fault.code in _AFTER_WRITING:
            hits = request.answered and self._hits(meant)
            return Change(frame, amend=lambda answer, now: self._unconfirmed(request, answer)) if hits else None
        if api is kafka.FETCH and "epoch" in message.fields:
            # Requests of a session name only what has changed. A broker that has forgotten it answers so, and the
            # client names everything again; no new session begins.
            if message.fields["epoch"] > 0:
                return Change(answer=request.answer({"error": _NO_SESSION}))
            message.fields["epoch"] = -1
        if not self._hits(meant):
            return Change(message.frame()) if api is kafka.FETCH else None
        return self._refused(request, message, meant)

    def _refused(self, request: Request, message: Message, meant: list[Fields]) -> Change:
        """These topics get the error; the broker is asked for the others."""
        api, code = request.api, _NOT_LEADER if self._fault.code == _NO_LEADER else self._fault.code
        assert api is not None
        failed = [
            {
                **{name: topic[name] for name in ("name", "id") if name in topic},
                "partitions": [{"index": one["index"], "error": code} for one in topic["partitions"] or ()],
            }
            for topic in meant
        ]
        gone = set(map(id, meant))
        message.fields["topics"] = [topic for topic in message.fields["topics"] if id(topic) not in gone]
        if not message.fields["topics"]:
            return Change(answer=request.answer({"topics": failed}))
        message.fields["wait"] = 0  # of Fetch: an error is told at once

        def amend(answer: bytes, now: float) -> bytes:
            said = request.read_answer(answer, api.beginning or api.answer)
            if api is not kafka.FETCH:
                said.fields["topics"] = [*failed, *(said.fields["topics"] or ())]
                return said.frame()
            said.fields["count"] = (said.fields["count"] or 0) + len(failed)
            topic = api.answer[-1].kind
            assert isinstance(topic, tuple)
            layout = (*topic, Field(TAGS, TAGS))
            return said.frame(b"".join(written(layout, one, request.version, said.cursor.flexible) for one in failed))

        return Change(message.frame(), amend=amend)

    def _of_group(self, request: Request, asked: Fields) -> Change | None:
        if asked.get("count", 1) != 1:
            raise Unreadable
        groups = [one["group"] for one in (asked["groups"] or () if "groups" in asked else [asked])]
        of_group = not asked.get("type")  # else a producer looks for the coordinator of its transactions
        if not self._hits(of_group and groups and all(self._fault.means(None, group) for group in groups)):
            return None
        error = self._fault.code
        answer = {"error": error, "groups": [{"group": group, "error": error} for group in groups]}
        if request.api is kafka.JOIN_GROUP:
            answer["member"] = asked["member"]
        elif request.api is kafka.OFFSET_FETCH and request.version < 2:  # only partitions have errors
            answer["topics"] = [
                {"name": one["name"], "partitions": [{"index": at, "error": error} for at in _numbers(one["indexes"])]}
                for one in asked["topics"] or ()
            ]
        return Change(answer=request.answer(answer))

    def _metadata(self, request: Request, answer: bytes) -> bytes:
        said, code = request.read_answer(answer, kafka.METADATA.answer), self._fault.code
        meant = [topic for topic in said.fields["topics"] or () if self._fault.means(topic, None)]
        if self.gone or not self._hits(meant):
            return answer
        for topic in meant:
            if code == _NO_LEADER:
                topic["partitions"] = [{**one, "error": code, "leader": -1} for one in topic["partitions"] or ()]
            else:
                topic |= {"error": code, "partitions": []}
        return said.frame()

    def _unconfirmed(self, request: Request, answer: bytes) -> bytes:
        said = request.read_answer(answer, kafka.PRODUCE.answer)
        for topic in said.fields["topics"] or ():
            for partition in (topic["partitions"] or ()) if self._fault.means(topic, None) else ():
                partition["error"] = partition["error"] or self._fault.code
        return said.frame()

    def _throttled(self, request: Request, answer: bytes, now: float) -> bytes:
        """A broker answers at once, and then does not listen to that client until its time is over."""
        assert request.api is not None
        said = request.read_answer(answer, request.api.beginning or request.api.answer)
        said.fields["throttle"] = self._fault.throttle_ms
        self._deaf_until = now + self._fault.throttle_ms / 1000
        return said.frame()


def _numbers(data: bytes | None) -> list[int]:
    return [int.from_bytes(data[at : at + 4], signed=True) for at in range(0, len(data), 4)] if data else []


class KafkaError(Fault):
    """`error`. Its `probability` is the part of the requests that get it."""

    type: ClassVar[str] = "kafka_error"

    def __init__(self, parameters: KafkaErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        match = parameters.match or KafkaMatch()
        self.code, apis = _ERRORS[parameters.error]
        self.throttle_ms = parameters.throttle_ms
        self.topics = [Glob(topic) for topic in match.topic or ()]
        self._groups = [Glob(group) for group in match.group or ()]
        named = [_BY_NAME[name.replace("_", "")] for name in match.api or ()]
        self.keys = {api.key for api in named or apis if not (self._groups and api in (*_OF_LEADERS, kafka.METADATA))}

    def means(self, topic: Fields | None, group: bytes | None) -> bool:
        """Whether its matcher fits a topic of a request and its group; None for what the request does not have."""
        name = None if topic is None else topic.get("name") or TOPICS.get(topic.get("id", 0))
        return all(
            not globs or (value is not None and any(glob.matches(value.decode(errors="replace")) for glob in globs))
            for globs, value in ((self.topics, name), (self._groups, group))
        )

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.has(client.address, position):
            self.effect.add("control")
            return None
        return _Toxic(self, position)
