"""What `raftchaos init` writes: proxies, and a first experiment for each dependency and kind of fault."""

from __future__ import annotations

import itertools
import math
import re
from collections.abc import Iterable, Set
from typing import Any, Final, NamedTuple

from msgspec import ValidationError, convert

from raftchaos import limits
from raftchaos.address import HTTPS, format_address, parse_address, parse_ports, parse_service
from raftchaos.errors import UsageError
from raftchaos.first_steps.dependencies import service_at
from raftchaos.first_steps.service import Service, refuse_unix
from raftchaos.model.names import is_name
from raftchaos.model.values import Status

Json = dict[str, Any]

_PORTS: Final = range(10_000, 20_000)
"""Of the proxies: below those that the kernel gives to clients."""
_SPARE: Final = 12
"""Ports for the servers of a cluster: twice as many as the smallest Redis Cluster has."""


class Proxy(NamedTuple):
    """A proxy between the service and one of its dependencies."""

    name: str
    listen: str
    upstream: str
    cluster: str = ""
    """Ports for the servers that the dependency announces; empty: it announces none."""

    def written(self) -> Json:
        """As settings have it."""
        return {key: value for key, value in self._asdict().items() if value}


class Healthy(NamedTuple):
    """When an answer is good."""

    status: int | str
    """Such as 200 or 2xx."""
    below_ms: int
    """Milliseconds in which the whole answer arrives."""


class _Kind(NamedTuple):
    """A first experiment."""

    name: str
    question: str
    """With {} for the name of the dependency."""
    fault: str
    seconds: int
    parameters: Json


_KINDS: Final = (
    _Kind("slow", "Is the service fast enough while {} answers 200 ms late?", "latency", 30, {"latencyMs": 200}),
    _Kind("hangs", "Does the service work while {} accepts requests and does not answer?", "blackhole", 30, {}),
    # reset_peer ends the connections that are open, too: a pool would not notice `connection_refused`
    _Kind("down", "Does the service work while {} is down?", "reset_peer", 30, {}),
    _Kind(
        "flapping",
        "Does the service stay stable while {} goes down and comes back again and again?",
        "reset_peer",
        40,
        {"pulse": {"activeSeconds": 5, "dormantSeconds": 5}},
    ),
)
_LONGEST: Final = limits.NAME - len("-flapping") - len("-100")


def read_status(text: str) -> int | str:
    """A status such as 200, or a class of them such as 2xx. Raises UsageError."""
    try:
        status: int | str = convert(int(text) if text.isdecimal() else text.lower(), Status)
    except ValidationError:
        raise UsageError(
            f"found the status {text[:20]!r}, expected one from 200 to 599, or a class such as 2xx"
        ) from None
    return status


def read_dependency(text: str) -> tuple[str, str]:
    """The name and the address in `[NAME=]HOST:PORT` or `[NAME=]https://HOST`; a name is found if none is given. Raises
    UsageError."""
    name, _, address = text.strip().rpartition("=")
    refuse_unix(address, "a proxy relays TCP: let the service connect to a port, such as 127.0.0.1:5432 for PostgreSQL")
    host, port, https = parse_service(address, what="a dependency")
    name = name or _named(".".join(host.split(".")[-2:]) if https else host, port)  # stripe for api.stripe.com
    if not is_name(name) or len(name) > _LONGEST:
        rule = f"at most {_LONGEST} lower-case letters, digits and inner hyphens"
        raise UsageError(f"found the name {name[:80]!r} for a dependency, expected {rule}")
    return name, HTTPS * https + format_address(host, port)


def _named(host: str, port: int) -> str:
    """What is there as far as known, else the first part of the host's name, else the port."""
    word = service_at(host, port) or ("" if re.fullmatch(r"[0-9.]+|.*:.*|localhost", host) else host.partition(".")[0])
    return re.sub(r"[^a-z0-9]+", "-", word.lower()).strip("-")[:_LONGEST].strip("-") or f"port-{port}"


def proxies(
    dependencies: Iterable[tuple[str, str]],
    host: str,
    taken: Set[int],
    before: Iterable[Proxy] = (),
    clusters: Set[str] = frozenset(),
) -> list[Proxy]:
    """A proxy for each dependency (name, address), at this host of the machine and a port that is easy to remember and
    not `taken`: 16379 for 6379. Those of `before` stay as they are, since the service uses them already. The
    addresses in `clusters` get ports for their servers, too."""
    there = {proxy.upstream: proxy for proxy in before}
    wanted = {upstream: name for name, upstream in dependencies}
    used = {parse_address(proxy.listen)[1] for proxy in there.values()} | taken
    used |= {parse_service(upstream)[1] for upstream in (*there, *wanted)}  # one that is down now needs its port again
    used |= {port for proxy in there.values() if proxy.cluster for port in parse_ports(proxy.cluster)[1]}
    made: dict[str, Proxy] = {}
    for upstream, name in wanted.items():
        proxy = there.get(upstream)
        if proxy is None:
            first = parse_service(upstream)[1]
            ports = (_PORTS[(first + more) % len(_PORTS)] for more in range(len(_PORTS)))
            spare = _SPARE * (upstream in clusters)
            port = next(port for port in ports if used.isdisjoint(range(port, port + spare + 1)))
            used.update(range(port, port + spare + 1))
            cluster = f"{format_address(host, port + 1)}-{port + spare}" if spare else ""
            names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
            known = {one for other in (*made.values(), *there.values()) for one in _names(other.name, other.cluster)}
            free = next(name for name in names if known.isdisjoint(_names(name, cluster)))
            proxy = Proxy(free, format_address(host, port), upstream, cluster)
        made[proxy.name] = proxy
    return list(made.values())


def _names(name: str, cluster: str) -> list[str]:
    """Those that a proxy takes."""
    return [name, *(f"{name}-{number}" for number in range(1, len(parse_ports(cluster)[1]) + 1 if cluster else 0))]


def experiments(service: Service, healthy: Healthy, node: str, made: Iterable[Proxy]) -> dict[str, Json]:
    """The experiments by their names."""
    probe = _probe(service, healthy)
    return {
        f"{proxy.name}-{kind.name}": {
            "apiVersion": "raftchaos.io/v1",
            "kind": "ChaosOrchestration",
            "metadata": {"name": f"{proxy.name}-{kind.name}"},
            "spec": {
                "description": kind.question.format(proxy.name),
                "targetNodes": {"names": [node]},
                "steadyState": [probe],
                "steps": [
                    {
                        "name": f"{proxy.name} {kind.name}",
                        "scenario": kind.fault,
                        "durationSeconds": kind.seconds,
                        "parameters": {"proxy": proxy.name, **kind.parameters},
                    }
                ],
            },
        }
        for proxy in made
        for kind in _KINDS
    }


def _probe(service: Service, healthy: Healthy) -> Json:
    expect: Json = {"belowMs": healthy.below_ms}
    if service.url:
        expect = {"status": healthy.status, **expect}
    return {
        "name": "service",
        "type": "http" if service.url else "tcp",
        "parameters": {"url": service.url} if service.url else {"address": str(service)},
        "expect": expect,
        "timeoutSeconds": math.ceil(healthy.below_ms / 1000) + 1,
    }
