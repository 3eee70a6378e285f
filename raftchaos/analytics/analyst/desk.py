"""The analyst's side: records what main sends, analyses finished minutes, answers questions."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any, Final

import msgspec

from raftchaos import limits
from raftchaos.analytics.analyst.protocol import Answer, ClusterEvent, Faults, FromMain, Question, Refusal, Traffic
from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.readings import Machine
from raftchaos.clock import Clock
from raftchaos.core.foretold import AnalystReport, LatestComponents
from raftchaos.core.measures.cells import Cell
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.errors import NotFound, RaftchaosError
from raftchaos.model.api.analytics import (
    Anomalies,
    Anomaly,
    DecompositionAnswer,
    ForecastAnswer,
    ImpactAnswer,
    Insights,
    Metrics,
    Recorded,
    SeriesAnswer,
    TrendAnswer,
)

log = logging.getLogger("raftchaos.analytics")

SAVED_EVERY: Final = 60.0
FORETOLD_EVERY: Final = 300.0
LEAP: Final = 60.0
"""Seconds between two messages or looks from which on the clock has leapt: there is one of them a second."""
_TOLD: Final = 20  # anomalies that main is told about
SEVERITIES: Final = ((2 / 3, "high"), (1 / 3, "medium"), (0.0, "low"))


class Desk:
    """The analyst of one peer. Everything is called by one thread."""

    def __init__(self, folder: Path, node: str, clock: Clock) -> None:
        """The recording of an earlier start is read from `folder`. Raises MachineUnusable."""
        self._folder, self._clock = folder, clock
        self._analytics = storage.load(folder, clock)
        self._engine = AdvancedAnalyticsEngine(self._analytics, node)
        self._node = node
        self._began = self._wall = clock.wall()
        self._saved = self._foretold = clock.boot()
        self._counted: set[str] = set()  # the incidents that the engine remembers and that are counted
        self._anomalies: Counter[tuple[str, str, bool]] = Counter()
        self._predictions = 0
        self._components: dict[str, LatestComponents] = {}
        self._report = AnalystReport()
        self._detections = LogHistogram()  # milliseconds from the start of a fault to the anomaly that it explains
        engine, analytics, who = self._engine, self._analytics, self._envelope
        self._answers: dict[str, Callable[..., Recorded]] = {
            "anomalies": lambda since: Anomalies(
                anomalies=tuple(engine.get_anomalies(since)), recorded_since=analytics.began, **who()
            ),
            "metrics": lambda: Metrics(metrics=tuple(analytics.metrics()), **who()),
            "series": lambda **of: SeriesAnswer(series=engine.series(**of), **who()),
            "trend": lambda **of: TrendAnswer(trend=engine.analyze_trend(**of), **who()),
            "decomposition": lambda **of: DecompositionAnswer(decomposition=engine.decompose(**of), **who()),
            "forecast": lambda **of: ForecastAnswer(forecast=engine.forecast(**of), **who()),
            "insights": lambda: Insights(insights=tuple(engine.insights()), **who()),
            "impact": lambda **of: ImpactAnswer(impact=tuple(engine.impact(**of)), **who()),
        }

    def take(self, message: FromMain) -> Answer | Refusal | None:
        """Handle a message of main; returns what it is answered, if it is a question. Invalid figures are logged and
        ignored."""
        self._notice_leap()
        try:
            match message:
                case Traffic():
                    cell = Cell.decode(message.cell)
                    self._analytics.record_cell(cell, self._node)
                    if not message.load:
                        self._analytics.record_reading(cell.at, oldest_request_seconds=cell.waiting.oldest)
                        self._engine.groups.add(cell)
                case ClusterEvent():
                    self._analytics.record_event(message.kind, at=message.at, node=message.node, error=message.error)
                case Faults(complete=True):
                    self._analytics.faults.only(message.faults, self._analytics.present)
                case Faults():
                    self._engine.know_faults(message.faults)
                case Question():
                    return self._answer(message)
        except RaftchaosError as error:
            log.warning("the analyst got an invalid message: %s", error)
        return None

    def read(self, machine: Machine) -> None:
        """Record what the machine uses now."""
        self._analytics.record_reading(self._clock.wall(), **machine.read())

    def look(self) -> AnalystReport:
        """Look at what is over, predict, and save when that is due; what main shows without asking."""
        self._notice_leap()
        now = self._clock.boot()
        if now - self._saved >= SAVED_EVERY:
            self.save()
        try:
            self._report = self._looked(now)
        except Exception:  # a defect in one sum must not end the recording of everything else
            log.exception("the finished minutes could not be analysed")
        return self._report

    def save(self) -> None:
        """Write the recording; a disk that is full is logged, and tried again."""
        self._saved = self._clock.boot()
        try:
            storage.save(self._analytics, self._folder)
        except RaftchaosError as error:
            log.error("the recording is not saved: %s", error)

    # ---- inside

    def _envelope(self) -> dict[str, Any]:
        """Return the fields that every answer shares; see `Recorded`."""
        return {"node": self._node, "now_ms": int(self._clock.wall() * 1000)}

    def _answer(self, asked: Question) -> Answer | Refusal | None:
        """None if nobody waits for it any more: else questions that wait behind each other would all be late."""
        number, what = asked.number, asked.what
        if self._clock.boot() > asked.until:
            return None
        try:
            if what not in self._answers:
                raise NotFound(f"found the question {what!r:.40}, expected one of {', '.join(self._answers)}")
            found = self._answers[what](**asked.fields)
            return Answer(number, msgspec.json.encode(found))
        except RaftchaosError as error:
            return Refusal(number, error.spec.code, error.message, str(error.hint))
        except Exception as error:  # a defect in one sum must not end the recording of everything else
            log.exception("the question %r could not be answered", what)
            return Refusal(number, "internal", f"{what} failed: {error!r}")

    def _looked(self, now: float) -> AnalystReport:
        anomalies = self._engine.get_anomalies(self._began - limits.EVENT_AHEAD)
        self._count(anomalies)
        if now - self._foretold >= FORETOLD_EVERY:
            self._foretold = now
            self._predictions += len(self._engine.generate_insights())
            self._components = self._engine.latest_components()
        unexplained = [one for one in anomalies if not one.expected]
        insights = self._engine.insights()
        errors = [one.error_ratio for one in insights if one.error_ratio is not None]
        return AnalystReport(
            anomalies=tuple((*key, count) for key, count in sorted(self._anomalies.items())),
            worst=self._engine.worst(),
            unexpected=self._engine.worst(expected=False),
            examined=self._engine.examined,
            unexplained=tuple((one.opened_at, f"{one.type} of {one.metric}") for one in unexplained[:_TOLD]),
            usual=self._engine.usual_latency(),
            predictions=self._predictions,
            error=median(errors[:20] or [math.nan]),
            coverage=sum(error <= 1 for error in errors) / len(errors) if errors else math.nan,
            due={one.metric: one for one in reversed(insights) if one.actual is not None},
            open={one.metric: one for one in reversed(insights) if one.actual is None},
            components=self._components,
            failed=self._engine.failed,
            dropped=self._analytics.dropped,
            detections=self._detections.packed(),
        )

    def _notice_leap(self) -> None:
        """Of the time that the clock leaps over (it was set, or the machine slept) nothing is known: that was no
        silence."""
        wall = self._clock.wall()
        if abs(wall - self._wall) > LEAP:
            self._analytics.gap()
        self._wall = wall

    def _count(self, anomalies: list[Anomaly]) -> None:
        """Each incident once, as it was when it was first seen; those of before this start were counted then."""
        before, self._counted = self._counted, {one.id for one in anomalies}
        for one in anomalies:
            if one.id in before or one.opened_at < self._began - limits.EVENT_AHEAD:
                continue
            severity = next(name for least, name in SEVERITIES if one.severity >= least)
            self._anomalies[(str(one.type), severity, one.expected)] += 1
            starts = [fault.start for fault in self._analytics.faults if fault.id in one.explained_by]
            if starts:
                self._detections.add(1000 * max(0.0, self._clock.wall() - max(starts)))
