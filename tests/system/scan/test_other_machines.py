"""What a scan lets another machine get. A second network namespace is that machine."""

import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.scan.inputs.plan import StartProblem
from raftchaos.scan.model.cases import Gap
from tests.support.host.network_namespaces import TwoHosts, missing_namespace_requirement
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require, require_programs
from tests.support.services import outbound_service
from tests.support.services.outbound_service import MAIL_PORT, SERVICE_PORT, WEB_PORT
from tests.support.terminal import UserTerminal

pytestmark = pytest.mark.root

PROGRAM = (sys.executable, outbound_service.__file__)
SERVICE = ("--", *PROGRAM, "service")
URL = f"http://127.0.0.1:{SERVICE_PORT}/"
WEB = f"{TwoHosts.THERE[0]}:{WEB_PORT}"
MAIL = f"{TwoHosts.THERE[0]}:{MAIL_PORT}"
FLOW = f"--flow=curl -fsS -d '' {WEB} && curl -fsS -d '' {TwoHosts.HERE[0]}:{WEB_PORT} && curl -fsS -d '' {URL}"


class Project(UserTerminal):
    """A user's terminal on the first of two machines. Both have the servers of `outbound_service`."""

    def __init__(self, folder: Path, hosts: TwoHosts) -> None:
        super().__init__(folder)
        self._hosts = hosts
        self.environment = {
            name: value for name, value in self.environment.items() if not name.lower().endswith("_proxy")
        }
        self.environment |= {"MAIL_HOST": hosts.THERE[0], RUNTIME_DIR_VARIABLE: str(folder / "run")}
        for namespace, file in ((hosts.here, os.devnull), (hosts.there, str(folder / "received"))):
            assert hosts.line(hosts.start("ip", "netns", "exec", namespace, *PROGRAM, "servers", "", file)) == "ready"

    def scan(self, *arguments: str, **streams: Any) -> tuple[int, Any]:
        """Return the exit code and the output of a scan."""
        command = ["ip", "netns", "exec", self._hosts.here, "raftchaos", "scan", "--output=json", *arguments]
        streams = streams or {"stdin": subprocess.DEVNULL}
        scan = subprocess.run(
            command, cwd=self.folder, env=self.environment, stdout=subprocess.PIPE, timeout=200, check=False, **streams
        )
        return scan.returncode, json.loads(scan.stdout)

    def refused(self, *arguments: str) -> list[str]:
        """Run a scan that must not start, and return the lines that name the traffic."""
        code, error = self.scan(*arguments)
        assert (code, error["details"]["problem"]) == (4, StartProblem.TRAFFIC_NOT_ALLOWED), error
        return [line.strip() for line in error["detail"].splitlines()[1:]]

    def open_tunnel(self, destination: str) -> Path:
        """Return a Unix socket whose first connection leads to a destination."""
        require_programs("socat")
        socket = self.folder / "tunnel.sock"
        self._hosts.start(
            "ip", "netns", "exec", self._hosts.here, "socat", f"UNIX-LISTEN:{socket}", f"TCP:{destination}"
        )
        wait_until(socket.exists, 30, "the tunnel listens")
        return socket

    def refuse_first_connection(self, port: int) -> None:
        """Let a port of the other machine refuse one connection, as that of a server which is just starting."""
        rule = f"ip daddr {TwoHosts.THERE[0]} tcp dport {port} limit rate 1/day burst 1 packets reject with tcp reset"
        ruleset = f"table inet starting {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"
        self._hosts.run("nft", "-f", "-", text=ruleset)

    def received(self) -> Counter[str]:
        """Count the requests and mails that the other machine has got."""
        file = self.folder / "received"
        return Counter(file.read_text().split() if file.exists() else ())


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    missing = missing_namespace_requirement()
    require(not missing, missing)
    hosts = TwoHosts()
    try:
        terminal = Project(tmp_path, hosts)
        yield terminal
        terminal.close()
    finally:
        hosts.close()


def test_no_write_of_a_flow_passes_without_permission(project: Project) -> None:
    assert project.refused(FLOW, *SERVICE) == [f"the flow sends HTTP writes to {WEB}"]
    assert not project.received()


def test_no_mail_of_a_request_passes_without_permission(project: Project) -> None:
    assert project.refused(f"--url=POST {URL} {{}}", *SERVICE) == [f"the service sends mail to {MAIL}"]
    assert not project.received()


def test_a_batch_job_only_reads_even_if_it_uses_a_forward_proxy(project: Project) -> None:
    project.environment["http_proxy"] = f"http://127.0.0.1:{WEB_PORT}"
    direct = "curl --noproxy '*'"
    job = f"curl -d '' http://bank.example/; {direct} {WEB}; {direct} https://{WEB}"
    assert project.refused("--allow-host=api.example.com", "--", "sh", "-c", f"{job}; true") == [
        f"the batch job sends HTTP writes to bank.example:80 (at 127.0.0.1:{WEB_PORT})",
        f"the batch job sends data that the scan cannot read to {WEB}",
    ]
    assert project.received() == {"GET": 1}


@pytest.mark.parametrize("options", [(), (f"--allow-host=https://api.example:{WEB_PORT}",)])
def test_no_write_passes_to_a_host_that_has_just_refused(project: Project, options: tuple[str, ...]) -> None:
    project.refuse_first_connection(WEB_PORT)
    _, output = project.scan(*options, "--", "sh", "-c", f"curl -sS -d '' {WEB} || curl -sS -d '' {WEB}")
    assert not project.received()
    assert output["details"]["problem"] == StartProblem.TRAFFIC_NOT_ALLOWED


def test_nothing_enters_a_tunnel_at_a_unix_socket_without_permission(project: Project) -> None:
    socket = project.open_tunnel(WEB)
    (line,) = project.refused("--", "curl", "-d", "", "--unix-socket", str(socket), "http://bank.example/")
    assert line.endswith("tunnel.sock, which may be a tunnel to another machine")
    assert not project.received()


def test_no_mail_of_a_worker_passes_without_permission(project: Project) -> None:
    (project.folder / "queue").touch()
    producer = "--enqueue=sh -c 'while read job; do echo $job >> queue; echo ok; done'"
    assert project.refused(producer, "--done=done", "--", *PROGRAM, "worker") == [f"the worker sends mail to {MAIL}"]
    assert not project.received()


def test_an_option_and_an_answer_allow_traffic_without_faults(project: Project) -> None:
    user, terminal = os.openpty()
    with open(user, "r+b", buffering=0) as screen, open(terminal, "r+b", buffering=0):
        screen.write(b"y\n")
        project.environment["TERM"] = "dumb"
        options = (f"--allow-traffic={MAIL}", "--check=wrong_status", "--max-duration=15s", FLOW)
        _, report = project.scan(*options, *SERVICE, stdin=terminal, stderr=terminal)
        assert f"HTTP writes to {WEB}\r\nAllow it? [y/N] To skip this question" in screen.read(4096).decode()
    assert report["result"].get("stoppedBy") != Gap.TRAFFIC_NOT_ALLOWED
    assert {(entry["address"], *entry["traffic"]) for entry in report["result"]["untouchedDestinations"]} == {
        (WEB, "write"),
        (MAIL, "mail"),
    }
    assert min(project.received()[kind] for kind in ("POST", "mail")) > 2


def later_flow_options(project: Project) -> tuple[str, ...]:
    """Return the options of a scan that begins with a read, and only then makes a flow that causes a mail."""
    document = {"openapi": "3.1.0", "paths": {"/notes": {"post": {"summary": "Create a note"}}}}
    (project.folder / "openapi.json").write_text(json.dumps(document))
    return (f"--url={URL}", "--openapi=openapi.json", "--allow-writes", "--check=race_condition", *SERVICE)


def test_without_a_terminal_the_traffic_of_a_later_flow_is_blocked(project: Project) -> None:
    code, report = project.scan(*later_flow_options(project))
    assert (code, report["result"]["stoppedBy"]) == (4, Gap.TRAFFIC_NOT_ALLOWED)
    assert not project.received()


@pytest.mark.parametrize("answer", [b"y", b"n"])
def test_the_user_is_asked_about_the_traffic_of_a_later_flow(project: Project, answer: bytes) -> None:
    user, terminal = os.openpty()
    with open(user, "r+b", buffering=0) as screen, open(terminal, "r+b", buffering=0):
        screen.write(answer + b"\n")
        project.environment["TERM"] = "dumb"
        _, report = project.scan(*later_flow_options(project), stdin=terminal, stderr=terminal)
        assert f"mail to {MAIL}\r\nAllow it?" in screen.read(4096).decode()
    is_refused = answer == b"n"
    assert (report["result"].get("stoppedBy") == Gap.TRAFFIC_NOT_ALLOWED) is is_refused
    assert (not project.received()) is is_refused


def test_an_alert_under_a_fault_is_blocked_and_ends_the_scan_without_a_finding(project: Project) -> None:
    code, report = project.scan(f"--url={URL}", *SERVICE)
    assert (code, report["result"]["stoppedBy"], report["findings"]) == (4, Gap.TRAFFIC_NOT_ALLOWED, [])
    assert report["untouchedDestinations"][0].startswith(f"{MAIL}: it is on another machine. The scan stopped")
    assert not project.received()
