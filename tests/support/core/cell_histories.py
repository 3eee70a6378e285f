"""A stored cell to which results are added as the leader adds them."""

from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.state.cells import StoredCell, StoredFigures
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellFigures, CellJudgment, CellOutcome
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.suites.judging.compact import shown_figures
from raftchaos.suites.judging.history import add_result, position_of
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell, ObservedCause
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

DAY_MS = 24 * 3600 * 1000
_HUNG = ServiceFinding("shop", ServiceResult.DEGRADED, ServiceCause.REQUESTS_HUNG, is_failure=True, dependency="db")
GROUNDS = Grounds(
    status=TaskStatus.COMPLETED,
    verdict=Verdict.FAILED,
    explanation=Explanation(ReasonCategory.STEADY_STATE, (_HUNG,)),
    cause=ObservedCause(_HUNG, None, has_audit=False),
)


def figures(
    failed: int = 37, requests: int = 200, seconds: float = 20, wait_ms: int = 100, recovery_ms: int = 500
) -> CellFigures:
    """Return the figures of a short outage, at ten requests a second unless stated otherwise."""
    return shown_figures(StoredFigures(failed, requests, int(1000 * seconds), wait_ms, recovery_ms))


def _summary() -> FinishedTask:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    driver.finish("t")
    return replace(decode_summary(driver.state.finished_tasks["t"]), experiment_version="1" * 12)


class TrackedCell:
    """A cell that runs at regular intervals."""

    def __init__(self, interval_ms: int = DAY_MS, **names: str) -> None:
        definition = CellDefinition(
            names.get("service", "shop"), names.get("dependency", "db"), "start-during-outage", source_digest="1" * 12
        )
        self.stored = StoredCell(names.get("experiment", "shop-db"), names.get("environment", ""), "", definition, "")
        self._interval_ms = interval_ms
        self._summary = _summary()
        self._count = 0

    def edit(self, *, release: str | None = None, **changes: Any) -> None:
        """Change the definition, or the service's release, for the next tasks."""
        definition = replace(self.stored.definition, **changes)
        self.stored = replace(self.stored, definition=definition, release=release or self.stored.release)

    def use_version(self, version: str | None) -> None:
        """Set the version of the experiment for the next tasks."""
        self._summary = replace(self._summary, experiment_version=version)

    def add(self, status: TaskStatus = TaskStatus.COMPLETED, **changes: Any) -> CellJudgment:
        """Record a result, which is a pass unless stated otherwise, and return its judgment as it is stored."""
        self._count += 1
        task = f"{self.stored.experiment}-{self._count:08}"
        ended_ms = self._summary.ended_ms + self._interval_ms
        self._summary = replace(self._summary, id=task, status=status, submitted_ms=ended_ms - 9_000, ended_ms=ended_ms)
        judgment = CellJudgment(
            position=position_of(self.stored.definition),
            experiment=self.stored.experiment,
            task=task,
            **{"outcome": CellOutcome.DEGRADED, "verdict": Verdict.PASSED, **changes},
        )
        cell = replace(self.stored, task=task)
        history, judged = add_result(cell, self._summary, JudgedCell(judgment, GROUNDS), now_ms=ended_ms)
        self.stored = replace(cell, history=history)
        return judged.judgment
