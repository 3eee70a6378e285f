"""Generation of the exploration that `raftchaos init` offers to a new user.

An *exploration* is an experiment that searches for *weak spots*: the smallest sets of faults that break a service. The
generated exploration sends its own requests (the *load*) through a proxy in front of the service (the *entry*). It
injects faults into the service's *dependencies*, the servers that the service calls.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftchaos.address import HTTP_PREFIX, parse_service
from raftchaos.model.spec.application import ApplicationRequest
from raftchaos.onboarding.experiments import APPLICATION_FILE_NAME, DEFAULT_BELOW_MS, PlannedProxy
from raftchaos.onboarding.recorded import Json
from raftchaos.onboarding.service import Service
from raftchaos.well_known_services import SERVICES_BY_PORT

EXPLORATION_NAME: Final = "weak-spots"
_HTTP_SERVICES: Final = ("", "Elasticsearch", "ClickHouse", "S3")
"""The kinds of dependency that might speak HTTP. The empty string stands for an unknown kind."""
_REQUESTS_PER_SECOND: Final = 20  # A service on a laptop can sustain this rate.
_DEADLINE_SECONDS: Final = 300


def unsupported_reason(service: Service, dependencies: Iterable[str]) -> str:
    """Return why a service with these dependency addresses cannot be explored, or "" if it can."""
    if not service.url.startswith(HTTP_PREFIX):
        return f"needs a service at an http:// URL, found {service}"
    if len({address for address in dependencies if _may_speak_http(address)}) < 2:
        return "needs at least two dependencies that speak HTTP or gRPC"
    return ""


def generate_exploration(
    request: ApplicationRequest, node: str, entry: PlannedProxy, proxies: Iterable[PlannedProxy]
) -> Json:
    """Return an exploration that injects errors and latency into each dependency that might speak HTTP.

    Its load sends `request` through the proxy `entry`, and applies the request's latency limit.
    """
    below_ms = round(request.expect.below_ms if request.expect and request.expect.below_ms else DEFAULT_BELOW_MS)
    load = {"name": "customers", "request": request.name, "url": HTTP_PREFIX + entry.listen}
    expect = {"errorShareBelow": 0.02, "latency": {"belowMs": below_ms}}
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": EXPLORATION_NAME},
        "spec": {
            "description": "What is the smallest set of faults that breaks the service?",
            "targetNodes": {"names": [node]},
            "application": f"../{APPLICATION_FILE_NAME}",
            "load": [{**load, "requestsPerSecond": _REQUESTS_PER_SECOND}],
            "steadyState": [
                {"name": "service", "type": "traffic", "parameters": {"proxy": entry.name}, "expect": expect}
            ],
            "explore": {
                "entry": entry.name,
                "proxies": [proxy.name for proxy in proxies if _may_speak_http(proxy.upstream)],
                "faults": [
                    {"name": "down", "type": "http_error", "parameters": {"statusCode": 503}},
                    {
                        "name": "slow",
                        "type": "latency",
                        "parameters": {"latencyMs": min(2 * below_ms, 60_000)},
                    },
                ],
            },
            "safety": {"deadlineSeconds": _DEADLINE_SECONDS},
        },
    }


def _may_speak_http(address: str) -> bool:
    _, port, is_https = parse_service(address)
    return is_https or SERVICES_BY_PORT.get(port, "") in _HTTP_SERVICES
