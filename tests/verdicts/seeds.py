"""The evaluation of one seed: its situation is simulated, and the verdict is compared with the oracle's."""

from typing import NamedTuple

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.support.reasons import reasons_of_type
from tests.verdicts.drawing import generate_situation
from tests.verdicts.oracle import Expectation, expected_verdicts
from tests.verdicts.play import simulate
from tests.verdicts.truth import Truth


class Outcome(NamedTuple):
    """The verdict of an experiment, together with the oracle's expectation."""

    seed: int
    expectation: Expectation
    verdict: str
    explanation: Explanation

    @property
    def wrong(self) -> bool:
        """Whether the oracle rejects the verdict."""
        return self.verdict not in self.expectation.verdicts

    @property
    def reason(self) -> str:
        """The explanation of the verdict in one line."""
        return describe_explanation(self.explanation)

    @property
    def kind(self) -> tuple[str, str, str]:
        """A key that groups similar errors: the truth, the verdict, and the codes within the main reason."""
        nested = reasons_of_type(self.explanation.reasons[:1], BaseReason)
        return self.expectation.truth, self.verdict, " ".join(reason.code for reason in nested)


def outcome_of(truth: Truth, seed: int = 0) -> Outcome:
    """Pair the verdict of a simulation with the oracle's expectation."""
    return Outcome(seed, expected_verdicts(truth), truth.verdict, truth.explanation)


def evaluate_seed(seed: int, leader_killed: str = "", *, has_jitter: bool = True) -> Outcome | None:
    """Simulate and evaluate a seed. Return None if raftchaos refuses the generated experiment."""
    try:
        truth = simulate(generate_situation(seed, leader_killed), seed, has_jitter=has_jitter)
    except InvalidDocument:
        return None
    return outcome_of(truth, seed)
