"""What this node sees for the assertions of tasks: what reaches its proxies, and which anomalies its analyst finds.
`core.judging.assertions` judges it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final

from raftchaos.core.foretold import AnalystReport
from raftchaos.core.judging.readings import (
    AssertionSource,
    Reading,
    Sent,
)
from raftchaos.core.measures.cell_times import OF_PROXIES, CellTimes
from raftchaos.core.measures.cells import Arrived
from raftchaos.model.probe_failures import UnexplainedAnomaly
from raftchaos.model.resolved import Claim
from raftchaos.model.tasks import Task

_MINUTE: Final = 60


class Asserting:
    """Made for one start of a peer."""

    def __init__(self, report: Callable[[], AnalystReport]) -> None:
        """`report` is what the analyst said last of its own accord."""
        self._report = report
        self._times = CellTimes(OF_PROXIES)
        self._proxies: dict[tuple[str, int], str] = {}
        self._tasks: dict[tuple[str, int], Task] = {}  # those that ask for anomalies
        self._examined = 0.0

    def look(self, tasks: Iterable[Task], recent: Iterable[tuple[int, bytes]]) -> Iterator[Sent]:
        """These are the unfinished tasks. For new ones gives what was seen in the last minute, `recent`."""
        before, self._proxies, self._tasks = self._proxies, {}, {}
        for task in tasks:
            for place, one in enumerate(task.orchestration.assertions):
                if one.claim in (Claim.AMPLIFICATION, Claim.BREAKER):
                    self._proxies[task.id, place] = one.of
                elif one.claim is Claim.ANOMALIES:
                    self._tasks[task.id, place] = task
        new = {key: proxy for key, proxy in self._proxies.items() if key not in before}
        return chain.from_iterable(self._arrived(now_ms, cell, new) for now_ms, cell in (recent if new else ()))

    def take(self, now_ms: int, cell: bytes) -> Iterator[Sent]:
        """One second of the proxies' traffic, and the moment to look at the analyst's report. Raises UsageError."""
        if self._proxies or self._tasks:
            yield from self._arrived(now_ms, cell, self._proxies)
        if self._tasks:
            yield from self._found()

    def _arrived(self, now_ms: int, cell: bytes, wanted: Mapping[tuple[str, int], str]) -> Iterator[Sent]:
        seen = Arrived.of(cell)
        began_ms = self._times.began(now_ms, seen.at)
        for (task, place), proxy in wanted.items():
            if proxy in seen.arrivals:
                yield Sent(task, AssertionSource(place), Reading(began_ms, (seen.arrivals[proxy],)))

    def _found(self) -> Iterator[Sent]:
        """Once for each minute that the analyst has looked at."""
        report = self._report()
        if report.examined == self._examined:
            return
        self._examined = report.examined
        at_ms = int(1000 * report.examined) + self._times.ahead_ms
        for (task, place), one in self._tasks.items():
            began = (one.started_ms - self._times.ahead_ms) / 1000 // _MINUTE * _MINUTE
            found = [told for opened, told in report.unexplained if one.started_ms and opened >= began]
            failure = UnexplainedAnomaly(found[0]) if found else None
            yield Sent(task, AssertionSource(place), Reading(at_ms, ((1, len(found)),), failure))
