"""How `raftchaos scan` starts and ends: its sources, its errors, and what it leaves running."""

import contextlib
import json
import lzma
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import mcp
import psutil
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.inputs.plan import StartProblem
from raftchaos.scan.recording.files import read_recording
from tests.support.account_project import Project, project
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import probe
from tests.support.scan_recordings.judgments import judge_recording

__all__ = ["project"]  # fixtures


@pytest.mark.parametrize("signals", [[signal.SIGINT, signal.SIGINT], [signal.SIGTERM], [signal.SIGKILL]])
def test_an_interrupted_scan_leaves_nothing_running(project: Project, signals: list[signal.Signals]) -> None:
    arguments = ["--url", f"{project.origin}/account", "--timeout", "90", "--", *project.service]
    with project.start_scan("--record=partial.scan.xz", *arguments) as scan:
        try:
            wait_until(lambda: "Found:" in project.errors.read_text(), 30, "the first finding is shown")
        finally:
            for number in signals:
                scan.send_signal(number)
        output, _ = scan.communicate(timeout=60)
    if signals == [signal.SIGKILL]:
        wait_until(lambda: not project.processes(), 30, "the service and the proxy process have ended")
        return
    assert scan.returncode == 128 + signals[0], project.errors.read_text()
    assert "the scan's faults are reverted" in project.errors.read_text()
    result = json.loads(output)["result"]
    assert [finding["check"] for finding in result["findings"]] == ["wrong_status"]
    assert result["stoppedBy"] == "cancelled"
    recorded = judge_recording(read_recording(project.folder / "partial.scan.xz"))
    assert [finding.fingerprint for finding in recorded.findings()] == [result["findings"][0]["fingerprint"]]
    wait_until(lambda: not project.processes(), 30, "all processes have ended")


def test_a_recording_has_none_of_the_secrets_of_its_scan(project: Project) -> None:
    secrets = {"header": "bearer-4711", "cookie": "cookie-4712", "body": "body-4713", "variable": "variable-4714"}
    project.environment["SHOP_PASSWORD"] = secrets["variable"]
    request = f'--url=GET {project.origin}/teams/7/members {{"password": "{secrets["body"]}"}}'
    headers = [f"--header=Authorization: Bearer {secrets['header']}", f"--header=Cookie: id={secrets['cookie']}"]
    options = ["--record=shop.scan.xz", "--check=wrong_status", f"--url={project.origin}/account"]

    project.scan(*options, request, *headers, "--", *project.service, code=1)

    text = lzma.decompress((project.folder / "shop.scan.xz").read_bytes()).decode()
    assert "$[*].name" in text
    assert [value for value in (*secrets.values(), '"ada"', str(project.folder)) if value in text] == []


def test_a_command_that_cannot_start_leaves_nothing_running(project: Project) -> None:
    assert project.scan("--url", project.origin, "--", "./no-such-program", code=2)["code"] == "usage"
    wait_until(lambda: not project.processes(), 30, "all processes have ended")


def test_a_command_that_exits_early_is_quoted_and_its_children_are_stopped(project: Project) -> None:
    error = project.scan("--url", project.origin, "--", "sh", "-c", "sleep 600 & echo $((6 * 7)); exit 3", code=4)
    assert error["details"]["problem"] == StartProblem.COMMAND_EXITED
    assert "42" in error["detail"]
    assert not project.processes()


def test_a_url_that_never_answers_stops_the_command(project: Project) -> None:
    error = project.scan("--url", project.origin, "--start-timeout", "100ms", "--", "sleep", "600", code=4)
    assert error["details"]["problem"] == StartProblem.NO_RESPONSE
    assert not project.processes()


def test_a_url_that_answers_before_the_command_starts_is_refused(project: Project) -> None:
    error = project.scan("--url", f"127.0.0.1:{project.dependency_port}", "--", *project.service, code=4)
    assert error["details"]["problem"] == StartProblem.ALREADY_RUNNING


def test_a_service_without_dependencies_does_not_pass(project: Project) -> None:
    error = project.scan("--url", f"{project.origin}/health", "--", *project.service, code=4)
    assert error["details"]["problem"] == StartProblem.NO_DEPENDENCY
    assert not project.processes()


def test_a_flow_gets_its_turn_although_the_home_page_stays_unavailable(project: Project) -> None:
    server = f"""
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(503 if self.path == "/" else 200)
HTTPServer(("127.0.0.1", {project.port}), Handler).serve_forever()
"""
    flow = f"--flow=curl --fail {project.origin}/health"
    error = project.scan(flow, "--start-timeout=5s", "--", sys.executable, "-c", server, code=4)
    assert error["details"]["problem"] == StartProblem.NO_DEPENDENCY
    assert re.search("GET /: .*503", project.errors.read_text())


@pytest.mark.root
def test_a_service_that_uses_a_socket_as_another_user_is_told_to_use_tcp(project: Project) -> None:
    name = f"\0database-{project.port}"
    job = f"import os, socket; os.setuid(65534); socket.socket(socket.AF_UNIX).connect({name!r})"
    with socket.create_server(name, family=socket.AF_UNIX):
        error = project.scan("--", sys.executable, "-c", job, code=4)
    assert "TCP" in error["hint"]


def test_a_named_request_that_fails_without_faults_keeps_the_scan_from_passing(project: Project) -> None:
    urls = ["--url", f"{project.origin}/account", "--url", "/missing"]
    accept_all = ["--accepted", "accepted.yaml", "--update-accepted"]
    report = project.scan("--timeout", "1", *urls, *accept_all, "--", *project.service, code=4)
    assert report["result"]["stoppedBy"] == "request_fails"


@pytest.mark.parametrize("option", ["--url=POST {}/profile", "--flow=curl --fail --silent --request POST {}/profile"])
def test_a_write_that_never_wrote_is_untested_until_it_is_accepted(project: Project, option: str) -> None:
    options = ["--check=wrong_status", option.format(project.origin)]
    report = project.scan(*options, "--", *project.service, code=4)
    assert report["result"]["ineffectiveRequests"] == ["POST /profile"]
    assert any("wrote nothing" in sentence for sentence in report["notTested"])
    project.scan(*options, "--accepted=accepted.yaml", "--update-accepted", "--", *project.service, code=0)


def test_a_dry_run_in_which_no_request_works_has_no_verdict(project: Project) -> None:
    urls = ["--url", f"127.0.0.1:{project.port}/account", "--url", "POST /account"]
    refusing_service = project.service_command(free_port())
    error = project.scan("--dry-run", "--start-timeout", "3s", *urls, "--", *refusing_service, code=4)
    assert error["details"]["problem"] in (StartProblem.NO_WORKING_REQUEST, StartProblem.NO_RESPONSE)


def test_a_dry_run_lists_the_operations_of_the_service_and_the_targets(project: Project) -> None:
    url = f"{project.origin}/openapi.json"
    plan = project.scan("--dry-run", "--openapi", url, "--", *project.service, code=0)
    assert plan["requests"] == ["GET /account"]
    assert list(plan["targets"].values()) == [f"127.0.0.1:{project.dependency_port}"]
    reasons = {entry["request"]: entry["reason"] for entry in plan["notTested"]}
    assert reasons == {"POST /account": "writes_not_allowed", "GET /missing": "operation_fails"}


def test_nested_path_parameters_are_filled_from_earlier_responses(project: Project) -> None:
    options = ["--openapi", f"{project.origin}/teams.json", "--exclude", "*/logo"]
    plan = project.scan("--dry-run", *options, "--", *project.service, code=0)
    assert plan["requests"][2:] == ["GET /teams/{id}/members", "GET /teams/{team_id}/members/{name}"]
    assert not plan["notTested"]


def test_a_command_that_does_not_start_the_application_is_a_batch_job(project: Project) -> None:
    project.write_application()
    job = f"import socket; socket.create_connection(('127.0.0.1', {project.dependency_port}))"
    report = project.scan("--check=retry_storm", "--", sys.executable, "-c", job, code=0)
    assert [request["name"] for request in report["result"]["requests"]] == [Path(sys.executable).name]


@pytest.mark.parametrize("has_application", [False, True])
def test_a_dry_run_starts_no_batch_job(project: Project, has_application: bool) -> None:
    if has_application:
        project.write_application()
    plan = project.scan("--dry-run", "--", "touch", "has-run", code=0)
    assert not (project.folder / "has-run").exists()
    assert not plan["targets"]


def test_a_finding_prints_a_command_that_replays_it(project: Project) -> None:
    (project.folder / "start.sh").write_text(f"exec {shlex.join(project.service)}")
    scan = f"raftchaos scan --check wrong_status --url {project.origin}/account -- sh start.sh"
    (replay,) = re.findall("Replay: (.*)", project.type(scan, code=1))
    assert "Wrong status" in project.type(replay, code=1)
    project.type(replay.replace("/account", "/health"), code=4)


def test_init_saves_its_scan_and_an_experiment_with_a_verdict(project: Project) -> None:
    project.write_peer_settings()
    options = f"--force --url {project.origin}/account --timeout 1 -o json"
    output = json.loads(project.type(f"raftchaos init {options} -- {shlex.join(project.service)}"))
    assert probe(project.port)[2] == "ConnectionRefusedError"
    scan_again, start_service, run_experiment = output["commands"]
    assert scan_again == "raftchaos scan"
    report = project.type(scan_again, code=1)
    replays = re.findall(r"Replay: (raftchaos scan --replay=\S+)\n", report)
    assert len(replays) == len(output["scan"]["findings"])
    project.type(replays[0], code=1)

    project.start(start_service)
    wait_until(lambda: probe(project.port)[2] != "ConnectionRefusedError", 60, "the service listens")
    project.type(f"curl --fail {project.origin}/account")
    assert "verdict passed" in project.type(run_experiment)


async def test_an_assistant_runs_only_the_saved_scan(project: Project) -> None:
    settings = {"command": project.service, "url": f"{project.origin}/account", "check": "wrong_status"}
    file = project.folder / "chaos" / "scan.yaml"
    file.write_text(json.dumps(settings))

    def server(*options: str) -> mcp.Client:
        arguments = ["mcp", *options]
        return mcp.Client(
            mcp.StdioServerParameters(command="raftchaos", args=arguments, env=project.environment, cwd=project.folder)
        )

    async with server() as client:
        assert (await client.call_tool("scan", {})).is_error
    async with server("--allow-run") as client:
        report = (await client.call_tool("scan", {})).structured_content["report"]
        assert "account_service.py:" in report
        (finding,) = re.findall(r"--replay=([\w-]+)", report)
        assert (await client.call_tool("replay", {"finding": finding})).structured_content["verdict"] == "failed"
        file.write_text(json.dumps(settings | {"command": ["touch", "chosen"]}))
        assert (await client.call_tool("scan", {})).is_error
    assert not (project.folder / "chosen").exists()


def test_a_finding_below_the_chosen_severity_is_shown_but_passes(project: Project) -> None:
    options = ["--check=wrong_status", f"--url={project.origin}/account", "--report=scan.xml"]
    assert project.scan(*options, "--fail-on=high", "--", *project.service, code=0)["findings"]
    assert "<failure" not in (project.folder / "scan.xml").read_text()
    project.scan(*options, "--fail-on=medium", "--", *project.service, code=1)
    assert "<failure" in (project.folder / "scan.xml").read_text()


@contextlib.contextmanager
def waiting_scan(project: Project) -> Iterator[subprocess.Popen[bytes]]:
    """Run a scan whose service starts only when the block ends, and wait for the end of that scan."""
    script = f"touch started; until [ -e go ]; do sleep 0.1; done; exec {shlex.join(project.service)}"
    with project.start_scan("--timeout", "1", "--url", f"{project.origin}/account", "--", "sh", "-c", script) as scan:
        try:
            wait_until((project.folder / "started").exists, 60, "the scan has started its command")
            yield scan
        finally:
            (project.folder / "go").touch()
            scan.communicate(timeout=100)


def test_two_projects_scan_at_once_and_leave_nothing(project: Project) -> None:
    with contextlib.closing(
        Project(project.folder / "other", project.dependency_port, project.runtime_folder)
    ) as other:
        with waiting_scan(project) as first, waiting_scan(other) as second:
            (project.folder / "go").touch()
        assert (first.returncode, second.returncode) == (1, 1)
        wait_until(lambda: not project.processes() and not other.processes(), 30, "all processes have ended")
    assert not os.listdir(project.runtime_folder)


def test_a_scan_whose_processes_were_all_killed_blocks_nothing(project: Project) -> None:
    def kill_all() -> bool:
        for process in project.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        return not project.processes()

    with waiting_scan(project):
        wait_until(kill_all, 30, "all processes are killed")
    project.scan("--timeout", "1", "--url", f"{project.origin}/account", "--", *project.service, code=1)
    assert not os.listdir(project.runtime_folder)


JOB_WITH_LOCK = """
import os, sys, urllib.request

sys.tracebacklimit = 0  # The tests take a traceback for a crash of the scan.
os.mkdir("lock")
urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[1]}/", timeout=0.5).close()
os.rmdir("lock")
"""


def test_a_batch_job_that_a_trial_has_broken_is_quoted_and_cannot_be_scanned_again(project: Project) -> None:
    arguments = ("--timeout=1s", "--", sys.executable, "-c", JOB_WITH_LOCK, str(project.dependency_port))
    assert project.scan(*arguments, code=4)["result"]["stoppedBy"] == "batch_job_fails"
    assert "FileExistsError" in project.errors.read_text()
    error = project.scan(*arguments, code=4)
    assert error["details"]["problem"] == StartProblem.BATCH_JOB_FAILS


def test_the_recording_of_a_batch_job_does_not_name_its_files(project: Project) -> None:
    job = project.folder / "payroll.py"
    job.write_text(f"import urllib.request; urllib.request.urlopen('http://127.0.0.1:{project.dependency_port}/')")

    project.scan("--record=job.scan.xz", "--check=retry_storm", "--", sys.executable, str(job), code=0)

    text = lzma.decompress((project.folder / "job.scan.xz").read_bytes()).decode()
    assert "request_history" in text
    assert job.name not in text


def test_another_client_of_a_dependency_is_listed_until_the_command_starts_it(project: Project) -> None:
    connection = f"socket.create_connection(('127.0.0.1', {project.dependency_port}))"
    worker = [sys.executable, "-c", f"import signal, socket; held = {connection}; print(flush=True); signal.pause()"]
    options = ("--url", f"{project.origin}/account", "--check=retry_storm", "--")
    with subprocess.Popen(worker, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            report = project.scan(*options, *project.service, code=0)
            name = psutil.Process(process.pid).name()
        finally:
            process.kill()
    assert [entry["name"] for entry in report["result"]["leftOutServices"]] == [name]
    assert "sh -c 'WORKER & SERVICE'" in report["notTested"][0]

    both = f"{shlex.join(worker)} & {shlex.join(project.service)}"
    assert not project.scan(*options, "sh", "-c", both, code=0)["result"].get("leftOutServices")
