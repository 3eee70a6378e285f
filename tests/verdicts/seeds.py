"""One seed: its situation, what came of it, and whether the verdict was right."""

from __future__ import annotations

import time
from typing import NamedTuple

from raftchaos.errors import InvalidDocument
from raftchaos.model.reasons.base import BaseReason
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.sentences import describe_explanation
from tests.support.reasons import reasons_of_type
from tests.verdicts.drawing import drawn
from tests.verdicts.oracle import Right, right
from tests.verdicts.play import played
from tests.verdicts.truth import Truth


class Outcome(NamedTuple):
    """Of an experiment."""

    seed: int
    right: Right
    verdict: str
    explanation: Explanation
    cpu: float = 0
    """Seconds."""

    @property
    def wrong(self) -> bool:
        """Whether the verdict is."""
        return self.verdict not in self.right.verdicts

    @property
    def reason(self) -> str:
        """The explanation of the verdict in one line."""
        return describe_explanation(self.explanation)

    @property
    def kind(self) -> tuple[str, str, str]:
        """The truth, the verdict and the codes within the main reason, which errors of one kind have in common."""
        nested = reasons_of_type(self.explanation.reasons[:1], BaseReason)
        return self.right.truth, self.verdict, " ".join(reason.code for reason in nested)


def outcome_of(truth: Truth, seed: int = 0, cpu: float = 0) -> Outcome:
    """What the oracle says."""
    return Outcome(seed, right(truth), truth.verdict, truth.explanation, cpu)


def judged(seed: int, leader_killed: str = "") -> Outcome | None:
    """Play a seed. None if the product refuses such an experiment."""
    began = time.process_time()
    try:
        truth = played(drawn(seed, leader_killed), seed)
    except InvalidDocument:
        return None
    return outcome_of(truth, seed, time.process_time() - began)
