"""The `assertions` of an experiment: conditions that are evaluated at its end, over all recorded data."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.model.schema.base import SpecModel
from raftchaos.model.schema.values import Duration, ProxyName, StepName
from raftchaos.model.schema.violations import FieldConflict, Violation
from raftchaos.model.state.resolved import AssertionKind, ResolvedAssertion

SUBJECT_FIELDS: Final = {
    AssertionKind.HOLDS: "probe",
    AssertionKind.DETECTS: "probe",
    AssertionKind.RECOVERS: "probe",
    AssertionKind.AMPLIFICATION: "proxy",
    AssertionKind.BREAKER: "proxy",
    AssertionKind.ANOMALIES: "",
}
"""The field that names the subject of each kind of assertion, or "" if it has no subject."""


class Assertion(SpecModel):
    """A condition on a probe, on a proxy, or on all recorded metrics."""

    probe: Annotated[StepName | None, "Name of the probe of the steady state that it is about."] = None
    proxy: Annotated[ProxyName | None, "Name of the proxy that it is about, on all nodes together."] = None
    holds_for_share: Annotated[
        Annotated[float, Meta(gt=0, le=1)] | None,
        "For a probe: at least this share of its results is as expected (for traffic: of the requests), above 0, "
        "at most 1, such as 0.99. A missing result counts as unexpected.",
    ] = None
    detects_within_seconds: Annotated[
        Duration | None,
        "For a probe: its first unexpected result comes within this many seconds of the first fault. With an "
        "`alert`: your monitoring notices.",
    ] = None
    recovers_within_seconds: Annotated[
        Duration | None, "For a probe: it holds again within this many seconds after the last fault was reverted."
    ] = None
    retry_amplification_below: Annotated[
        Annotated[float, Meta(ge=1, le=1000)] | None,
        "For a proxy: while faults are active, the request rate grows by less than this factor, 1 to 1000.",
    ] = None
    breaker_opens_within_seconds: Annotated[
        Duration | None,
        "For a proxy: requests to it stop within this many seconds of the first fault, while it is active.",
    ] = None
    unexpected_anomalies_at_most: Annotated[
        Annotated[int, Meta(ge=0, le=1000)] | None,
        "The peers find at most this many anomalies that the faults on their own node do not explain, 0 to 1000. The "
        "task waits for their analysis, up to 80 s after the last fault.",
    ] = None

    def validate(self) -> Violation | None:
        claims = self._claims()
        if len(claims) != 1:
            return FieldConflict(f"exactly one of {', '.join(SUBJECT_FIELDS)}")
        subject = SUBJECT_FIELDS[claims[0]]
        given_subjects = [name for name in ("probe", "proxy") if getattr(self, name) is not None]
        required_subjects = [subject] if subject else []
        if given_subjects != required_subjects:
            requirement = f"the name of a {subject} next to it" if subject else "neither probe nor proxy next to it"
            return FieldConflict(f"{claims[0]} with {requirement}")
        return super().validate()

    def _claims(self) -> list[AssertionKind]:
        fields = self.to_document()
        return [claim for claim in SUBJECT_FIELDS if claim in fields]

    def resolve(self) -> ResolvedAssertion:
        """Return the assertion in the form that the replicated log stores."""
        (claim,) = self._claims()
        return ResolvedAssertion(claim, float(self.to_document()[claim]), self.probe or self.proxy or "")
