"""Gathers the details of findings: the logs during the trials, and the source locations.

A source location is taken right after its finding is confirmed, between two trials. That holds a call, so it waits
until all cases are decided wherever it could spoil a later trial, as with a service that has been down, or with
`--verify`. A log line belongs to a trial if its pattern occurs in each run of that trial, and not during learning.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.experiments.results.finding_details import FindingDetails, SourceLine, TimelineEvent
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.evidence.logs import TrialLogs, error_messages, has_unhandled_error_event, logged_frames
from raftchaos.scan.evidence.stacks import Stack, find_caller, language_of, library_modules
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.secrets.redaction import Redactor
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.workloads.base import AnyHistory, Workload

_SHOWN_FRAMES: Final = 3
"""The innermost frame is often a helper that all requests share, and its callers tell them apart."""


class DetailCollector:
    """Knows the first trial of each finding. Without an inspector, the details are only the timelines."""

    def __init__(
        self, workload: Workload[Any, Any, Any], inspector: Inspector | None = None, secrets: Sequence[str] = ()
    ) -> None:
        self._workload = workload
        self._inspector = inspector
        self._redactor = Redactor(secrets)
        self._logs = TrialLogs()
        self._sightings: dict[str, tuple[AnyHistory, Weakness]] = {}
        self._stacks: dict[str, Sequence[Stack]] = {}
        self._read_stacks: dict[str, Sequence[Stack]] = {}
        self._native_drivers: tuple[str, ...] = ()

    def continued_with(self, workload: Workload[Any, Any, Any]) -> DetailCollector:
        """Return a collector for a later workload of the same target, which knows its normal output."""
        collector = DetailCollector(workload, self._inspector)
        collector._redactor = self._redactor
        collector._logs = self._logs
        return collector

    def note_normal_output(self) -> None:
        """Record that no fault has caused the target's latest output."""
        self._logs.add_normal(self._take_output())

    def note_output(self, trials: Sequence[AnyTrial]) -> None:
        """Attribute the target's latest output to the trial that has just run. Without exactly one, it is dropped."""
        output = self._take_output()
        if len(trials) == 1:
            self._logs.add(trials[0].key, output)

    def _take_output(self) -> str:
        return "" if self._inspector is None else self._inspector.take_output()

    def note_finding(self, fingerprint: str, history: AnyHistory, weakness: Weakness) -> None:
        """Record the trial that has revealed a new finding."""
        self._sightings[fingerprint] = (history, weakness)
        self._stacks.pop(fingerprint, None)  # Those of a less severe trial may be of another call.
        self._read_stacks.pop(fingerprint, None)

    @property
    def can_locate(self) -> bool:
        """Whether findings may get source locations."""
        return self._inspector is not None and self._inspector.can_locate

    async def locate(self, fingerprints: Sequence[str]) -> None:
        """Take the snapshots for those of some findings that have none. Raises whatever a trial may raise."""
        fingerprints = [fingerprint for fingerprint in fingerprints if not self._stacks.get(fingerprint)]
        if self._inspector is None or not self.can_locate:
            return
        try:
            for fingerprint in fingerprints:
                history, weakness = self._sightings[fingerprint]
                self._stacks[fingerprint] = await self._workload.waiting_stacks(history, weakness.call, self._inspector)
            self._native_drivers = self._inspector.native_drivers()
            for fingerprint in fingerprints:
                history, weakness = self._sightings[fingerprint]
                if weakness.read is not None and self._stacks[fingerprint]:
                    stacks = await self._workload.waiting_stacks(history, weakness.read, self._inspector)
                    self._read_stacks[fingerprint] = stacks
        finally:
            await self._inspector.end_snapshots()

    def details(self) -> dict[str, FindingDetails]:
        """Return the details of each finding, by its fingerprint."""
        return {
            key: replace(self._details(*sighting, self._stacks.get(key, ())), read_location=self._read_location(key))
            for key, sighting in self._sightings.items()
        }

    def _read_location(self, fingerprint: str) -> SourceLine | None:
        if self._inspector is None or fingerprint not in self._read_stacks:
            return None
        caller = find_caller(self._read_stacks[fingerprint], self._inspector.command_words)
        writer = find_caller(self._stacks[fingerprint], self._inspector.command_words)
        if caller is None or writer is None:
            return None
        # A helper that runs all queries is in both stacks, and says nothing about the read.
        frames = [frame for frame in caller.frames if frame not in writer.frames]
        return next(iter(self._shown_location(list(map(self._inspector.source_line, frames)))), None)

    def _details(self, history: AnyHistory, weakness: Weakness, stacks: Sequence[Stack]) -> FindingDetails:
        timeline, normal_timeline = self._workload.timelines(history, weakness)
        lines = self._logs.lines(history.trial.key)
        location: list[SourceLine | None] = []
        logged_trace: list[SourceLine] = []
        caller = None
        if self._inspector is not None and self._inspector.can_locate:
            caller = find_caller(stacks, self._inspector.command_words)
            if caller is not None:
                location = list(map(self._inspector.source_line, caller.frames))
            logged = map(self._inspector.source_line, logged_frames(lines))
            logged_trace = [line for line in logged if line is not None and not os.path.isabs(line.file)]
        return FindingDetails(
            location=self._shown_location(location),
            logged_trace=self._shown_location(logged_trace),
            library_modules=library_modules(stacks, caller),
            language=language_of(stacks),
            native_drivers=self._native_drivers,
            has_unhandled_error_event=has_unhandled_error_event(lines),
            timeline=self._without_secrets(timeline),
            normal_timeline=self._without_secrets(normal_timeline),
            log_lines=tuple(dict.fromkeys(map(self._redactor.log_line, error_messages(lines)))),
        )

    def _shown_location(self, lines: Sequence[SourceLine | None]) -> tuple[SourceLine, ...]:
        """Return the innermost lines. Generated code has none, and the line that starts the server says nothing."""
        readable = [line for line in dict.fromkeys(lines) if line is not None and line.function != "<module>"]
        return tuple(replace(line, text=self._redactor.source_line(line.text)) for line in readable[:_SHOWN_FRAMES])

    def _without_secrets(self, events: Sequence[TimelineEvent]) -> tuple[TimelineEvent, ...]:
        return tuple(replace(event, text=self._redactor.known_secrets(event.text)) for event in events)
