"""Metrics about the traffic through this node's proxies, and about how faults affect that traffic.

One process runs all proxies of a node. The counters reset to zero whenever that process restarts.
"""

from typing import Final

from raftchaos.measurements.traffic_totals import PROTOCOLS, STATUSES
from raftchaos.monitoring.metrics.catalog.metric import OTHER, DynamicLabel, Metric

LATENCY_BUCKETS: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0)
_OPERATION_LABELS: Final = {"proxy": DynamicLabel.PROXY, "operation": DynamicLabel.OPERATIONS}

METRICS: Final = (
    Metric(
        name="raftchaos_requests_total",
        type="counter",
        unit="requests",
        description="HTTP requests and HTTP/2 calls through the proxies, by status; `broken` means that the response "
        "was incomplete",
        labels={"status": STATUSES},
    ),
    Metric(
        "raftchaos_oldest_request_age_seconds",
        "gauge",
        "seconds",
        "Age of the oldest request without a response; 0 if no request is waiting",
    ),
    Metric(
        "raftchaos_latency_observed_seconds",
        "histogram",
        "seconds",
        "Time from the arrival of a request's head until the last byte of the response was sent to the client, within "
        "1 %; for protocols that are not parsed, from the client's data to the first bytes of the response",
        labels={"proxy": DynamicLabel.RECORDED_PROXIES},
        buckets=LATENCY_BUCKETS,
    ),
    Metric(
        "raftchaos_latency_injected_seconds",
        "histogram",
        "seconds",
        "Delays that faults added to requests, responses, and bursts of data in other protocols, within 1 %",
        buckets=LATENCY_BUCKETS,
    ),
    Metric(
        "raftchaos_rate_limit_violations_total",
        "counter",
        "requests",
        "Requests that a fault has rejected because their rate was above its limit",
    ),
    Metric(
        name="raftchaos_endpoint_affected_total",
        type="counter",
        unit="requests",
        description="Requests that a fault has responded to, changed or delayed, or whose connection had a "
        "byte-level fault, by endpoint",
        labels={"endpoint": DynamicLabel.ENDPOINTS},
    ),
    Metric(
        name="raftchaos_protocol_events_total",
        type="counter",
        unit="requests, exchanges or connections",
        description="Traffic by protocol: requests for HTTP, request-response exchanges for protocols that are not "
        "parsed (tcp), and connections for TLS, WebSockets and HTTP/2",
        labels={"protocol": (*PROTOCOLS, OTHER)},
    ),
    Metric(
        name="raftchaos_operations_total",
        type="counter",
        unit="requests",
        description="Commands and queries to databases and brokers, by name, such as `GET` or `update orders`",
        labels=_OPERATION_LABELS,
    ),
    Metric(
        name="raftchaos_operation_failures_total",
        type="counter",
        unit="requests",
        description="Commands and queries that got an error, or no response at all",
        labels=_OPERATION_LABELS,
    ),
    Metric(
        name="raftchaos_operation_seconds",
        type="histogram",
        unit="seconds",
        description="Time from a command or query until its client has the response, within 1 %",
        labels=_OPERATION_LABELS,
        buckets=LATENCY_BUCKETS,
    ),
)
