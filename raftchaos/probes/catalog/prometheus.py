"""The `prometheus` probe, which checks the values of an instant query."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.probes.catalog.base import (
    EvidenceSource,
    MonitoringServerParameters,
    PolledExpected,
    ProbeType,
    SampleKind,
    Text,
)

QueryValue = Annotated[float, Meta(ge=-1e300, le=1e300)]


class PrometheusParameters(MonitoringServerParameters):
    """A query to Prometheus or a compatible server. `url` is the address of the server."""

    query: Annotated[
        Text,
        "An instant query in PromQL. If it returns no series or NaN, the probe's result is unknown. Add `or "
        "vector(0)` to treat an empty result as zero. The verdict allows for the scrape interval and the query's "
        "window, which `--dry-run` shows.",
    ]


class PrometheusExpected(PolledExpected):
    """The range in which every value of the query must lie. At least one field is required."""

    above: Annotated[QueryValue | None, "Every value must be above this number."] = None
    below: Annotated[QueryValue | None, "Every value must be below this number."] = None
    equals: Annotated[QueryValue | None, "Every value must equal this number."] = None

    def validate(self) -> Violation | None:
        if self.above is None and self.below is None and self.equals is None:
            return MissingField("above, below or equals, such as below: 0.01")
        if self.equals is not None and (self.above is not None or self.below is not None):
            return FieldConflict("either equals or a range (above, below), not both")
        if self.above is not None and self.below is not None and self.above >= self.below:
            return FieldConflict("`above` to be less than `below`; otherwise no value can satisfy both")
        return None


PROBE = ProbeType(
    type="prometheus",
    source=EvidenceSource.MONITORING,
    parameters=PrometheusParameters,
    expect=PrometheusExpected,
    summary="all values of a PromQL query are in the expected range",
    example={"parameters": {"url": "http://127.0.0.1:9090", "query": "up"}, "expect": {"equals": 1.0}},
    found_description="the value of the first series",
    samples=SampleKind.METRIC,
)
