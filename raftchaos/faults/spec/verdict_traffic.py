"""The network traffic on which a task's verdict rests, as far as a packet fault needs to know it."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

from raftchaos.common.records.record import Count, Record
from raftchaos.probes.catalog.base import EvidenceSource
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class Destination(Record, frozen=True):
    """A server that a probe or a load calls."""

    host: str
    port: Count
    path: str | None = None
    """The path of the HTTP request, or None for a plain TCP connection."""


class VerdictTraffic(Record, frozen=True, omit_defaults=True):
    """The destinations of a task's probes and loads."""

    monitoring: tuple[Destination, ...] = ()
    """The monitoring servers. The verdict needs them and their scrapes while a host is cut off."""
    service: tuple[Destination, ...] = ()
    """The service under test. Sparing this traffic would hide an outage."""


def find_verdict_traffic(probes: Sequence[ResolvedProbe], loads: Sequence[ResolvedLoad]) -> VerdictTraffic:
    """Return the distinct destinations of these probes and loads."""
    monitoring: list[Destination] = []
    service: list[Destination] = []
    for probe in probes:
        group = monitoring if probe.traits.source is EvidenceSource.MONITORING else service
        group.extend(_destinations(probe.parameters))
    for load in loads:
        service.extend(_destinations(load.parameters.to_document()))
    return VerdictTraffic(monitoring=tuple(dict.fromkeys(monitoring)), service=tuple(dict.fromkeys(service)))


def _destinations(parameters: Mapping[str, Any]) -> Iterator[Destination]:
    url = parameters.get("url")
    try:
        parts = urlsplit(url or f"//{parameters.get('address') or ''}")
        port = parts.port or _DEFAULT_PORTS.get(parts.scheme)
    except ValueError:  # The probe cannot call such an address either.
        return
    if not parts.hostname or port is None:
        return
    yield Destination(parts.hostname, port, parts.path if url else None)
    for request in parameters.get("sequence") or ():
        yield Destination(parts.hostname, port, request.get("path") or "/")
