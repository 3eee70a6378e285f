"""Limits the size of reasons before they enter the replicated state.

A reason's *code* identifies its kind.

Names and error messages make the size of a reason unpredictable, but only a fixed number of bytes is reserved for each
task. If a reason exceeds its limit, its strings lose their middle. If it is still too large, it is replaced by an
`Abridged` reason, which keeps only the code and at most one probe name.

This module runs while Raft commands are applied, so its results must be identical on every peer. It therefore never
turns a reason into a sentence, because peers that run different releases might word the sentence differently.

For the same reason, the way in which a long text is shortened belongs to the stored format, and must not change.
"""

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.redirects import SwitchOutcome
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.schema.reason import Abridged
from raftchaos.common.text import clip, shorten_message
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation

_MIN_STRING_BYTES: Final = limits.MAX_NAME_LENGTH
"""Strings are never truncated below this size, so that the names of probes, steps and nodes stay intact."""
_STRING_LIMIT_STEP_BYTES: Final = 32
"""The number of bytes by which `_fit` lowers the maximum string size on each attempt."""


def abridge_explanation(explanation: Explanation, max_bytes: int = limits.MAX_TASK_REASONS_BYTES) -> Explanation:
    """Return the explanation, shortened so that its encoding takes at most `max_bytes`.

    Earlier reasons are more important, so they get the space first. Reasons for which no space remains are dropped.
    """
    if len(pack(explanation)) <= max_bytes:
        return explanation
    abridged = Explanation(explanation.category)
    for reason in explanation.reasons:
        extended = abridged.extended(_fit(reason, max_bytes - len(pack(abridged))))
        if len(pack(extended)) > max_bytes:
            break
        abridged = extended
    return abridged


def abridge_evaluation(evaluation: Evaluation, max_bytes: int = limits.MAX_SERVICE_REASON_BYTES) -> Evaluation:
    """Return the evaluation, with each reason shortened so that its encoding takes at most `max_bytes`."""
    return replace(
        evaluation,
        recovery_failure=_fit(evaluation.recovery_failure, max_bytes),
        inconclusive_reason=_fit(evaluation.inconclusive_reason, max_bytes),
        client_summary=_fit(evaluation.client_summary, max_bytes),
        fault_summary=_fit(evaluation.fault_summary, max_bytes),
        alternative_cause=_fit(evaluation.alternative_cause, max_bytes),
        assertions=tuple(replace(result, reason=_fit(result.reason, max_bytes)) for result in evaluation.assertions),
    )


def abridge_switch(outcome: SwitchOutcome) -> SwitchOutcome:
    """Return the outcome, with its evidence shortened to `limits.MAX_SERVICE_REASON_BYTES`."""
    return replace(outcome, evidence=_fit(outcome.evidence, limits.MAX_SERVICE_REASON_BYTES))


def _fit[OptionalReason: AnyReason | None](reason: OptionalReason, max_bytes: int) -> OptionalReason | Abridged:
    """Truncate the reason's strings just enough to fit it into `max_bytes`. If that fails, return an `Abridged`."""
    if reason is None or len(pack(reason)) <= max_bytes:
        return reason
    for max_string_bytes in (*range(max_bytes, _MIN_STRING_BYTES, -_STRING_LIMIT_STEP_BYTES), _MIN_STRING_BYTES):
        truncated: OptionalReason = _truncate_strings(reason, max_string_bytes)
        if len(pack(truncated)) <= max_bytes:
            return truncated
    code = clip(reason.original_code, limits.MAX_NAME_LENGTH) if isinstance(reason, Abridged) else reason.code
    return Abridged(code, tuple(clip(name, limits.MAX_NAME_LENGTH) for name in reason.probe_names()[:1]))


def _truncate_strings(value: Any, max_bytes: int) -> Any:
    """Return a copy of a reason, or of one of its fields, in which no string is longer than `max_bytes`."""
    if type(value) is str:  # Members of string enums are not truncated.
        return shorten_message(value, max_bytes)
    if type(value) is tuple:
        return tuple(_truncate_strings(element, max_bytes) for element in value)
    if isinstance(value, Struct):
        return replace(value, **{name: _truncate_strings(field, max_bytes) for name, field in asdict(value).items()})
    return value
