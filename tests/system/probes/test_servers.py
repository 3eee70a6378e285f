"""Probes of the servers that people have: nginx with TLS, Prometheus, Alertmanager."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.model.state.probe_failures import (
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
from raftchaos.model.state.resolved import ResolvedProbe
from raftchaos.probes.base import ProbePolicy
from raftchaos.probes.ipc import ProbeResult
from raftchaos.probes.runner import create_prober, run_probe_once
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import nginx as nginx_server
from tests.support.services.real_servers import running_server


def asked(type_: str, parameters: dict[str, Any], **expect: Any) -> ProbeFailure | None:
    probe = ResolvedProbe(type_, type_, parameters, expect, timeout_seconds=30.0)

    async def ask() -> ProbeResult:
        result = await run_probe_once("", probe, create_prober(probe, ProbePolicy()))
        await asyncio.sleep(0.05)  # the loop closes the connection afterwards
        return result

    return asyncio.run(ask()).failure


@pytest.fixture
def nginx(tmp_path: Path) -> Iterator[str]:
    """One with a certificate for localhost that only `cert.pem` vouches for."""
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


def test_nginx_over_tls(nginx: str, tmp_path: Path) -> None:
    trusted = {"url": f"{nginx}/health", "caFile": str(tmp_path / "cert.pem")}
    body = {"jsonPath": "$.status", "equals": "up"}
    headers = {"content-type": ["application/json*"], "Server": ["nginx*"]}
    assert asked("http", trusted, status=[200], headers=headers, body=body, belowMs=20_000) is None
    assert asked("http", {"url": f"{nginx}/health", "verify": False}) is None
    failure = asked("http", {"url": f"{nginx}/health"})
    assert isinstance(failure, TlsHandshakeFailed)
    assert failure.verify_error is not None
    assert asked("http", {**trusted, "url": f"{nginx}/loop"}, status=["3xx"]) is None
    failure = asked("http", {**trusted, "url": f"{nginx}/loop"})
    assert failure == UnexpectedStatus(302, ("2xx",), redirect=f"{nginx}/loop")
    assert asked("http", {**trusted, "url": nginx}) == UnexpectedStatus(503, ("2xx",))


def test_answers_are_read_as_a_browser_reads_them(nginx: str, tmp_path: Path) -> None:
    """Some servers compress although nobody asked for it."""
    state = b'{"state": "ok"}'
    files = {"gzip": gzip.compress(state), "bom": b"\xef\xbb\xbf" + state, "latin": "Straße".encode("latin-1")}
    for name, body in files.items():
        (tmp_path / name).write_bytes(body)

    def said(name: str, **expect: Any) -> ProbeFailure | None:
        return asked("http", {"url": f"{nginx}/odd/{name}", "verify": False}, **expect)

    for name in "gzip", "bom":
        assert said(name, body={"jsonPath": "$.state", "equals": "ok"}) is None
    assert said("latin", body={"contains": "Straße"}) is None
    assert said("bom", headers={"set-cookie": ["id=*"]}) is None
    assert said("bom", headers={"set-cookie": ["no"]}) == HeaderMismatch("set-cookie", ("lang=en", "id=1"), ("no",))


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
    """One without receivers."""
    (tmp_path / "am.yml").write_text(yaml.safe_dump({"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}))
    port = free_port()
    words = ["--config.file=am.yml", "--storage.path=am", "--cluster.listen-address=", "--web.ui-path=."]
    with running_server(
        tmp_path, port, "prometheus-alertmanager", *words, f"--web.listen-address=127.0.0.1:{port}"
    ) as there:
        yield there


@contextlib.contextmanager
def telling(tmp_path: Path, alertmanager: str) -> Iterator[str]:
    """A Prometheus that tells its alerts to the Alertmanager."""
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(RULES))
    settings = {
        "rule_files": ["rules.yml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [alertmanager]}]}]},
    }
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(settings))
    port = free_port()
    words = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        "--rules.alert.resend-delay=1s",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with running_server(tmp_path, port, "prometheus", *words) as there:
        yield there


@pytest.fixture
def prometheus(tmp_path: Path, alertmanager: str) -> Iterator[str]:
    with telling(tmp_path, alertmanager) as there:
        yield there


def test_values_of_prometheus(prometheus: str) -> None:
    def value(query: str, **expect: float) -> ProbeFailure | None:
        return asked("prometheus", {"url": f"http://{prometheus}/", "query": query}, **expect)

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


def test_alerts(prometheus: str, alertmanager: str) -> None:
    def alert(server: str, **which: Any) -> ProbeFailure | None:
        return asked("alert", {"url": f"http://{server}", **which})

    fires = AlertFiring("Fires", '{severity="page"}')
    for server in (prometheus, alertmanager):
        wait_until(lambda at=server: alert(at, names=["Fires", "Quiet"]) == fires, 60, f"{server} has the alert")
        assert alert(server, labels={"severity": "page"}) == fires
        assert alert(server, labels={"severity": "info"}) is None
        assert alert(server, names=["Pending", "Quiet"]) is None
    failure = alert(prometheus, names=["Firse"])
    assert failure == AlertRuleMissing(("Firse",))


async def test_an_alert_is_not_over_because_its_prometheus_is(tmp_path: Path, alertmanager: str) -> None:
    """An Alertmanager takes it for over when it has not heard of it for some time."""
    probe = ResolvedProbe("a", "alert", {"url": f"http://{alertmanager}", "names": ["Fires"]}, {}, timeout_seconds=30.0)
    question = create_prober(probe, ProbePolicy())

    async def changed(before: str) -> str:
        async with asyncio.timeout(60):
            while (outcome := (await run_probe_once("", probe, question)).outcome) == before:  # noqa: ASYNC110 - of a server
                await asyncio.sleep(0.2)
        return outcome

    with telling(tmp_path, alertmanager):
        assert await changed("ok") == "bad"
    assert await changed("bad") == "unknown"
    assert (await run_probe_once("", probe, question)).outcome == "unknown"


async def test_an_alert_that_is_pending_again_and_again_is_reported(prometheus: str) -> None:
    probe = ResolvedProbe("a", "alert", {"url": f"http://{prometheus}", "names": ["Flaps"]}, {}, timeout_seconds=30.0)
    question = create_prober(probe, ProbePolicy())
    flapping = AlertFlapping("Flaps", "", times_pending=3)
    async with asyncio.timeout(90):
        while (await run_probe_once("", probe, question)).failure != flapping:  # noqa: ASYNC110 - of a server
            await asyncio.sleep(0.2)


def test_what_is_no_monitoring_proves_nothing(nginx: str) -> None:
    server = {"url": f"{nginx}/health", "verify": False}
    failure = asked("prometheus", {**server, "query": "up"}, equals=1)
    assert failure == QueryRejected('{"status": "up", "orders": 3}')
    failure = asked("alert", {"url": nginx, "verify": False, "names": ["a"]})
    assert isinstance(failure, InvalidMonitoringResponse)
    assert failure.status == 503
    assert "<html>" in failure.body
