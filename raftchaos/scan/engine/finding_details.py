"""Gathers the details of findings: the logs during the trials, and the source locations.

A source location is taken right after its finding is confirmed, between two trials. That holds a call, so it waits
until all cases are decided wherever it could spoil a later trial, as with a service that has been down, or with
`--verify`. A log line belongs to a trial if its pattern occurs in each run of that trial, and not during learning.
"""

import logging
import os
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.evidence.logs import TrialLogs, error_messages, has_unhandled_error_event, logged_frames
from raftchaos.scan.evidence.shared_code import SharedCode
from raftchaos.scan.evidence.stacks import Caller, Frame, Stack, find_caller, language_of, library_modules
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import AnyHistory, AnyTrial, ScanStopped
from raftchaos.scan.proxies.session import ScanEnded
from raftchaos.scan.results.finding_details import FindingDetails, NoLocation, SourceLine, TimelineEvent
from raftchaos.scan.secrets.redaction import Redactor
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.workloads.base import EvidenceSource

log = logging.getLogger(__name__)

_SHOWN_FRAMES: Final = 3
"""Several requests may share the innermost frame, and its callers tell them apart."""

_TOP_LEVEL: Final = "<module>"
"""The function of a frame that runs the body of a Python module."""


class _FirstOccurrence(NamedTuple):
    history: AnyHistory
    weakness: Weakness
    evidence: EvidenceSource[Any]


def _schema_names_in(history: AnyHistory, weakness: Weakness) -> Iterator[str]:
    """Yield the names of the tables and the columns that a trial has used."""
    calls = history.trace if isinstance(history, History) else ()
    for call in filter(None, (*calls, weakness.call, weakness.read)):
        yield from (*call.tables_read, *call.tables_written)
        yield from (condition.column for condition in call.conditions)
        yield from (assignment.column for change in call.changes for assignment in change.assignments)


class DetailCollector:
    """Knows the first trial of each finding. Without an inspector, the details are only the timelines.

    Args:
        why_no_hooks: The reason that all findings get if there is no inspector that can locate them.
    """

    def __init__(
        self, inspector: Inspector | None = None, secrets: Sequence[str] = (), why_no_hooks: NoLocation | None = None
    ) -> None:
        self._inspector = inspector
        self._why_no_hooks = why_no_hooks
        self._redactor = Redactor(secrets)
        self._logs = TrialLogs()
        self._occurrences: dict[str, _FirstOccurrence] = {}
        self._stacks: dict[str, Sequence[Sequence[Stack]]] = {}
        """For each finding, the stacks that have waited for its call, and those for its read if it has one."""
        self._partner_stacks: dict[str, Sequence[Sequence[Stack]]] = {}
        """For each finding of a pair, the stacks that have waited for the call and the read of the second request."""
        self._obstacles: dict[str, NoLocation] = {}
        """For each finding, the reason why the latest search has got no stacks."""
        self._shared_code = SharedCode()
        self._schema_names: set[str] = set()
        """The tables and the columns in the trials of the findings. A source line may show them, as the report does."""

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

    def note_finding(
        self, fingerprint: str, history: AnyHistory, weakness: Weakness, evidence: EvidenceSource[Any]
    ) -> None:
        """Record the trial that has revealed a new finding, and the source of its details."""
        self._occurrences[fingerprint] = _FirstOccurrence(history, weakness, evidence)
        self._schema_names.update(_schema_names_in(history, weakness))
        self._stacks.pop(fingerprint, None)  # The stacks from a less severe trial may belong to another call.
        self._partner_stacks.pop(fingerprint, None)
        self._obstacles.pop(fingerprint, None)

    @property
    def can_locate(self) -> bool:
        """Whether findings may get source locations."""
        return self._inspector is not None and self._inspector.can_locate

    def can_locate_between_trials(self, fingerprint: str) -> bool:
        """Return whether a finding can get its source location now, without disturbing the next trials."""
        history, _, evidence = self._occurrences[fingerprint]
        return self.can_locate and evidence.can_locate_between_trials(history)

    async def locate(self, fingerprints: Sequence[str]) -> None:
        """Take the snapshots for those of some findings that have none. The caller must revert the faults."""
        if self._inspector is None or not self.can_locate:
            return
        try:
            await self._search(fingerprints, self._inspector)
        except ScanStopped, ScanEnded:  # The next trial, if there is one, raises the exception again.
            self._give_up(fingerprints, NoLocation.SCAN_STOPPED)
        except Exception:  # No failure here is worth the loss of the findings.
            log.debug("The search for source lines has failed.", exc_info=True)
            self._give_up(fingerprints, NoLocation.INTERNAL_ERROR)

    def end_search(self, reason: NoLocation) -> None:
        """Record why the findings that the search has not got to will stay without a source location."""
        self._give_up(self._occurrences, reason)

    def _give_up(self, fingerprints: Iterable[str], reason: NoLocation) -> None:
        for fingerprint in fingerprints:
            self._obstacles.setdefault(fingerprint, reason)

    async def _search(self, fingerprints: Sequence[str], inspector: Inspector) -> None:
        try:
            for fingerprint in fingerprints:
                await self._take_stacks(fingerprint, inspector)
            for fingerprint in fingerprints:  # This comes last, because the time may not suffice for both.
                await self._find_shared_code(fingerprint, inspector)
        finally:
            await inspector.end_snapshots()

    async def _take_stacks(self, fingerprint: str, inspector: Inspector) -> None:
        history, weakness, evidence = self._occurrences[fingerprint]
        if not any(self._stacks.get(fingerprint, ())):
            calls = [weakness.call] if weakness.read is None else [weakness.call, weakness.read]
            stacks = await evidence.waiting_stacks(history, calls, inspector)
            if isinstance(stacks, NoLocation):
                self._obstacles[fingerprint] = stacks
            else:
                self._stacks[fingerprint] = stacks
        partner = weakness.partner
        if partner is not None and partner.call is not None and partner.request != partner.held_request:
            calls = [partner.call] if partner.read is None else [partner.call, partner.read]
            stacks = await evidence.waiting_stacks(history, calls, inspector)
            if not isinstance(stacks, NoLocation):
                self._partner_stacks[fingerprint] = stacks

    async def _find_shared_code(self, fingerprint: str, inspector: Inspector) -> None:
        history, weakness, evidence = self._occurrences[fingerprint]
        if any(self._stacks.get(fingerprint, ())):
            self._shared_code |= await evidence.shared_code(history, weakness.call, inspector)
        if weakness.partner is not None and any(self._partner_stacks.get(fingerprint, ())):
            self._shared_code |= await evidence.shared_code(history, weakness.partner.call, inspector)

    def details(self) -> dict[str, FindingDetails]:
        """Return the details of each finding, by its fingerprint."""
        return {key: self._details(key, *occurrence) for key, occurrence in self._occurrences.items()}

    def _details(
        self, fingerprint: str, history: AnyHistory, weakness: Weakness, evidence: EvidenceSource[Any]
    ) -> FindingDetails:
        timeline, normal_timeline = evidence.timelines(history, weakness)
        lines = self._logs.lines(history.trial.key)
        stacks_by_call = self._stacks.get(fingerprint, ())
        location, read_location = self._locations(*stacks_by_call)
        partner_location, partner_read_location = self._locations(*self._partner_stacks.get(fingerprint, ()))
        logged_lines = (line for line in self._source_lines(logged_frames(lines)) if not os.path.isabs(line.file))
        return FindingDetails(
            location=location[:_SHOWN_FRAMES],
            no_location=None if location else self._why_no_location(fingerprint),
            read_location=read_location,
            pair=() if weakness.partner is None else (weakness.partner.held_request, weakness.partner.request),
            partner_location=next(iter(partner_location), None),
            partner_read_location=partner_read_location,
            logged_trace=tuple(logged_lines)[:_SHOWN_FRAMES],
            library_modules=self._library_modules(stacks_by_call),
            language=language_of(next(iter(stacks_by_call), ())),
            native_drivers=() if self._inspector is None else self._inspector.native_drivers(),
            has_unhandled_error_event=has_unhandled_error_event(lines),
            timeline=self._without_secrets(timeline),
            normal_timeline=self._without_secrets(normal_timeline),
            log_lines=tuple(dict.fromkeys(map(self._redactor.log_line, error_messages(lines)))),
        )

    def _why_no_location(self, fingerprint: str) -> NoLocation | None:
        history, weakness, evidence = self._occurrences[fingerprint]
        if self._why_no_hooks is NoLocation.WORKER_OR_BATCH_JOB:
            return self._why_no_hooks
        if not evidence.can_hold(history, weakness.call):  # This comes first, because no option would help.
            return NoLocation.NO_SINGLE_CALL
        if not self.can_locate:
            return self._why_no_hooks
        if fingerprint not in self._stacks:
            return self._obstacles.get(fingerprint, NoLocation.POSTPONED)
        caller = self._logic(self._stacks[fingerprint][0])
        if caller is None or all(frame.function == _TOP_LEVEL for frame in caller.frames):
            return NoLocation.UNCERTAIN
        return NoLocation.SOURCE_UNREADABLE

    def _caller(self, stacks: Sequence[Stack]) -> Caller | None:
        command_words = () if self._inspector is None else self._inspector.command_words
        return find_caller(stacks, command_words, self._shared_code.application_packages)

    def _library_modules(self, stacks_by_call: Iterable[Sequence[Stack]]) -> tuple[str, ...]:
        """Return the modules of a call and of its read. The fix for a duplicate HTTP call may be to lock a row."""
        modules: list[str] = []
        for stacks in stacks_by_call:
            modules += library_modules(stacks, self._caller(stacks))
        return tuple(dict.fromkeys(modules))

    def _logic(self, stacks: Sequence[Stack]) -> Caller | None:
        caller = self._caller(stacks)
        return None if caller is None else self._shared_code.without_helpers(caller)

    def _locations(
        self, stacks: Sequence[Stack] = (), read_stacks: Sequence[Stack] = ()
    ) -> tuple[tuple[SourceLine, ...], SourceLine | None]:
        """Return the line of a call with its callers, and that of the read on which it relies."""
        caller = self._logic(stacks)
        reader = self._logic(read_stacks)
        # A line that leads to both calls says nothing about the read.
        read_frames = [frame for frame in reader.frames if frame not in caller.frames] if reader and caller else []
        return self._source_lines(caller.frames if caller else ()), next(iter(self._source_lines(read_frames)), None)

    def _source_lines(self, frames: Iterable[Frame]) -> tuple[SourceLine, ...]:
        """Return the lines of frames. Generated code has none, and the line that starts the server says nothing."""
        if self._inspector is None or not self.can_locate:
            return ()
        lines = dict.fromkeys(map(self._inspector.source_line, frames))
        readable = (line for line in lines if line is not None and line.function != _TOP_LEVEL)
        return tuple(replace(line, text=self._redactor.source_line(line.text, self._schema_names)) for line in readable)

    def _without_secrets(self, events: Sequence[TimelineEvent]) -> tuple[TimelineEvent, ...]:
        redact = self._redactor.known_secrets
        return tuple(
            replace(
                event,
                text=redact(event.text),
                call=event.call and redact(event.call),
                subject=event.subject and redact(event.subject),
            )
            for event in events
        )
