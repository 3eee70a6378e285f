"""The `safety` section of an experiment: limits on its blast radius and duration, and safeguards.

A *safeguard* is a built-in protection that an experiment can disable.
"""

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.common.schema.values import NodeCount, WholePercent
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.probes.catalog import health
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe, SourcePolicy

# Three samples must fail, because even a very brief anomaly can lower the health score in two consecutive samples.
_HEALTH_FAILURE_THRESHOLD: Final = 3


class Safety(SpecModel):
    """Safety limits, which apply regardless of what the steps say."""

    max_nodes: Annotated[NodeCount | None, "Maximum number of nodes that may have faults at the same time."] = None
    max_percent: Annotated[
        WholePercent | None,
        "Maximum percentage of the active nodes that may have faults at the same time, 1 to 100. The result is "
        "rounded down, but is at least one node.",
    ] = None
    max_pods: Annotated[
        Annotated[int, Meta(ge=1, le=limits.MAX_STEP_PODS)] | None,
        "Maximum number of Kubernetes pods that may have faults at the same time.",
    ] = None
    abort_on_health_below: Annotated[
        Annotated[float, Meta(gt=0, le=100)] | None,
        "Minimum health score of each target, above 0, at most 100. This is shorthand for a steady-state health probe "
        "that applies from before the first fault until the last fault is reverted. The probe fails if the score is "
        "lower or unknown in three consecutive 5 s samples.",
    ] = None
    deadline_seconds: Annotated[
        float,
        Meta(gt=0, le=limits.MAX_DEADLINE),
        "Time limit for the task, in seconds, at most a week; default 3600. A task that takes longer is stopped, and "
        "its faults are reverted.",
    ] = limits.DEFAULT_DEADLINE
    require_approval: Annotated[
        bool,
        "Whether the task waits until someone other than its submitter approves it (`raftchaos task approve`); "
        "default false.",
    ] = False
    disable_safeguards: Annotated[
        list[Literal["selfHarm", "kubeletProbes"]],
        UNIQUE_ITEMS,
        "Safeguards to switch off. selfHarm: spares the peers' own traffic when a host is cut off, and rejects other "
        "faults that would cut a peer off from its cluster or from loopback, and faults that fill the file system that "
        "holds /, the peer's data or its logs; kubeletProbes: exempts the kubelet's probes from network faults, so "
        "that pods stay ready.",
    ] = []
    allow: Annotated[
        list[Literal["closeDatabaseConnections", "disableTls", "restartDependency", "restartService", "replacePods"]],
        UNIQUE_ITEMS,
        "Side effects that a proxy fault on pods, or a fault with `dependency` or `externalHost`, may have. "
        "closeDatabaseConnections: closes connections that are not known to be HTTP, which can lose a transaction; "
        "disableTls: makes a database's clients connect without TLS, so that their statements can be read; "
        "restartDependency: restarts the dependency that a step names, which affects all of its clients and may lose "
        "data; restartService: restarts the service that a step names, or the service of the experiment's cell if "
        "it stays broken, which interrupts its clients and its work; replacePods: evicts or rolls out the pods of the "
        "workload that a step names.",
    ] = []

    def to_limits(self) -> SafetyLimits:
        """Return the limits on the blast radius in the form that the replicated log stores."""
        return SafetyLimits(self.max_nodes, self.max_percent, self.max_pods)

    def implied_probes(self) -> tuple[ResolvedProbe, ...]:
        """Return the health probe that `abortOnHealthBelow` stands for, or an empty tuple if that field is not set."""
        if self.abort_on_health_below is None:
            return ()
        probe = ResolvedProbe(
            name=health.PROBE.type,
            type=health.PROBE.type,
            parameters={},
            expect={"above": self.abort_on_health_below},
            during=(ProbePhase.BEFORE, ProbePhase.CHAOS),
            source_nodes=SourcePolicy.TARGETS,
            interval_seconds=limits.HEALTH_SAMPLE_SECONDS,
            failure_threshold=_HEALTH_FAILURE_THRESHOLD,
        )
        return (probe,)
