"""What really happened in an experiment, and what each of its probes could see."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.sentences import describe_explanation
from tests.verdicts.services import Answer
from tests.verdicts.situations import LOAD, PROXY, Situation

Place = tuple[int, int]
"""A step: the iteration, from 1, and its number, from 0."""


class Moment(NamedTuple):
    """Half a second."""

    at: int
    """When it began, ms."""
    state: str
    """How the service was."""
    active: frozenset[Place]
    """The steps whose faults were on, pulses considered."""
    alone: bool
    """Whether only somebody else's faults can have hurt the service."""
    beside: bool
    """Whether somebody else's fault was on."""
    turn: str = ""
    """The node that has the faults, if one after another runs the steps."""
    running: frozenset[Place] = frozenset()
    """The steps that had begun and not ended, also between their pulses."""


@dataclass
class Truth:
    """All of it, from the submission on, and the verdict."""

    situation: Situation
    moments: list[Moment] = field(default_factory=list)
    answers: dict[str | int, list[Answer]] = field(default_factory=lambda: defaultdict(list))
    """To the clients (PROXY), to the load (LOAD), and to each probe that asks for itself, by its number."""
    met: dict[tuple[Place, str], int] = field(default_factory=lambda: defaultdict(int))
    """How many calls of the service the faults of a step met on a node."""
    lasted: dict[tuple[Place, str], float] = field(default_factory=lambda: defaultdict(float))
    """For how many seconds a step was active on a node."""
    cut: dict[Place, list[Moment]] = field(default_factory=dict)
    """The rest of a step that was ended early, as it would have been."""
    values: dict[int, float] = field(default_factory=dict)
    """Of the stages of a search, by the number of the step."""
    opened: bool = False
    """Whether the service's circuit breaker was open."""
    lost: bool = False
    """Whether a new leader could not hear all answers, because the peer that had them was gone."""
    verdict: str = ""
    explanation: Explanation = field(default_factory=Explanation)

    @property
    def reason(self) -> str:
        """The explanation of the verdict in one line."""
        return describe_explanation(self.explanation)

    def seen(self, place: int) -> list[Answer]:
        """The answers that a probe could judge by."""
        asks = self.situation.probes[place].asks
        return self.answers[asks if asks in (PROXY, LOAD) else place]
