"""The faults that the experiments inject into a dependency."""

from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Fault:
    """A fault type of raftchaos with its parameters."""

    name: str
    type: str
    parameters: dict[str, Any] = field(default_factory=dict)


SLOW = Fault("slow", "latency", {"latencyMs": 20})
SLOWER = Fault("slower", "latency", {"latencyMs": 300})
VERY_SLOW = Fault("very-slow", "latency", {"latencyMs": 3000})
DOWN = Fault("down", "reset_peer")
HANGS = Fault("hangs", "blackhole")
FLAPPING = Fault("flapping", "reset_peer", {"pulse": {"activeSeconds": 3, "dormantSeconds": 1}})
POSTGRESQL_READ_ONLY = Fault("read-only", "postgresql_error", {"error": "read_only_sql_transaction"})
POSTGRESQL_CANCELS = Fault("cancels", "postgresql_error", {"error": "query_canceled", "match": {"query": "select*"}})
REDIS_LOADING = Fault("loading", "redis_error", {"error": "loading"})
S3_UNAVAILABLE = Fault("unavailable", "http_error", {"provider": "s3", "statusCode": 503})
S3_FORBIDDEN = Fault("forbidden", "http_error", {"provider": "s3", "statusCode": 403})
S3_CUT = Fault("cut", "http_abort", {"afterBytes": 20_000})
"""Interrupts a download after its first part."""
