"""Main's side of the processes that ask probes and send loads: started when there is something to do, replaced when
they are gone."""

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

_PROBES_END: Final = 1.0  # seconds that the process has to end by itself


class _Process(ChildProcess):
    """One that works on a set of things, of which main tells the newest. It ends a minute after the set is empty."""

    def __init__(self, name: str, clock: Clock, options: Sequence[str], allowed: Allowed) -> None:
        options = [*options, "--link-local"] if allowed.link_local else options
        options = [*options, *(f"--closed={port}" for port in sorted(allowed.closed))]
        command = starting.python("-m", "raftchaos.probes", *options)
        super().__init__(name, command, max_queued=1, environment=starting.sparse())  # only the newest set matters
        self._clock = clock
        self._needed = clock.boot()

    @abstractmethod
    def _work(self) -> Record | None:
        """What the process is to do from now on; None if there is nothing."""

    def _tell(self, work: Record) -> None:
        """There is something new."""
        self._put(framed(work))
        if self._work() is not None:
            self._wanted.set()

    # ---- its life

    def _patience(self) -> tuple[int, float]:
        return limits.PROBES_SILENT, _PROBES_END

    def _second(self) -> None:
        now = self._clock.boot()
        self._needed = self._needed if self._work() is None else now
        if now - self._needed > limits.PROBES_IDLE:
            self._wanted.clear()

    def _lost(self, reason: str) -> None:
        """The next one, if there is anything to do, has to be told what."""
        if (work := self._work()) is not None:
            self._put(framed(work))
        else:
            self._wanted.clear()


class ProbeProcess(_Process):
    """Has probes asked, each at once and then every `interval_seconds`, and passes on what comes of it.

    Nothing here waits for the process. While it is gone or frozen there are no results, which proves nothing about the
    service.
    """

    def __init__(
        self,
        clock: Clock,
        allowed: Allowed,
        on_result: Callable[[ProbeResult], None],
    ) -> None:
        folders = {"--plugins": allowed.plugins, "--secrets": allowed.secrets}
        options = [f"{name}={folder.absolute()}" for name, folder in folders.items() if folder is not None]
        super().__init__("probes", clock, options, allowed)
        self._on_result = on_result
        self._probes: Mapping[str, ResolvedProbe] = {}

    def ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Ask these from now on, by keys that their results bear, and no others. A probe that was there before, and is
        the same, keeps its rhythm."""
        if probes != self._probes:
            self._probes = dict(probes)
            self._tell(Asked(self._probes))

    def prepare(self) -> None:
        """Start the process before there is a probe. It ends as usual if none comes."""
        self._wanted.set()

    def _work(self) -> Record | None:
        return Asked(self._probes) if self._probes else None

    def _listener(self) -> Callable[[bytes], None]:
        return listener(Answered, self._take, limits.PROBES_MESSAGE)

    def _take(self, message: Answered) -> None:
        for result in message.results:
            if result.key in self._probes:  # else it was under way when the probe was withdrawn
                self._on_result(result)


class LoadProcess(_Process):
    """Has loads sent while this node has its lease, and passes on what became of the requests, second by second.

    It listens to the lease: the process knows when that ends, also if main is frozen.
    """

    def __init__(self, clock: Clock, allowed: Allowed, on_cell: Callable[[str, bytes], None]) -> None:
        """`on_cell` gets the key of a load and one second of it."""
        super().__init__("load", clock, ["--load"], allowed)
        self._on_cell = on_cell
        self._loads: Mapping[str, ResolvedLoad] = {}
        self._ledgers: Mapping[str, Kept] = {}
        self._until = 0.0
        self.on_tally: Callable[[str, Tally], None] = lambda key, tally: None
        """Gets the key of a load and news of its ledger."""

    def keep(self, ledgers: Mapping[str, Kept]) -> None:
        """Keep the ledgers of these loads from now on, and forget all others."""
        if ledgers != self._ledgers:
            self._ledgers = dict(ledgers)
            self._tell(self._wanted_now())

    def _wanted_now(self) -> Wanted:
        return Wanted(self._loads, self._until, self._ledgers)

    def send(self, loads: Mapping[str, ResolvedLoad]) -> None:
        """Send these from now on, by keys that their cells bear, and no others."""
        if loads != self._loads:
            self._loads = dict(loads)
            self._tell(self._wanted_now())

    def on_renewed(self, end: float, epoch: int) -> None:
        """Tell the process."""
        self._until = end
        if self._loads or self._ledgers:
            self._tell(self._wanted_now())

    def on_lapsed(self, epoch: int) -> None:
        """The process has noticed by itself."""

    def _work(self) -> Record | None:
        return self._wanted_now() if self._loads or self._ledgers else None

    def _listener(self) -> Callable[[bytes], None]:
        return listener(Loaded, self._take, limits.PROBES_MESSAGE)

    def _take(self, message: Loaded) -> None:
        for key, cell in message.cells:
            self._on_cell(key, cell)
        for key, tally in message.tallies:
            self.on_tally(key, tally)
