"""Messages of Kafka as another library writes and reads them, which has them from Kafka's own schemas."""

from __future__ import annotations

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
KINDS: dict[str, tuple[Any, Any]] = {
    **{name: (getattr(one, f"{name}Request"), getattr(one, f"{name}Response")) for name, one in _MODULES.items()},
    "DescribeCluster": (DescribeClusterRequest, DescribeClusterResponse),
}
"""Request and answer by their name."""
TOPICS = {"orders": uuid.UUID(int=7), "clicks": uuid.UUID(int=2**127 + 8)}
BROKERS = (("kafka-2.shop", 9092), ("10.0.0.1", 32768))


def versions(name: str) -> range:
    """Those that Kafka 4 has."""
    first, last = KINDS[name][0].valid_versions
    return range(first, last + 1)


def filled(kind: Any, version: int, values: dict[str, Any]) -> Any:
    """A message with something in each field: these values, else all topics and brokers, and two of everything else."""
    made = {}
    for name, field in kind.fields.items():
        if not field.for_version_q(version) or (field.tag is not None and not values.get(name)):
            continue
        if field.is_struct_array():
            made[name] = [filled(field.data_class, version, {**values, **one}) for one in _elements(field, values)]
        elif field.is_struct():
            made[name] = filled(field.data_class, version, values)
        elif name in values:
            made[name] = values[name]
        elif field.type_str in ("string", "bytes", "records", "[]int32", "[]string"):
            made[name] = {"string": "shop", "[]int32": [1, 2], "[]string": ["shop"]}.get(field.type_str, b"x" * 200)
    return kind(version=version, **made)


def _elements(field: Any, values: dict[str, Any]) -> list[dict[str, Any]]:
    names = field.data_class.fields
    if "host" in names:
        brokers = enumerate(values.get("servers", BROKERS))
        return [
            {"host": host, "port": port, "node_id": 2 - at, "rack": values.get("rack")} for at, (host, port) in brokers
        ]
    if "topic_id" in names or "Topic" in field.type_str.removesuffix("Partition")[-14:]:
        return [{"name": one, "topic": one, "topic_id": TOPICS[one]} for one in values.get("only", TOPICS)]
    return [{"index": at, "partition": at, "partition_index": at} for at in (0, 300)]


def framed(message: Any, number: int) -> bytes:
    message.with_header(number)
    return bytes(message.encode(header=True, framed=True))


def request(kind: str, version: int, number: int = 1, /, **values: Any) -> bytes:
    return framed(filled(KINDS[kind][0], version, {"acks": -1, "forgotten_topics_data": [], **values}), number)


def answer(kind: str, version: int, number: int = 1, /, **values: Any) -> bytes:
    host, port = values.get("servers", BROKERS)[0]
    return framed(filled(KINDS[kind][1], version, {"host": host, "port": port, **values}), number)


def frames(data: bytes) -> Iterator[bytes]:
    """The whole ones."""
    while len(data) >= (size := 4 + int.from_bytes(data[:4])) >= 4 and data:
        yield data[:size]
        data = data[size:]


def decoded(kind: Any, version: int, frame: bytes) -> dict[str, Any]:
    """Of which no byte may be left over."""
    message = kind.decode(frame, version=version, header=True, framed=True)
    assert len(message.encode(header=True, framed=True)) == len(frame)
    return {"number": message.header.correlation_id, **message.to_dict(json=False)}


def by_topic(message: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """The topics of a request or an answer."""
    names = {number: name for name, number in TOPICS.items()}
    topics: Iterable[Any] = message.get("topics") or message.get("responses") or message.get("topic_data") or ()
    return {one.get("name") or one.get("topic") or names[one["topic_id"]]: one for one in topics}


def errors(value: Any) -> set[int]:
    """All that are anywhere in it."""
    if isinstance(value, dict):
        return {value.get("error_code", 0), *errors(list(value.values()))} - {0}
    return set().union(*map(errors, value)) if isinstance(value, list) else set()
