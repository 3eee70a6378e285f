"""The `safety` section of an experiment: limits on its blast radius and duration, and safety nets.

A *safety net* is a built-in protection that an experiment can *disarm*, that is, switch off.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probes import health
from raftchaos.model.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.model.schema.values import NodeCount, PositivePercent, WholePercent
from raftchaos.model.state.resolved import ProbePhase, ResolvedProbe, SafetyLimits, SourcePolicy

_HEALTH_FAILURE_THRESHOLD: Final = 3  # Even a very brief anomaly can affect two consecutive samples.
SELF_HARM: Final = "selfHarm"
"""The safety net that rejects faults which could harm the peer itself.

These are faults that would cut the peer off from its cluster or from loopback, that name no host or port, or that would
fill the disk of the machine or the peer.
"""

DEFAULT_CUSTOMERS_PERCENT: Final = 5.0
DEFAULT_MAX_FAILED_REQUESTS: Final = 2_000

DISARM_HINT: Final = f"set `safety: {{disarm: [{SELF_HARM}]}}` (by hand `--disarm {SELF_HARM}`) if this is intended"


class Safety(SpecModel):
    """Safety limits, which apply regardless of what the steps say."""

    max_nodes: Annotated[NodeCount | None, "How many nodes may have faults at the same time."] = None
    max_percent: Annotated[
        WholePercent | None,
        "Percentage of the active nodes that may have faults at the same time, 1 to 100, rounded down, at least "
        "one node.",
    ] = None
    max_pods: Annotated[
        Annotated[int, Meta(ge=1, le=limits.MAX_STEP_PODS)] | None,
        "How many pods of Kubernetes may have faults at the same time.",
    ] = None
    abort_on_health_below: Annotated[
        Annotated[float, Meta(gt=0, le=100)] | None,
        "Short for a probe of the steady state: the health of each target is at least this, above 0 and at most "
        "100, before the first fault and until the last one is reverted. Three readings of 5 s in a row that are "
        "lower or unknown are a breach.",
    ] = None
    customers_percent: Annotated[
        PositivePercent | None,
        "For a search (`explore`): the percentage of the requests at its entry that may take part, above 0, at "
        "most 100; if omitted, 5, with a `load` 100.",
    ] = None
    failed_requests_at_most: Annotated[
        Annotated[int, Meta(ge=1, le=1_000_000_000)] | None,
        "For a search: it ends when its faults have made this many requests fail; if omitted, 2000.",
    ] = None
    deadline_seconds: Annotated[
        float,
        Meta(gt=0, le=limits.MAX_DEADLINE),
        "A task that takes longer is ended and its faults are reverted; in seconds, at most a week, default 3600. "
        "For a search that is a normal end, after a day at most.",
    ] = limits.DEFAULT_DEADLINE
    require_approval: Annotated[
        bool,
        "Whether it waits until someone other than its submitter has approved it (`raftchaos task approve`); "
        "default false.",
    ] = False
    disarm: Annotated[
        list[Literal["selfHarm", "kubeletProbes"]],
        UNIQUE_ITEMS,
        "Safety nets to switch off: selfHarm (refuses faults that would cut a peer off from its own cluster or "
        "from loopback, those that name neither a host nor a port, and those that fill the file system of /, of "
        "the peer's data or of its logs); kubeletProbes (keeps the faults of proxies off the kubelet's probes, so "
        "that pods stay in their service).",
    ] = []

    def to_limits(self) -> SafetyLimits:
        """Return the limits on the blast radius in their resolved form."""
        return SafetyLimits(self.max_nodes, self.max_percent, self.max_pods)

    def implied_probes(self) -> tuple[ResolvedProbe, ...]:
        """Return the health probe for which `abortOnHealthBelow` is a shorthand, if that field is set."""
        if self.abort_on_health_below is None:
            return ()
        probe = ResolvedProbe(
            name=health.PROBE.type,
            type=health.PROBE.type,
            parameters={},
            expect={"above": self.abort_on_health_below},
            during=(ProbePhase.BEFORE, ProbePhase.CHAOS),
            asked_by=SourcePolicy.TARGETS,
            interval_seconds=limits.HEALTH_SAMPLE_SECONDS,
            failure_threshold=_HEALTH_FAILURE_THRESHOLD,
        )
        return (probe,)
