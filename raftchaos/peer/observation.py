"""What a peer sees: the processes that ask, send and analyse for it, and who gets what they find."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from raftchaos.agent.hooks import Hooks
from raftchaos.agent.observer import Observer
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.analytics.analyst.process import AnalystProcess
from raftchaos.clock import Clock
from raftchaos.config import PeerSettings
from raftchaos.model.events import Event
from raftchaos.model.runs import RunId
from raftchaos.peer.health import NodeHealth
from raftchaos.peer.questions import Questions
from raftchaos.peer.recorder import Recorder
from raftchaos.peer.task_files import TaskFiles
from raftchaos.probes.asking import Allowed
from raftchaos.probes.messages import ProbeResult
from raftchaos.probes.process import LoadProcess, ProbeProcess
from raftchaos.proxy.process import ProxyProcess
from raftchaos.telemetry.counts import Counts
from raftchaos.telemetry.live_events import LiveEvents


class Observation:
    """Main's side of all that."""

    def __init__(
        self,
        settings: PeerSettings,
        peer: ThisPeer,
        clock: Clock,
        counts: Counts,
        proxy: ProxyProcess,
        *,
        reverting: Callable[[], Sequence[str]],
        on_cell: Callable[[bytes], None],
    ) -> None:
        """`reverting` names the runs that cannot be reverted so far; `on_cell` gets each second of traffic."""
        data = settings.data_dir
        self._peer, self._also = peer, on_cell
        self._live_events = LiveEvents(counts)
        self.analyst = AnalystProcess(data, settings.name, clock)
        self.health = NodeHealth(settings.name, data, clock=clock, analyst=self.analyst, reverting=reverting)
        allowed = _allowed(settings)
        self.probes = ProbeProcess(clock, allowed, self._on_answer)
        self.questions = Questions(self.probes.ask)
        self._hooks = Hooks(peer, partial(self.questions.want, "hooks"))
        self.recorder = Recorder(self.analyst, self.health, proxy, settings.name)
        self.load = LoadProcess(clock, allowed, self.recorder.on_load)
        self._observer = Observer(
            peer,
            ask=partial(self.questions.want, "steady states"),
            load=self.load.send,
            keep=self.load.keep,
            reading=lambda: self.health.reading,
            analysis=self.analyst.findings,
        )
        self.load.on_tally = self._observer.tallied
        self.task_files = TaskFiles(data / "reports", peer, self._observer.readings)
        self.recorder.ended, self.recorder.on_cell = self._ended, self._on_cell
        self.recorder.on_cell_of_load = self._on_cell_of_load
        peer.machine.events.subscribe(self._on_event)

    def parts(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """What runs as long as the peer."""
        parts = self.analyst, self.recorder, self._observer, self._hooks, self.probes, self.load, self.task_files
        return tuple(part.run() for part in parts)

    def _on_answer(self, found: ProbeResult) -> None:
        """Each knows its own."""
        self._observer.answered(found.key, found.failure, found.took_ms, found.found)
        self._hooks.answered(found.key, found.failure)
        self.questions.answered(found)

    def _on_event(self, event: Event) -> None:
        if self._peer.log.status().ready:  # entries replayed at a start were counted when they happened
            self._live_events.on_event(event, self._peer.state)
            self.recorder.on_event(event)
            self.task_files.on_event(event)

    def _on_cell(self, cell: bytes) -> None:
        self._observer.take(cell)
        self._also(cell)
        self.task_files.take(cell)

    def _on_cell_of_load(self, key: str, cell: bytes) -> None:
        self._observer.loaded(key, cell)
        self.task_files.take_load(key, cell)

    def _ended(self, run: str) -> float | None:
        """For the recorder."""
        found = self._peer.state.runs.get(RunId.parse(run))
        if found is not None and not found.ended:
            return None
        return self._peer.clock.wall() if found is None else found.ended_ms / 1000


def _allowed(settings: PeerSettings) -> Allowed:
    """What experiments may ask from this peer."""
    return Allowed(settings.plugins, settings.probe_link_local, settings.secrets, settings.own_ports)
