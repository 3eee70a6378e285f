"""The ground truth of an experiment: what really happened, and what each probe could observe."""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.verdicts.metrics import QueryResult
from tests.verdicts.services import Response
from tests.verdicts.situations import LOAD, PROXY, WRITES, Situation

StepKey = tuple[int, int]
"""The iteration of a step, starting at 1, and its index, starting at 0."""


class Tick(NamedTuple):
    """The state of the simulation during half a second."""

    at: int
    """The start time in milliseconds."""
    state: str
    """The state of the service."""
    active: frozenset[StepKey]
    """The steps whose faults were active, excluding those between two pulses and those without a target."""
    only_other_faults: bool
    """Whether only another experiment's faults can have hurt the service."""
    other_fault_active: bool
    """Whether another experiment's fault was active."""
    sequential_node: str = ""
    """The node that has the faults in sequential mode."""
    running: frozenset[StepKey] = frozenset()
    """The steps that had begun and not ended, including those between two pulses and those without a target."""
    refuses_writes: bool = False
    """Whether the service refused writes."""


@dataclass
class Truth:
    """The record of an experiment from its submission on, and its verdict."""

    situation: Situation
    ticks: list[Tick] = field(default_factory=list)
    responses: dict[str | int, list[Response]] = field(default_factory=lambda: defaultdict(list))
    """The responses to the clients (PROXY), to the loads (LOAD, WRITES), and to each polling probe (by index)."""
    extra_responses: dict[int, list[Response]] = field(default_factory=lambda: defaultdict(list))
    """The responses to the checks that a polling probe made between its regular ones."""
    query_results: dict[int, list[QueryResult]] = field(default_factory=lambda: defaultdict(list))
    """The distinct results that each Prometheus probe has received. `responses` has them at the time of the scrape."""
    affected_calls: dict[tuple[StepKey, str], int] = field(default_factory=lambda: defaultdict(int))
    """The number of the service's calls that a step's faults affected, by step and node."""
    active_seconds: dict[tuple[StepKey, str], float] = field(default_factory=lambda: defaultdict(float))
    """The time for which a step was active, by step and node."""
    cut: dict[StepKey, list[Tick]] = field(default_factory=dict)
    """The ticks that would have followed in each step that was ended early."""
    target_lost_ms: dict[tuple[StepKey, str], int] = field(default_factory=dict)
    """The time at which the target of a step disappeared, by step and node."""
    stage_values: dict[int, float] = field(default_factory=dict)
    """The strength of each stage of a bisection, by step index."""
    breaker_opened: bool = False
    """Whether the service's circuit breaker was open."""
    samples_lost: bool = False
    """Whether a new leader missed some responses because the peer that had them was dead."""
    verdict: str = ""
    explanation: Explanation = field(default_factory=Explanation)

    @property
    def reason(self) -> str:
        """The explanation of the verdict in one line."""
        return describe_explanation(self.explanation)

    def seen(self, probe_index: int) -> list[Response]:
        """Return the responses that a probe could observe."""
        source = self.situation.probes[probe_index].source
        return self.responses[source if source in (PROXY, LOAD, WRITES) else probe_index]
