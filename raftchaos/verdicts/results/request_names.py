"""Short names for the requests that probes and loads send, such as `GET /cart`.

A name never includes the credentials or the query of a URL, because both may be secret.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.common.records.record import to_plain
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.probes.catalog import http
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_MAX_NAMED_REQUESTS: Final = 3
"""The number of requests of a sequence that its name lists."""


class HttpTarget(NamedTuple):
    """The public parts of an HTTP request, or of a sequence of requests."""

    name: str
    """The method and the path of each request."""
    url: str
    """The URL of the first request."""

    @property
    def host_and_port(self) -> tuple[str, int]:
        """The address to which the request is sent."""
        parts = urlsplit(self.url)
        return parts.hostname or "", parts.port or _DEFAULT_PORTS[parts.scheme]


def http_target(sender: ResolvedProbe | ResolvedLoad) -> HttpTarget | None:
    """Return the request that a probe or load sends to the service, or None if it sends no HTTP request there."""
    if isinstance(sender, ResolvedLoad):
        return _target_of(to_plain(sender.parameters))
    return _target_of(sender.parameters) if sender.type == http.PROBE.type else None


def first_url(experiment: ResolvedOrchestration) -> str:
    """Return the URL of the first probe or load that sends HTTP requests, or an empty string if none does."""
    senders: list[ResolvedProbe | ResolvedLoad] = [*experiment.steady_state, *experiment.load]
    return next((target.url for target in map(http_target, senders) if target), "")


def _target_of(parameters: Mapping[str, Any]) -> HttpTarget | None:
    """Return the target that the parameters name. The state machine calls this, so it never raises."""
    try:
        parts = urlsplit(str(parameters.get("url") or ""))
    except ValueError:
        return None
    if parts.scheme not in _DEFAULT_PORTS:
        return None
    _, _, authority = parts.netloc.rpartition("@")
    requests = parameters.get("sequence") or [{"method": parameters.get("method"), "path": parts.path}]
    if not isinstance(requests, list | tuple) or not all(isinstance(request, Mapping) for request in requests):
        return None
    names = [f"{request.get('method') or 'GET'} {_path_of(request)}" for request in requests[:_MAX_NAMED_REQUESTS]]
    if len(requests) > _MAX_NAMED_REQUESTS:
        names.append("…")
    return HttpTarget(" → ".join(names), f"{parts.scheme}://{authority}{_path_of(requests[0])}")


def _path_of(request: Mapping[str, Any]) -> str:
    path, _, _ = str(request.get("path") or "/").partition("?")
    return path
