"""The `kafka_error` fault, which answers Kafka requests with broker errors or throttles a client.

It imitates where a real broker reports each error. Most errors are answered without forwarding the request. If only
some of a request's topics match, the others are forwarded and the errors are merged into the broker's response.
Metadata errors, errors that follow a write, and throttling are applied by rewriting the response.
"""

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
# A coordinator that is still loading its groups rejects the requests above, but accepts heartbeats.
_OF_COORDINATORS: Final = (*_OF_LOADED, kafka.HEARTBEAT)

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
"""For each error, Kafka's error code and the requests that brokers answer with it."""
_THROTTLE = 0
_NO_LEADER = 5
_NOT_LEADER = 6
_NO_SESSION = 70
_AFTER_WRITING: Final = (7, 20)
"""The codes of REQUEST_TIMED_OUT and NOT_ENOUGH_REPLICAS_AFTER_APPEND, with which the records are still written."""
_BY_TOPIC: Final = (*_OF_LEADERS, kafka.OFFSET_COMMIT)
_BY_NAME: Final = {api.name.lower(): api for api in kafka.APIS.values()}


class _Toxic(KafkaToxic):
    """Rewrites the requests and responses of one Kafka connection."""

    __slots__ = ("_count", "_deaf_until", "_fault", "_position")

    def __init__(self, fault: KafkaError, position: int) -> None:
        super().__init__()
        self._fault = fault
        self._position = position
        self._count = -1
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
        """Return whether the current request gets the error, and count it. `matched` is tested for truth."""
        fault = self._fault
        if not matched:
            return fault.unmatched()
        self._count += 1
        if not fault.hits(self._position, self._count):
            return fault.passed()
        fault.effect.touch("requests")
        return True

    def change(self, request: Request, frame: bytes) -> Change | None:
        fault = self._fault
        api = request.api
        assert api is not None
        if api is kafka.METADATA:
            return Change(frame, amend=lambda response, now: self._metadata(request, response))
        message = request.read(frame, api.request)
        if api not in _BY_TOPIC:
            return self._of_group(request, message.fields)
        topics = message.fields["topics"] or []
        matching_topics = [topic for topic in topics if fault.means(topic, message.fields.get("group"))]
        if fault.code == _THROTTLE:  # A Fetch request within a session may name no topic at all.
            is_selected = request.answered and self._hits(matching_topics or not fault.topics)
            return (
                Change(frame, amend=lambda response, now: self._throttled(request, response, now))
                if is_selected
                else None
            )
        if api is kafka.PRODUCE and fault.code in _AFTER_WRITING:
            is_selected = request.answered and self._hits(matching_topics)
            return (
                Change(frame, amend=lambda response, now: self._unconfirmed(request, response)) if is_selected else None
            )
        if api is kafka.FETCH and "epoch" in message.fields:
            # Requests within a fetch session name only the partitions that have changed. Answer like a broker that has
            # lost the session, so that the client names all of them again. Epoch -1 then prevents a new session.
            if message.fields["epoch"] > 0:
                return Change(answer=request.answer({"error": _NO_SESSION}))
            message.fields["epoch"] = -1
        if not self._hits(matching_topics):
            return Change(message.frame()) if api is kafka.FETCH else None
        return self._refused(request, message, matching_topics)

    def _refused(self, request: Request, message: Message, matching_topics: list[Fields]) -> Change:
        """Fail the matching topics of a request, and forward the other topics to the broker."""
        api = request.api
        code = _NOT_LEADER if self._fault.code == _NO_LEADER else self._fault.code
        assert api is not None
        failed_topics = [
            {
                **{name: topic[name] for name in ("name", "id") if name in topic},
                "partitions": [{"index": partition["index"], "error": code} for partition in topic["partitions"] or ()],
            }
            for topic in matching_topics
        ]
        failed_ids = set(map(id, matching_topics))
        message.fields["topics"] = [topic for topic in message.fields["topics"] if id(topic) not in failed_ids]
        if not message.fields["topics"]:
            return Change(answer=request.answer({"topics": failed_topics}))
        message.fields["wait"] = 0  # A broker answers a Fetch request with an error immediately.

        def amend(response_frame: bytes, now: float) -> bytes:
            response = request.read_answer(response_frame, api.beginning or api.answer)
            if api is not kafka.FETCH:
                response.fields["topics"] = [*failed_topics, *(response.fields["topics"] or ())]
                return response.frame()
            response.fields["count"] = (response.fields["count"] or 0) + len(failed_topics)
            topic_schema = api.answer[-1].kind
            assert isinstance(topic_schema, tuple)
            schema = (*topic_schema, Field(TAGS, TAGS))
            return response.frame(
                b"".join(
                    written(schema, failed_topic, request.version, response.cursor.flexible)
                    for failed_topic in failed_topics
                )
            )

        return Change(message.frame(), amend=amend)

    def _of_group(self, request: Request, fields: Fields) -> Change | None:
        """Answer a request about consumer groups with the error, if all of its groups match."""
        if fields.get("count", 1) != 1:
            raise Unreadable
        group_entries = (fields["groups"] or ()) if "groups" in fields else [fields]
        groups = [entry["group"] for entry in group_entries]
        # Any other key type means that a producer is looking for its transaction coordinator.
        is_about_group = not fields.get("type")
        if not self._hits(is_about_group and groups and all(self._fault.means(None, group) for group in groups)):
            return None
        error = self._fault.code
        response = {"error": error, "groups": [{"group": group, "error": error} for group in groups]}
        if request.api is kafka.JOIN_GROUP:
            response["member"] = fields["member"]
        elif request.api is kafka.OFFSET_FETCH and request.version < 2:
            # These versions have no top-level error code, only one for each partition.
            response["topics"] = [
                {
                    "name": topic["name"],
                    "partitions": [{"index": index, "error": error} for index in _numbers(topic["indexes"])],
                }
                for topic in fields["topics"] or ()
            ]
        return Change(answer=request.answer(response))

    def _metadata(self, request: Request, frame: bytes) -> bytes:
        """Add the error to the matching topics of a Metadata response."""
        response = request.read_answer(frame, kafka.METADATA.answer)
        code = self._fault.code
        matching_topics = [topic for topic in response.fields["topics"] or () if self._fault.means(topic, None)]
        if self.gone or not self._hits(matching_topics):
            return frame
        for topic in matching_topics:
            if code == _NO_LEADER:
                topic["partitions"] = [
                    {**partition, "error": code, "leader": -1} for partition in topic["partitions"] or ()
                ]
            else:
                topic |= {"error": code, "partitions": []}
        return response.frame()

    def _unconfirmed(self, request: Request, frame: bytes) -> bytes:
        """Report an error for the matching topics of a Produce response, although the records were written."""
        response = request.read_answer(frame, kafka.PRODUCE.answer)
        for topic in response.fields["topics"] or ():
            if not self._fault.means(topic, None):
                continue
            for partition in topic["partitions"] or ():
                partition["error"] = partition["error"] or self._fault.code
        return response.frame()

    def _throttled(self, request: Request, frame: bytes, now: float) -> bytes:
        """Add a throttle time to a response and, like a broker, ignore the client for that time."""
        assert request.api is not None
        response = request.read_answer(frame, request.api.beginning or request.api.answer)
        response.fields["throttle"] = self._fault.throttle_ms
        self._deaf_until = now + self._fault.throttle_ms / 1000
        return response.frame()


def _numbers(data: bytes | None) -> list[int]:
    return [int.from_bytes(data[offset : offset + 4], signed=True) for offset in range(0, len(data), 4)] if data else []


class KafkaError(Fault):
    """Injects one Kafka error. `probability` is the share of matching requests that get it."""

    type: ClassVar[str] = "kafka_error"

    def __init__(self, parameters: KafkaErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        match = parameters.match or KafkaMatch()
        self.code, default_apis = _ERRORS[parameters.error]
        self.throttle_ms = parameters.throttle_ms
        self.topics = [Glob(topic) for topic in match.topic or ()]
        self._groups = [Glob(group) for group in match.group or ()]
        named_apis = [_BY_NAME[name.replace("_", "")] for name in match.api or ()]
        self.keys = {
            api.key
            for api in named_apis or default_apis
            if not (self._groups and api in (*_OF_LEADERS, kafka.METADATA))
        }

    def means(self, topic: Fields | None, group: bytes | None) -> bool:
        """Return whether the matcher accepts a topic and a consumer group. Pass None for one that the request lacks."""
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
