"""The `assertions` of an experiment: conditions that are evaluated over all recorded data when the experiment ends.

The *subject* of an assertion is the probe or proxy that it applies to. The *kind* of an assertion is the field
that states its condition, such as `minSuccessRate`.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.values import Duration, ProxyName, StepName
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion

SUBJECT_FIELDS: Final = {
    AssertionKind.MIN_SUCCESS_RATE: "probe",
    AssertionKind.MAX_DETECTION_SECONDS: "probe",
    AssertionKind.MAX_RECOVERY_SECONDS: "probe",
    AssertionKind.MAX_RETRY_AMPLIFICATION: "proxy",
    AssertionKind.MAX_BREAKER_TRIP_SECONDS: "proxy",
    AssertionKind.MAX_UNEXPECTED_ANOMALIES: None,
}
"""For each kind of assertion, the field that names its subject, or None if that kind has no subject."""


class Assertion(SpecModel):
    """A condition on a probe, on a proxy, or on all recorded metrics."""

    probe: Annotated[StepName | None, "Name of the steady-state probe that the assertion applies to."] = None
    proxy: Annotated[
        ProxyName | None, "Name of the proxy that the assertion applies to, combined across all nodes."
    ] = None
    min_success_rate: Annotated[
        Annotated[float, Meta(gt=0, le=1)] | None,
        "For a probe: minimum share of its results that must be good, above 0, at most 1, such as 0.99. For a traffic "
        "probe, this is a share of the requests. A missing result counts as bad.",
    ] = None
    max_detection_seconds: Annotated[
        Duration | None,
        "For a probe: maximum time from the first fault to the probe's first bad result, in seconds. With an `alert` "
        "probe, this checks that your monitoring notices the fault.",
    ] = None
    max_recovery_seconds: Annotated[
        Duration | None,
        "For a probe: maximum time from reverting the last fault until the probe passes again, in seconds.",
    ] = None
    max_retry_amplification: Annotated[
        Annotated[float, Meta(ge=1, le=1000)] | None,
        "For a proxy: while faults are active, the request rate must grow by less than this factor, 1 to 1000.",
    ] = None
    max_breaker_trip_seconds: Annotated[
        Duration | None,
        "For a proxy: maximum time from the first fault until clients stop sending requests, in seconds. The clients "
        "must stop before the fault ends.",
    ] = None
    max_unexpected_anomalies: Annotated[
        Annotated[int, Meta(ge=0, le=1000)] | None,
        "Maximum number of anomalies that are not explained by faults on the same node, 0 to 1000. The task waits up "
        "to 80 s after the last fault for the peers' analysis.",
    ] = None

    def validate(self) -> Violation | None:
        kinds = self._given_kinds()
        if len(kinds) != 1:
            return FieldConflict(f"exactly one of {', '.join(SUBJECT_FIELDS)}")
        subject_field = SUBJECT_FIELDS[kinds[0]]
        given_subject_fields = [name for name in ("probe", "proxy") if getattr(self, name) is not None]
        required_subject_fields = [subject_field] if subject_field else []
        if given_subject_fields != required_subject_fields:
            requirement = f"together with the name of a {subject_field}" if subject_field else "without a subject"
            return FieldConflict(f"{kinds[0]} {requirement}")
        return super().validate()

    def _given_kinds(self) -> list[AssertionKind]:
        """Return the kinds whose field is set. Each `AssertionKind` equals the name of its field in documents."""
        fields = self.to_document()
        return [kind for kind in SUBJECT_FIELDS if kind in fields]

    def resolve(self) -> ResolvedAssertion:
        """Return the assertion in the form that the replicated log stores."""
        (kind,) = self._given_kinds()
        return ResolvedAssertion(kind, float(self.to_document()[kind]), self.probe or self.proxy or "")
