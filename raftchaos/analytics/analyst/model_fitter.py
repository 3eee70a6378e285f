"""Fits the models of all metrics in one child process, which exists only while there is work."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftchaos.analytics.analyst.statistics_process import StatisticsProcess
from raftchaos.analytics.insights.models import MetricModel, Subject, fit_all
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError


class FitRequest(NamedTuple):
    """A metric to fit."""

    subject: Subject
    on_done: Callable[[MetricModel | RaftchaosError], None]
    """Takes the outcome. AnalystUnavailable means that the process has failed, not the model."""


class ModelFitter:
    """Takes one request at a time from each of its sources in turn, so that none waits for the backlog of another."""

    def __init__(self, sources: Iterable[Callable[[], FitRequest | None]]) -> None:
        self._sources = deque(sources)
        self._running: FitRequest | None = None
        self.process: StatisticsProcess | None = None
        """The process, while it works. Call `advance` when it becomes readable, and also about every second."""

    def advance(self, now: float) -> None:
        """Hand over a finished fit, and start the next one. `now` is in seconds on a monotonic clock."""
        if self._running is not None and self.process is not None:
            if not (self.process.is_done or self.process.is_stuck(now)):
                return
            self._finish(self._running, self.process)
        request = self._next_request()
        if request is None:
            self.close()
            return
        try:
            self.process = self.process or StatisticsProcess()
            self.process.submit(fit_all, [request.subject])
            self._running = request
        except AnalystUnavailable as error:
            self.close()
            request.on_done(error)

    def close(self) -> None:
        """Abandon the running fit, if any, and end the process."""
        process = self.process
        self.process = None
        self._running = None
        if process is not None:
            process.close()

    def _next_request(self) -> FitRequest | None:
        for source in list(self._sources):
            self._sources.rotate(-1)
            if (request := source()) is not None:
                return request
        return None

    def _finish(self, request: FitRequest, process: StatisticsProcess) -> None:
        self._running = None
        try:
            outcome = process.result(timeout=0)[request.subject.metric]
        except RaftchaosError as error:
            self.close()
            outcome = error
        request.on_done(outcome)
