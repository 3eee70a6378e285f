"""The `kafka_error` fault: a proxy answers Kafka requests with broker errors, or throttles a client."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, get_args

from msgspec import Meta

from raftchaos.common.schema.base import ONE_OR_MORE
from raftchaos.common.schema.values import Globs, Probability
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ConnectionMatch, ProxyFaultType

KafkaErrorName = Literal[
    "not_leader_or_follower",
    "leader_not_available",
    "request_timed_out",
    "not_enough_replicas",
    "not_enough_replicas_after_append",
    "kafka_storage_error",
    "unknown_server_error",
    "unknown_topic_or_partition",
    "offset_out_of_range",
    "fenced_leader_epoch",
    "unknown_leader_epoch",
    "corrupt_message",
    "invalid_record",
    "message_too_large",
    "record_list_too_large",
    "out_of_order_sequence_number",
    "invalid_producer_epoch",
    "unknown_producer_id",
    "coordinator_load_in_progress",
    "coordinator_not_available",
    "not_coordinator",
    "rebalance_in_progress",
    "illegal_generation",
    "unknown_member_id",
    "topic_authorization_failed",
    "group_authorization_failed",
    "throttle",
]
_ERROR_NAMES_TEXT: Final = ", ".join(get_args(KafkaErrorName))
KafkaApi = Literal[
    "produce",
    "fetch",
    "list_offsets",
    "metadata",
    "find_coordinator",
    "join_group",
    "sync_group",
    "heartbeat",
    "consumer_group_heartbeat",
    "offset_commit",
    "offset_fetch",
]


class KafkaMatch(ConnectionMatch):
    """Selects requests. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    api: Annotated[
        Annotated[list[KafkaApi], Meta(min_length=1, max_length=16), ONE_OR_MORE] | None,
        "Request type, such as produce, fetch, metadata, heartbeat or offset_commit, or a list.",
    ] = None
    topic: Annotated[
        Globs | None, "Topic, such as orders*, or a list. Other topics in the same request are served normally."
    ] = None
    group: Annotated[Globs | None, "Consumer group, or a list. Produce and Fetch requests do not name a group."] = None


class KafkaErrorParameters(ConnectionFaultParameters):
    """Rejects requests as a Kafka broker would.

    The broker does not see a rejected request, unless the error is one that real brokers report after writing the
    records.
    """

    error: Annotated[
        KafkaErrorName,
        "Kafka's name for the error. not_leader_or_follower (the default): the leader has moved; "
        "leader_not_available: there is no leader, which Metadata responses also report; request_timed_out, "
        "not_enough_replicas_after_append: the request fails, but its records are still written; throttle: a quota is "
        "exceeded. Unless `match` sets `api`, only requests that a real broker could fail with this error are "
        f"affected. All errors: {_ERROR_NAMES_TEXT}.",
    ] = "not_leader_or_follower"
    throttle_ms: Annotated[
        Annotated[int, Meta(ge=1, le=300_000)],
        "Time for which the broker stops reading after each Produce or Fetch response when `error` is throttle, in "
        "milliseconds; default 1000.",
    ] = 1000
    probability: Annotated[
        Probability, "Share of the matching requests that are rejected, 0 to 1; default 1; 0 rejects none."
    ] = 1.0
    match: Annotated[
        KafkaMatch | None,
        "Affects only requests that match all given fields: {clientAddress, host, api, topic, group}; if omitted, all "
        "requests.",
    ] = None

    @classmethod
    def normalize(cls, given: Mapping[str, Any]) -> Mapping[str, Any]:
        """Convert the error name to lowercase, because users copy it from Kafka's logs, where it is in uppercase."""
        given = super().normalize(given)
        return {**given, "error": given["error"].lower()} if isinstance(given.get("error"), str) else given

    def validate(self) -> Violation | None:
        match = self.match or KafkaMatch()
        if self.error == "throttle" and (match.group or set(match.api or ()) - {"produce", "fetch"}):
            return FieldConflict("throttle only with the api produce or fetch, and without a group")
        return super().validate()


FAULT = ProxyFaultType(
    type="kafka_error",
    parameters=KafkaErrorParameters,
    protocol="tcp",
    summary="Kafka refuses requests with its own errors, as when a leader moves",
    symptom="wrong",
    activity_phrase="while its requests were refused",
    example={"error": "not_leader_or_follower"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
)
