"""The properties of a metric that the analyses need besides its readings."""

from dataclasses import dataclass
from typing import Literal

from raftchaos.analytics.spec.objective import ObjectiveKind

Resource = Literal["cpu", "memory", "disk"]


@dataclass(frozen=True, kw_only=True)
class MetricDescriptor:
    """The properties of a recorded metric, or of one series of an objective."""

    name: str
    """The name with its labels, such as `latency_p95{proxy="web"}`."""
    label: str
    """The name for readers, such as `p95 latency of proxy web`."""
    kind: ObjectiveKind
    unit: str
    """The unit of the readings, which is empty if it is unknown."""
    bounds: tuple[float, float]
    """The lowest and the highest value that the metric can have. They may be infinite."""
    resource: Resource | None = None
    """The resource of the peer's host whose usage the metric is, if any."""
    objective: str | None = None
    """The name of the objective whose query returns the metric. A recorded metric has none."""

    @property
    def is_exhaustible(self) -> bool:
        """Whether the metric is an amount that builds up and can run out, and not a load that comes and goes."""
        return self.kind is ObjectiveKind.SATURATION and self.resource != "cpu"
