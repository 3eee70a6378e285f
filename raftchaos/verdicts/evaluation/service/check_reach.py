"""Decides whether the requests of a check arrive at a service, going by its records from before the faults.

An address does not tell, since a Service, a NodePort or an ingress may lie in between. So the service's own traffic has
to account for the check's requests:

- If its requests can be read, a route must fit the check's path and the size of its responses, and be as busy.
- If they cannot, as under TLS, the check's requests are messages of one size. There must be as many, and no more.
  Other clients may add to them only if the check calls that port by the service's own name in Kubernetes. The number
  of a port alone proves nothing, since most servers with TLS share one.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.probes.results.service_activity import LinkRole, RouteActivity, size_class
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.service.checks import address_of
from raftchaos.verdicts.evaluation.service.records import SECOND_MS, Second

_EDGE_REQUESTS: Final = 2
"""The requests that the two ends of a period may put into one count, but not into the other."""
_MISSED_SHARE: Final = 0.05
_MIN_REQUESTS_FOR_PACE: Final = 5
"""Fewer would match the pace of almost any quiet client."""


class Check(NamedTuple):
    """One request of a probe."""

    at_ms: int
    has_failed: bool
    body_size: int | None = None


class CheckSeries(NamedTuple):
    """A probe that sends requests, and their results."""

    probe: ResolvedProbe
    results: Sequence[Check]


class _Period(NamedTuple):
    """A time in which a check has run, and all instances of the service were watched."""

    start_ms: int
    end_ms: int

    def share_of(self, second: Second) -> float:
        """Return the part of a record that lies within the period."""
        return max(0, min(second.end_ms, self.end_ms) - max(second.end_ms - SECOND_MS, self.start_ms)) / SECOND_MS


class _Flow(NamedTuple):
    """Requests without a known path that may all be those of one check."""

    port: int | None
    requests: float
    is_on_kept_connections: bool = False
    """Whether the count leaves out the new connections, whose requests may share a packet with the handshake."""


def reaches(
    check: CheckSeries, all_checks: Sequence[CheckSeries], service: str, seconds: Sequence[Second], start_ms: int
) -> bool:
    """Return whether the records of all instances of a service show a check's requests before `start_ms`."""
    seconds = [second for second in seconds if not second.activity.is_from_earlier_task]
    period = _common_period(check, seconds, start_ms)
    answered = [each for each in check.results if period.start_ms < each.at_ms <= period.end_ms and not each.has_failed]
    if not answered:
        return False
    sent = len(answered)
    path = _path_of(check.probe)
    body_classes = {size_class(each.body_size) for each in answered if each.body_size is not None}
    flows = list(_unread_flows(seconds, period))
    for name, (count, seen_classes) in _count_routes(seconds, period).items():
        method, _, template = name.partition(" ")
        if path is None or not template.startswith("/"):
            flows.append(_Flow(None, count))
        elif method == (check.probe.parameters.get("method") or "GET") and _fits(template, path):
            has_other_bodies = body_classes and seen_classes and body_classes.isdisjoint(_with_neighbors(seen_classes))
            if _keeps_up(count, sent) and not has_other_bodies:
                return True

    address = address_of(check.probe)
    is_named = _is_name_of(service, address.host)
    # The requests of several checks of one server may be of one size.
    similar_checks = sum(address_of(each.probe) == address for each in all_checks)
    for flow in flows:
        amounts: list[float] = [sent * number for number in range(1, similar_checks + 1)]
        if flow.is_on_kept_connections and check.probe.parameters.get("alternate"):
            amounts += [amount / 2 for amount in amounts]
        for amount in amounts:
            is_explained = (is_named and flow.port == address.port) or flow.requests <= amount + _tolerance(amount)
            if amount >= _MIN_REQUESTS_FOR_PACE and _keeps_up(flow.requests, amount) and is_explained:
                return True
    return False


def _is_name_of(service: str, host: str | None) -> bool:
    """Return whether a host is NAME.NAMESPACE, with or without the cluster's domain, for the service NAMESPACE/NAME."""
    namespace, _, name = service.partition("/")
    return (host or "").split(".")[:3] in ([name, namespace], [name, namespace, "svc"])


def _common_period(check: CheckSeries, seconds: Sequence[Second], start_ms: int) -> _Period:
    ends_by_instance: dict[str, list[int]] = defaultdict(list)
    for second in seconds:
        if second.end_ms < start_ms + SECOND_MS:
            ends_by_instance[second.activity.instance].append(second.end_ms)
    watched = [ends for ends in ends_by_instance.values() if ends[0] <= start_ms]
    first_check_ms = min((each.at_ms for each in check.results), default=start_ms)
    return _Period(
        max([first_check_ms, *(ends[0] - SECOND_MS for ends in watched)]),
        min([start_ms, *(ends[-1] for ends in watched)]),
    )


def _tolerance(sent: float) -> float:
    return _EDGE_REQUESTS + _MISSED_SHARE * sent


def _keeps_up(seen: float, sent: float) -> bool:
    return seen > 0 and seen >= sent - _tolerance(sent)


def _path_of(probe: ResolvedProbe) -> str | None:
    """Return the path of a probe that sends one HTTP request, or None for any other."""
    url = probe.parameters.get("url")
    return None if url is None or probe.parameters.get("sequence") else str(urlsplit(url).path)


def _fits(template: str, path: str) -> bool:
    """Return whether a path has a route's template, also after an ingress has removed its first segments."""
    expected = [segment for segment in template.split("/") if segment]
    segments = [segment for segment in path.split("/") if segment]
    if expected[-1:] == ["..."]:
        expected.pop()
        segments = segments[: len(expected)]
    elif expected and expected[0] != "{id}":
        segments = segments[-len(expected) :]
    return len(segments) == len(expected) and all(map(_fits_segment, expected, segments, strict=True))


def _fits_segment(expected: str, segment: str) -> bool:
    is_masked = expected.endswith("*") and len(expected) == len(segment) and segment.startswith(expected.rstrip("*"))
    return is_masked or expected in (segment, "{id}")


def _with_neighbors(classes: set[int]) -> set[int]:
    return {number + offset for number in classes for offset in (-1, 0, 1)}


def _count_routes(seconds: Sequence[Second], period: _Period) -> Mapping[str, tuple[float, set[int]]]:
    """Return the number of requests for each route, and the size classes of its responses."""
    counts: dict[str, float] = defaultdict(float)
    classes: dict[str, set[int]] = defaultdict(set)
    for second in seconds:
        share = period.share_of(second)
        routes: Sequence[RouteActivity] = second.activity.routes if share else ()
        for route in routes:
            counts[route.route] += share * route.good
            classes[route.route].update(number for number, _ in route.body_sizes)
    return {name: (count, classes[name]) for name, count in counts.items()}


def _unread_flows(seconds: Sequence[Second], period: _Period) -> Iterator[_Flow]:
    """Yield the messages of each size that clients which cannot be read have sent to each port."""
    counts: dict[tuple[int, int, bool], float] = defaultdict(float)
    for second in seconds:
        for link in second.activity.links:
            if link.role is not LinkRole.CLIENTS or link.turns is None:
                continue
            for messages in link.messages:
                if messages.is_sent:
                    continue
                count = period.share_of(second) * (messages.first_half + messages.second_half)
                counts[link.port, messages.size_class, False] += count
                if not messages.in_handshake:
                    counts[link.port, messages.size_class, True] += count
    for (port, _, is_on_kept_connections), count in counts.items():
        yield _Flow(port, count, is_on_kept_connections)
