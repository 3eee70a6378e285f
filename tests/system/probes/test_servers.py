"""Tests of probes against real servers: nginx with TLS, Prometheus and Alertmanager."""

import asyncio
import contextlib
import gzip
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.measurements.probe_failures import (
    AlertFiring,
    AlertFlapping,
    AlertRuleMissing,
    EmptyQueryResult,
    HeaderMismatch,
    InvalidMonitoringResponse,
    MetricOutOfRange,
    NonNumericSample,
    ProbeFailure,
    QueryRejected,
    TlsHandshakeFailed,
    UnexpectedStatus,
    UnsupportedResultType,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services.real_servers import nginx as nginx_server
from tests.support.services.real_servers import running_server
from tests.support.waiting import finish_closing_after


def probe_failure(type_: str, parameters: dict[str, Any], **expect: Any) -> ProbeFailure | None:
    probe = ResolvedProbe(type_, type_, parameters, expect, timeout_seconds=30.0)

    async def run_probe() -> ProbeResult:
        return await run_probe_once("", probe, create_prober(probe, ProbePolicy()))

    return asyncio.run(finish_closing_after(run_probe())).failure


@pytest.fixture
def nginx(tmp_path: Path) -> Iterator[str]:
    """Provide an nginx with a self-signed certificate for localhost, which is in `cert.pem`."""
    require_programs("openssl")
    subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    files = ["-keyout", "key.pem", "-out", "cert.pem"]
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", *subject, *files],
        cwd=tmp_path,
        check=True,
        capture_output=True,
    )
    port = free_port()
    with nginx_server(
        tmp_path,
        port,
        f"""server {{
            listen 127.0.0.1:{port} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
            location /health {{ default_type application/json; return 200 '{{"status": "up", "orders": 3}}'; }}
            location /loop {{ return 302 /loop; }}
            location /odd/ {{
                alias {tmp_path}/; default_type text/plain; add_header Set-Cookie lang=en; add_header Set-Cookie id=1;
                location ~ gzip {{ add_header Content-Encoding gzip; }}
                location ~ latin {{ charset iso-8859-1; }}
            }}
            location / {{ return 503; }}
        }}""",
    ):
        yield f"https://localhost:{port}"


@pytest.mark.servers
def test_nginx_over_tls(nginx: str, tmp_path: Path) -> None:
    trusted = {"url": f"{nginx}/health", "caFile": str(tmp_path / "cert.pem")}
    body = {"jsonPath": "$.status", "equals": "up"}
    headers = {"content-type": ["application/json*"], "Server": ["nginx*"]}
    assert probe_failure("http", trusted, status=[200], headers=headers, body=body, maxLatencyMs=20_000) is None
    assert probe_failure("http", {"url": f"{nginx}/health", "verify": False}) is None
    failure = probe_failure("http", {"url": f"{nginx}/health"})
    assert isinstance(failure, TlsHandshakeFailed)
    assert failure.verify_error is not None
    assert probe_failure("http", {**trusted, "url": f"{nginx}/loop"}, status=["3xx"]) is None
    failure = probe_failure("http", {**trusted, "url": f"{nginx}/loop"})
    assert failure == UnexpectedStatus(302, ("2xx",), redirect="localhost/loop")
    assert probe_failure("http", {**trusted, "url": nginx}) == UnexpectedStatus(503, ("2xx",))


@pytest.mark.servers
def test_answers_are_read_as_a_browser_reads_them(nginx: str, tmp_path: Path) -> None:
    """Some servers compress a response although the client did not request it."""
    state = b'{"state": "ok"}'
    files = {"gzip": gzip.compress(state), "bom": b"\xef\xbb\xbf" + state, "latin": "Straße".encode("latin-1")}
    for name, body in files.items():
        (tmp_path / name).write_bytes(body)

    def check_file(name: str, **expect: Any) -> ProbeFailure | None:
        return probe_failure("http", {"url": f"{nginx}/odd/{name}", "verify": False}, **expect)

    for name in "gzip", "bom":
        assert check_file(name, body={"jsonPath": "$.state", "equals": "ok"}) is None
    assert check_file("latin", body={"contains": "Straße"}) is None
    assert check_file("bom", headers={"set-cookie": ["id=*"]}) is None
    assert check_file("bom", headers={"set-cookie": ["no"]}) == HeaderMismatch(
        "set-cookie", ("lang=en", "id=1"), ("no",)
    )


RULES = {
    "groups": [
        {
            "name": "test",
            "interval": "1s",
            "rules": [
                {"alert": "Fires", "expr": "vector(1)", "labels": {"severity": "page"}},
                {"alert": "Flaps", "expr": "vector(time()) % 3 < 1.5", "for": "1h"},
                {"alert": "Pending", "expr": "vector(1)", "for": "1h", "labels": {"severity": "info"}},
                {"alert": "Quiet", "expr": "vector(1) > 2"},
            ],
        }
    ]
}


@pytest.fixture
def alertmanager(tmp_path: Path) -> Iterator[str]:
    """Provide an Alertmanager without receivers."""
    (tmp_path / "am.yml").write_text(yaml.safe_dump({"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}))
    port = free_port()
    options = ["--config.file=am.yml", "--storage.path=am", "--cluster.listen-address=", "--web.ui-path=."]
    with running_server(
        tmp_path, port, "prometheus-alertmanager", *options, f"--web.listen-address=127.0.0.1:{port}"
    ) as address:
        yield address


@contextlib.contextmanager
def alerting_prometheus(tmp_path: Path, alertmanager: str) -> Iterator[str]:
    """Run a Prometheus that sends its alerts to the Alertmanager."""
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(RULES))
    settings = {
        "rule_files": ["rules.yml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [alertmanager]}]}]},
    }
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(settings))
    port = free_port()
    options = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        "--rules.alert.resend-delay=1s",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with running_server(tmp_path, port, "prometheus", *options) as address:
        yield address


@pytest.fixture
def prometheus(tmp_path: Path, alertmanager: str) -> Iterator[str]:
    with alerting_prometheus(tmp_path, alertmanager) as address:
        yield address


@pytest.mark.servers
def test_values_of_prometheus(prometheus: str) -> None:
    def value(query: str, **expect: float) -> ProbeFailure | None:
        return probe_failure("prometheus", {"url": f"http://{prometheus}/", "query": query}, **expect)

    wait_until(lambda: value("scalar(vector(2))", above=1, below=3) is None, 60, "Prometheus is ready")
    assert value("vector(2)", equals=2) is None
    too_high = MetricOutOfRange(2, "below", 1, '{zone="a"}')
    assert value('label_replace(vector(2), "zone", "a", "", "")', below=1) == too_high
    assert value("vector(1) > 2", equals=1) == EmptyQueryResult()
    assert value("vector(0) / vector(0)", equals=1) == NonNumericSample("nan")
    assert value("prometheus_build_info[1m]", equals=1) == UnsupportedResultType("matrix")
    failure = value("vector(", equals=1)
    assert isinstance(failure, QueryRejected)
    assert "parse error" in failure.error


@pytest.mark.servers
def test_alerts(prometheus: str, alertmanager: str) -> None:
    def alert(server: str, **selector: Any) -> ProbeFailure | None:
        return probe_failure("alert", {"url": f"http://{server}", **selector})

    fires = AlertFiring("Fires", '{severity="page"}')
    for server in (prometheus, alertmanager):
        wait_until(lambda at=server: alert(at, names=["Fires", "Quiet"]) == fires, 60, f"{server} has the alert")
        assert alert(server, labels={"severity": "page"}) == fires
        assert alert(server, labels={"severity": "info"}) is None
        assert alert(server, names=["Pending", "Quiet"]) is None
    failure = alert(prometheus, names=["Firse"])
    assert failure == AlertRuleMissing(("Firse",))


@pytest.mark.servers
async def test_an_alert_is_not_resolved_just_because_its_prometheus_stopped(tmp_path: Path, alertmanager: str) -> None:
    """Alertmanager considers an alert resolved when it has received no update for some time."""
    probe = ResolvedProbe("a", "alert", {"url": f"http://{alertmanager}", "names": ["Fires"]}, {}, timeout_seconds=30.0)
    prober = create_prober(probe, ProbePolicy())

    async def next_outcome(before: str) -> str:
        async with asyncio.timeout(60):
            # This polls a server.
            while (outcome := (await run_probe_once("", probe, prober)).outcome) == before:  # noqa: ASYNC110
                await asyncio.sleep(0.2)
        return outcome

    with alerting_prometheus(tmp_path, alertmanager):
        assert await next_outcome("ok") == "bad"
    assert await next_outcome("bad") == "unknown"
    assert (await run_probe_once("", probe, prober)).outcome == "unknown"


@pytest.mark.servers
async def test_an_alert_that_is_pending_again_and_again_is_reported(prometheus: str) -> None:
    probe = ResolvedProbe("a", "alert", {"url": f"http://{prometheus}", "names": ["Flaps"]}, {}, timeout_seconds=30.0)
    prober = create_prober(probe, ProbePolicy())
    flapping = AlertFlapping("Flaps", "", times_pending=3)
    async with asyncio.timeout(90):
        # This polls a server.
        while (await run_probe_once("", probe, prober)).failure != flapping:  # noqa: ASYNC110
            await asyncio.sleep(0.2)


@pytest.mark.servers
def test_a_server_that_is_not_a_monitoring_system_proves_nothing(nginx: str) -> None:
    server = {"url": f"{nginx}/health", "verify": False}
    failure = probe_failure("prometheus", {**server, "query": "up"}, equals=1)
    assert failure == InvalidMonitoringResponse(200, '{"status": "up", "orders": 3}')
    failure = probe_failure("alert", {"url": nginx, "verify": False, "names": ["a"]})
    assert isinstance(failure, InvalidMonitoringResponse)
    assert failure.status == 503
    assert "<html>" in failure.body
