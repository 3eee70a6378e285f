"""The probes and loads with which a cell asks the system what its users would get.

A cell has the checks of the suite and the requests of its own service. Those of the service's callers follow, as far as
an experiment has room.
"""

from collections.abc import Iterable
from typing import Final

from raftchaos.common import limits
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.spec.application import EVERY_REQUEST
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.user_requests import (
    application_probe,
    calls_loopback,
    check_requests,
    labelled_audit,
    prefixed,
)

_HANG_SECONDS: Final = 10
"""The time after which a request without a response counts as hanging."""
HANG_LABEL: Final = "no hang"
_WATCHER_ROOM: Final = 12
"""The number of probes that the requests of callers leave to the `service` probes."""


def steady_probes(plan: ServicePlan) -> list[Json]:
    """Return the probes that must pass before and after the faults of each of a service's cells."""
    probes: list[Json] = [{"objective": objective} for objective in plan.objectives]
    probes += check_requests(plan.checks).probes
    if plan.has_application:
        probes.append(application_probe(plan.shared_requests.label))
    if plan.instance_parameters is not None:
        probes.append({"name": "instance", **_instance_requests(plan)})
    return probes + _caller_probes(plan)


def hang_probes(plan: ServicePlan) -> list[Json]:
    """Return the probes that accept an error under a fault, but not a request that hangs."""
    probes = []
    if plan.has_application:
        requests = application_probe(None) if plan.instance_parameters is None else _instance_requests(plan)
        probes.append(_hang_probe({"name": HANG_LABEL, **requests}, {"maxLatencyMs": None}))
    callers = _caller_probes(plan)
    shared = [*check_requests(plan.checks).probes, *callers]
    room = max(0, limits.MAX_PROBES - 1 - _own_count(plan) - len(callers))
    return probes + hang_probes_of(shared)[:room]


def hang_probes_of(probes: Iterable[Json]) -> list[Json]:
    """Return a hang probe for each of some probes that are written out."""
    renamed = _with_unique_names(probe | {"name": prefixed(HANG_LABEL, probe["name"])} for probe in probes)
    return [_hang_probe(probe, {}) for probe in renamed]


def watcher_room(plan: ServicePlan) -> int:
    """Return the number of probes that the long outage has left for watchers."""
    url_count = sum(not check.is_audit for check in plan.checks)
    return max(0, limits.MAX_PROBES - 1 - _own_count(plan) - url_count - 2 * len(_caller_probes(plan)))


def audit_loads(plan: ServicePlan) -> list[Json]:
    """Return the loads that queue jobs and look for lost ones."""
    loads = list(check_requests(plan.checks).loads)
    if plan.audit_load is not None:
        loads.append(labelled_audit(plan.audit_load, plan.shared_requests.label))
    loads = [*loads, *_with_unique_names(plan.shared_requests.of_callers.loads)][: limits.MAX_LOADS]
    return list(map(beside_targets, loads))


def beside_targets(load: Json) -> Json:
    """Return a load that is sent from the targets if it has a loopback address and no node."""
    return {**load, "from": load.get("from", "targets")} if calls_loopback(load["url"]) else load


def _own_count(plan: ServicePlan) -> int:
    """Return the number of probes that the service's settings and the suite's URLs need, without the hang of a URL."""
    request_count = 0 if plan.application is None else len(plan.application["requests"])
    probes_per_request = 2 if plan.instance_parameters is None else 3
    url_count = sum(not check.is_audit for check in plan.checks)
    return len(plan.objectives) + probes_per_request * request_count + url_count


def _caller_probes(plan: ServicePlan) -> list[Json]:
    """Return as many probes of the callers as fit into the long outage, where each has a hang probe beside it."""
    hang_count = sum(not check.is_audit for check in plan.checks)
    room = max(0, limits.MAX_PROBES - _WATCHER_ROOM - _own_count(plan) - hang_count)
    return _with_unique_names(plan.shared_requests.of_callers.probes)[: room // 2]


def _with_unique_names(entries: Iterable[Json]) -> list[Json]:
    """Return the first entry of each name. Long names may have been shortened to the same."""
    by_name: dict[str, Json] = {}
    for entry in entries:
        by_name.setdefault(entry["name"], entry)
    return list(by_name.values())


def _hang_probe(probe: Json, withdrawn_expectations: Json) -> Json:
    return probe | {
        "expect": {"allowErrors": True, **withdrawn_expectations},
        "timeoutSeconds": max(_HANG_SECONDS, probe.get("timeoutSeconds", 0)),
        "during": ["before", "chaos"],
    }


def _instance_requests(plan: ServicePlan) -> Json:
    """Return the fields of a probe that sends every request to the affected instance."""
    return {"request": EVERY_REQUEST, "from": "targets", "parameters": plan.instance_parameters}
