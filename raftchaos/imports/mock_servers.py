"""The translator for the chaos orchestrations of mockforge.io.

A step of an orchestration either names a scenario and gives its parameters, or contains the chaos configuration of a
mock server. Such a configuration describes what the server does to requests, and becomes proxy faults.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from raftchaos.imports.experiment import TranslatedFault
from raftchaos.imports.foreign import SourceNode
from raftchaos.imports.units import parse_number, tidy_number

_DISABLED_REMARK: Final = "switched off, there and here"


def translate_server_config(config: SourceNode) -> list[TranslatedFault]:
    """Return the faults for a mock server's chaos configuration, or none if it is disabled."""
    if not config.flag("enabled", default=True):
        config.report_approximated(_DISABLED_REMARK)
        return []
    for name in ("circuit_breaker", "bulkhead"):
        if name in config:
            config.report_lost(
                "this protects their server; `assertions` check whether a circuit breaker of yours opens", name
            )
    faults: list[TranslatedFault] = []
    for name, translate_section in _SECTION_TRANSLATORS.items():
        section = config.child(name)
        if not section.flag("enabled", default=True):
            section.report_approximated(_DISABLED_REMARK)
        elif section.remaining_names:
            faults += translate_section(section)
    return faults


def _translate_latency_section(section: SourceNode) -> list[TranslatedFault]:
    bounds = [bound for text in section.texts("random_delay_range_ms") if (bound := parse_number(text)) is not None]
    low, high = bounds if len(bounds) == 2 else [section.number("fixed_delay_ms") or 0] * 2
    jitter = (high - low) / 2 or low * (section.number("jitter_percent") or 0) / 100
    section.report_approximated("the range determines the delay", "jitter_percent", "fixed_delay_ms")
    parameters = {"latencyMs": tidy_number((low + high) / 2), "jitterMs": tidy_number(jitter)}
    return [("latency", {**parameters, **_probability_parameter(section, "probability", 1)})]


def _translate_fault_injection_section(section: SourceNode) -> list[TranslatedFault]:
    has_other_faults = any(
        section.peek(flag) is True for flag in ("connection_errors", "timeout_errors", "partial_responses")
    )
    faults: list[TranslatedFault] = []
    if "http_errors" in section or "http_error_probability" in section or not has_other_faults:
        codes = section.take("http_errors") or [500, 502, 503, 504]
        faults.append(
            ("http_error", {"statusCodes": codes, **_probability_parameter(section, "http_error_probability", 0.1)})
        )
    timeout_parameters = {"statusCode": 504, "delayMs": section.number("timeout_ms") or 5000}
    for flag, type_, parameters, probability_field in (
        ("connection_errors", "reset_peer", {}, "connection_error_probability"),
        ("timeout_errors", "http_error", timeout_parameters, "timeout_probability"),
        ("partial_responses", "http_modify", {"keepBytes": 1}, "partial_response_probability"),
    ):
        probability = _probability_parameter(section, probability_field, 0.05)
        if section.flag(flag):
            faults.append((type_, {**parameters, **probability}))
    return faults


def _translate_rate_limit_section(section: SourceNode) -> list[TranslatedFault]:
    limit = {
        "requestsPerSecond": section.number("requests_per_second") or 100,
        "burst": section.number("burst_size") or 10,
    }
    per_client = section.flag("per_ip")
    per_route = section.flag("per_endpoint")
    if per_client and per_route:
        section.report_omission("the limit is for each client, not also for each endpoint")
    if per_client:
        scope = "clientAddress"
    elif per_route:
        scope = "route"
    else:
        scope = "proxy"
    return [("rate_limit", {**limit, "per": scope})]


def _translate_traffic_shaping_section(section: SourceNode) -> list[TranslatedFault]:
    faults: list[TranslatedFault] = []
    if loss_percent := section.number("packet_loss_percent"):
        faults.append(("http_abort", {"probability": loss_percent / 100}))
        section.report_decision(
            "this share of the requests is aborted: what a proxy relays has no packets", "packet_loss_percent"
        )
    if bytes_per_second := section.number("bandwidth_limit_bps"):
        faults.append(("bandwidth", {"kilobytesPerSecond": tidy_number(bytes_per_second / 1000), "sharedBy": "proxy"}))
    if max_connections := section.number("max_connections"):
        faults.append(("connection_limit", {"maxConnections": max_connections}))
    return faults


def _probability_parameter(section: SourceNode, name: str, default: float) -> dict[str, float]:
    """Consume a probability and return it as a fault parameter, which is omitted if it is 1."""
    probability = section.number(name)
    probability = default if probability is None else probability
    return {} if probability == 1 else {"probability": probability}


_SECTION_TRANSLATORS: Final[dict[str, Callable[[SourceNode], list[TranslatedFault]]]] = {
    "latency": _translate_latency_section,
    "fault_injection": _translate_fault_injection_section,
    "rate_limit": _translate_rate_limit_section,
    "traffic_shaping": _translate_traffic_shaping_section,
}

BUILTIN_SCENARIO_CONFIGS: Final[dict[str, dict[str, Any]]] = {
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
"""The configurations of mockforge.io's built-in scenarios, keyed by the lowercase letters of their names."""
