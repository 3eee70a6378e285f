"""The inputs that all parts of the planner share."""

from dataclasses import dataclass, field

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.verdicts.evaluation.evaluator import Evaluator


@dataclass(slots=True)
class PlanningRound:
    """The inputs of one round of planning."""

    state: ClusterState
    now_ms: int
    runs_per_node: dict[str, int] = field(default_factory=dict)
    """The number of runs on each node, including those planned in this round."""
    evaluator: Evaluator = field(default_factory=Evaluator)
    """The leader's evaluation of the tasks' services."""
