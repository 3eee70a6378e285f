"""The writes that a service makes after a response, which must not be charged to the next request."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.requests import Response
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.planning.learning import CallKey, RequestProfile

_RETRY_SECONDS: Final = 2.0
"""Normal runs do not reveal the pause before a retry. This covers the common first backoff of one second."""
_SLOWDOWN_FACTOR: Final = 3.0
"""The multiple of its usual time that work may take on a busy machine."""
_MIN_BATCHED_SERIES: Final = 2
"""How many series of sends in a row must share their work before that is expected. A fault may have cost one a job."""


class LaterWork(NamedTuple):
    """The writes of a request that are not all permanent by the time of its response."""

    writes: Counter[CallKey]
    """The number of each of these writes in one send, including those before the response."""
    seconds: float
    """The time from the response until the last one is permanent."""

    @classmethod
    def of(cls, profile: RequestProfile) -> LaterWork:
        """Return the part of a request's usual effect that follows its response."""
        writes = [write for write in profile.effect if write.seconds_after_response is not None]
        seconds = max((write.seconds_after_response or 0.0 for write in writes), default=0.0)
        return cls(Counter({write.key: write.count for write in writes}), seconds)


class ExpectedWork:
    """The later work that the service still owes for its good responses."""

    def __init__(self) -> None:
        self.usual: dict[str, LaterWork] = {}
        """The later work of each request, by its name."""
        self._responses: list[Response] = []
        self._batched_series: Counter[str] = Counter()
        """For each request, how often in a row the service has done the work of several sends as a single batch."""

    def expect(self, response: Response) -> None:
        """Take a response into account."""
        if response.outcome.is_good and response.request in self.usual and self.usual[response.request].writes:
            if self._batched_series[response.request] >= _MIN_BATCHED_SERIES:
                self._responses = [earlier for earlier in self._responses if earlier.request != response.request]
            self._responses.append(response)

    def clear(self) -> None:
        """Expect nothing further of the responses so far."""
        self._responses.clear()

    def close(self, calls: Iterable[Call]) -> None:
        """Learn from the calls since the responses whether their work was batched, and then `clear` them."""
        writes = stored_writes(calls)
        for name in {response.request for response in self._responses}:
            send_times = [response.sent_at for response in self._responses if response.request == name]
            if len(send_times) == 1:
                continue
            usual = self.usual[name].writes
            if count_calls(writes) >= Counter({key: count * len(send_times) for key, count in usual.items()}):
                self._batched_series[name] = 0
            elif count_calls(write for write in writes if write.started_at >= max(send_times)) >= usual:
                self._batched_series[name] += 1
        self.clear()

    @property
    def since(self) -> float | None:
        """When the first of the requests was sent, or None if no work is expected."""
        return min((response.sent_at for response in self._responses), default=None)

    @property
    def timeout_seconds(self) -> float:
        """How long the work may make no progress before it counts as lost."""
        seconds = max((self.usual[response.request].seconds for response in self._responses), default=0.0)
        return _RETRY_SECONDS + _SLOWDOWN_FACTOR * seconds

    def count_missing(self, calls: Iterable[Call]) -> int:
        """Return the number of expected writes that are not among the calls."""
        expected: Counter[CallKey] = Counter()
        for response in self._responses:
            expected += self.usual[response.request].writes
        return (expected - count_calls(stored_writes(calls))).total()
