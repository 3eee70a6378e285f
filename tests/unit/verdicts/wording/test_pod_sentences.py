"""Tests of the wording of what Kubernetes has recorded, and of the fragments of the manifest."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.service import PodFinding, ServiceCause, ServiceResult
from raftchaos.probes.results.pod_incidents import FailedProbe, IncidentKind, PodIncident, ProbeHandler, ProbeOutcome
from raftchaos.verdicts.wording.pod_sentences import manifest_fragment
from raftchaos.verdicts.wording.service_sentences import advise_on_finding, describe_finding

PROBE = FailedProbe(ProbeHandler.HTTP, 8000, "/healthz", ProbeOutcome.BAD_STATUS, 500)
KILL = PodIncident(IncidentKind.LIVENESS, "web-1", "web", PROBE)
UNREADY = replace(KILL, kind=IncidentKind.READINESS)
OOM = PodIncident(IncidentKind.OUT_OF_MEMORY, "web-1", "web", resource="memory", limit="64Mi")
EVICTION = PodIncident(IncidentKind.EVICTED, "web-1", resource="ephemeral-storage", limit="8Mi")


def finding(incident: PodIncident | None, cause: ServiceCause = ServiceCause.CRASHED) -> PodFinding:
    facts = {"step": "down", "subject": "python", "count": 2, "exit_status": 0, "dependency": "db"}
    return PodFinding("web", ServiceResult.DEGRADED, cause, is_failure=True, incident=incident, **facts)


def test_a_kill_takes_the_place_of_the_exit_status_and_of_the_guess() -> None:
    assert describe_finding(finding(KILL)) == (
        "at the step 'down', the kubelet killed the container web of the pod web-1 because its liveness probe "
        "GET /healthz got status 500, and clients were cut off or refused"
    )
    assert advise_on_finding(finding(KILL)) == (
        "A liveness probe must not need db, since a restart does not bring that back. In the container web, replace "
        "it with `livenessProbe: {tcpSocket: {port: 8000}}`."
    )


def test_a_kill_that_met_no_client_claims_none() -> None:
    assert describe_finding(replace(finding(OOM), count=0)).endswith("(OOMKilled) at its limit of 64Mi")


def test_an_own_exit_rules_out_the_liveness_probe() -> None:
    own_exit = finding(PodIncident(IncidentKind.OWN_EXIT, "web-1", "web"))
    assert describe_finding(own_exit) == describe_finding(finding(None))
    assert "uncaught error" in str(advise_on_finding(own_exit))
    assert "liveness" not in str(advise_on_finding(own_exit))


def test_a_hang_keeps_its_advice_and_mentions_the_incident() -> None:
    hang = finding(UNREADY, ServiceCause.REQUESTS_HUNG)
    assert describe_finding(hang).endswith("left its Services because its readiness probe GET /healthz got status 500")
    assert advise_on_finding(hang) == advise_on_finding(finding(None, ServiceCause.REQUESTS_HUNG))


def test_a_probe_that_timed_out_may_have_waited_for_a_worker() -> None:
    timed_out = replace(KILL, failed_probe=replace(PROBE, outcome=ProbeOutcome.TIMEOUT))
    assert "a timeout or a deadline" in str(advise_on_finding(finding(timed_out)))


def test_a_readiness_probe_that_waited_like_the_other_routes_is_not_the_cause() -> None:
    cause = ServiceCause.UNRELATED_ROUTE_SUFFERED
    timed_out = replace(UNREADY, failed_probe=replace(PROBE, outcome=ProbeOutcome.TIMEOUT))
    assert advise_on_finding(finding(timed_out, cause)) == advise_on_finding(finding(None, cause))
    assert "readinessProbe" in str(advise_on_finding(finding(UNREADY, cause)))


@pytest.mark.parametrize(
    ("incident", "fragment"),
    [
        (UNREADY, "readinessProbe: {tcpSocket: {port: 8000}}"),
        (OOM, "resources: {limits: {memory: 128Mi}}"),
        (EVICTION, "resources: {limits: {ephemeral-storage: 16Mi}}"),
        (replace(KILL, failed_probe=FailedProbe(ProbeHandler.TCP, 8000)), None),
        (replace(KILL, failed_probe=FailedProbe(ProbeHandler.EXEC)), None),
        (replace(OOM, limit=None), None),
        (replace(EVICTION, resource="memory", limit=None), None),
        (replace(EVICTION, resource="emptyDir"), None),
    ],
)
def test_a_fragment_is_given_only_if_it_changes_the_cause(incident: PodIncident, fragment: str | None) -> None:
    assert manifest_fragment(incident) == fragment
    for text in (advise_on_finding(finding(incident)), describe_finding(finding(incident))):
        assert text is not None
        assert "None" not in text
    assert fragment is None or f"`{fragment}`" in str(advise_on_finding(finding(incident)))
