"""An objective: a metric that the peers forecast, and optionally the limits within which it should stay."""

from enum import StrEnum
from typing import Any, Final, Literal

from msgspec import field

from raftchaos.common.records.record import Finite, Record

DAY_SECONDS: Final = 86_400
"""The unit of a countdown."""

ObjectiveUnit = Literal["s", "ms", "bytes", "ratio", "%", "per second", "bytes per second", ""]
"""The units that an objective can have. A `ratio` is shown as a percentage, and the empty string as a plain number."""


class ObjectiveKind(StrEnum):
    """What an objective measures: one of the four golden signals (Site Reliability Engineering, chapter 6)."""

    TRAFFIC = "traffic"
    ERRORS = "errors"
    LATENCY = "latency"
    SATURATION = "saturation"


class PrometheusSource(Record, frozen=True, tag="prometheus", omit_defaults=True):
    """A PromQL query, which may return many series. It holds the names of secrets, but no credentials."""

    url: str
    query: str
    secret_headers: dict[str, str] = field(default_factory=dict)
    """For each request header, the name of the peer's secret that holds its value."""
    ca_file: str | None = None
    verify: bool = True
    proxy_url: str | None = None
    tenant_headers: dict[str, str] = field(default_factory=dict)
    """The request headers that name a tenant, such as `X-Scope-OrgID`, with their values. These are no secrets."""

    def probe_parameters(self) -> dict[str, Any]:
        """Return the `parameters` of the `prometheus` probe that sends the same query to the same server."""
        secret_headers = {header: {"valueFrom": secret} for header, secret in self.secret_headers.items()}
        headers = {**self.tenant_headers, **secret_headers}
        parameters = {
            "url": self.url,
            "headers": headers or None,
            "caFile": self.ca_file,
            "verify": self.verify,
            "proxyUrl": self.proxy_url,
            "query": self.query,
        }
        return {key: value for key, value in parameters.items() if value is not None}


class RecordedSource(Record, frozen=True, tag="recorded"):
    """A metric that a peer records itself, such as `latency_p95{proxy="redis"}`."""

    metric: str


class Objective(Record, frozen=True, kw_only=True, omit_defaults=True):
    """A metric to forecast. The limits are in the metric's own unit, and apply to each of its series."""

    name: str
    """A DNS label, or for a recorded metric the name of that metric."""
    kind: ObjectiveKind
    source: PrometheusSource | RecordedSource
    below: Finite | None = None
    """The value below which each series should stay."""
    above: Finite | None = None
    """The value above which each series should stay."""
    alert_on_anomalies: bool = False
    """Whether anomalies raise an alert. A limit always does."""
    maximum: Finite | None = None
    """The highest value that a series can have, such as 1 for a share. No forecast goes beyond it."""
    is_transient: bool = False
    """Whether series end as a matter of course, as those of pods do. One that ends without a warning is not missed."""
    is_countdown: bool = False
    """Whether each series is the number of days until a date, such as the expiry of a certificate.

    Such a series falls by one each day, so it needs neither a history nor a forecast. Its only limit is `above`,
    the number of days at which its warning begins.
    """

    unit: ObjectiveUnit | None = None
    """The unit of the query's values, or None if it follows from the names of its metrics."""

    @property
    def limits(self) -> dict[str, float]:
        """The limits that are set, under the keys `above` and `below`, as in the `expect` of a `prometheus` probe."""
        limits = {"above": self.above, "below": self.below}
        return {side: limit for side, limit in limits.items() if limit is not None}

    @property
    def has_limit(self) -> bool:
        """Whether the objective has an upper or a lower limit."""
        return self.below is not None or self.above is not None
