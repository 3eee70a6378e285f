"""The reasons why a planned run has to wait for other faults to end.

`raftchaos.cluster.admission.blast_radius` finds them, and `raftchaos.verdicts.wording.obstacle_text` describes them.
"""

from raftchaos.common.records.record import Count, Record
from raftchaos.common.schema.reason import NameSample


class _Obstacle(Record, frozen=True, array_like=True, tag=True):
    """The base class of obstacles. The name of a subclass is part of the stored format."""


class TooManyNodes(_Obstacle, frozen=True):
    """More nodes would have faults than a running task allows."""

    node_count: Count
    limiting_task: str
    max_nodes: Count


class TooManyPods(_Obstacle, frozen=True):
    """More pods would have faults than a running task allows."""

    pod_count: Count
    max_pods: Count


class TargetsBusy(_Obstacle, frozen=True):
    """Another run injects a conflicting fault into some of the run's targets."""

    targets: NameSample
    node: str


class TaskOnOtherNode(_Obstacle, frozen=True):
    """A sequential task still has a run on another node."""

    node: str


class StepOnSameNode(_Obstacle, frozen=True):
    """The node already has a live run of the same step."""

    node: str


RunObstacle = TooManyNodes | TooManyPods | TargetsBusy | TaskOnOtherNode | StepOnSameNode
