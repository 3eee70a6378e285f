"""Encodes and decodes Kafka messages with an independent library that uses Kafka's own schemas."""

import uuid
from collections.abc import Iterable, Iterator
from typing import Any

from kafka.protocol.admin import DescribeClusterRequest, DescribeClusterResponse
from kafka.protocol.consumer import fetch, group, offsets
from kafka.protocol.metadata import api_versions, find_coordinator, metadata
from kafka.protocol.producer import produce

_MODULES = {
    "Produce": produce,
    "Fetch": fetch,
    "ListOffsets": offsets,
    "Metadata": metadata,
    "FindCoordinator": find_coordinator,
    "ApiVersions": api_versions,
    **dict.fromkeys(("OffsetCommit", "OffsetFetch", "JoinGroup", "SyncGroup", "Heartbeat"), group),
}
MESSAGE_CLASSES: dict[str, tuple[Any, Any]] = {
    **{
        name: (getattr(module, f"{name}Request"), getattr(module, f"{name}Response"))
        for name, module in _MODULES.items()
    },
    "DescribeCluster": (DescribeClusterRequest, DescribeClusterResponse),
}
"""The request class and the response class of each API, by name."""
TOPICS = {"orders": uuid.UUID(int=7), "clicks": uuid.UUID(int=2**127 + 8)}
BROKERS = (("kafka-2.shop", 9092), ("10.0.0.1", 32768))


def versions(name: str) -> range:
    """Return the versions of an API that Kafka 4 supports."""
    first, last = MESSAGE_CLASSES[name][0].valid_versions
    return range(first, last + 1)


def build_message(kind: Any, version: int, values: dict[str, Any]) -> Any:
    """Return a message whose fields are taken from `values` or filled with sample data.

    By default, arrays contain all topics, all brokers, or two elements of any other kind.
    """
    fields = {}
    for name, field in kind.fields.items():
        if not field.for_version_q(version) or (field.tag is not None and not values.get(name)):
            continue
        if field.is_struct_array():
            fields[name] = [
                build_message(field.data_class, version, {**values, **element}) for element in _elements(field, values)
            ]
        elif field.is_struct():
            fields[name] = build_message(field.data_class, version, values)
        elif name in values:
            fields[name] = values[name]
        elif field.type_str in ("string", "bytes", "records", "[]int32", "[]string"):
            fields[name] = {"string": "shop", "[]int32": [1, 2], "[]string": ["shop"]}.get(field.type_str, b"x" * 200)
    return kind(version=version, **fields)


def _elements(field: Any, values: dict[str, Any]) -> list[dict[str, Any]]:
    names = field.data_class.fields
    if "host" in names:
        brokers = enumerate(values.get("servers", BROKERS))
        return [
            {"host": host, "port": port, "node_id": 2 - index, "rack": values.get("rack")}
            for index, (host, port) in brokers
        ]
    if "topic_id" in names or "Topic" in field.type_str.removesuffix("Partition")[-14:]:
        return [{"name": topic, "topic": topic, "topic_id": TOPICS[topic]} for topic in values.get("only", TOPICS)]
    return [{"index": index, "partition": index, "partition_index": index} for index in (0, 300)]


def encode_frame(message: Any, number: int) -> bytes:
    message.with_header(number)
    return bytes(message.encode(header=True, framed=True))


def request(kind: str, version: int, number: int = 1, /, **values: Any) -> bytes:
    return encode_frame(
        build_message(MESSAGE_CLASSES[kind][0], version, {"acks": -1, "forgotten_topics_data": [], **values}), number
    )


def answer(kind: str, version: int, number: int = 1, /, **values: Any) -> bytes:
    host, port = values.get("servers", BROKERS)[0]
    return encode_frame(
        build_message(MESSAGE_CLASSES[kind][1], version, {"host": host, "port": port, **values}), number
    )


def frames(data: bytes) -> Iterator[bytes]:
    """Yield the complete frames at the start of the data."""
    while len(data) >= (size := 4 + int.from_bytes(data[:4])) >= 4 and data:
        yield data[:size]
        data = data[size:]


def decode_frame(kind: Any, version: int, frame: bytes) -> dict[str, Any]:
    """Decode a frame into a dictionary, and assert that no bytes are left over."""
    message = kind.decode(frame, version=version, header=True, framed=True)
    assert len(message.encode(header=True, framed=True)) == len(frame)
    return {"number": message.header.correlation_id, **message.to_dict(json=False)}


def by_topic(message: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the topics of a request or response, by name."""
    names = {topic_id: name for name, topic_id in TOPICS.items()}
    topics: Iterable[Any] = message.get("topics") or message.get("responses") or message.get("topic_data") or ()
    return {topic.get("name") or topic.get("topic") or names[topic["topic_id"]]: topic for topic in topics}


def error_codes(value: Any) -> set[int]:
    """Return all nonzero error codes in a decoded message, at any depth."""
    if isinstance(value, dict):
        return {value.get("error_code", 0), *error_codes(list(value.values()))} - {0}
    return set().union(*map(error_codes, value)) if isinstance(value, list) else set()
