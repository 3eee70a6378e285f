"""The `kafka_error` fault, which answers Kafka requests with broker errors or throttles a client.

Each error appears in the same responses and fields in which a real broker would report it. For most errors, the proxy
responds without forwarding the request. If only some of a request's topics match, the others are forwarded and the
errors are merged into the broker's response. In three cases, the proxy forwards the whole request and rewrites the
response: for Metadata requests, for errors that a broker reports after it has written the records, and for throttling.
"""

from typing import ClassVar, Final

from raftchaos.common.schema.safe_regex import Glob
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.catalog.kafka_error import KafkaErrorParameters, KafkaMatch
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.faults.base.refusal import count_non_http_traffic
from raftchaos.proxy.protocols.kafka import messages as kafka
from raftchaos.proxy.protocols.kafka.codec import TAGGED_FIELDS, FieldValues, SchemaField, encode_fields
from raftchaos.proxy.protocols.kafka.filter import TOPIC_NAMES, KafkaToxic, RequestChange
from raftchaos.proxy.protocols.kafka.messages import Api, DecodedMessage, RequestHeader
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks, Toxic, TrafficFault

_WRITE_APIS: Final = (kafka.PRODUCE,)
_READ_APIS: Final = (kafka.FETCH, kafka.LIST_OFFSETS)
_LEADER_APIS: Final = (*_WRITE_APIS, *_READ_APIS)
_GROUP_MEMBER_APIS: Final = (kafka.SYNC_GROUP, kafka.HEARTBEAT, kafka.OFFSET_COMMIT)
_LOADED_GROUP_APIS: Final = (
    kafka.JOIN_GROUP,
    kafka.SYNC_GROUP,
    kafka.OFFSET_COMMIT,
    kafka.OFFSET_FETCH,
    kafka.GROUP_HEARTBEAT,
)
# A coordinator that is still loading its groups rejects the requests listed above, but accepts Heartbeat requests.
_COORDINATOR_APIS: Final = (*_LOADED_GROUP_APIS, kafka.HEARTBEAT)

_ERRORS: Final[dict[str, tuple[int, tuple[Api, ...]]]] = {
    "unknown_server_error": (-1, (kafka.PRODUCE, kafka.FETCH)),
    "throttle": (0, (kafka.PRODUCE, kafka.FETCH)),
    "offset_out_of_range": (1, (kafka.FETCH,)),
    "corrupt_message": (2, _WRITE_APIS),
    "unknown_topic_or_partition": (3, (*_LEADER_APIS, kafka.METADATA)),
    "leader_not_available": (5, (*_LEADER_APIS, kafka.METADATA)),
    "not_leader_or_follower": (6, _LEADER_APIS),
    "request_timed_out": (7, _WRITE_APIS),
    "message_too_large": (10, _WRITE_APIS),
    "coordinator_load_in_progress": (14, _LOADED_GROUP_APIS),
    "coordinator_not_available": (15, (*_COORDINATOR_APIS, kafka.FIND_COORDINATOR)),
    "not_coordinator": (16, _COORDINATOR_APIS),
    "record_list_too_large": (18, _WRITE_APIS),
    "not_enough_replicas": (19, _WRITE_APIS),
    "not_enough_replicas_after_append": (20, _WRITE_APIS),
    "illegal_generation": (22, _GROUP_MEMBER_APIS),
    "unknown_member_id": (25, (*_GROUP_MEMBER_APIS, kafka.GROUP_HEARTBEAT)),
    "rebalance_in_progress": (27, (kafka.HEARTBEAT,)),
    "topic_authorization_failed": (29, (*_LEADER_APIS, kafka.METADATA, kafka.OFFSET_COMMIT)),
    "group_authorization_failed": (30, (*_COORDINATOR_APIS, kafka.FIND_COORDINATOR)),
    "out_of_order_sequence_number": (45, _WRITE_APIS),
    "invalid_producer_epoch": (47, _WRITE_APIS),
    "kafka_storage_error": (56, _LEADER_APIS),
    "unknown_producer_id": (59, _WRITE_APIS),
    "fenced_leader_epoch": (74, _READ_APIS),
    "unknown_leader_epoch": (75, _READ_APIS),
    "invalid_record": (87, _WRITE_APIS),
}
"""For each error, Kafka's error code and the kinds of request to which a broker can respond with that code."""
_THROTTLE = 0
"""The entry for throttling in `_ERRORS` has this code, which means "no error" in Kafka."""
_LEADER_NOT_AVAILABLE = 5
_NOT_LEADER_OR_FOLLOWER = 6
_FETCH_SESSION_ID_NOT_FOUND = 70
_ERRORS_AFTER_WRITE: Final = (7, 20)
"""The codes of REQUEST_TIMED_OUT and NOT_ENOUGH_REPLICAS_AFTER_APPEND, which do not prevent the write."""
_PER_TOPIC_APIS: Final = (*_LEADER_APIS, kafka.OFFSET_COMMIT)
_APIS_BY_NAME: Final = {api.name.lower(): api for api in kafka.APIS.values()}


class KafkaErrorToxic(KafkaToxic):
    """Rewrites the requests and responses of one Kafka connection."""

    __slots__ = ("_client", "_connection_number", "_fault", "_muted_until", "_request_number")

    def __init__(self, fault: KafkaError, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self._client = client
        self._fault = fault
        self._connection_number = connection_number
        self._request_number = -1
        # While the client is throttled, its requests are held back until this time.
        self._muted_until = 0.0

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        count_non_http_traffic(self._fault, self.protocol, kind, count)

    def shapes(self, direction: int) -> bool:
        return direction == UPSTREAM and self._fault.error_code == _THROTTLE

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        """Hold back the client's data until the throttle time has passed."""
        return [(max(at, self._muted_until), data)]

    def handles_api(self, key: int) -> bool:
        return key in self._fault.api_keys

    def _selects(self, matches: object) -> bool:
        """Return whether the current request gets the error, and record the decision in the effect counters.

        `matches` is truthy if the request satisfies the parameter `match`. For example, it may be the list of matching
        topics.
        """
        fault = self._fault
        if not matches:
            return fault.count_unmatched()
        self._request_number += 1
        if not fault.is_selected_by_probability(self._connection_number, self._request_number):
            return fault.count_unaffected()
        fault.effect.add_affected("requests")
        return True

    def change_request(self, request: RequestHeader, frame: bytes) -> RequestChange | None:
        """Decide how to inject the error into a request or its response. Return None to leave both unchanged."""
        fault = self._fault
        api = request.api
        assert api is not None
        if fault.skips_call(self._client.current_call):
            return None
        if api is kafka.METADATA:
            return RequestChange(
                frame, rewrite_response=lambda response, now: self._rewrite_metadata(request, response)
            )
        message = request.read(frame, api.request_schema)
        if api not in _PER_TOPIC_APIS:
            return self._reject_group_request(request, message.fields)
        topics = message.fields["topics"] or []
        matching_topics = [topic for topic in topics if fault.matches(topic, message.fields.get("group"))]
        # A Fetch request within a fetch session may name no topics. It still matches if the fault lists none.
        if fault.error_code == _THROTTLE:
            is_selected = request.expects_response and self._selects(matching_topics or not fault.topic_globs)
            return (
                RequestChange(frame, rewrite_response=lambda response, now: self._throttle(request, response, now))
                if is_selected
                else None
            )
        if api is kafka.PRODUCE and fault.error_code in _ERRORS_AFTER_WRITE:
            is_selected = request.expects_response and self._selects(matching_topics)
            return (
                RequestChange(frame, rewrite_response=lambda response, now: self._fail_after_write(request, response))
                if is_selected
                else None
            )
        if api is kafka.FETCH and "epoch" in message.fields:
            # Requests within a fetch session (epoch > 0) name only the partitions that have changed. Answer like a
            # broker that has lost the session, so that the client names all of its partitions again. In the client's
            # next request, set the epoch to -1 so that the broker does not create a new session.
            if message.fields["epoch"] > 0:
                return RequestChange(local_response=request.encode_response({"error": _FETCH_SESSION_ID_NOT_FOUND}))
            message.fields["epoch"] = -1
        if not self._selects(matching_topics):
            return RequestChange(message.encode()) if api is kafka.FETCH else None
        return self._reject_topics(request, message, matching_topics)

    def _reject_topics(
        self, request: RequestHeader, message: DecodedMessage, matching_topics: list[FieldValues]
    ) -> RequestChange:
        """Fail the matching topics of a request, and forward the other topics to the broker."""
        api = request.api
        # LEADER_NOT_AVAILABLE appears only in Metadata responses. Other responses report NOT_LEADER_OR_FOLLOWER.
        code = _NOT_LEADER_OR_FOLLOWER if self._fault.error_code == _LEADER_NOT_AVAILABLE else self._fault.error_code
        assert api is not None
        failed_topics = [
            {
                **{key: topic[key] for key in ("name", "id") if key in topic},
                "partitions": [{"index": partition["index"], "error": code} for partition in topic["partitions"] or ()],
            }
            for topic in matching_topics
        ]
        failed_object_ids = set(map(id, matching_topics))
        message.fields["topics"] = [topic for topic in message.fields["topics"] if id(topic) not in failed_object_ids]
        if not message.fields["topics"]:
            return RequestChange(local_response=request.encode_response({"topics": failed_topics}))
        # Set the maximum wait to 0, because a broker returns Fetch errors without waiting.
        message.fields["wait"] = 0

        def add_failed_topics(response_frame: bytes, now: float) -> bytes:
            response = request.read_response(response_frame, api.response_prefix_schema or api.response_schema)
            if api is not kafka.FETCH:
                response.fields["topics"] = [*failed_topics, *(response.fields["topics"] or ())]
                return response.encode()
            # A Fetch response may be large, so it is decoded only up to "count", the length of its topic array. The
            # failed topics are inserted directly after that field.
            response.fields["count"] = (response.fields["count"] or 0) + len(failed_topics)
            topic_schema = api.response_schema[-1].kind
            assert isinstance(topic_schema, tuple)
            schema = (*topic_schema, SchemaField(TAGGED_FIELDS, TAGGED_FIELDS))
            return response.encode(
                b"".join(
                    encode_fields(schema, failed_topic, request.version, response.decoder.flexible)
                    for failed_topic in failed_topics
                )
            )

        return RequestChange(message.encode(), rewrite_response=add_failed_topics)

    def _reject_group_request(self, request: RequestHeader, fields: FieldValues) -> RequestChange | None:
        """Answer a request about consumer groups with the error, if all of its groups match."""
        # "count" is the number of keys in a FindCoordinator request. Only requests with one key are supported.
        if fields.get("count", 1) != 1:
            raise ProtocolError
        group_entries = (fields["groups"] or ()) if "groups" in fields else [fields]
        groups = [entry["group"] for entry in group_entries]
        # "type" is the key type of a FindCoordinator request: 0 for a consumer group. Any other value means that a
        # producer is looking for its transaction coordinator.
        is_about_group = not fields.get("type")
        if not self._selects(is_about_group and groups and all(self._fault.matches(None, group) for group in groups)):
            return None
        error = self._fault.error_code
        response = {"error": error, "groups": [{"group": group, "error": error} for group in groups]}
        if request.api is kafka.JOIN_GROUP:
            response["member"] = fields["member"]
        elif request.api is kafka.OFFSET_FETCH and request.version < 2:
            # These versions have no top-level error code, only one for each partition.
            response["topics"] = [
                {
                    "name": topic["name"],
                    "partitions": [{"index": index, "error": error} for index in _decode_int32_array(topic["indexes"])],
                }
                for topic in fields["topics"] or ()
            ]
        return RequestChange(local_response=request.encode_response(response))

    def _rewrite_metadata(self, request: RequestHeader, frame: bytes) -> bytes:
        """Add the error to the matching topics of a Metadata response."""
        response = request.read_response(frame, kafka.METADATA.response_schema)
        code = self._fault.error_code
        matching_topics = [topic for topic in response.fields["topics"] or () if self._fault.matches(topic, None)]
        if self.is_reverted or not self._selects(matching_topics):
            return frame
        for topic in matching_topics:
            if code == _LEADER_NOT_AVAILABLE:
                topic["partitions"] = [
                    {**partition, "error": code, "leader": -1} for partition in topic["partitions"] or ()
                ]
            else:
                topic |= {"error": code, "partitions": []}
        return response.encode()

    def _fail_after_write(self, request: RequestHeader, frame: bytes) -> bytes:
        """Report an error for the matching topics of a Produce response, although the records were written."""
        response = request.read_response(frame, kafka.PRODUCE.response_schema)
        for topic in response.fields["topics"] or ():
            if not self._fault.matches(topic, None):
                continue
            for partition in topic["partitions"] or ():
                partition["error"] = partition["error"] or self._fault.error_code
        return response.encode()

    def _throttle(self, request: RequestHeader, frame: bytes, now: float) -> bytes:
        """Add a throttle time to a response and, like a broker, hold the client's next requests for that time."""
        assert request.api is not None
        response = request.read_response(frame, request.api.response_prefix_schema or request.api.response_schema)
        response.fields["throttle"] = self._fault.throttle_ms
        self._muted_until = now + self._fault.throttle_ms / 1000
        return response.encode()


def _decode_int32_array(data: bytes | None) -> list[int]:
    return [int.from_bytes(data[offset : offset + 4], signed=True) for offset in range(0, len(data), 4)] if data else []


class KafkaError(TrafficFault):
    """Injects one Kafka error. `probability` is the share of matching requests that get it."""

    type: ClassVar[str] = "kafka_error"

    def __init__(self, parameters: KafkaErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        match = parameters.match or KafkaMatch()
        self.error_code, default_apis = _ERRORS[parameters.error]
        self.throttle_ms = parameters.throttle_ms
        self.topic_globs = [Glob(topic) for topic in match.topic or ()]
        self._group_globs = [Glob(group) for group in match.group or ()]
        named_apis = [_APIS_BY_NAME[name.replace("_", "")] for name in match.api or ()]
        # If `match` names consumer groups, omit the APIs whose requests do not name a group.
        self.api_keys = {
            api.key
            for api in named_apis or default_apis
            if not (self._group_globs and api in (*_LEADER_APIS, kafka.METADATA))
        }

    def matches(self, topic: FieldValues | None, group: bytes | None) -> bool:
        """Return whether a topic and a consumer group satisfy the parameter `match`.

        `topic` is None if the request has no topic, and `group` is None if it has no consumer group.
        """
        name = None
        if topic is not None:
            name = topic.get("name") or TOPIC_NAMES.get(topic.get("id", 0))
        return all(
            not globs or (value is not None and any(glob.matches(value.decode(errors="replace")) for glob in globs))
            for globs, value in ((self.topic_globs, name), (self._group_globs, group))
        )

    def can_affect(self, call: CallDescription) -> bool:
        return call.protocol is CallProtocol.KAFKA and any(kafka.api_name(key) == call.name for key in self.api_keys)

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.contains(client.address, connection_number):
            # The parameter `sample` limits the fault to some clients. The others are counted as the control group.
            self.effect.add("control")
            return None
        return KafkaErrorToxic(self, connection_number, client)
