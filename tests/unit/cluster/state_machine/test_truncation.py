"""Reasons fit into the space that the replicated state reserves for them."""

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state_machine.truncation import abridge_evaluation, abridge_explanation
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.schema.reason import Abridged
from raftchaos.experiments.reasons.execution import CancelRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import NoResponseInTime
from raftchaos.experiments.reasons.steady_state import DuringFaults, MultiStepExposure
from raftchaos.experiments.statuses import ReasonCategory

PROBE = "p" * limits.MAX_NAME_LENGTH
SMALL = NoResponseInTime(PROBE)
HUGE = DuringFaults((MultiStepExposure(2, 1000),) * 100, SMALL)


def test_the_longest_message_of_a_caller_is_not_abridged() -> None:
    explanation = Explanation.of(None, CancelRequested("x" * limits.MAX_REASON_LENGTH))
    assert abridge_explanation(explanation) == explanation


def test_a_large_explanation_keeps_its_category_its_code_and_its_probe() -> None:
    explanation = abridge_explanation(Explanation.of(ReasonCategory.STEADY_STATE, HUGE, SMALL))
    assert len(pack(explanation)) <= limits.MAX_TASK_REASONS_BYTES
    reason, later_reason = explanation.reasons
    assert later_reason == SMALL
    assert isinstance(reason, Abridged)
    assert explanation.category is ReasonCategory.STEADY_STATE
    assert (reason.original_code, reason.probe_names()) == (HUGE.code, (PROBE,))


def test_only_the_large_reasons_of_an_evaluation_are_abridged() -> None:
    evaluation = abridge_evaluation(Evaluation(recovery_failure=SMALL, inconclusive_reason=HUGE))
    assert (evaluation.recovery_failure, evaluation.fault_summary) == (SMALL, None)
    assert isinstance(evaluation.inconclusive_reason, Abridged)
    assert len(pack(evaluation.inconclusive_reason)) <= limits.MAX_SERVICE_REASON_BYTES


def test_a_reason_with_a_long_message_keeps_its_type_and_both_ends_of_the_message() -> None:
    explanation = abridge_explanation(
        Explanation.of(None, CancelRequested(f"subject {'é' * 1000} cause"), *[SMALL] * 20)
    )
    assert len(pack(explanation)) <= limits.MAX_TASK_REASONS_BYTES
    (reason,) = explanation.reasons
    assert isinstance(reason, CancelRequested)
    assert reason.message.startswith("subject " + "é" * 100)
    assert reason.message.endswith("é" * 200 + " cause")
