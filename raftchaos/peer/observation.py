"""Connects the probe process, the load process and the analyst to the components that use their results.

Traffic is passed around in *traffic buckets*, each of which holds the serialized statistics of one second.
"""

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
    """The main process's side of probes, loads, hooks, health and analytics."""

    def __init__(
        self,
        settings: PeerSettings,
        peer: ThisPeer,
        clock: Clock,
        counts: Counts,
        proxy: ProxyProcess,
        *,
        reverting: Callable[[], Sequence[str]],
        on_bucket: Callable[[bytes], None],
    ) -> None:
        """Create and connect the components.

        Args:
            reverting: Returns the IDs of the runs whose revert has failed so far.
            on_bucket: Receives each traffic bucket of the proxies.
        """
        data_dir = settings.data_dir
        self._peer = peer
        self._also = on_bucket
        self._live_events = LiveEvents(counts)
        self.analyst = AnalystProcess(data_dir, settings.name, clock)
        self.health = NodeHealth(settings.name, data_dir, clock=clock, analyst=self.analyst, reverting=reverting)
        permissions = _allowed(settings)
        self.probes = ProbeProcess(clock, permissions, self._on_answer)
        self.questions = Questions(self.probes.ask)
        self._hooks = Hooks(peer, partial(self.questions.want, "hooks"))
        self.recorder = Recorder(self.analyst, self.health, proxy, settings.name)
        self.load = LoadProcess(clock, permissions, self.recorder.on_load)
        self._observer = Observer(
            peer,
            set_probes=partial(self.questions.want, "steady states"),
            set_loads=self.load.send,
            set_write_audits=self.load.keep,
            latest_health=lambda: self.health.reading,
            latest_analysis=self.analyst.findings,
        )
        self.load.on_tally = self._observer.tallied
        self.task_files = TaskFiles(data_dir / "reports", peer, self._observer.readings)
        self.recorder.ended = self._ended
        self.recorder.on_cell = self._on_cell
        self.recorder.on_cell_of_load = self._on_cell_of_load
        peer.machine.events.subscribe(self._on_event)

    def parts(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """Return the coroutines that must run for the lifetime of the peer."""
        components = self.analyst, self.recorder, self._observer, self._hooks, self.probes, self.load, self.task_files
        return tuple(component.run() for component in components)

    def _on_answer(self, result: ProbeResult) -> None:
        """Pass a probe result to all consumers. Each ignores the keys that are not its own."""
        self._observer.answered(result.key, result.failure, result.took_ms, result.found)
        self._hooks.answered(result.key, result.failure)
        self.questions.answered(result)

    def _on_event(self, event: Event) -> None:
        if self._peer.log.status().ready:  # Entries that are replayed at startup have already been counted.
            self._live_events.on_event(event, self._peer.state)
            self.recorder.on_event(event)
            self.task_files.on_event(event)

    def _on_cell(self, bucket: bytes) -> None:
        self._observer.take(bucket)
        self._also(bucket)
        self.task_files.take(bucket)

    def _on_cell_of_load(self, key: str, bucket: bytes) -> None:
        self._observer.loaded(key, bucket)
        self.task_files.take_load(key, bucket)

    def _ended(self, run_id: str) -> float | None:
        """Return the Unix time at which a run ended, None if it has not, or the current time if it is unknown."""
        run = self._peer.state.runs.get(RunId.parse(run_id))
        if run is not None and not run.ended:
            return None
        return self._peer.clock.wall() if run is None else run.ended_ms / 1000


def _allowed(settings: PeerSettings) -> Allowed:
    """Return the restrictions that this peer imposes on the probes and loads of experiments."""
    return Allowed(settings.plugins, settings.probe_link_local, settings.secrets, settings.own_ports)
