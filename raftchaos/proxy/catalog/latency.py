"""The `latency` fault: a proxy delays the data that it relays."""

import itertools
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos.common.schema.base import Constraint, SpecModel
from raftchaos.common.schema.values import Direction, Milliseconds, Percent
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionOrRequestParameters, ProxyFaultType

_MAX_QUANTILES: Final = 64


class Quantile(SpecModel):
    """A point of a measured latency distribution."""

    percent: Annotated[Percent, "Percentage of the measured delays that were at most latencyMs."]
    latency_ms: Annotated[Milliseconds, "Delay at this percentile, in milliseconds, 0 to 600000."]


def _is_monotonic(points: Sequence[Quantile]) -> bool:
    return all(
        before.percent < after.percent and before.latency_ms <= after.latency_ms
        for before, after in itertools.pairwise(points)
    )


_Quantiles = Annotated[
    list[Quantile],
    Meta(min_length=1, max_length=_MAX_QUANTILES),
    Constraint(_is_monotonic, "quantiles with increasing percent and non-decreasing latencyMs"),
]


class LatencyParameters(ConnectionOrRequestParameters):
    """Delays the data that flows through a proxy. If `match` has HTTP fields, only matching requests are affected."""

    latency_ms: Annotated[
        Milliseconds, "Delay in milliseconds, 0 to 600000; default 100. With jitter, this is the mean delay."
    ] = 100.0
    jitter_ms: Annotated[
        Milliseconds,
        "Random variation of the delay, in milliseconds, 0 to 600000; default 0. It is the maximum deviation from "
        "latencyMs for the uniform distribution, and the standard deviation for normal and pareto. Delays are never "
        "below zero.",
    ] = 0.0
    distribution: Annotated[
        Literal["uniform", "normal", "pareto"],
        "Distribution of the delays: uniform (the default), normal, or pareto. With pareto, most delays are slightly "
        "below the mean and a few are very long, as on a busy network.",
    ] = "uniform"
    quantiles: Annotated[
        _Quantiles | None,
        "A measured latency distribution, used instead of latencyMs, jitterMs and distribution: a list of {percent, "
        "latencyMs}, such as p50 and p99. Between adjacent points, delays are drawn uniformly.",
    ] = None
    direction: Annotated[
        Direction,
        "Which data is delayed: downstream (responses from the service, the default), upstream (requests to it), "
        "or both.",
    ] = "downstream"

    every_event: Annotated[
        bool,
        "Whether each event of a stream is delayed relative to the previous one, as with a slow language model; "
        "default false. If false, the stream is delayed as a whole.",
    ] = False

    def validate(self) -> Violation | None:
        if violation := super().validate():
            return violation
        if self.quantiles is None:
            if not (self.latency_ms or self.jitter_ms):
                return FieldConflict("latencyMs or jitterMs above 0, or nothing would be delayed")
            return None
        has_default_delay = (self.latency_ms, self.jitter_ms, self.distribution) == (100.0, 0.0, "uniform")
        if not has_default_delay:
            return FieldConflict("either quantiles or the parameters latencyMs, jitterMs and distribution, not both")
        return None

    @classmethod
    def merge(cls, defaults: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
        """Return `defaults` updated with `overrides`.

        A delay can be specified in two forms: as measured quantiles, or as a parametric distribution. If `overrides`
        uses one form, the parameters of the other form are dropped from `defaults`.
        """
        measured_form = {"quantiles"}
        parametric_form = {"latencyMs", "jitterMs", "distribution"}
        for form, other_form in ((measured_form, parametric_form), (parametric_form, measured_form)):
            if form & overrides.keys():
                defaults = {key: value for key, value in defaults.items() if key not in other_form}
        return {**defaults, **overrides}


FAULT = ProxyFaultType(
    type="latency",
    parameters=LatencyParameters,
    protocol="tcp",
    summary="data through a proxy is delayed, by a fixed time or a distribution",
    symptom="slow",
    activity_phrase="while it was slowed",
    example={"latencyMs": 300.0},
    affects_calls_unevenly=False,
    call_delay="latencyMs",
)
