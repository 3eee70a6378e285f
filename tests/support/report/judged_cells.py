"""Judges the cells of reports that a test has edited. A cell also needs the task's summary, which is derived here."""

from typing import Any

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation, StoredAssertionResult
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.schema.reason import Abridged, BaseReason, code_of
from raftchaos.experiments.cells import CellPosition, MatrixCell
from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation
from raftchaos.experiments.reasons.service import ServiceFinding, Suspect
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.suites.judging.judged_cell import decode_cell, encode_cell
from raftchaos.suites.report.cell_text import worded_cell
from raftchaos.verdicts.assembly.task_views import _observed_service
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import ObservedService, ReasonView

_REASON_CODES = {code_of(reason) for reason in BaseReason.__subclasses__()}
_FINDINGS: dict[ObservedService | None, tuple[ServiceFinding | None, Suspect | None]] = {None: (None, None)}
"""What each view of `observed_service` was made of."""


def observed_service(finding: ServiceFinding, suspect: Suspect | None = None) -> ObservedService:
    """Return the view of a finding, for a report that `shown_cell` is to judge."""
    observed = _observed_service(finding, Evaluation(service_suspect=suspect))
    _FINDINGS[observed] = (finding, suspect)
    return observed


def shown_cell(position: CellPosition, report: TaskReport) -> MatrixCell:
    """Return the cell of a report as users get it: judged, stored, read back and worded."""
    stored = decode_cell(encode_cell(judge_cell(position, _summary_of(report), report)))
    assert stored is not None
    return worded_cell(stored)


def _summary_of(report: TaskReport) -> FinishedTask:
    task = report.task
    service = task.service
    assert service is not None
    finding, suspect = _FINDINGS[service.observed and replace(service.observed, requests=None)]
    evaluation = Evaluation(
        service_finding=finding,
        service_suspect=suspect,
        time_to_recovery_ms=service.time_to_recovery_ms,
        probes=tuple(StoredProbeSummary(probe.name) for probe in service.probes),
        assertions=tuple(
            StoredAssertionResult(name=each.name, passed=each.passed, reason=Abridged("any"), kind=each.kind)
            for each in service.assertions
        ),
    )
    return FinishedTask(
        id=task.id,
        name=task.name,
        mode=task.coordination_mode,
        status=task.status,
        verdict=task.verdict,
        explanation=Explanation(task.reason_category, tuple(map(_reason_of, task.reasons))),
        fingerprint=b"",
        submitted_ms=task.submitted_ms,
        started_ms=task.started_ms,
        ended_ms=task.ended_ms,
        max_nodes=task.max_nodes,
        target_count=len(task.targets),
        steps=(),
        nodes={},
        outcomes={},
        evaluation=evaluation,
    )


def _reason_of(view: ReasonView) -> AnyReason:
    return msgspec.convert(_as_stored({"code": view.code, **view.facts}), AnyReason)


def _as_stored(facts: Any) -> Any:
    """Undo `BaseReason.facts`. Reasons and samples of names are stored as arrays, and a probe's failure as a map."""
    if isinstance(facts, dict) and (facts.get("code") in _REASON_CODES or "first" in facts):
        facts = list(facts.values())
    return list(map(_as_stored, facts)) if isinstance(facts, list) else facts
