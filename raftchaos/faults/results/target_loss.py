"""The loss of a target while a run was active. A fault ends with its target, such as a process or a pod."""

from raftchaos.common.records.record import Count, Record


class TargetLoss(Record, frozen=True, array_like=True):
    """The first loss of a target in a run. Times are in milliseconds since the run's faults became active."""

    cause: str
    """The node's description of the loss, such as "the process 4711 has exited"."""
    after_ms: Count
    """The time at which the node noticed the loss. Until then, the faults were active on all targets."""
    last_after_ms: Count | None = None
    """The time at which the run lost its last target, or None while a target remains."""
