"""The responses of Prometheus' HTTP API, and of the servers that imitate it. Nothing here does I/O.

The types accept what Prometheus 2 and 3, VictoriaMetrics, vmalert, Mimir, Thanos and Grafana's alerting send. Where
one of them differs, the field says so. Each function raises `ProbeUnavailableError` for a response that it cannot use.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from http import HTTPStatus
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from raftchaos.measurements.probe_failures import (
    InvalidMonitoringResponse,
    MonitoringFailed,
    PartialMonitoringResponse,
    QueryRejected,
    UnsupportedResultType,
    excerpt,
)
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.http.response import HttpResponse

_HARMLESS_WARNING: Final = re.compile(r"PromQL info:|No StoreAPIs matched")
"""The warnings that leave a result complete: advice on a query, which Prometheus 2 lists among its warnings, and
Thanos' remark that no store has data for a time or a label."""
_DEFAULT_RULE_INTERVAL_SECONDS: Final = 60.0
_VMALERT_DELAY_SECONDS: Final = 30.0
"""The default of vmalert's `-rule.evalDelay`. Its API shows the delay only if a group has one of its own."""
_MIMIR_DELAY_SECONDS: Final = 60.0
"""The default of Mimir's `-ruler.evaluation-delay-duration`, which its API does not show."""

Labels = Mapping[str, str]

Sample = tuple[
    Annotated[float, msgspec.Meta(ge=0, le=2**32)],
    Annotated[str, msgspec.Meta(pattern=r"^[-+]?(NaN|Inf|[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?)$")],
]
"""A time in seconds since the epoch, and a number as text."""


class Series(msgspec.Struct):
    """One series of a query's result. It has no samples if it is a native histogram."""

    metric: dict[str, str] = {}
    value: Sample | None = None
    """The only sample, in the result of an instant query."""
    values: list[Sample] = []
    """The samples, in the result of a range query."""


class Matrix(msgspec.Struct, tag_field="resultType", tag="matrix"):
    """The result of a range query."""

    result: list[Series] | None = None


class _Vector(msgspec.Struct, tag_field="resultType", tag="vector"):
    result: list[Series] | None = None


class _Scalar(msgspec.Struct, tag_field="resultType", tag="scalar"):
    result: Sample


class _String(msgspec.Struct, tag_field="resultType", tag="string"):
    pass


class Metadata(msgspec.Struct):
    """What a target declares about a metric."""

    type: str


class Alert(msgspec.Struct, rename="camel"):
    """An alert that a rule has raised.

    Grafana has its own words for the states, and may append a reason, as in `Alerting (NoData)`.
    """

    labels: dict[str, str]
    state: str
    active_at: str | None = None

    @property
    def is_firing(self) -> bool:
        """Whether the alert is firing. One that Grafana calls recovering is kept firing for some time."""
        return self.state.lower().startswith(("firing", "alerting", "recovering"))

    @property
    def is_pending(self) -> bool:
        """Whether the alert's condition holds, but not yet for long enough."""
        return self.state.lower().startswith("pending")


class Rule(msgspec.Struct, rename="camel"):
    """An alerting or a recording rule."""

    type: str
    name: str
    query: str = ""
    labels: dict[str, str] | None = None
    alerts: list[Alert] | None = None
    """The alerts of the rule. vmalert and Grafana leave the field out if there are none."""
    health: str = "ok"
    last_error: str = ""
    is_paused: bool = False
    """Whether Grafana has been told not to evaluate the rule."""
    datasource_type: str | None = None
    """The query language. Only vmalert has this field."""

    @property
    def is_broken(self) -> bool:
        """Whether the last evaluation has failed, or in Grafana has found no data."""
        return self.health in ("err", "error", "nodata")

    @property
    def is_evaluated(self) -> bool:
        """Whether the rule has run since the server loaded it."""
        return self.health != "unknown"


class RuleGroup(msgspec.Struct):
    """Rules that are evaluated together. Times are in seconds."""

    rules: list[Rule] | None = None
    interval: float = _DEFAULT_RULE_INTERVAL_SECONDS
    eval_delay: float = _VMALERT_DELAY_SECONDS
    source_tenants: list[str] | msgspec.UnsetType | None = msgspec.field(default=msgspec.UNSET, name="sourceTenants")
    """The tenants whose series the rules read. Only Mimir has this field."""

    def evaluation_lag(self, rule: Rule) -> float:
        """Return how far into the past an evaluation may look. vmalert also rounds its time down to the interval."""
        if rule.datasource_type is not None:
            return self.eval_delay + self.interval
        return 0.0 if self.source_tenants is msgspec.UNSET else _MIMIR_DELAY_SECONDS


class RuleGroups(msgspec.Struct):
    """The rules of a server."""

    groups: list[RuleGroup] | None = None

    def of_type(self, rule_type: Literal["alerting", "recording"]) -> list[tuple[RuleGroup, Rule]]:
        """Return the rules of one type, each with its group."""
        return [(group, rule) for group in self.groups or () for rule in group.rules or () if rule.type == rule_type]


class ManagedAlert(msgspec.Struct, rename="camel"):
    """An alert in an Alertmanager."""

    labels: dict[str, str]
    updated_at: datetime
    ends_at: datetime
    """The time at which the alert expires, unless its source sends it again."""


class _Success[T](msgspec.Struct, rename="camel"):
    status: Literal["success"]
    data: T
    warnings: list[str] | None = None
    is_partial: bool = False
    """A cluster of VictoriaMetrics sets this, instead of a warning, if a storage node has not responded."""


class _Error(msgspec.Struct):
    error: str


class Answer[T](NamedTuple):
    """The data of a response, and the server's statement that some data may be missing, if it made one."""

    data: T
    omission: PartialMonitoringResponse | None

    def complete(self) -> T:
        """Return the data, unless some of it may be missing."""
        if self.omission is not None:
            raise ProbeUnavailableError(self.omission)
        return self.data


def decode_answer[T](response: HttpResponse, data_type: type[T]) -> Answer[T]:
    """Return the `data` of a response of Prometheus' API."""
    body = _decode(response, _Success[data_type])  # type: ignore[valid-type]
    warning = next((warning for warning in body.warnings or () if not _HARMLESS_WARNING.match(warning)), None)
    is_partial = warning is not None or body.is_partial
    return Answer(body.data, PartialMonitoringResponse(warning) if is_partial else None)


def decode_instant(response: HttpResponse) -> list[Series]:
    """Return the complete result of an instant query. A scalar is a series without labels."""
    answer: Answer[_Vector | _Scalar | Matrix | _String]
    answer = decode_answer(response, _Vector | _Scalar | Matrix | _String)  # type: ignore[arg-type]
    match data := answer.complete():
        case _Vector():
            return data.result or []
        case _Scalar():
            return [Series(value=data.result)]
        case _:
            raise ProbeUnavailableError(UnsupportedResultType(str(data.__struct_config__.tag)))


def decode_managed_alerts(response: HttpResponse) -> list[ManagedAlert]:
    """Return the alerts in a response of an Alertmanager."""
    return _decode(response, list[ManagedAlert])


def _decode[T](response: HttpResponse, body_type: type[T]) -> T:
    try:
        return msgspec.json.decode(response.text, type=body_type)
    except msgspec.DecodeError, RecursionError:
        raise ProbeUnavailableError(_failure_of(response)) from None


def _failure_of(response: HttpResponse) -> QueryRejected | MonitoringFailed | InvalidMonitoringResponse:
    try:
        error = msgspec.json.decode(response.text, type=_Error).error
    except msgspec.DecodeError, RecursionError:
        return InvalidMonitoringResponse(response.status, excerpt(response.text))
    return MonitoringFailed(error) if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR else QueryRejected(error)
