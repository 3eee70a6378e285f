"""The analyst's message handling: it records incoming data, analyzes completed minutes and answers queries."""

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
"""The clock is checked at least once per second, so a larger difference between two checks means that it jumped."""
_TOLD: Final = 20
_FORECAST_ERROR_WINDOW: Final = 20
"""The reported forecast error is the median over this many of the newest insights."""
SEVERITIES: Final = ((2 / 3, "high"), (1 / 3, "medium"), (0.0, "low"))
"""The lowest severity of each label, in descending order."""


class Desk:
    """The state and message handlers of one peer's analyst. All methods must be called from the same thread."""

    def __init__(self, folder: Path, node: str, clock: Clock) -> None:
        """Load the previous recording from `folder`, if any. Raises HostEnvironmentError if it cannot be read."""
        self._folder = folder
        self._clock = clock
        self._analytics = storage.load(folder, clock)
        self._engine = AdvancedAnalyticsEngine(self._analytics, node)
        self._node = node
        self._began = self._wall = clock.wall()
        self._saved = self._foretold = clock.boot()
        self._counted: set[str] = set()  # The IDs of the engine's incidents that have been counted.
        self._anomalies: Counter[tuple[str, str, bool]] = Counter()
        self._predictions = 0
        self._components: dict[str, LatestComponents] = {}
        self._report = AnalystReport()
        # Milliseconds from a fault's start to the anomaly that it explains.
        self._detections = LogHistogram()
        engine = self._engine
        analytics = self._analytics
        envelope = self._envelope
        self._answers: dict[str, Callable[..., Recorded]] = {
            "anomalies": lambda since: Anomalies(
                anomalies=tuple(engine.get_anomalies(since)), recorded_since=analytics.began, **envelope()
            ),
            "metrics": lambda: Metrics(metrics=tuple(analytics.metrics()), **envelope()),
            "series": lambda **arguments: SeriesAnswer(series=engine.series(**arguments), **envelope()),
            "trend": lambda **arguments: TrendAnswer(trend=engine.analyze_trend(**arguments), **envelope()),
            "decomposition": lambda **arguments: DecompositionAnswer(
                decomposition=engine.decompose(**arguments), **envelope()
            ),
            "forecast": lambda **arguments: ForecastAnswer(forecast=engine.forecast(**arguments), **envelope()),
            "insights": lambda: Insights(insights=tuple(engine.insights()), **envelope()),
            "impact": lambda **arguments: ImpactAnswer(impact=tuple(engine.impact(**arguments)), **envelope()),
        }

    def take(self, message: FromMain) -> Answer | Refusal | None:
        """Handle a message from the main process, and return the reply if it is a query.

        Invalid data is logged and ignored.
        """
        self._notice_leap()
        try:
            match message:
                case Traffic():
                    bucket = Cell.decode(message.cell)
                    self._analytics.record_cell(bucket, self._node)
                    if not message.load:
                        self._analytics.record_reading(bucket.at, oldest_request_seconds=bucket.waiting.oldest)
                        self._engine.groups.add(bucket)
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

    def read(self, sampler: Machine) -> None:
        """Record the host's current resource usage."""
        self._analytics.record_reading(self._clock.wall(), **sampler.read())

    def look(self) -> AnalystReport:
        """Analyze completed minutes, save and forecast if it is time to, and return the current report."""
        self._notice_leap()
        now = self._clock.boot()
        if now - self._saved >= SAVED_EVERY:
            self.save()
        try:
            self._report = self._looked(now)
        except Exception:  # A bug in one analysis must not stop the recording.
            log.exception("the finished minutes could not be analysed")
        return self._report

    def save(self) -> None:
        """Write the recording. A failure, such as a full disk, is logged, and the next save tries again."""
        self._saved = self._clock.boot()
        try:
            storage.save(self._analytics, self._folder)
        except RaftchaosError as error:
            log.error("the recording is not saved: %s", error)

    # ---- Internals

    def _envelope(self) -> dict[str, Any]:
        """Return the fields that every answer shares; see `Recorded`."""
        return {"node": self._node, "now_ms": int(self._clock.wall() * 1000)}

    def _answer(self, query: Question) -> Answer | Refusal | None:
        """Run a query, or return None if its deadline has passed.

        Running expired queries would make all the queries behind them late as well.
        """
        number = query.number
        operation = query.what
        if self._clock.boot() > query.until:
            return None
        try:
            if operation not in self._answers:
                raise NotFound(f"found the query {operation!r:.40}, expected one of {', '.join(self._answers)}")
            response = self._answers[operation](**query.fields)
            return Answer(number, msgspec.json.encode(response))
        except RaftchaosError as error:
            return Refusal(number, error.spec.code, error.message, str(error.hint))
        except Exception as error:  # A bug in one analysis must not stop the recording.
            log.exception("the query %r failed", operation)
            return Refusal(number, "internal", f"{operation} failed: {error!r}")

    def _looked(self, now: float) -> AnalystReport:
        anomalies = self._engine.get_anomalies(self._began - limits.EVENT_AHEAD)
        self._count(anomalies)
        if now - self._foretold >= FORETOLD_EVERY:
            self._foretold = now
            self._predictions += len(self._engine.generate_insights())
            self._components = self._engine.latest_components()
        unexplained = [anomaly for anomaly in anomalies if not anomaly.expected]
        insights = self._engine.insights()
        errors = [insight.error_ratio for insight in insights if insight.error_ratio is not None]
        return AnalystReport(
            anomalies=tuple((*key, count) for key, count in sorted(self._anomalies.items())),
            worst=self._engine.worst(),
            unexpected=self._engine.worst(expected=False),
            examined=self._engine.examined,
            unexplained=tuple(
                (anomaly.opened_at, f"{anomaly.type} of {anomaly.metric}") for anomaly in unexplained[:_TOLD]
            ),
            usual=self._engine.usual_latency(),
            predictions=self._predictions,
            error=median(errors[:_FORECAST_ERROR_WINDOW] or [math.nan]),
            coverage=sum(error <= 1 for error in errors) / len(errors) if errors else math.nan,
            due={insight.metric: insight for insight in reversed(insights) if insight.actual is not None},
            open={insight.metric: insight for insight in reversed(insights) if insight.actual is None},
            components=self._components,
            failed=self._engine.failed,
            dropped=self._analytics.dropped,
            detections=self._detections.packed(),
        )

    def _notice_leap(self) -> None:
        """Mark a gap in the recording if the clock was set or the host was suspended.

        The skipped time must count as unknown, not as a period without events.
        """
        wall = self._clock.wall()
        if abs(wall - self._wall) > LEAP:
            self._analytics.gap()
        self._wall = wall

    def _count(self, anomalies: list[Anomaly]) -> None:
        """Count each incident once, with the severity that it had when it first appeared.

        Incidents from before this process started were counted by its predecessor.
        """
        already_counted = self._counted
        self._counted = {anomaly.id for anomaly in anomalies}
        for anomaly in anomalies:
            if anomaly.id in already_counted or anomaly.opened_at < self._began - limits.EVENT_AHEAD:
                continue
            severity = next(name for threshold, name in SEVERITIES if anomaly.severity >= threshold)
            self._anomalies[(str(anomaly.type), severity, anomaly.expected)] += 1
            starts = [fault.start for fault in self._analytics.faults if fault.id in anomaly.explained_by]
            if starts:
                self._detections.add(1000 * max(0.0, self._clock.wall() - max(starts)))
