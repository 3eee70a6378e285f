"""Generation of the proxies and first experiments that `raftchaos init` writes.

A *dependency* is a server that the user's service calls, such as a database. Each dependency gets one proxy, and one
experiment. A *clustered* dependency, such as Kafka, announces the addresses of further servers to its clients. Each of
those servers needs a proxy port too.
"""

from __future__ import annotations

import itertools
import math
import re
from collections.abc import Iterable, Set
from typing import Final, NamedTuple

from msgspec import ValidationError, convert

from raftchaos.cli.onboarding.http_request import Json
from raftchaos.cli.onboarding.ports import service_at
from raftchaos.cli.onboarding.service import Service, reject_unix_socket
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    format_address,
    parse_address,
    parse_port_range,
    parse_service,
)
from raftchaos.common.schema.names import is_name
from raftchaos.common.schema.values import StatusPattern
from raftchaos.experiments.spec.application import EVERY_REQUEST
from raftchaos.peer.config import sanitize_name

APPLICATION_FILE_NAME: Final = "application.yaml"
"""The name of the Application document's file, which is beside the folder of the experiments."""
DEFAULT_LATENCY_LIMIT_MS: Final = 1000
"""The latency limit of a request that takes no time at all. People notice a delay of more than a second."""
MAX_LATENCY_LIMIT_MS: Final = 59_000
"""The highest latency limit that leaves a margin within the longest timeout of a probe."""

_OUTAGE_SECONDS: Final = 15
_MAX_DEPENDENCY_NAME_LENGTH: Final = 50
"""A name has at most 63 characters. The rest is for numbers that make it unique, and the suffix of its experiment."""
_PROXY_PORTS: Final = range(10_000, 20_000)
"""The ports for proxies, which lie below the kernel's ephemeral range."""
_CLUSTER_PORT_COUNT: Final = 12
"""The number of ports reserved for a cluster's servers: twice the number of servers in the smallest Redis Cluster."""


class PlannedProxy(NamedTuple):
    """A proxy between the service and one of its dependencies."""

    name: str
    listen: str
    upstream: str
    cluster: str | None = None
    """The range of proxy ports for the servers that a clustered dependency announces. None for other dependencies."""

    def to_config(self) -> Json:
        """Return the proxy as an entry of the raftchaos configuration file."""
        return {key: value for key, value in self._asdict().items() if value}


class HealthCriteria(NamedTuple):
    """The conditions for a healthy response that the user has stated."""

    status: int | str | None = None
    """The expected HTTP status, such as 200, or a class such as "2xx". None stands for the one before the fault."""
    max_latency_ms: int | None = None
    """The time within which the complete response must arrive, or None to derive it from the measured time."""


def parse_status(text: str) -> int | str:
    """Parse an HTTP status such as 200, or a class such as 2xx.

    Raises:
        UsageError: The text is neither.
    """
    try:
        status: int | str = convert(int(text) if text.isdecimal() else text.lower(), StatusPattern)
    except ValidationError:
        raise UsageError(
            f"found the status {text[:20]!r}, expected one from 200 to 599, or a class such as 2xx"
        ) from None
    return status


def parse_dependency(text: str) -> tuple[str, str]:
    """Parse `[NAME=]HOST:PORT` or `[NAME=]https://HOST` into a name and an address.

    If the name is omitted, it is derived from the address.

    Raises:
        UsageError: The name or the address is invalid.
    """
    name, _, address = text.strip().rpartition("=")
    reject_unix_socket(
        address, "a proxy relays TCP: let the service connect to a port, such as 127.0.0.1:5432 for PostgreSQL"
    )
    host, port, is_https = parse_service(address, what="a dependency")
    # An HTTPS service is named after its domain, so api.stripe.com becomes "stripe".
    domain = ".".join(host.split(".")[-2:])
    is_s3 = re.search(r"(^|\.)s3[.-]", host) is not None  # The domain of such a host names only the cloud provider.
    name = name or ("s3" if is_s3 else _default_name(domain if is_https else host, port))
    if not is_name(name) or len(name) > _MAX_DEPENDENCY_NAME_LENGTH:
        rule = f"at most {_MAX_DEPENDENCY_NAME_LENGTH} lower-case letters, digits and inner hyphens"
        raise UsageError(f"found the name {name[:80]!r} for a dependency, expected {rule}")
    scheme = HTTPS_PREFIX if is_https else ""
    return name, scheme + format_address(host, port)


def _default_name(host: str, port: int) -> str:
    """Return a default name for a dependency.

    The name is the kind of server (such as "redis") if known, or else the first label of the host name, or else the
    port number with the prefix "port-".
    """
    name = service_at(host, port)
    is_ip_or_localhost = re.fullmatch(r"[0-9.]+|.*:.*|localhost", host)
    if name is None:
        name = f"port-{port}" if is_ip_or_localhost else host.partition(".")[0]
    sanitized_name = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")[:_MAX_DEPENDENCY_NAME_LENGTH].strip("-")
    return sanitized_name or f"port-{port}"


def plan_proxies(
    dependencies: Iterable[tuple[str, str]],
    host: str,
    busy_ports: Set[int],
    existing: Iterable[PlannedProxy] = (),
    clusters: Set[str] = frozenset(),
) -> list[PlannedProxy]:
    """Return a proxy for each dependency, on a free port that is easy to remember, such as 16379 for 6379.

    Args:
        dependencies: The name and the address of each dependency.
        host: The local address on which the proxies listen.
        busy_ports: The ports that are already in use.
        existing: Proxies from an earlier configuration. They stay unchanged, because the service already uses them.
        clusters: The addresses of clustered dependencies. Each also gets a port range for the servers it announces.
    """
    existing_by_upstream = {proxy.upstream: proxy for proxy in existing}
    names_by_upstream = {upstream: name for name, upstream in dependencies}
    reserved_ports = {parse_address(proxy.listen)[1] for proxy in existing_by_upstream.values()} | busy_ports
    # Reserve the dependencies' own ports too. A dependency that is down is not in `busy_ports`, but will need its port
    # when it restarts.
    reserved_ports |= {parse_service(upstream)[1] for upstream in (*existing_by_upstream, *names_by_upstream)}
    reserved_ports |= {
        port for proxy in existing_by_upstream.values() if proxy.cluster for port in parse_port_range(proxy.cluster)[1]
    }
    proxies_by_name: dict[str, PlannedProxy] = {}
    for upstream, name in names_by_upstream.items():
        proxy = existing_by_upstream.get(upstream)
        if proxy is None:
            upstream_port = parse_service(upstream)[1]
            candidate_ports = (
                _PROXY_PORTS[(upstream_port + offset) % len(_PROXY_PORTS)] for offset in range(len(_PROXY_PORTS))
            )
            cluster_port_count = _CLUSTER_PORT_COUNT if upstream in clusters else 0
            port = next(
                port
                for port in candidate_ports
                if reserved_ports.isdisjoint(range(port, port + cluster_port_count + 1))
            )
            reserved_ports.update(range(port, port + cluster_port_count + 1))
            cluster_port_range = (
                f"{format_address(host, port + 1)}-{port + cluster_port_count}" if cluster_port_count else None
            )
            candidate_names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
            used_names = {
                used_name
                for other in (*proxies_by_name.values(), *existing_by_upstream.values())
                for used_name in _reserved_names(other.name, other.cluster)
            }
            free_name = next(
                name for name in candidate_names if used_names.isdisjoint(_reserved_names(name, cluster_port_range))
            )
            proxy = PlannedProxy(free_name, format_address(host, port), upstream, cluster_port_range)
        proxies_by_name[proxy.name] = proxy
    return list(proxies_by_name.values())


def _reserved_names(name: str, cluster: str | None) -> list[str]:
    """Return the names that a proxy occupies: its own, and one for each port in the port range `cluster`."""
    server_count = len(parse_port_range(cluster)[1]) if cluster else 0
    return [name, *(f"{name}-{number}" for number in range(1, server_count + 1))]


def starter_experiment(service: Service, criteria: HealthCriteria, node: str, dependency: str) -> Json:
    """Return the experiment that tests whether a service recovers from an outage of a dependency.

    Every service should, whereas only its owner knows whether it must also work during the outage. The experiment for
    an HTTP service refers to its Application document. Any other service gets a `tcp` probe.
    """
    application = {"application": f"../{APPLICATION_FILE_NAME}"} if service.url else {}
    probe = (
        {"request": EVERY_REQUEST}
        if service.url
        else _tcp_probe(service, criteria.max_latency_ms or DEFAULT_LATENCY_LIMIT_MS)
    )
    outage = {
        "name": "outage",
        "scenario": "reset_peer",  # Unlike connection_refused, it also closes the open connections of a pool.
        "durationSeconds": _OUTAGE_SECONDS,
        "parameters": {"proxy": dependency},
    }
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": sanitize_name(f"{dependency}-down")},
        "spec": {
            "description": f"Does the service recover after {dependency} was down?",
            "targetNodes": {"names": [node]},
            **application,
            "steadyState": [{**probe, "during": ["before", "after"]}],
            "steps": [outage],
        },
    }


def _tcp_probe(service: Service, max_latency_ms: int) -> Json:
    return {
        "name": "service",
        "type": "tcp",
        "parameters": {"address": str(service)},
        "expect": {"maxLatencyMs": max_latency_ms},
        "timeoutSeconds": math.ceil(max_latency_ms / 1000) + 1,
    }
