"""The writes that a service makes after a response, which must not be charged to the next request.

They are learned from normal sends, and then expected of every good response. They belong to the history of its trial,
and the next trial waits until they have come, or have stopped making progress. A service that does the work of several
sends as one batch owes it only once.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.requests import Response
from raftchaos.scan.history.writes import is_job, stored_writes
from raftchaos.scan.model.profiles import CallKey, RequestProfile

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
        # The count of a notification may include a heartbeat, so it matters only if the work ends with it.
        ending = [write for write in writes if write.seconds_after_response == seconds]
        counted = (write for write in writes if write in ending or not is_live_notification(write.example))
        return cls(Counter({write.key: write.count for write in counted}), seconds)

    @classmethod
    def with_quick_jobs(cls, profile: RequestProfile) -> LaterWork:
        """Return the later work and all writes after the first job, since a worker may finish before the response."""
        work = cls.of(profile)
        after_job = list(itertools.dropwhile(lambda write: not is_job(write.example), profile.effect))[1:]
        after_job = [write for write in after_job if not is_live_notification(write.example)]
        counts = Counter({write.key: write.count for write in after_job if write.example.kind is CallKind.WRITE})
        return cls(work.writes | counts, work.seconds)

    @property
    def timeout_seconds(self) -> float:
        """How long the work may make no progress before it counts as lost."""
        return _RETRY_SECONDS + _SLOWDOWN_FACTOR * self.seconds

    def is_attempted_in(self, calls: Iterable[Call]) -> bool:
        """Return whether the calls of one send include all of the writes, whatever their results."""
        return self.writes <= count_calls(calls)


class ExpectedWork:
    """The later work that the service still owes for its good responses."""

    def __init__(self) -> None:
        self.usual: dict[str, LaterWork] = {}
        """The later work of each request, by its name."""
        self._responses: list[Response] = []
        self._batched_series: Counter[CallKey] = Counter()
        """For each write, how often in a row it has served several sends at once, even those of different requests."""
        self.overdue: set[str] = set()
        """The requests whose later work was not even attempted, the last time that the scan waited for it."""

    def expect(self, response: Response) -> None:
        """Take a response into account."""
        if response.outcome.is_good and response.request in self.usual and self.usual[response.request].writes:
            self._responses.append(response)

    def clear(self) -> None:
        """Expect nothing further of the responses so far."""
        self._responses.clear()

    def close(self, calls: Sequence[Call]) -> None:
        """Learn from the calls since the responses whether their work came, and was batched. Then `clear` them."""
        for name, sent_at in {response.request: response.sent_at for response in self._responses}.items():
            self.overdue.discard(name)
            if not self.usual[name].is_attempted_in(call for call in calls if call.started_at >= sent_at):
                self.overdue.add(name)
        writes = stored_writes(calls)
        for key, (total_count, latest) in self._owed_writes().items():
            latest_count = self.usual[latest.request].writes[key]
            if total_count == latest_count:
                continue
            if count_calls(writes)[key] >= total_count:
                self._batched_series[key] = 0
            elif _count_since(writes, key, latest.sent_at) >= latest_count:
                self._batched_series[key] += 1
        self.clear()

    @property
    def since(self) -> float | None:
        """When the first of the requests was sent, or None if no work is expected."""
        return min((response.sent_at for response in self._responses), default=None)

    @property
    def timeout_seconds(self) -> float:
        """The longest timeout of the expected work."""
        return max((self.usual[response.request].timeout_seconds for response in self._responses), default=0.0)

    def count_missing(self, calls: Iterable[Call]) -> int:
        """Return the number of expected writes that are not among the calls."""
        writes = stored_writes(calls)
        missing_count = 0
        for key, (total_count, latest) in self._owed_writes().items():
            if self._batched_series[key] >= _MIN_BATCHED_SERIES:
                shortfall = self.usual[latest.request].writes[key] - _count_since(writes, key, latest.sent_at)
            else:
                shortfall = total_count - count_calls(writes)[key]
            missing_count += max(0, shortfall)
        return missing_count

    def _owed_writes(self) -> dict[CallKey, tuple[int, Response]]:
        """Return how often each write is due without batching, and the latest of the sends that cause it."""
        counts: Counter[CallKey] = Counter()
        latest: dict[CallKey, Response] = {}
        for response in sorted(self._responses, key=lambda response: response.sent_at):
            counts += self.usual[response.request].writes
            latest |= dict.fromkeys(self.usual[response.request].writes, response)
        return {key: (count, latest[key]) for key, count in counts.items()}


def _count_since(writes: Iterable[Call], key: CallKey, start: float) -> int:
    return count_calls(write for write in writes if write.started_at >= start)[key]
