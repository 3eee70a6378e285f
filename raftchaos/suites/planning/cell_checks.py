"""The probes and loads with which a cell asks the system what its users would get."""

from typing import Final
from urllib.parse import urlsplit

from raftchaos.common import limits
from raftchaos.common.network.address import is_loopback
from raftchaos.experiments.suite_plan import CheckSettings
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.catalog import http
from raftchaos.probes.spec.application import EVERY_REQUEST
from raftchaos.suites.planning.service_plan import ServicePlan

_HANG_SECONDS: Final = 10
"""The time after which a request without a response counts as hanging."""


def steady_probes(plan: ServicePlan) -> list[Json]:
    """Return the probes that must pass before and after the faults of each of a service's cells."""
    probes: list[Json] = [{"objective": objective} for objective in plan.objectives]
    probes += [_check_probe(number, check) for number, check in enumerate(plan.checks, 1)]
    if plan.has_application:
        probes.append({"request": EVERY_REQUEST})
    if plan.instance_parameters is not None:
        probes.append({"name": "instance", **_instance_requests(plan)})
    return probes


def hang_probes(plan: ServicePlan) -> list[Json]:
    """Return the probes that accept an error under a fault, but not a request that hangs."""
    if not plan.has_application:
        return []
    probe = {
        "name": "no hang",
        **_instance_requests(plan),
        "expect": {"allowErrors": True, "maxLatencyMs": None},
        "timeoutSeconds": _HANG_SECONDS,
        "during": ["before", "chaos"],
    }
    return [probe]


def audit_loads(plan: ServicePlan) -> list[Json]:
    """Return the loads that queue jobs and look for lost ones."""
    if plan.audit_load is None:
        return []
    calls_loopback = is_loopback(urlsplit(plan.audit_load["url"]).hostname or "")
    return [{**plan.audit_load, "from": "targets"} if calls_loopback else plan.audit_load]


def _check_probe(number: int, check: CheckSettings) -> Json:
    """Return the probe for a check of the suite. Reports show only its name, which cannot have the URL's slashes."""
    server = urlsplit(check.url).netloc.rpartition("@")[2]
    name = f"check {number} of {server}"[: limits.MAX_NAME_LENGTH]
    probe: Json = {"name": name, "type": http.PROBE.type, "parameters": {"url": check.url}}
    return probe if check.node is None else {**probe, "from": {"names": [check.node]}}


def _instance_requests(plan: ServicePlan) -> Json:
    """Return the fields of a probe that sends every request to the affected instance, or else to the service."""
    if plan.instance_parameters is None:
        return {"request": EVERY_REQUEST}
    return {"request": EVERY_REQUEST, "from": "targets", "parameters": plan.instance_parameters}
