"""Scans through the proxies of `--proxy`, at which the user points a service."""

import json
import os
import shlex
import socket
import sys

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.account_project import Project, project, proxy_option
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import probe
from tests.support.services import token_service
from tests.support.terminal import accepts_connections
from tests.support.tls.server_certificates import write_certificate

__all__ = ["project"]  # fixtures


def test_a_running_application_is_scanned(project: Project) -> None:
    port = free_port()
    project.write_application()
    project.start_service(port)
    files = ["--accepted", "accepted.yaml", "--update-accepted", "--report", "scan.xml"]

    report = project.scan(proxy_option("users", port, project.dependency_port), "--timeout", "1", *files, code=0)

    assert "timeout:users" in {finding["fingerprint"] for finding in report["findings"]}
    assert report["verdict"] == "passed"
    assert (project.folder / "scan.xml").exists()
    assert probe(port)[2] == "ConnectionRefusedError"
    assert probe(project.port, "/health")[2] == 200
    assert f"point the service back at 127.0.0.1:{project.dependency_port}" in project.errors.read_text()


def test_a_401_during_the_outage_of_an_opaque_store_is_found_among_other_traffic(project: Project) -> None:
    store_port = free_port()
    port = free_port()
    project.start(f"{sys.executable} {token_service.__file__} {project.port} {store_port} {port}")
    wait_until(lambda: accepts_connections(str(project.port)), 30, "the service listens")
    report = project.scan(
        proxy_option("store", port, store_port), "--timeout=1", f"--url={project.origin}/data", code=1
    )
    evidence = {finding["check"]: finding["evidence"] for finding in report["result"]["findings"]}
    assert evidence["wrong_status"]["status"] == 401


def test_an_unused_proxy_prevents_a_pass(project: Project) -> None:
    port = free_port()
    project.start_service(port)
    options = [proxy_option("users", port, project.dependency_port), "--check=wrong_status", "--min-coverage=0"]
    options.append(f"--url={project.origin}/profile")
    project.scan(*options, code=0)

    report = project.scan(*options, proxy_option("cache", free_port(), free_port()), code=4)

    assert report["result"]["dependenciesWithoutFaults"] == ["cache"]


def test_a_dependency_that_is_down_is_named(project: Project) -> None:
    port = free_port()
    closed_port = free_port()
    project.start_service(port)
    proxies = [proxy_option("users", port, closed_port), proxy_option("cache", free_port(), project.dependency_port)]
    project.scan(*proxies, "--start-timeout=1", f"--url={project.origin}/account", code=4)
    assert f"the proxy users cannot connect to 127.0.0.1:{closed_port}" in project.errors.read_text()
    assert "the proxy cache" not in project.errors.read_text()


def test_a_service_that_bypasses_its_only_proxy_does_not_pass(project: Project) -> None:
    project.start_service(project.dependency_port)
    proxy = proxy_option("users", free_port(), project.dependency_port)
    output = project.scan(proxy, "--min-coverage=0", f"--url={project.origin}/profile", code=4)
    assert output["result"]["dependenciesWithoutFaults"] == ["users"]


def test_a_running_service_without_a_proxy_is_told_to_add_one(project: Project) -> None:
    project.start_service(project.dependency_port)
    assert "--proxy" in project.scan(f"--url={project.origin}/account", code=4)["hint"]


def test_a_taken_address_is_an_error(project: Project) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other_server:
        _, port = other_server.getsockname()
        error = project.scan(proxy_option("users", port, project.dependency_port), f"--url={project.origin}", code=5)
    assert f"127.0.0.1:{port}" in error["detail"]
    assert "in use" in error["detail"]
    assert not project.processes()
    assert not os.listdir(project.runtime_folder)


@pytest.mark.parametrize(
    "proxies",
    [
        pytest.param(["users 127.0.0.1:{0} 127.0.0.1:{0}"], id="directly"),
        pytest.param(["users 127.0.0.1:{0} localhost:{0}"], id="by name"),
        pytest.param(["users 127.0.0.1:{0} 127.0.0.1:{1}", "cache 127.0.0.1:{1} 127.0.0.1:{0}"], id="through another"),
    ],
)
def test_a_proxy_that_leads_to_itself_is_an_error(project: Project, proxies: list[str]) -> None:
    ports = (free_port(), free_port())
    options = [f"--proxy={proxy.format(*ports)}" for proxy in proxies]
    error = project.scan(*options, f"--url={project.origin}", code=2)
    assert "the proxy users, but a proxy listens there" in error["detail"]
    assert not project.processes()


@pytest.mark.parametrize("listen_host", ["127.0.0.1", "0.0.0.0"])
def test_a_proxy_in_front_of_the_service_is_an_error(project: Project, listen_host: str) -> None:
    port = free_port()
    proxy = f"--proxy=shop {listen_host}:{port} 127.0.0.1:{free_port()}"
    error = project.scan(proxy, f"--url=http://localhost:{port}/", code=2)
    assert "found requests to the proxy shop" in error["detail"]


def test_a_proxy_for_https_trusts_the_ca_file(project: Project) -> None:
    certificate, key = write_certificate(project.folder, "localhost")
    tls_port = free_port()
    project.start(f"openssl s_server -quiet -www -accept 127.0.0.1:{tls_port} -cert {certificate} -key {key}")
    wait_until(lambda: accepts_connections(str(tls_port)), 30, "the dependency listens")
    port = free_port()
    job = f"import sys, urllib.request; sys.tracebacklimit = 0; urllib.request.urlopen('http://127.0.0.1:{port}/')"
    options = ["--check=retry_storm", f"--proxy=api 127.0.0.1:{port} https://localhost:{tls_port}"]

    project.scan(*options, "--", sys.executable, "-c", job, code=4)
    project.scan(*options, "--ca-file", os.path.basename(certificate), "--", sys.executable, "-c", job, code=0)


@pytest.mark.parametrize("listen_host", ["0.0.0.0", "[::]"])
def test_a_captured_command_may_use_any_address_of_a_wildcard_proxy(project: Project, listen_host: str) -> None:
    port = free_port()
    request = f"urllib.request.urlopen('http://127.0.0.2:{port}/', timeout=1)"
    job = f"import sys, urllib.request; sys.tracebacklimit = 0; {request}"
    proxy = f"--proxy=web {listen_host}:{port} 127.0.0.1:{project.dependency_port}"
    report = project.scan(proxy, "--check=timeout", "--timeout=5", "--", sys.executable, "-Ic", job, code=0)
    assert not report["result"].get("untouchedDestinations")


def test_within_exec_the_named_proxies_are_the_targets(project: Project) -> None:
    project.write_peer_settings()
    # The service does not call the proxy, so capture would not list it. A captured program cannot capture.
    options = [proxy_option("users", free_port(), project.dependency_port), f"--url={project.origin}/health"]
    scan = shlex.join(["raftchaos", "scan", "--output=json", "--dry-run", *options, "--", *project.service])
    plan = json.loads(project.type(f"raftchaos exec -- {scan}"))
    assert plan["targets"] == {"users": f"127.0.0.1:{project.dependency_port}"}
    assert probe(project.port)[2] == "ConnectionRefusedError"


@pytest.fixture
def without_linux(project: Project) -> None:
    """Let the project's processes run without the calls that only Linux has."""
    project.environment["PYTHONPATH"] = str(REPOSITORY_ROOT / "tests/support/without_linux")


@pytest.mark.usefixtures("without_linux")
def test_without_linux_a_scan_uses_the_named_proxy_instead_of_capture(project: Project) -> None:
    port = free_port()
    request = f"urllib.request.urlopen('http://127.0.0.1:{port}/', timeout=3)"
    job = f"import sys, urllib.request; sys.tracebacklimit = 0; {request}"
    report = project.scan(proxy_option("web", port, project.dependency_port), "--", sys.executable, "-Ic", job, code=0)
    assert "needs 64-bit Linux" in project.errors.read_text()
    (request,) = report["result"]["requests"]
    assert [(cell["dependency"], cell["criticality"]) for cell in request["dependencies"]] == [("web", "required")]
    assert not project.processes()


DEMO_SCAN = """
import asyncio
from raftchaos.cli.demo.orders_scan import scan_orders

print(asyncio.run(scan_orders("127.0.0.1:1")))
"""


@pytest.mark.usefixtures("without_linux")
def test_without_linux_the_demo_leaves_out_its_scan(project: Project) -> None:
    assert "ScanLeftOut(" in project.type(shlex.join([sys.executable, "-c", DEMO_SCAN]))
