"""The scan of an HTTP service in two runs of the engine: its requests, and then its deployment.

A start erases whatever damage earlier trials have left, and its trials are planned from the finished matrix.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.checks.framework.check import BaseCheck, DeploymentCheck
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.engine.loop import Engine
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import ScanResult, main_ending, severity_rank
from raftchaos.scan.workloads.base import AnyHistory
from raftchaos.scan.workloads.requests import RequestWorkload

_ALLOWS_FURTHER_TRIALS: Final = (Gap.CHECK_FAILED, Gap.UNEXPLAINED_DAMAGE, Gap.OUT_OF_TIME)
_MIN_DEPLOYMENT_SHARE: Final = 0.15
"""A pass needs the start and the stop, but not every call. In Kinto and django-oscar, they take 12% of a scan."""
_MAX_DEPLOYMENT_SHARE: Final = 0.3
_DEPLOYMENT_FACTOR: Final = 3.0
"""Like learning, those trials send every request several times. In MWDB, they take over twice as long as that."""


def deployment_seconds(budget_seconds: float, learning_seconds: float) -> float:
    """Return the part of a scan's time that the calls must leave to the starts and the stop."""
    expected_seconds = max(_MIN_DEPLOYMENT_SHARE * budget_seconds, _DEPLOYMENT_FACTOR * learning_seconds)
    return min(expected_seconds, _MAX_DEPLOYMENT_SHARE * budget_seconds)


class ServicePhases:
    """Has the interface and the arguments of `Engine`."""

    def __init__(
        self,
        workload: RequestWorkload,
        checks: Sequence[BaseCheck],
        budget_seconds: float,
        on_event: Callable[[ScanEvent], None] = lambda event: None,
        replay: Replay | None = None,
        collector: DetailCollector | None = None,
        on_history: Callable[[AnyHistory, Occasion], None] = lambda history, occasion: None,
    ) -> None:
        self._workload = workload
        self._collector = collector or DetailCollector(workload)
        self._create_engine = functools.partial(Engine, on_event=on_event, on_history=on_history)
        self._replay = replay
        self._deployment_checks = [
            check
            for check in checks
            if isinstance(check, DeploymentCheck) and (replay is None or replay.check == check.name)
        ]
        workload.precedes_deployment = bool(self._deployment_checks)
        request_checks = [check for check in checks if not isinstance(check, DeploymentCheck)]
        if replay is not None and self._deployment_checks:  # Without checks, the engine only fills the matrix.
            request_checks.clear()
            replay = None
        self._engine = self._create_engine(workload, request_checks, budget_seconds, replay=replay, collector=collector)
        self._is_cancelled = False

    def cancel(self) -> None:
        """Make `run` stop, and return what it has found so far."""
        self._is_cancelled = True
        self._engine.cancel()

    async def run(self) -> ScanResult:
        """Run both phases, and return their joint result."""
        if not self._deployment_checks:
            return await self._engine.run()
        budget_seconds = 0.0 if self._replay else self._engine.remaining_seconds
        first = await self._engine.run(functools.partial(deployment_seconds, budget_seconds))
        may_go_on = first.stopped_by in _ALLOWS_FURTHER_TRIALS and self._engine.remaining_seconds
        stopped_by = None if may_go_on else first.stopped_by
        workload = self._workload.deployment(Gap.CANCELLED if self._is_cancelled else stopped_by)
        collector = self._collector.continued_with(workload)
        self._engine = self._create_engine(
            workload,
            self._deployment_checks,
            self._engine.remaining_seconds,
            replay=self._replay,
            collector=collector,
            announced=first.announced,
        )
        return _join(first, await self._engine.run())


def _join(first: ScanResult, second: ScanResult) -> ScanResult:
    findings = sorted((*first.findings, *second.findings), key=lambda finding: severity_rank(finding.severity))
    # A restart may rightly end a session that the user has passed in a header. That leaves only these cases untested.
    is_mere_gap = second.stopped_by is Gap.REQUEST_REJECTED and not second.is_replay
    return replace(
        first,
        findings=tuple(findings),
        announced=second.announced,
        decided_trials=(*first.decided_trials, *second.decided_trials),
        suspicions=(*first.suspicions, *second.suspicions),
        cases=(*first.cases, *second.cases),
        sites=(*first.sites, *second.sites),
        is_replay=second.is_replay,
        has_replayed_finding=second.has_replayed_finding,
        restarts=second.restarts,
        trials=first.trials + second.trials,
        duration_seconds=first.duration_seconds + second.duration_seconds,
        missing_seconds=first.missing_seconds + second.missing_seconds,
        stopped_by=main_ending(first.stopped_by, None if is_mere_gap else second.stopped_by),
    )
