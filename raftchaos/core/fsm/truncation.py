"""Bound the size of reasons (structured explanations of a result) before they enter the replicated state.

Names and error messages make the size of a reason unpredictable, but only a fixed number of bytes is reserved for each
task. A reason that exceeds its limit is replaced by an `Abridged` reason, which keeps the original's code and the start
of its text.
"""

from __future__ import annotations

from typing import Final, TypeVar

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.fsm.results import clip
from raftchaos.model.reasons.base import Abridged
from raftchaos.model.reasons.explanation import AnyReason, Explanation
from raftchaos.model.reasons.sentences import describe, describe_explanation
from raftchaos.model.state.evaluation import Evaluation
from raftchaos.records.record import pack

_FRAMING_BYTES: Final = 24
"""The space reserved for the length prefix of a text, and for the category and array headers of an explanation."""

OptionalReason = TypeVar("OptionalReason", bound=AnyReason | None)


def abridge_explanation(explanation: Explanation, max_bytes: int = limits.MAX_TASK_REASONS_BYTES) -> Explanation:
    """Return an explanation whose encoding has at most `max_bytes`."""
    if len(pack(explanation)) <= max_bytes:
        return explanation
    text = describe_explanation(replace(explanation, category=None))
    return Explanation.of(explanation.category, _abridged(explanation.reasons[0], text, max_bytes))


def abridge_evaluation(evaluation: Evaluation, max_bytes: int = limits.MAX_SERVICE_REASON_BYTES) -> Evaluation:
    """Return an evaluation in which the encoding of each reason has at most `max_bytes`."""
    return replace(
        evaluation,
        recovery_failure=_fit(evaluation.recovery_failure, max_bytes),
        inconclusive_reason=_fit(evaluation.inconclusive_reason, max_bytes),
        client_summary=_fit(evaluation.client_summary, max_bytes),
        fault_summary=_fit(evaluation.fault_summary, max_bytes),
        alternative_cause=_fit(evaluation.alternative_cause, max_bytes),
        assertions=tuple(replace(result, reason=_fit(result.reason, max_bytes)) for result in evaluation.assertions),
    )


def _fit(reason: OptionalReason, max_bytes: int) -> OptionalReason | Abridged:
    if reason is None or len(pack(reason)) <= max_bytes:
        return reason
    return _abridged(reason, describe(reason), max_bytes)


def _abridged(reason: AnyReason, text: str, max_bytes: int) -> Abridged:
    code = clip(reason.original_code, limits.MAX_NAME_LENGTH) if isinstance(reason, Abridged) else reason.code
    probes = tuple(clip(name, limits.MAX_NAME_LENGTH) for name in reason.probe_names()[:1])
    text_bytes = max_bytes - len(pack(Abridged(code, "", probes))) - _FRAMING_BYTES
    return Abridged(code, clip(text, text_bytes), probes)
