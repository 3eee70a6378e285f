"""The main process's supervisors for the child processes that run probes and send loads.

A child process is started when there is work for it, and is replaced if it dies.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.core.measures.ledger import Kept, Tally
from raftchaos.model.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.probes.asking import Allowed
from raftchaos.probes.messages import Answered, Asked, Loaded, ProbeResult, Wanted
from raftchaos.records.frames import framed, listener
from raftchaos.records.record import Record
from raftchaos.subprocesses import starting
from raftchaos.subprocesses.child import ChildProcess

_PROBES_END: Final = 1.0  # A child process has this long to exit by itself.


class _Process(ChildProcess):
    """A child process that works on its latest assignment, and is stopped after a minute without work."""

    def __init__(self, name: str, clock: Clock, options: Sequence[str], policy: Allowed) -> None:
        options = [*options, "--link-local"] if policy.link_local else options
        options = [*options, *(f"--closed={port}" for port in sorted(policy.closed))]
        command = starting.python("-m", "raftchaos.probes", *options)
        # Only the latest assignment matters.
        super().__init__(name, command, max_queued=1, environment=starting.sparse())
        self._clock = clock
        self._needed = clock.boot()

    @abstractmethod
    def _work(self) -> Record | None:
        """Return the assignment for the child process, or None if there is no work."""

    def _tell(self, assignment: Record) -> None:
        """Queue a new assignment, and start the child process if there is work."""
        self._put(framed(assignment))
        if self._work() is not None:
            self._wanted.set()

    # ---- Lifecycle

    def _patience(self) -> tuple[int, float]:
        return limits.PROBES_SILENT, _PROBES_END

    def _second(self) -> None:
        now = self._clock.boot()
        if self._work() is not None:
            self._needed = now
        if now - self._needed > limits.PROBES_IDLE:
            self._wanted.clear()

    def _lost(self, reason: str) -> None:
        """Queue the assignment for the replacement process, or do not start one if there is no work."""
        if (assignment := self._work()) is not None:
            self._put(framed(assignment))
        else:
            self._wanted.clear()


class ProbeProcess(_Process):
    """The supervisor of the probe process, which runs each probe immediately and then at its interval.

    No method waits for the process. While the process is dead or frozen there are no results, which says nothing about
    the service.
    """

    def __init__(
        self,
        clock: Clock,
        policy: Allowed,
        on_result: Callable[[ProbeResult], None],
    ) -> None:
        directory_options = {"--plugins": policy.plugins, "--secrets": policy.secrets}
        options = [
            f"{name}={directory.absolute()}" for name, directory in directory_options.items() if directory is not None
        ]
        super().__init__("probes", clock, options, policy)
        self._on_result = on_result
        self._probes: Mapping[str, ResolvedProbe] = {}

    def ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the set of probes. Each result carries its probe's key, and unchanged probes keep their schedule."""
        if probes != self._probes:
            self._probes = dict(probes)
            self._tell(Asked(self._probes))

    def prepare(self) -> None:
        """Start the process before the first probe is assigned. It stops as usual if it stays idle."""
        self._wanted.set()

    def _work(self) -> Record | None:
        return Asked(self._probes) if self._probes else None

    def _listener(self) -> Callable[[bytes], None]:
        return listener(Answered, self._take, limits.PROBES_MESSAGE)

    def _take(self, message: Answered) -> None:
        for result in message.results:
            if result.key in self._probes:  # A check may have been running when its probe was withdrawn.
                self._on_result(result)


class LoadProcess(_Process):
    """The supervisor of the load process, which sends loads while this node holds its lease.

    Every lease renewal is forwarded, so the load process stops sending on time even if the main process is frozen.
    """

    def __init__(self, clock: Clock, policy: Allowed, on_bucket: Callable[[str, bytes], None]) -> None:
        """Create the supervisor. `on_bucket` receives a load's key and its encoded traffic bucket every second."""
        super().__init__("load", clock, ["--load"], policy)
        self._on_cell = on_bucket
        self._loads: Mapping[str, ResolvedLoad] = {}
        self._ledgers: Mapping[str, Kept] = {}
        self._until = 0.0
        self.on_tally: Callable[[str, Tally], None] = lambda key, report: None
        """Receives a load's key and each new report of its write audit."""

    def keep(self, audits: Mapping[str, Kept]) -> None:
        """Replace the set of write audits, by load key. Audits that are not listed are discarded."""
        if audits != self._ledgers:
            self._ledgers = dict(audits)
            self._tell(self._wanted_now())

    def _wanted_now(self) -> Wanted:
        return Wanted(self._loads, self._until, self._ledgers)

    def send(self, loads: Mapping[str, ResolvedLoad]) -> None:
        """Replace the set of loads. Each traffic bucket is reported with its load's key."""
        if loads != self._loads:
            self._loads = dict(loads)
            self._tell(self._wanted_now())

    def on_renewed(self, end: float, epoch: int) -> None:
        """Send the new end of the lease to the load process."""
        self._until = end
        if self._loads or self._ledgers:
            self._tell(self._wanted_now())

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing, because the load process detects the end of the lease by itself."""

    def _work(self) -> Record | None:
        return self._wanted_now() if self._loads or self._ledgers else None

    def _listener(self) -> Callable[[bytes], None]:
        return listener(Loaded, self._take, limits.PROBES_MESSAGE)

    def _take(self, message: Loaded) -> None:
        for key, bucket in message.cells:
            self._on_cell(key, bucket)
        for key, report in message.tallies:
            self.on_tally(key, report)
