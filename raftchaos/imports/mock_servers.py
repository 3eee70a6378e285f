"""What a mock server of mockforge.io does to requests, as faults of a proxy."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from raftchaos.imports.experiment import Fault
from raftchaos.imports.foreign import Part
from raftchaos.imports.units import number, whole

_OFF: Final = "switched off, there and here"


def configured(config: Part) -> list[Fault]:
    """The faults of a whole configuration; none if it is switched off."""
    if not config.flag("enabled", default=True):
        config.approximate(_OFF)
        return []
    for name in ("circuit_breaker", "bulkhead"):
        if name in config:
            config.lose("this protects their server; `assertions` check whether a circuit breaker of yours opens", name)
    found: list[Fault] = []
    for name, make in _SECTIONS.items():
        section = config.part(name)
        if not section.flag("enabled", default=True):
            section.approximate(_OFF)
        elif section.names:
            found += make(section)
    return found


def _latency(said: Part) -> list[Fault]:
    bounds = [found for one in said.texts("random_delay_range_ms") if (found := number(one)) is not None]
    low, high = bounds if len(bounds) == 2 else [said.number("fixed_delay_ms") or 0] * 2
    jitter = (high - low) / 2 or low * (said.number("jitter_percent") or 0) / 100
    said.approximate("the range says the delay", "jitter_percent", "fixed_delay_ms")
    parameters = {"latencyMs": whole((low + high) / 2), "jitterMs": whole(jitter)}
    return [("latency", {**parameters, **_share(said, "probability", 1)})]


def _errors(said: Part) -> list[Fault]:
    others = any(said.peek(flag) is True for flag in ("connection_errors", "timeout_errors", "partial_responses"))
    found: list[Fault] = []
    if "http_errors" in said or "http_error_probability" in said or not others:
        codes = said.take("http_errors") or [500, 502, 503, 504]
        found.append(("http_error", {"statusCodes": codes, **_share(said, "http_error_probability", 0.1)}))
    late = {"statusCode": 504, "delayMs": said.number("timeout_ms") or 5000}
    for flag, type_, parameters, share in (
        ("connection_errors", "reset_peer", {}, "connection_error_probability"),
        ("timeout_errors", "http_error", late, "timeout_probability"),
        ("partial_responses", "http_modify", {"keepBytes": 1}, "partial_response_probability"),
    ):
        probability = _share(said, share, 0.05)
        if said.flag(flag):
            found.append((type_, {**parameters, **probability}))
    return found


def _limited(said: Part) -> list[Fault]:
    limit = {"requestsPerSecond": said.number("requests_per_second") or 100, "burst": said.number("burst_size") or 10}
    single = said.flag("per_ip")
    route = said.flag("per_endpoint")
    if single and route:
        said.leave_out("the limit is for each client, not also for each endpoint")
    return [("rate_limit", {**limit, "per": "clientAddress" if single else "route" if route else "proxy"})]


def _shaped(said: Part) -> list[Fault]:
    found: list[Fault] = []
    if lost := said.number("packet_loss_percent"):
        found.append(("http_abort", {"probability": lost / 100}))
        said.decide("this share of the requests is aborted: what a proxy relays has no packets", "packet_loss_percent")
    if much := said.number("bandwidth_limit_bps"):  # bytes
        found.append(("bandwidth", {"kilobytesPerSecond": whole(much / 1000), "sharedBy": "proxy"}))
    if most := said.number("max_connections"):
        found.append(("connection_limit", {"maxConnections": most}))
    return found


def _share(said: Part, name: str, default: float) -> dict[str, float]:
    share = said.number(name)
    share = default if share is None else share
    return {} if share == 1 else {"probability": share}


_SECTIONS: Final[dict[str, Callable[[Part], list[Fault]]]] = {
    "latency": _latency,
    "fault_injection": _errors,
    "rate_limit": _limited,
    "traffic_shaping": _shaped,
}

KNOWN: Final[dict[str, dict[str, Any]]] = {
    "networkdegradation": {
        "latency": {"fixed_delay_ms": 500, "jitter_percent": 20, "probability": 0.8},
        "traffic_shaping": {"packet_loss_percent": 5, "bandwidth_limit_bps": 100_000},
    },
    "serviceinstability": {
        "fault_injection": {"http_error_probability": 0.2, "timeout_errors": True, "timeout_probability": 0.1}
    },
    "cascadingfailure": {
        "latency": {"random_delay_range_ms": [1000, 5000], "probability": 0.7},
        "fault_injection": {
            "http_errors": [500, 503],
            "http_error_probability": 0.3,
            "connection_errors": True,
            "connection_error_probability": 0.1,
            "timeout_errors": True,
            "timeout_probability": 0.2,
        },
        "rate_limit": {"requests_per_second": 10, "burst_size": 2, "per_ip": True},
    },
    "peaktraffic": {"rate_limit": {"requests_per_second": 50, "burst_size": 10, "per_endpoint": True}},
    "slowbackend": {"latency": {"fixed_delay_ms": 2000, "jitter_percent": 10}},
}
"""What the scenarios that it brings along do, by the letters of their names."""
