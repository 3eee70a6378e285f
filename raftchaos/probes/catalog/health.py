"""The `health` probe, which checks the health score (0 to 100) that raftchaos computes for each node."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.base import SpecModel
from raftchaos.probes.catalog.base import EvidenceSource, PolledExpected, ProbeType


class HealthParameters(SpecModel):
    """There are no parameters. Each node that runs the probe reads its own score."""


class HealthExpected(PolledExpected):
    """The minimum health of a node."""

    above: Annotated[
        float,
        Meta(gt=0, le=100),
        "Minimum health score, above 0, at most 100. A node without traffic has no score, so the probe's result is "
        "unknown.",
    ]


PROBE = ProbeType(
    type="health",
    source=EvidenceSource.OWN_MEASUREMENTS,
    parameters=HealthParameters,
    expect=HealthExpected,
    summary="the health score of a node is high enough",
    example={"from": "targets", "expect": {"above": 60.0}},
    is_safeguard=True,
)
