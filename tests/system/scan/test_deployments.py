"""The checks of a deployment, on our sample service and a real Redis."""

import json
import shlex
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from tests.applications.experiments import document
from tests.support.services import deployed_service
from tests.support.services.real_servers import redis
from tests.support.services.sample_shops.scans import run_scan

pytestmark = pytest.mark.servers

ScanService = Callable[..., ScanResult]


@pytest.fixture(scope="module")
def scan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScanService]:
    """Provide a function that scans the service below a shell, which passes on no signal."""
    folder = tmp_path_factory.mktemp("servers")
    with redis(folder) as redis_port:

        def scan_service(mode: str, requests: list[str], *options: str, name: str | None = None) -> ScanResult:
            port = free_port()
            urls = [f"--url={request.replace('/', f'http://127.0.0.1:{port}/')}" for request in requests]
            service = shlex.join([sys.executable, deployed_service.__file__, str(port), str(redis_port), mode])
            command = ["sh", "-c", f"{service}; exit $?"]
            return run_scan(
                folder, *options, "--stop-grace-period=5s", *urls, "--", *command, timeout_seconds=2, name=name
            )

        yield scan_service


@pytest.mark.release
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("mode", "repaired_mode", "requests", "fingerprint"),
    [
        ("no-handler", "sound", ["/stock"], "shutdown:request_fails"),
        ("no-handler-short-timeout", "sound", ["/stock"], "shutdown:request_fails"),
        ("never-ends", "sound", ["/stock"], "shutdown:keeps_running"),
        ("abandons-work", "sound", ["POST /exports"], "accepted_work:POST /exports"),
        ("keeps-default", "sound", ["/settings", "/stock"], "startup:redis:wrong_state"),
        ("disables-cache", "sound", ["/banner"], "startup:redis:never_connects"),
        ("counter-gives-up", "counter", ["/stock"], "startup:redis:work_stopped"),
        ("strict", "sound", ["/banner"], "startup:redis:needs_optional"),
        ("always-ready", "sound", ["/ready", "/stock"], "readiness:redis:stays_ready"),
        ("sound", "always-ready", ["/ready", "/banner"], "readiness:redis:needs_optional"),
    ],
)
def test_a_weakness_replays_until_it_is_repaired(
    scan: ScanService, mode: str, repaired_mode: str, requests: list[str], fingerprint: str
) -> None:
    sample = f"deployments/{mode}"
    (finding,) = scan(mode, requests, f"--check={fingerprint.partition(':')[0]}", name=f"{sample}-weak").findings
    assert finding.fingerprint == fingerprint
    assert any(event.fault for event in finding.details.timeline)
    assert scan(mode, requests, f"--replay={finding.replay}").has_replayed_finding
    repaired = scan(repaired_mode, requests, f"--replay={finding.replay}", name=f"{sample}-repaired")
    assert repaired.passed
    assert not repaired.findings


@pytest.mark.release
@pytest.mark.parametrize("mode", ["strict", "patient"])
def test_a_service_may_exit_or_wait_without_a_required_dependency(scan: ScanService, mode: str) -> None:
    assert [case.check for case in scan(mode, ["/settings", "/stock"], "--check=startup").passed] == ["startup"]


@pytest.mark.release
def test_a_slow_heartbeat_does_not_count_as_finished_work(scan: ScanService) -> None:
    result = scan("abandons-work-with-heartbeat", ["POST /exports"], "--check=accepted_work", "--check=wrong_status")
    assert {case.check for case in result.passed} == {"wrong_status"}


@pytest.mark.release
def test_a_failover_meets_a_pool_that_closes_idle_connections(scan: ScanService) -> None:
    (finding,) = scan("sound", ["PUT /notes"], "--check=failover").findings
    assert scan("sound", ["PUT /notes"], f"--replay={finding.replay}").has_replayed_finding


def test_the_stop_signal_can_be_chosen(scan: ScanService) -> None:
    (finding,) = scan("sound", ["/stock"], "--check=shutdown", "--stop-signal=SIGUSR1").findings
    assert finding.evidence["signal"] == "SIGUSR1"


@pytest.mark.release
def test_a_value_that_each_login_changes_costs_no_further_start(tmp_path: Path) -> None:
    port = free_port()
    spec = {
        "baseUrl": f"http://127.0.0.1:{port}",
        "login": [{"path": "/login"}],
        "requests": [{"name": "account", "path": "/account"}],
    }
    application_file = tmp_path / "application.yaml"
    application_file.write_text(json.dumps(document("Application", "accounts", spec)))
    with redis(tmp_path) as redis_port:
        service = shlex.join([sys.executable, deployed_service.__file__, str(port), str(redis_port), "sound"])
        command = ["sh", "-c", f"echo start >> {tmp_path}/starts; exec {service}"]
        result = run_scan(tmp_path, f"--application={application_file}", "--check=startup", "--", *command)
    assert [case.check for case in result.passed] == ["startup"]
    assert (tmp_path / "starts").read_text().count("start") == 2


@pytest.mark.release
@pytest.mark.parametrize(("mode", "fingerprints"), [("abandons-work", ["invariant:restart:deployment"]), ("sound", [])])
def test_the_users_verification_follows_a_restart(tmp_path: Path, mode: str, fingerprints: list[str]) -> None:
    port = free_port()
    options = [f"--url=POST http://127.0.0.1:{port}/exports", f"--verify=http://127.0.0.1:{port}/finished"]
    with redis(tmp_path) as redis_port:
        command = [sys.executable, deployed_service.__file__, str(port), str(redis_port), mode]
        result = run_scan(tmp_path, *options, "--check=invariant.deployment", "--", *command)
    assert [finding.fingerprint for finding in result.findings] == fingerprints
    assert result.passed
