"""Scans. The client's figures include the scanned service and its flow, which the scan starts."""

import json
import shlex
import sys
from typing import Any

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.inputs import (
    OPERATIONS_PER_RESOURCE,
    openapi_document,
    word,
)
from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Figure, case, tenfold
from benchmarks.suite.workbench import PROGRAMS, Workbench, http_service
from raftchaos.common.subprocesses.ports import free_port
from tests.support.doc_pages import files_to_save, read_page, shell_commands
from tests.support.requirements import find_program

FOUND_WEAKNESSES = 1
"""The exit code of a complete scan with findings."""
CHECK = "duplicate_write"
TUTORIAL_PROVIDER_PORT = 9001


def service_command(bench: Workbench, port: int) -> list[str]:
    """Return the command of a service that calls a dependency for each request."""
    return [sys.executable, str(PROGRAMS / "service.py"), str(port), str(bench.shared(http_service))]


@case("openapi.cli", sizes=tenfold(100), unit="operations", title="`scan --openapi --dry-run`, CPU time")
def openapi_dry_run(bench: Workbench, operations: int) -> Measurement:
    port = free_port()
    document = bench.write("openapi.json", json.dumps(openapi_document(bench.random("api"), operations, port)))
    options = (f"--openapi={document}", "--allow-writes", "--dry-run", "--output=json")
    finished = bench.raftchaos("scan", *options, "--", *service_command(bench, port))
    expect_at_least(len(finished.json()["flows"]), operations // OPERATIONS_PER_RESOURCE, "the number of flows")
    expect(finished.json()["notTested"], [], "the operations that were left out")
    return finished.cost


@case("tutorial.cli", figure=Figure.WALL, title="the scan of the tutorial")
def tutorial(bench: Workbench, _size: int) -> Measurement:
    """Run the first scan of the tutorial, with all checks. Its ports are free in the benchmark's own network."""
    find_program("curl")
    page = read_page("tutorials/scan")
    folder = bench.new_folder()
    for name, text in files_to_save(page).items():
        (folder / name).write_text(text)
    command = next(command for command in shell_commands(page) if command.startswith("raftchaos scan "))
    arguments = ("scan", "--output=json", *shlex.split(command.removeprefix("raftchaos scan ")))
    with bench.start("provider", sys.executable, "payments.py", folder=folder) as provider:
        provider.wait_for_port(TUTORIAL_PROVIDER_PORT)
        finished = bench.raftchaos(*arguments, folder=folder, exit_code=FOUND_WEAKNESSES)
    expect_complete(finished.json(), findings=2)
    return finished.cost


def expect_complete(report: Any, findings: int) -> None:
    expect(report["result"].get("stoppedBy") or None, None, "the reason for an early end")
    expect(len(report["result"]["findings"]), findings, "the number of findings")


def unsafe_requests(bench: Workbench, port: int, count: int) -> list[str]:
    """Return requests for each of which the service has a finding of `CHECK`."""
    random = bench.random("endpoints")
    return [f"POST http://127.0.0.1:{port}/{word(random)} {{}}" for _ in range(count)]


@case("scan.cli", sizes=tenfold(1), unit="endpoints")
def scan_by_command(bench: Workbench, count: int) -> Measurement:
    """Scan with one check, and write a report in each format."""
    folder = bench.new_folder()
    reports = [f"--report={folder / name}" for name in ("report.html", "report.xml", "report.md", "report.json")]
    port = free_port()
    urls = [f"--url={request}" for request in unsafe_requests(bench, port, count)]
    arguments = ("scan", *urls, f"--check={CHECK}", "--output=json", *reports, "--", *service_command(bench, port))
    finished = bench.raftchaos(*arguments, exit_code=FOUND_WEAKNESSES)
    expect_complete(finished.json(), findings=count)
    expect(len(list(folder.iterdir())), len(reports), "the number of reports")
    return finished.cost


@case("scan.python")
def scan_by_python(bench: Workbench, count: int) -> Measurement:
    """Scan one endpoint. Each further one takes seconds, and `scan.cli` shows the growth of the same engine."""
    port = free_port()
    plan = {"requests": unsafe_requests(bench, port, count), "command": service_command(bench, port), "check": CHECK}
    finished = bench.python("scan", bench.write("plan.json", json.dumps(plan)))
    expect(finished.json(), count, "the number of findings")
    return finished.cost
