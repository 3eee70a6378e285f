"""What the process that sends loads does."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping

from raftchaos.clock import SystemClock
from raftchaos.core.measures.cells import LOAD, Cell, Waiting, endpoint_of_load
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.ledger import Kept
from raftchaos.model.probe_failure_messages import describe_failure
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.resolved import ResolvedLoad
from raftchaos.probes.asking import Means
from raftchaos.probes.ledgers.keeping import Keeping
from raftchaos.probes.main_line import Main
from raftchaos.probes.messages import Loaded, Wanted
from raftchaos.probes.sending import Ended, Sending

log = logging.getLogger(__name__)


class _Load:
    """One load, and what became of its requests since the last second ended."""

    def __init__(
        self, key: str, load: ResolvedLoad, means: Means, may: Callable[[], bool], ledger: Keeping | None
    ) -> None:
        self.key, self.load, self.stop = key, load, asyncio.Event()
        self._sending = Sending(
            load.sends, self._take, means=means, may=may, write=None if ledger is None else ledger.write
        )
        self._requests = self._failed = 0
        self._latencies = LogHistogram()
        self._logged: set[ProbeFailure] = set()
        self.task = asyncio.create_task(self._sending.run(self.stop))

    def _take(self, ended: Ended) -> None:
        self._requests += 1
        self._failed += ended.failure is not None
        if ended.answered:
            self._latencies.add(1000 * ended.seconds)

    def second(self, at: int) -> bytes:
        """The second that began at this time is over."""
        endpoint, counts = endpoint_of_load(self.load.name), (self._requests, self._failed)
        cell = Cell(
            at,
            counts={"type": {LOAD: counts}, "endpoint": {endpoint: counts}},
            latencies={endpoint: self._latencies},
            waiting=Waiting.of(self._sending.waiting()),
        )
        self._requests = self._failed = 0
        self._latencies = LogHistogram()
        for reason in self._sending.unsent.keys() - self._logged:
            self._logged.add(reason)
            log.warning("requests of the load %s were not sent: %s", self.load.name, describe_failure(reason))
        return cell.encode()


class Loads:
    """Sends loads. Those that nobody wants any more end once their last requests have."""

    def __init__(self, means: Means) -> None:
        self._means = means
        self._until = 0.0
        self._wanted: dict[str, _Load] = {}
        self._all: list[_Load] = []
        self._ledgers: dict[str, tuple[Keeping, asyncio.Task[None]]] = {}
        self._left: list[tuple[str, asyncio.Task[None]]] = []  # ledgers that end with the last requests of their loads

    def want(self, message: Wanted) -> None:
        """Send these from now on, and no others."""
        self._until = message.until
        loads = {key: one for key, one in message.loads.items() if one.sends.ledger is None or key in message.ledgers}
        self._keep(message.ledgers)
        for key, one in list(self._wanted.items()):
            if loads.get(key) != one.load:
                one.stop.set()
                del self._wanted[key]
        for key in loads.keys() - self._wanted.keys():
            ledger = self._ledgers[key][0] if key in self._ledgers else None
            self._wanted[key] = _Load(key, loads[key], self._means, self._may, ledger)
            self._all.append(self._wanted[key])

    def _keep(self, ledgers: Mapping[str, Kept]) -> None:
        for key in self._ledgers.keys() - ledgers.keys():
            self._left.append((key, self._ledgers.pop(key)[1]))
        for key, kept in ledgers.items():
            if key not in self._ledgers:
                ledger = Keeping(kept, self._means, self._may)
                self._ledgers[key] = ledger, asyncio.create_task(ledger.run())
            self._ledgers[key][0].want(kept)

    def second(self) -> Loaded:
        """What became of the requests in the last second."""
        at = round(time.time()) - 1
        ended = [one for one in self._all if one.task.done()]
        cells = tuple((one.key, one.second(at)) for one in self._all)
        self._all = [one for one in self._all if one not in ended]
        for one in ended:
            if self._wanted.get(one.key) is one:  # nobody has stopped it; main soon says again that it is wanted
                log.error("the load %s broke and begins again", one.load.name, exc_info=one.task.exception())
                del self._wanted[one.key]
        sending = {one.key for one in self._all if one.stop.is_set()}
        for key, task in self._left:
            if key not in sending:
                task.cancel()
        self._left = [(key, task) for key, task in self._left if key in sending]
        news = ((key, ledger.news()) for key, (ledger, _) in self._ledgers.items())
        return Loaded(cells, tuple((key, tally) for key, tally in news if tally is not None))

    def _may(self) -> bool:
        return SystemClock.boot() < self._until


async def send_loads(main: Main, means: Means) -> None:
    """Send what main says, until it is gone."""
    loads = Loads(means)
    await main.hear(Wanted, loads.want, loads.second)
