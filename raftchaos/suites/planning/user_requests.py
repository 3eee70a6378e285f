"""Turns what a suite says about its users' requests into probes and loads that any of its cells can have.

Each has the same name, parameters and node in all cells, so that a node can keep it running from one cell to the next.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final
from urllib.parse import urlsplit

from raftchaos.common import limits
from raftchaos.common.network.address import is_loopback
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.common.schema.yaml_loader import RawDocument
from raftchaos.experiments.suite_plan import CheckSettings, ServiceSettings, SuitePlan
from raftchaos.experiments.validation.application import expand_references
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.catalog import http
from raftchaos.probes.spec.application import EVERY_REQUEST
from raftchaos.suites.planning.audit_load import AUDIT_NAME, audit_load
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_plan import SharedRequests, UserRequests

ON_BOTH_CONNECTIONS: Final[Json] = {"keepAlive": True, "alternate": True}
"""The parameters with which one probe speaks both for the clients that keep a connection and for new ones."""
_CHECK_TIMEOUT_SECONDS: Final = 3
"""Nobody has measured the usual response time of a check, so the limit is what a user still puts up with."""
_PROBE_FIELDS: Final = ("type", "expect", "timeoutSeconds")


def check_name(number: int, check: CheckSettings) -> str:
    """Return the name of a check's probe or load. Reports show only that, and it cannot have the URL's slashes."""
    server = urlsplit(check.url).netloc.rpartition("@")[2]
    return f"check {number} of {server}"[: limits.MAX_NAME_LENGTH]


def check_requests(checks: Iterable[CheckSettings]) -> UserRequests:
    """Return a probe or a load for each check of a suite. Raises `UsageError` for an invalid `read`."""
    probes = []
    loads = []
    for number, check in enumerate(checks, 1):
        fields = {key: value for key, value in check.as_written().items() if key != "node"}
        identity = {"name": check_name(number, check), **_from_node(check.node)}
        if check.is_audit:
            loads.append(audit_load(fields, None) | identity)
        else:
            probes.append(identity | _check_probe(fields))
    return UserRequests(probes, loads)


def _check_probe(fields: Json) -> Json:
    parameters = {key: value for key, value in fields.items() if key not in _PROBE_FIELDS}
    if parameters.get("keepAlive", True):
        parameters |= ON_BOTH_CONNECTIONS
    expect = {key: value for key, value in fields.get("expect", {}).items() if value is not None}
    limit_ms = expect.get("maxLatencyMs")
    timeout_seconds = max(_CHECK_TIMEOUT_SECONDS, limit_ms / 1000 if isinstance(limit_ms, int | float) else 0)
    return {
        "type": fields.get("type", http.PROBE.type),
        "parameters": parameters,
        **({"expect": expect} if expect else {}),
        "timeoutSeconds": fields.get("timeoutSeconds", timeout_seconds),
    }


def application_probe(label: str | None) -> Json:
    """Return the entry of `steadyState` that stands for a probe of each request of a service's application."""
    return {
        **({} if label is None else {"name": label}),
        "request": EVERY_REQUEST,
        "parameters": {**ON_BOTH_CONNECTIONS},
    }


def labelled_audit(load: Json, label: str | None) -> Json:
    """Return the load of a service's audit under the name that it has in all cells."""
    return load if label is None else load | {"name": prefixed(label, AUDIT_NAME)}


def prefixed(prefix: str, name: str) -> str:
    """Return a name with a prefix, shortened as the names of an application's probes are."""
    return f"{prefix}: {name}"[-limits.MAX_NAME_LENGTH :].strip()


def calls_loopback(url: str) -> bool:
    """Return whether a URL means another server on each node."""
    return is_loopback(urlsplit(url).hostname or "")


def shared_requests(
    service: str, suite: SuitePlan, system: SeenSystem, exclusions: Exclusions, environments: Mapping[str, str]
) -> SharedRequests:
    """Return the requests of a service's callers. Raises `UsageError` if one of them has an invalid audit.

    Args:
        service: The full name of the service.
        environments: The environment of each node that is restricted to one.
    """
    senders = {system.full_name(each.name): each for each in suite.services or () if each.application or each.audit}
    if not senders.keys() - {service}:
        return SharedRequests(label=None)
    own_nodes = system.services[service].nodes if service in system.services else ()
    own_environments = {None, *(environments.get(node) for node in own_nodes)}
    probes: list[Json] = []
    loads: list[Json] = []
    for caller in _callers_of(service, system):
        if caller not in senders or exclusions.excludes_service(caller):
            continue
        nodes = system.services[caller].nodes
        if any(environments.get(node) not in own_environments for node in nodes):
            continue
        # Without `from`, a request to a loopback address is sent beside the tested instance.
        loopback_node = None if set(own_nodes) <= set(nodes) and own_nodes else min(nodes, default=None)
        requests = _service_requests(senders[caller], _label(caller) if len(senders) > 1 else None, loopback_node)
        probes += requests.probes
        loads += requests.loads
    return SharedRequests(UserRequests(probes, loads), _label(service) if service in senders else None)


def _label(service: str) -> str:
    return service.replace("/", ".")[-limits.MAX_NAME_LENGTH :].strip()


def _callers_of(service: str, system: SeenSystem) -> list[str]:
    """Return the services from which calls lead to a service, in breadth-first order."""
    reached = [service]
    known = {service}
    for callee in reached:
        callers = sorted(system.callers_of(callee) - known)
        known.update(callers)
        reached.extend(callers)
    return reached[1:]


def _service_requests(settings: ServiceSettings, label: str | None, loopback_node: str | None) -> UserRequests:
    def placement(url: str) -> Json:
        return _from_node(loopback_node) if calls_loopback(url) else {}

    application = None if settings.application is None else json.loads(settings.application)
    probes = []
    if application is not None:
        probes = _expand(application_probe(label) | placement(application["baseUrl"]), application)
    if settings.audit is None:
        return UserRequests(probes)
    load = labelled_audit(audit_load(json.loads(settings.audit), application), label)
    return UserRequests(probes, [load | placement(load["url"])])


def _expand(reference: Json, application: Json) -> list[Json]:
    origin = Origin("the application")
    experiment = RawDocument({"kind": "ChaosOrchestration", "spec": {"steadyState": [reference]}}, origin)
    expanded: Any = expand_references(experiment, RawDocument({"spec": application}, origin), Problems()).data
    return list(expanded["spec"]["steadyState"])


def _from_node(node: str | None) -> Json:
    return {} if node is None else {"from": {"names": [node]}}
