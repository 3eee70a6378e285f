"""alert: none of these alerts fires."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.part import ONE_OR_MORE
from raftchaos.model.probes.base import AnswersExpected, ProbeType, ServerParameters, Text
from raftchaos.model.violations import MissingField, Violation


class AlertParameters(ServerParameters):
    """Which alerts of a Prometheus or Alertmanager server; `url` is the address of the server."""

    names: Annotated[
        Annotated[list[Text], Meta(min_length=1, max_length=limits.MATCH_VALUES), ONE_OR_MORE] | None,
        "Name of an alert, or a list. If Prometheus has no rule of that name, the probe is unknown.",
    ] = None
    labels: Annotated[
        Annotated[dict[Text, Text], Meta(min_length=1, max_length=limits.MATCH_VALUES)] | None,
        "Only alerts with all these labels, such as {severity: critical}.",
    ] = None

    def validate(self) -> Violation | None:
        return super().validate() or (
            MissingField("names or labels") if self.names is None and self.labels is None else None
        )


class AlertExpected(AnswersExpected):
    """No fields: none of the alerts may fire. Pending, silenced and inhibited alerts do not count. The probe is unknown
    once an alert has been pending three times, and if an Alertmanager takes one for over without news of it."""


PROBE = ProbeType(
    type="alert",
    parameters=AlertParameters,
    expect=AlertExpected,
    summary="none of these alerts of Prometheus or Alertmanager fires",
    example={"parameters": {"url": "http://127.0.0.1:9090", "names": ["HighErrorRate"]}},
)
