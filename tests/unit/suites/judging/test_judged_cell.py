"""Tests of the stored form of a judged cell."""

import msgspec
import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cells import MAX_JUDGED_CELL_BYTES
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellJudgment,
    CellOutcome,
    CellPosition,
    FaultKind,
    MatrixCell,
    WeaknessCause,
)
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.suites.judging.judged_cell import (
    DiagnosedCause,
    Grounds,
    JudgedCell,
    ObservedCause,
    decode_cell,
    encode_cell,
)
from raftchaos.suites.report.cell_text import worded_cell
from raftchaos.verdicts.results.diagnosis import NoTimeout

HUNG = ServiceFinding("shop", ServiceResult.DEGRADED, ServiceCause.REQUESTS_HUNG, is_failure=True, dependency="db")
JUDGMENT = CellJudgment(
    position=CellPosition("shop", "db", FaultKind.DOWN),
    experiment="shop-db-down",
    outcome=CellOutcome.DEGRADED,
    finding=CellFinding.REQUESTS_FAILED,
    verdict=Verdict.FAILED,
    nodes=("n1", "n2"),
)
GROUNDS = Grounds(
    status=TaskStatus.COMPLETED,
    verdict=Verdict.FAILED,
    explanation=Explanation(ReasonCategory.STEADY_STATE, (HUNG,)),
    cause=ObservedCause(HUNG, None, has_audit=False),
)
CELL = JudgedCell(JUDGMENT, GROUNDS)


def test_a_cell_is_stored_without_sentences_and_shown_with_them() -> None:
    encoded = encode_cell(CELL)
    assert b" " not in encoded
    assert decode_cell(encoded) == CELL
    shown = worded_cell(CELL)
    assert "timeout" in shown.advice
    assert " " in shown.explanation


def test_a_cell_that_is_too_large_keeps_its_result() -> None:
    long_request = DiagnosedCause(NoTimeout("x" * MAX_JUDGED_CELL_BYTES, ("db",), 1.0, was_answered=False))
    stored = decode_cell(encode_cell(JudgedCell(JUDGMENT, replace(GROUNDS, cause=long_request))))
    assert stored == JudgedCell(JUDGMENT, replace(GROUNDS, cause=None))
    many_nodes = replace(JUDGMENT, nodes=tuple(f"node-{number:040}" for number in range(100)))
    stored = decode_cell(encode_cell(JudgedCell(many_nodes, GROUNDS)))
    assert stored == JudgedCell(replace(JUDGMENT, nodes=many_nodes.nodes[:1]), GROUNDS)


def test_a_cell_of_0_5_0_keeps_its_sentences() -> None:
    old_cell = MatrixCell(**msgspec.structs.asdict(JUDGMENT), explanation="it hung", advice="Set a timeout.")
    assert worded_cell(decode_cell(msgspec.json.encode(old_cell))) == replace(old_cell, cause=WeaknessCause.OTHER)


@pytest.mark.parametrize("encoded", [None, b"", b"{}", b"\x81\xa3new\x01"])
def test_a_cell_that_cannot_be_read_is_missing(encoded: bytes | None) -> None:
    assert decode_cell(encoded) is None
