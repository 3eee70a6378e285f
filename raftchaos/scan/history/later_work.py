"""The writes that a service makes after a response, which must not be charged to the next request.

They are learned from normal sends, and then expected of every good response. They belong to the history of its trial,
and the next trial waits until they have come, or have stopped making progress. A service that does the work of several
sends as one batch owes it only once.

Work is seen only if it begins within half a second, or within two seconds after status 202 or a message, and only for
its first six seconds. After a single failed call, a retry that comes more than a second after the response is missed.
"""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.requests import Response
from raftchaos.scan.history.writes import is_job, stored_writes
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key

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


def queue_bookkeeping(profile: RequestProfile) -> set[CallKey]:
    """Return the writes after a request's job that go to its broker, as when a worker acknowledges the job."""
    jobs = {write.key for write in profile.effect if is_job(write.example)}
    brokers = {dependency for dependency, _ in jobs}
    return {key for key in LaterWork.with_quick_jobs(profile).writes if key[0] in brokers} - jobs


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
        """Update `overdue` and the evidence of batching from the calls since the responses, and then call `clear`."""
        for name, sent_at in {response.request: response.sent_at for response in self._responses}.items():
            self.overdue.discard(name)
            if not self.usual[name].is_attempted_in(call for call in calls if call.started_at >= sent_at):
                self.overdue.add(name)
        for key, send_count, missing_of_all, missing_of_latest in self._shortfalls(calls):
            if send_count > 1 and not (missing_of_all and missing_of_latest):
                self._batched_series[key] = self._batched_series[key] + 1 if missing_of_all else 0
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
        return sum(
            missing_of_latest if self._batched_series[key] >= _MIN_BATCHED_SERIES else missing_of_all
            for key, _, missing_of_all, missing_of_latest in self._shortfalls(calls)
        )

    def _shortfalls(self, calls: Iterable[Call]) -> Iterator[tuple[CallKey, int, int, int]]:
        """Yield how far each expected write falls short.

        Each item has the write's key, the number of sends that owe it, the number of writes that are missing for all of
        those sends together, and the number that are missing for the last one.
        """
        writes = stored_writes(calls)
        for key in {key for response in self._responses for key in self.usual[response.request].writes}:
            times = [write.started_at for write in writes if call_key(write) == key]
            owed = ((response.sent_at, self.usual[response.request].writes[key]) for response in self._responses)
            sends = sorted((sent_at, count) for sent_at, count in owed if count)
            last_sent_at, last_count = sends[-1]
            missing_of_all = max(0, sum(count for _, count in sends) - len(times))
            yield key, len(sends), missing_of_all, max(0, last_count - sum(time >= last_sent_at for time in times))
