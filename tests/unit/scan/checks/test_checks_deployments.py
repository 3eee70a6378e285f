"""The checks of a deployment, above all on correct behavior that resembles a weakness."""

from typing import Any

import pytest

from raftchaos.scan.checks import accepted_work, readiness, shutdown
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.history.deployments import DeploymentTrial, ReadinessHistory, RestartHistory, StopHistory
from raftchaos.scan.model.cases import NotApplicable, NotTested, Site
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.deployments import plan_trials
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.targets.development_servers import find_development_server

TRIAL = DeploymentTrial(Site(), "GET /cart")
PASSED = type(None)


@pytest.mark.parametrize(
    ("status", "server", "expected"), [(503, "", PASSED), (500, "", Weakness), (500, "Werkzeug", NotTested)]
)
def test_a_stopping_service_may_ask_for_a_retry(status: int, server: str, expected: type) -> None:
    outcome = Outcome(OutcomeKind.BAD_STATUS, status)
    history = StopHistory(
        trial=TRIAL, signal="SIGTERM", outcome=outcome, has_ended=True, grace_seconds=30, development_server=server
    )
    assert isinstance(shutdown.judge(history, ScanSettings()), expected)


@pytest.mark.parametrize(
    ("fields", "expected"), [({}, Weakness), ({"was_written": True}, PASSED), ({"was_looked_up": True}, NotTested)]
)
def test_a_sweeper_may_wait_for_a_lease(fields: dict[str, Any], expected: type) -> None:
    fields = {"was_written": False, "was_looked_up": False, **fields}
    history = RestartHistory(trial=TRIAL, last_write="UPDATE runs", waited_seconds=10, **fields)
    assert isinstance(accepted_work.judge(history, ScanSettings()), expected)


@pytest.mark.parametrize(
    ("paths", "endpoints"),
    [
        (["/health-check", "/health/live", "/health/records"], ["GET /health-check"]),
        (["/healthz", "/health/ready"], ["GET /health/ready"]),
    ],
)
def test_liveness_is_not_taken_for_readiness(paths: list[str], endpoints: list[str]) -> None:
    profiles = [RequestProfile(f"GET {path}", False, True, Outcome(OutcomeKind.GOOD, 200), 0.01) for path in paths]
    knowledge = Knowledge(ScanSettings(), profiles={profile.name: profile for profile in profiles})
    plans = {site.request: plan for site, plan in plan_trials(knowledge, ["redis"]).items() if site.request}
    assert list(plans) == endpoints
    assert isinstance(plans[endpoints[0]], NotApplicable)


@pytest.mark.parametrize(
    ("header", "command", "name"),
    [
        ("Werkzeug/3.1.3 Python/3.11.2", "python app.py", "Werkzeug"),
        ("WSGIServer CPython/3.15.1", "python app.py", "WSGIServer"),
        (None, "node /app/node_modules/.bin/next dev", "next dev"),
        (None, "node /app/node_modules/.bin/next start", None),
        ("gunicorn", "gunicorn shop:app", None),
    ],
)
def test_development_servers_are_recognized(header: str | None, command: str, name: str | None) -> None:
    assert find_development_server(header, [command.split()]) == name


@pytest.mark.parametrize(("status", "expected"), [(503, PASSED), (200, Weakness)])
def test_a_service_is_not_ready_without_a_required_dependency(status: int, expected: type) -> None:
    history = ReadinessHistory(
        trial=DeploymentTrial(Site(), "GET /cart", Criticality.REQUIRED),
        readiness=Outcome(OutcomeKind.GOOD if status == 200 else OutcomeKind.BAD_STATUS, status),
        outcome=Outcome(OutcomeKind.BAD_STATUS, 500),
        waited_seconds=10,
    )
    assert isinstance(readiness.judge(history, ScanSettings()), expected)
