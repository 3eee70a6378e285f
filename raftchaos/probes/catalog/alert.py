"""The `alert` probe, which checks that no selected Prometheus or Alertmanager alert is firing."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import ONE_OR_MORE
from raftchaos.common.schema.violations import MissingField, Violation
from raftchaos.probes.catalog.base import (
    EvidenceSource,
    MonitoringServerParameters,
    PolledExpected,
    ProbeType,
    SampleKind,
    Text,
)


class AlertParameters(MonitoringServerParameters):
    """The alerts to watch. `url` is the address of a server that evaluates rules, or of an Alertmanager.

    That may be Prometheus, vmalert, Thanos, Mimir with the path `/prometheus`, or Grafana with the path
    `/api/prometheus/grafana`.
    """

    names: Annotated[
        Annotated[list[Text], Meta(min_length=1, max_length=limits.MAX_MATCH_VALUES), ONE_OR_MORE] | None,
        "Name of an alert, or a list. If the server has no rule with that name, the probe's result is unknown.",
    ] = None
    labels: Annotated[
        Annotated[dict[Text, Text], Meta(min_length=1, max_length=limits.MAX_MATCH_VALUES)] | None,
        "Selects the alerts that have all of these labels, such as {severity: critical}. If no rule of the server can "
        "raise such an alert, the probe's result is unknown.",
    ] = None

    def validate(self) -> Violation | None:
        if violation := super().validate():
            return violation
        if self.names is None and self.labels is None:
            return MissingField("names or labels")
        return None


class AlertExpected(PolledExpected):
    """None of the alerts may be firing. A pending one delays the verdict.

    Only an Alertmanager knows silences and inhibitions, so such alerts are ignored if `url` is an Alertmanager, and
    count otherwise. An Alertmanager knows no rules, so it cannot tell a misspelled name or label from a quiet alert.

    The result is unknown once an alert has become pending three times without firing. It is also unknown if
    Alertmanager considers an alert resolved only because the updates for that alert have stopped.
    """


PROBE = ProbeType(
    type="alert",
    source=EvidenceSource.MONITORING,
    parameters=AlertParameters,
    expect=AlertExpected,
    summary="none of the selected Prometheus or Alertmanager alerts is firing",
    example={"parameters": {"url": "http://127.0.0.1:9090", "names": ["HighErrorRate"]}},
    samples=SampleKind.ALERT,
)
