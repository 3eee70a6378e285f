"""The readiness check: an endpoint that probes a dependency agrees with what the requests need.

A dependency is down. It is a weakness if the endpoint stays ready although the requests fail, or if it is not ready
although all of them work.

Not a finding: an endpoint for liveness, one that does not call the dependency, and a provider that only some requests
need.
"""

from typing import Final

from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness
from raftchaos.scan.history.deployments import DeploymentEvent, ReadinessHistory, reports_ready
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label

_NEEDS_OPTIONAL_CAUSE: Final = "needs_optional"


def judge(history: ReadinessHistory, settings: ScanSettings) -> Judgment:
    is_ready = reports_ready(history.readiness)
    if is_ready == history.outcome.is_good:
        return None
    if history.outcome.is_good != (history.trial.criticality is Criticality.OPTIONAL):
        return Gap.NOT_REPRODUCED  # The request did not behave as it had in the matrix.
    if is_ready:
        return Weakness(harms.MISLEADING_RESPONSE, history, "stays_ready")
    # Requests that were not scanned may need the dependency.
    return Weakness(harms.PASSING_ERROR, history, _NEEDS_OPTIONAL_CAUSE)


def describe(finding: Finding, dependency: Dependency) -> Description:
    history: ReadinessHistory = finding.evidence
    name = dependency.name
    readiness = f"{request_label(finding.site.request)} {describe_outcome(history.readiness)}"
    request = f"{request_label(history.trial.request)} {describe_outcome(history.outcome)}"
    if finding.cause == _NEEDS_OPTIONAL_CAUSE:
        return Description(
            title=f"The health check fails without {name}, which is optional",
            text=f"With {name} down, {readiness}, although {request}, and no scanned request needs {name}.",
            fix=f"Keep the status at 200 without {name}, or a load balancer takes all instances out at once. If other "
            "requests need it, scan them too.",
        )
    return Description(
        title=f"The health check passes while {name} is down",
        text=f"With {name} down for {format_duration(history.waited_seconds)}, {request}. "
        f"{request_label(finding.site.request)} calls {name} too, but still got {history.readiness.status}.",
        fix=f"Respond with 503 when the call to {name} fails, since load balancers read only the status. If this "
        "endpoint reports liveness, accept the finding.",
    )


CHECK = DeploymentCheck(
    name="readiness",
    summary="The readiness endpoint agrees with what the requests need.",
    event=DeploymentEvent.READINESS,
    judge=judge,
    describe=describe,
)
