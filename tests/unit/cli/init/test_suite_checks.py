"""Tests of the checks that `raftchaos init` writes, and of what it says about clients that cannot be read."""

import io
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml
from msgspec.structs import replace

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.results.inventory import ServiceKind
from tests.support.init_projects import Project, project
from tests.support.service_maps import map_of_links, service_link
from tests.support.tls.server_certificates import write_certificate

__all__ = ["project"]

INCONCLUSIVE = "will be inconclusive"


class Front(NamedTuple):
    """A server with TLS and a private CA."""

    url: str
    port: int
    ca_file: str


class Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(404 if self.path == "/missing" else 200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def front(tmp_path: Path) -> Iterator[Front]:
    certificate, key = write_certificate(tmp_path, "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Pages) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield Front(f"https://localhost:{server.server_port}", server.server_port, certificate)
        server.shutdown()


def run_nginx(project: Project, port: int, protocol: str | None = "unseen") -> None:
    """Let nginx listen on a port, and call shop, which listens on 8443. A passing program may call nginx."""
    clients = [] if protocol == "unseen" else [service_link("curl", "nginx", port=port, protocol=protocol)]
    service_map = map_of_links("nginx shop", "shop db", *clients)
    services = []
    for service in service_map.services:
        ports = {"nginx": [port], "shop": [8443]}.get(service.name, [])
        instance = replace(service.instances[0], addresses=tuple(TcpAddress("127.0.0.1", each) for each in ports))
        kind = ServiceKind.PROGRAM if service.name == "curl" else service.kind
        services.append(replace(service, kind=kind, instances=(instance,)))
    project.cluster.service_map = replace(service_map, services=tuple(services))


def test_a_url_and_an_audit_without_a_service_become_checks(project: Project, front: Front) -> None:
    audit = f"""--audit 'POST {front.url}/force {{"reason": "{{record}}"}}' '/builds/{{record}}'"""
    project.init(f"--url {front.url}/cart --header 'Authorization: Bearer hunter2' --ca-file {front.ca_file} {audit}")
    page, jobs = project.spec()["checks"]
    assert (page["url"], jobs["read"]) == (f"{front.url}/cart", "/builds/{record}")
    assert page["caFile"] == jobs["caFile"] == front.ca_file
    assert page["headers"]["Authorization"] == jobs["headers"]["Authorization"]
    assert "hunter2" not in project.file.read_text()
    project.save()
    assert len(project.planned_spec("shop-db-slow")["load"]) == 1


def test_a_repeated_check_keeps_its_edits_until_it_is_forgotten(project: Project, front: Front) -> None:
    options = f"--url {front.url}/cart --ca-file {front.ca_file}"
    project.init(f"{options} --audit 'POST {front.url}/{{record}}' /done")
    project.edit("read: /done", "read: /done\n      jobsPerSecond: 0.5")
    project.init(f"{options} --url /orders --audit 'POST {front.url}/{{record}}' /finished")
    checks = project.spec()["checks"]
    assert [check["url"].removeprefix(front.url) for check in checks] == ["/cart", "/{record}", "/orders"]
    assert (checks[1]["read"], checks[1]["jobsPerSecond"]) == ("/finished", 0.5)
    project.init("--forget url")
    assert project.spec()["checks"] == [checks[1]]
    project.init("--forget audit")
    assert "checks" not in project.spec()


def test_a_check_that_cannot_work_is_refused_or_noted(project: Project, front: Front) -> None:
    assert "returned 404" in project.init(f"--url {front.url}/missing --ca-file {front.ca_file}", code=5).err
    assert "no certificate" in project.init(f"--url {front.url}/cart --ca-file {__file__}", code=2).err
    assert "invalid gRPC address" in project.init(f"--url grpc://localhost:{front.port}/cart", code=2).err
    assert not project.folder.exists()
    assert "--ca-file FILE" in project.init(f"--url {front.url}/cart").err


def test_a_grpc_address_becomes_a_grpc_check(project: Project, front: Front) -> None:
    assert "fails from this machine" in project.init(f"--url grpcs://localhost:{front.port}").err
    assert project.spec()["checks"] == [{"type": "grpc", "url": front.url}]


@pytest.mark.parametrize(
    ("port", "protocol", "is_unread"),
    [
        (443, "unseen", True),
        (7000, None, True),
        (6379, "redis", True),
        (80, "unseen", False),
        (8443, "http", False),
        (7000, "grpc", False),
        (7000, "http2", False),
    ],
)
def test_both_forms_foresee_a_front_that_cannot_be_read(
    project: Project, port: int, protocol: str | None, is_unread: bool
) -> None:
    run_nginx(project, port, protocol)
    single = project.raftchaos("init", str(project.folder.with_name("single")), "--service", "nginx")
    for notes in (single.err, project.init().err):
        assert notes.count(INCONCLUSIVE) == notes.count(f"the cells of nginx {INCONCLUSIVE}") == is_unread


def test_a_check_speaks_only_for_the_front_that_it_may_pass(project: Project, front: Front) -> None:
    run_nginx(project, front.port, None)
    assert INCONCLUSIVE not in project.init(f"--url {front.url}/cart --ca-file {front.ca_file}").err
    project.edit(str(front.port), "8443")
    project.edit("nginx:", "other:")
    assert INCONCLUSIVE in project.init().err


@pytest.mark.parametrize("form", [["--all"], ["--service", "nginx"]])
def test_a_terminal_is_asked_for_the_url_and_its_ca(
    project: Project, front: Front, monkeypatch: pytest.MonkeyPatch, form: list[str]
) -> None:
    run_nginx(project, 443)
    monkeypatch.setattr("sys.stdin", Terminal(f"shop\n{front.url}/cart\n{__file__}\n{front.ca_file}\n"))
    result = project.raftchaos("init", str(project.folder), *form, "--allow", "restartService")
    assert result.code == 0, result.err
    assert result.err.count(INCONCLUSIVE) == 1
    if form == ["--all"]:
        assert project.spec()["checks"][0]["caFile"] == front.ca_file
        return
    monkeypatch.setattr("sys.stdin", io.StringIO())
    assert project.raftchaos("init", str(project.folder), *form, "--force", "--url", "/orders").code == 0
    spec = yaml.safe_load((project.folder / "application.yaml").read_text())["spec"]
    assert (spec["caFile"], len(spec["requests"])) == (front.ca_file, 2)
