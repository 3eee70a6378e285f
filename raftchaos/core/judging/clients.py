"""Per-second accounting of client traffic, both through the proxies and from the loads of a task.

`ClientTraffic` is the leader's record of all requests. It describes what clients experienced in a task that has no
probes, and shows when their connection pools have recovered.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.judging.readings import ProbeSample
from raftchaos.model.reasons.steady_state import ClientRequestCount, ClientsAllFailed, ClientSummary, ClientsUnanswered

_MAX_STORED_SECONDS: Final = 6 * 3600


class ClientTraffic:
    """The number of requests, failures and open connections in each second, summed over all nodes."""

    def __init__(self) -> None:
        self._counts_by_second: dict[int, tuple[int, int]] = {}
        # The seconds in which requests waited on some node and none ended there.
        self._stalled_seconds: set[int] = set()
        self._connections_by_second: dict[int, int] = {}
        self._reported_until_ms: dict[str, int] = {}

    def on_sample(self, node: str, sample: ProbeSample) -> None:
        """Add one second of one node's traffic."""
        self._reported_until_ms[node] = sample.at_ms
        second = sample.at_ms // 1000
        total, bad = sample.counts[0]
        other_total, other_bad = self._counts_by_second.get(second, (0, 0))
        self._counts_by_second[second] = (other_total + total, other_bad + bad)
        if sample.is_stalled:
            self._stalled_seconds.add(second)
        for connections, _ in sample.counts[1:]:
            self._connections_by_second[second] = self._connections_by_second.get(second, 0) + connections

    def has_samples_until(self, nodes: Iterable[str], until_ms: int) -> bool:
        """Return whether each of the nodes has reported up to `until_ms`. Nodes that never reported are ignored."""
        return all(self._reported_until_ms.get(node, until_ms) >= until_ms for node in nodes)

    def forget_before(self, wall_ms: int) -> None:
        """Discard the seconds before `wall_ms`, and the oldest ones beyond the storage limit."""
        while self._counts_by_second and (
            (oldest := next(iter(self._counts_by_second))) < wall_ms // 1000
            or len(self._counts_by_second) > _MAX_STORED_SECONDS
        ):
            del self._counts_by_second[oldest]
            self._connections_by_second.pop(oldest, None)
            self._stalled_seconds.discard(oldest)

    def has_reconnected(self, first_ms: int, off_ms: int) -> bool:
        """Return whether, at some time after `off_ms`, clients had as many open connections as at `first_ms`.

        This matters because a pool discovers a dead connection, and fails once more, only when it uses that connection.
        """
        initial_connections = self._connections_by_second.get(first_ms // 1000, 0)
        later_counts = (
            connections for second, connections in self._connections_by_second.items() if second > off_ms // 1000
        )
        return not initial_connections or any(connections >= initial_connections for connections in later_counts)

    def counts_between(self, first_ms: int, last_ms: int) -> tuple[list[tuple[int, int]], int]:
        """Return the (total, failed) requests of each second in a period, and the number of stalled seconds.

        In a stalled second, requests waited and none ended. The list is empty if no node has reported on the period.
        """
        span = range(first_ms // 1000 + 1, last_ms // 1000 + 1)
        seconds = (
            []
            if self._counts_by_second.keys().isdisjoint(span)
            else [self._counts_by_second.get(second, (0, 0)) for second in span]
        )
        return seconds, sum(
            second in self._stalled_seconds and not self._counts_by_second[second][0] for second in span
        )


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
