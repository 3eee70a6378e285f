"""The main loop of the load process: runs the assigned loads and reports their statistics every second.

A load sends requests to a service at a constant rate. It may have a write audit, which verifies after the faults that
the confirmed writes can be read back.
"""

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
    """A running load, and the statistics of its requests in the current second."""

    def __init__(
        self, key: str, load: ResolvedLoad, access: Means, has_lease: Callable[[], bool], audit: Keeping | None
    ) -> None:
        self.key = key
        self.load = load
        self.stop = asyncio.Event()
        self._sending = Sending(
            load.sends, self._take, access=access, has_lease=has_lease, write=None if audit is None else audit.write
        )
        self._requests = 0
        self._failed = 0
        self._latencies = LogHistogram()
        self._logged: set[ProbeFailure] = set()
        self.task = asyncio.create_task(self._sending.run(self.stop))

    def _take(self, result: Ended) -> None:
        self._requests += 1
        if result.failure is not None:
            self._failed += 1
        if result.answered:
            self._latencies.add(1000 * result.seconds)

    def second(self, start_time: int) -> bytes:
        """Return the encoded traffic bucket of the second that began at `start_time`, and reset the counters."""
        endpoint = endpoint_of_load(self.load.name)
        counts = (self._requests, self._failed)
        bucket = Cell(
            start_time,
            counts={"type": {LOAD: counts}, "endpoint": {endpoint: counts}},
            latencies={endpoint: self._latencies},
            waiting=Waiting.of(self._sending.waiting()),
        )
        self._requests = 0
        self._failed = 0
        self._latencies = LogHistogram()
        for reason in self._sending.unsent.keys() - self._logged:
            self._logged.add(reason)
            log.warning("requests of the load %s were not sent: %s", self.load.name, describe_failure(reason))
        return bucket.encode()


class Loads:
    """Runs the assigned loads. A load that is withdrawn ends when its last request has ended."""

    def __init__(self, access: Means) -> None:
        self._means = access
        self._until = 0.0
        self._wanted: dict[str, _Load] = {}
        self._all: list[_Load] = []
        """The assigned loads, and the withdrawn loads that still have open requests."""
        self._ledgers: dict[str, tuple[Keeping, asyncio.Task[None]]] = {}
        self._left: list[tuple[str, asyncio.Task[None]]] = []
        """The tasks of withdrawn audits, by load key. Each is canceled after the last request of its load."""

    def want(self, message: Wanted) -> None:
        """Start and stop loads and write audits to match an assignment from the main process."""
        self._until = message.until
        # A load that needs a write audit does not start before that audit has been assigned.
        loads = {
            key: load for key, load in message.loads.items() if load.sends.ledger is None or key in message.ledgers
        }
        self._keep(message.ledgers)
        for key, running_load in list(self._wanted.items()):
            if loads.get(key) != running_load.load:
                running_load.stop.set()
                del self._wanted[key]
        for key in loads.keys() - self._wanted.keys():
            audit = self._ledgers[key][0] if key in self._ledgers else None
            self._wanted[key] = _Load(key, loads[key], self._means, self._may, audit)
            self._all.append(self._wanted[key])

    def _keep(self, assignments: Mapping[str, Kept]) -> None:
        for key in self._ledgers.keys() - assignments.keys():
            _, task = self._ledgers.pop(key)
            self._left.append((key, task))
        for key, assignment in assignments.items():
            if key not in self._ledgers:
                audit = Keeping(assignment, self._means, self._may)
                self._ledgers[key] = audit, asyncio.create_task(audit.run())
            audit, _ = self._ledgers[key]
            audit.want(assignment)

    def second(self) -> Loaded:
        """Return the report for the second that has just ended, and remove the loads that have finished."""
        start_time = round(time.time()) - 1
        finished_loads = [load for load in self._all if load.task.done()]
        buckets = tuple((load.key, load.second(start_time)) for load in self._all)
        self._all = [load for load in self._all if load not in finished_loads]
        for finished in finished_loads:
            # A load that finished while it was still assigned has crashed. The next assignment restarts it.
            if self._wanted.get(finished.key) is finished:
                log.error(
                    "the load %s failed and is being restarted", finished.load.name, exc_info=finished.task.exception()
                )
                del self._wanted[finished.key]
        draining_keys = {load.key for load in self._all if load.stop.is_set()}
        for key, task in self._left:
            if key not in draining_keys:
                task.cancel()
        self._left = [(key, task) for key, task in self._left if key in draining_keys]
        audit_reports = ((key, audit.news()) for key, (audit, _) in self._ledgers.items())
        return Loaded(buckets, tuple((key, report) for key, report in audit_reports if report is not None))

    def _may(self) -> bool:
        return SystemClock.boot() < self._until


async def send_loads(channel: Main, access: Means) -> None:
    """Send the loads that the main process assigns, until it disconnects."""
    runner = Loads(access)
    await channel.hear(Wanted, runner.want, runner.second)
