"""The compact encoding of a judgment, in which the cluster keeps the results of thousands of cells.

It is a MessagePack array, so it has no names of fields. New fields go to the end, and need defaults.
"""

from typing import Final

from msgspec.structs import astuple, replace

from raftchaos.cluster.state.cells import MAX_JUDGED_CELL_BYTES, StoredFigures
from raftchaos.common.records.record import Count, Record, pack, unpack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    Aftermath,
    CellFigures,
    CellFinding,
    CellJudgment,
    CellOutcome,
    CellPosition,
    FaultKind,
    Figure,
    Harm,
    RestartEffect,
    Weakening,
)
from raftchaos.experiments.probe_summaries import RequestCounts

_ARRAY_OF_SIX: Final = b"\x96"
"""The first byte of an encoded `_Cell`."""
_MAX_STANDING_NODES: Final = 3
"""A standing result names its nodes only in its advice. A suite run, which restarts services there, keeps all."""


class _Weakening(Record, frozen=True, array_like=True):
    worse: tuple[Figure, ...]
    usual: StoredFigures
    is_confirmed: bool
    is_new: bool


class _Aftermath(Record, frozen=True, array_like=True):
    fault_seconds: Count
    seconds: Count
    requests: tuple[Count, Count, Count]
    accepted_jobs: Count
    finished_jobs: Count
    longest_pause_seconds: Count = 0


class _Result(Record, frozen=True, array_like=True, omit_defaults=True):
    """The fields of a `CellJudgment` that say what has happened."""

    outcome: CellOutcome
    finding: CellFinding | None
    verdict: Verdict | None
    nodes: tuple[str, ...]
    has_redirect_errors: bool
    restarts: int
    requests: tuple[Count, Count, Count] | None
    are_own_requests: bool
    observed_harm: Harm | None
    has_unchecked_work: bool
    outage_seconds: float | None
    figures: StoredFigures | None
    weakening: _Weakening | None
    counting_caller: str | None = None
    """The `counted_at`, unless that is the tested service."""
    blamed_instead: str | None = None
    restart_effect: RestartEffect | None = None
    aftermath: _Aftermath | None = None


class _Cell(Record, frozen=True, array_like=True):
    """A whole `CellJudgment`."""

    service: str
    dependency: str | None
    fault: FaultKind
    experiment: str
    task: str | None
    result: _Result


def is_compact(encoded: bytes) -> bool:
    """Return whether bytes are the output of `encode_judgment`."""
    return encoded.startswith(_ARRAY_OF_SIX)


def encode_judgment(judgment: CellJudgment) -> bytes:
    """Return a whole judgment in its compact form."""
    position = judgment.position
    result = _result_of(judgment)
    return pack(
        _Cell(position.service, position.dependency, position.fault, judgment.experiment, judgment.task, result)
    )


def decode_judgment(encoded: bytes) -> CellJudgment:
    """Return the judgment that `encode_judgment` has encoded. Raises `ValueError` for any other bytes."""
    cell = unpack(encoded, _Cell)
    return _judgment_of(
        cell.result, CellPosition(cell.service, cell.dependency, cell.fault), cell.experiment, cell.task
    )


def encode_standing_judgment(judgment: CellJudgment) -> bytes | None:
    """Return a judgment without the names that its stored cell has anyway, or None if it is too large."""
    encoded = pack(replace(_result_of(judgment), nodes=judgment.nodes[:_MAX_STANDING_NODES]))
    return encoded if len(encoded) <= MAX_JUDGED_CELL_BYTES else None


def decode_standing_judgment(encoded: bytes, position: CellPosition, experiment: str, task: str) -> CellJudgment:
    """Return the judgment that `encode_standing_judgment` has encoded. Raises `ValueError` for any other bytes."""
    return _judgment_of(unpack(encoded, _Result), position, experiment, task)


def stored_figures(figures: CellFigures) -> StoredFigures:
    """Return figures in their compact form."""
    return StoredFigures(
        failed_requests=figures.failed_requests,
        requests=figures.requests,
        counted_ms=figures.counted_ms,
        longest_wait_ms=figures.longest_wait_ms,
        recovery_ms=figures.recovery_ms,
    )


def shown_figures(stored: StoredFigures) -> CellFigures:
    """Return stored figures with the share that follows from them."""
    failed = stored.failed_requests
    return CellFigures(
        failed_share=failed / stored.requests if failed is not None and stored.requests else None,
        failed_requests=failed,
        requests=stored.requests,
        counted_ms=stored.counted_ms,
        longest_wait_ms=stored.longest_wait_ms,
        recovery_ms=stored.recovery_ms,
    )


def _result_of(judgment: CellJudgment) -> _Result:
    weakening = None
    if weaker := judgment.weakening:
        weakening = _Weakening(weaker.worse, stored_figures(weaker.usual), weaker.is_confirmed, weaker.is_new)
    aftermath = None
    if met := judgment.aftermath:
        aftermath = _Aftermath(
            met.fault_seconds,
            met.seconds,
            astuple(met.requests),
            met.accepted_jobs,
            met.finished_jobs,
            met.longest_pause_seconds,
        )
    return _Result(
        outcome=judgment.outcome,
        finding=judgment.finding,
        verdict=judgment.verdict,
        nodes=judgment.nodes,
        has_redirect_errors=judgment.has_redirect_errors,
        restarts=judgment.restarts,
        requests=None if judgment.requests is None else astuple(judgment.requests),
        are_own_requests=judgment.are_own_requests,
        counting_caller=None if judgment.counted_at == judgment.position.service else judgment.counted_at,
        observed_harm=judgment.observed_harm,
        has_unchecked_work=judgment.has_unchecked_work,
        outage_seconds=judgment.outage_seconds,
        figures=None if judgment.figures is None else stored_figures(judgment.figures),
        weakening=weakening,
        blamed_instead=judgment.blamed_instead,
        restart_effect=judgment.restart_effect,
        aftermath=aftermath,
    )


def _judgment_of(result: _Result, position: CellPosition, experiment: str, task: str | None) -> CellJudgment:
    weakening = None
    if weaker := result.weakening:
        weakening = Weakening(
            worse=weaker.worse,
            usual=shown_figures(weaker.usual),
            is_confirmed=weaker.is_confirmed,
            is_new=weaker.is_new,
        )
    aftermath = None
    if met := result.aftermath:
        aftermath = Aftermath(
            fault_seconds=met.fault_seconds,
            seconds=met.seconds,
            requests=RequestCounts(*met.requests),
            accepted_jobs=met.accepted_jobs,
            finished_jobs=met.finished_jobs,
            longest_pause_seconds=met.longest_pause_seconds,
        )
    has_real_requests = result.requests is not None and not result.are_own_requests
    return CellJudgment(
        position=position,
        experiment=experiment,
        outcome=result.outcome,
        finding=result.finding,
        task=task,
        verdict=result.verdict,
        nodes=result.nodes,
        has_redirect_errors=result.has_redirect_errors,
        restarts=result.restarts,
        requests=None if result.requests is None else RequestCounts(*result.requests),
        are_own_requests=result.are_own_requests,
        counted_at=result.counting_caller or (position.service if has_real_requests else None),
        observed_harm=result.observed_harm,
        has_unchecked_work=result.has_unchecked_work,
        outage_seconds=result.outage_seconds,
        figures=None if result.figures is None else shown_figures(result.figures),
        weakening=weakening,
        blamed_instead=result.blamed_instead,
        restart_effect=result.restart_effect,
        aftermath=aftermath,
    )
