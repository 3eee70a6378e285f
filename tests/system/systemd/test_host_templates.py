"""Tests that each template with host faults fails a weak service and passes a sound one, under the shipped unit.

The templates run as `raftchaos template` prints them, except that their steps are shorter. Run these tests one at a
time, because all hosts use the same processor.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.host.systemd_host import NODE, PLUGINS, REMOTE_ADDRESS, SystemdHost, systemd_host
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(600)]

URL: Final = "http://127.0.0.1:8000/"
STEP_SECONDS: Final = 15
EXIT_INCONCLUSIVE: Final = 4
LOW_PRIORITY: Final = "Nice=19\nCPUWeight=1"
SIGNING_CLIENT: Final = """#!/bin/sh
while :; do
  curl --silent --max-time 1 "http://127.0.0.1:18000/$(date +%s)"
  sleep 0.1
done
"""
TLS_CLIENT: Final = """#!/bin/sh
while :; do
  curl --silent --max-time 2 --cacert /srv/certificate.pem --output /dev/null https://localhost:8443/
  echo "tls_client_exit_code $?" > /srv/metrics.new && mv /srv/metrics.new /srv/metrics
  sleep 0.5
done
"""
PROMETHEUS_SETTINGS: Final = {
    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
    "rule_files": ["rules.yml"],
    "scrape_configs": [{"job_name": "client", "static_configs": [{"targets": ["127.0.0.1:8000"]}]}],
}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SystemdHost]:
    """A new host with a peer."""
    with systemd_host(tmp_path) as new_host:
        yield new_host


def run_command(host: SystemdHost, template: str, **variables: str) -> str:
    """Save a template with shorter steps, and return the command that runs it."""
    document = host.run(f"raftchaos template {template}")
    host.write(
        "experiment.yaml", re.sub(r"(duration|maxDetection)Seconds: \d+", rf"\1Seconds: {STEP_SECONDS}", document)
    )
    settings = " ".join(f"--set {name}={value}" for name, value in variables.items())
    return f"raftchaos run experiment.yaml {settings}"


def check_verdict(host: SystemdHost, template: str, version: str, evidence: str, **variables: str) -> None:
    """Run a template. A weak service must fail with an explanation that matches `evidence`, and a sound one pass."""
    exit_code, output = host.attempt(f"{run_command(host, template, **variables)} --wait")
    (task,) = json.loads(host.run("raftchaos task list -o json"))["tasks"]
    if version == "weak":
        assert (task["verdict"], exit_code) == ("failed", 1), output
        assert re.search(evidence, " ".join(output.split())), output
    else:
        assert (task["verdict"], exit_code) == ("passed", 0), output


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("disk-full", "failed")),
        pytest.param("sound", marks=pytest.mark.template("disk-full", "passed")),
    ],
)
def test_disk_full(host: SystemdHost, version: str) -> None:
    host.start_service("shop", "AccessLog", version)
    check_verdict(host, "disk-full", version, "500", url=URL, folder="/srv")
    host.run(f"curl --fail {URL}")


def test_disk_full_is_inconclusive_if_the_memory_behind_the_disk_runs_out_first(host: SystemdHost) -> None:
    host.run("mount -t tmpfs -o size=4g tmpfs /srv")
    host.start_service("shop", "AccessLog", "weak")
    command = run_command(host, "disk-full", url=URL, folder="/srv")
    assert "the disk will not be full" in " ".join(host.run(f"{command} --dry-run").split())
    output = host.run(f"{command} --wait", exit_code=EXIT_INCONCLUSIVE)
    assert "could not affect 1 disk enough to keep writes failing" in " ".join(output.split())


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("cpu-saturation", "failed")),
        pytest.param("sound", marks=pytest.mark.template("cpu-saturation", "passed")),
    ],
)
def test_cpu_saturation(host: SystemdHost, version: str) -> None:
    host.start_service("shop", "BatchJobs", version, settings=LOW_PRIORITY if version == "weak" else "")
    check_verdict(host, "cpu-saturation", version, "within", url=URL)


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("noisy-neighbor", "failed")),
        pytest.param("sound", marks=pytest.mark.template("noisy-neighbor", "passed")),
    ],
)
def test_noisy_neighbor(host: SystemdHost, version: str) -> None:
    host.start_service("shop", "BatchJobs", version, settings=LOW_PRIORITY if version == "weak" else "")
    check_verdict(host, "noisy-neighbor", version, "within", url=URL, folder="/srv")


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("memory-leak", "failed")),
        pytest.param("sound", marks=pytest.mark.template("memory-leak", "passed")),
    ],
)
def test_memory_leak(host: SystemdHost, version: str) -> None:
    host.start_service("shop", "Reports", version)
    check_verdict(host, "memory-leak", version, "503", url=URL)


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("dns-failure", "failed")),
        pytest.param("sound", marks=pytest.mark.template("dns-failure", "passed")),
    ],
)
def test_dns_failure(host: SystemdHost, version: str) -> None:
    host.start_remote_service("provider", "NameServer", "sound", REMOTE_ADDRESS)
    host.start_service("shop", "Payments", version, "provider.test")
    check_verdict(host, "dns-failure", version, "500", url=URL)


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("clock-skew", "failed")),
        pytest.param("sound", marks=pytest.mark.template("clock-skew", "passed")),
    ],
)
def test_clock_skew(host: SystemdHost, version: str) -> None:
    host.start_service("shop", "SignedRequests", version)
    host.write(f"{PLUGINS}/use-the-service", SIGNING_CLIENT, 0o755)
    host.run("raftchaos proxy add service 127.0.0.1:18000 127.0.0.1:8000")
    check_verdict(host, "clock-skew", version, "the program's requests", url="http://127.0.0.1:18000/")


@pytest.mark.parametrize(
    ("version", "alert_condition"),
    [
        pytest.param("weak", "up == 0", marks=pytest.mark.template("certificate-expiry", "failed")),
        pytest.param("sound", "tls_client_exit_code > 0", marks=pytest.mark.template("certificate-expiry", "passed")),
    ],
)
def test_certificate_expiry(host: SystemdHost, version: str, alert_condition: str) -> None:
    require_programs("openssl", "prometheus")
    files = "-keyout /srv/key.pem -out /srv/certificate.pem"
    host.run(f"openssl req -x509 -nodes -newkey rsa:2048 -days 10 -subj /CN=localhost {files}")
    host.start_unit("shop", "openssl s_server -www -accept 8443 -key /srv/key.pem -cert /srv/certificate.pem")
    host.write(f"{PLUGINS}/connect-by-tls", TLS_CLIENT, 0o755)
    host.write("/srv/metrics", "tls_client_exit_code 0\n")
    host.start_unit("exporter", f"{sys.executable} -m http.server --bind 127.0.0.1 --directory /srv 8000")
    rules = {"groups": [{"name": "tls", "rules": [{"alert": "CertificateEndsSoon", "expr": alert_condition}]}]}
    host.write("/srv/rules.yml", json.dumps(rules))
    host.write("/srv/prometheus.yml", json.dumps(PROMETHEUS_SETTINGS))
    host.start_unit("prometheus", "prometheus --config.file=/srv/prometheus.yml --storage.tsdb.path=/srv/prometheus")
    is_quiet = "curl -sG 127.0.0.1:9090/api/v1/query --data-urlencode 'query=up == 1 unless on() ALERTS' | grep value"
    wait_until(lambda: host.attempt(is_quiet).exit_code == 0, 120, "Prometheus scrapes the exporter", 1)
    host.run("curl --fail --cacert /srv/certificate.pem --output /dev/null https://localhost:8443/")

    check_verdict(
        host, "certificate-expiry", version, "pager", prometheus="http://127.0.0.1:9090", address="127.0.0.1:8443"
    )


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("weak", marks=pytest.mark.template("split-brain", "failed")),
        pytest.param("sound", marks=pytest.mark.template("split-brain", "passed")),
    ],
)
def test_split_brain(host: SystemdHost, version: str) -> None:
    host.start_remote_service("others", "Majority")
    host.start_service("member", "Member", version, REMOTE_ADDRESS)
    check_verdict(
        host, "split-brain", version, r"\d+ lost", node=NODE, others=REMOTE_ADDRESS, writeUrl=URL, readUrl=URL
    )
