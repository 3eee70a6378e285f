"""What the clients of the peers' proxies saw, or those of the loads of a task, second by second."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.judging.readings import Reading
from raftchaos.model.reasons.steady_state import ClientRequestCount, ClientsAllFailed, ClientSummary, ClientsUnanswered

_KEPT: Final = 6 * 3600  # seconds


class ClientTraffic:
    """The seconds of all nodes together."""

    def __init__(self) -> None:
        self._seconds: dict[int, tuple[int, int]] = {}
        self._hung: set[int] = set()  # seconds in which somebody waited, and a node answered nobody
        self._kept: dict[int, int] = {}
        self._heard: dict[str, int] = {}  # until when each node has told

    def hear(self, node: str, reading: Reading) -> None:
        """A second of one node."""
        self._heard[node] = reading.at_ms
        asked, bad = reading.counts[0]
        before = self._seconds.get(reading.at_ms // 1000, (0, 0))
        self._seconds[reading.at_ms // 1000] = before[0] + asked, before[1] + bad
        if reading.hung:
            self._hung.add(reading.at_ms // 1000)
        for kept, _ in reading.counts[1:]:
            self._kept[reading.at_ms // 1000] = self._kept.get(reading.at_ms // 1000, 0) + kept

    def heard(self, nodes: Iterable[str], until_ms: int) -> bool:
        """Whether those of these nodes that tell anything have told everything until then."""
        return all(self._heard.get(node, until_ms) >= until_ms for node in nodes)

    def forget_before(self, wall_ms: int) -> None:
        """Nobody will ask for the time before this."""
        while self._seconds and ((oldest := next(iter(self._seconds))) < wall_ms // 1000 or len(self._seconds) > _KEPT):
            del self._seconds[oldest]
            self._kept.pop(oldest, None)
            self._hung.discard(oldest)

    def reconnected(self, first_ms: int, off_ms: int) -> bool:
        """Whether clients have kept as many connections since `off_ms` as at `first_ms`. A pool finds out that one is
        dead, and fails once more, only when it uses it."""
        before = self._kept.get(first_ms // 1000, 0)
        since = (kept for second, kept in self._kept.items() if second > off_ms // 1000)
        return not before or any(kept >= before for kept in since)

    def between(self, first_ms: int, last_ms: int) -> tuple[list[tuple[int, int]], int]:
        """Requests and failed requests of each second from `first_ms` to `last_ms`, and in how many of these seconds
        somebody waited and nobody was answered. No seconds if no node has reported that time."""
        span = range(first_ms // 1000 + 1, last_ms // 1000 + 1)
        seconds = [] if self._seconds.keys().isdisjoint(span) else [self._seconds.get(at, (0, 0)) for at in span]
        return seconds, sum(second in self._hung and not self._seconds[second][0] for second in span)


def summarize_clients(seconds: Sequence[tuple[int, int]], unanswered_seconds: int = 0) -> ClientSummary | None:
    """Return the summary that best explains the failures of the clients, or None if there are no seconds.

    Args:
        seconds: The number of requests and of failed requests in each second.
        unanswered_seconds: The number of seconds in which clients waited and none was answered.
    """
    if not seconds:
        return None
    total = sum(requests for requests, _ in seconds)
    failed = sum(failures for _, failures in seconds)
    if unanswered_seconds * 2 > failed:
        return ClientsUnanswered(unanswered_seconds, len(seconds))
    total_outages = [failures for requests, failures in seconds if requests and requests == failures]
    if sum(total_outages) * 2 > failed:
        return ClientsAllFailed(len(total_outages), len(seconds))
    return ClientRequestCount(total, failed)
