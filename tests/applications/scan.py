"""Scan the real applications, each started by `raftchaos scan` and configured with the true addresses of its servers.

Most findings have no independent truth, so a person must confirm them. The exit code is 0 if every scan ended with a
verdict, reported the application's known weaknesses and replayed each finding, and 2 otherwise.
"""

from __future__ import annotations

import argparse
import json
import shlex
import signal
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import Finding, ReportWithResult
from tests.applications import dependencies
from tests.applications.application import (
    SECRETS_FOLDER,
    Application,
    Deployment,
    FlowApplication,
    KnownWeakness,
    application_document,
)
from tests.applications.catalog import FLOW_APPLICATIONS, SCANNED_APPLICATIONS
from tests.applications.client import PASSWORD, UnexpectedResponse
from tests.applications.experiments import LEDGER_RECORD, Json
from tests.applications.processes import (
    START_TIMEOUT_SECONDS,
    Interrupted,
    ProcessGroup,
    ServerCommand,
    SuiteError,
    interrupted,
)
from tests.support.paths import REPOSITORY_ROOT

_RAFTCHAOS = Path(sys.executable).with_name("raftchaos")
_FLOWS = Path(__file__).with_name("flows")
_PASSED = 0
_FAILED = 1
_SCAN_TIMEOUT_SECONDS = 900.0


@dataclass(frozen=True)
class Suite:
    """A program of this package that scans some applications."""

    module: str
    description: str
    applications: Sequence[Application | FlowApplication]
    report_folder: str
    checks: Sequence[str] = ()
    """The checks to which the scans are limited, if any."""


SUITE = Suite(
    module="scan",
    description=__doc__,
    applications=(*FLOW_APPLICATIONS, *SCANNED_APPLICATIONS),
    report_folder="build/applications",
)


def scanned_document(application: Application, base_url: str) -> Json:
    """Return the Application document with the pages, and with a request that creates a new record each time."""
    document = application_document(application, base_url)
    requests = [request for request in document["spec"]["requests"] if request["name"] in application.pages]
    if ledger := application.ledger:
        record = {"name": "record", "path": ledger.write_path, "method": ledger.method, "body": ledger.body}
        requests.append(json.loads(json.dumps(record).replace(LEDGER_RECORD, "${unique}")))
    elif application.scanned_write:
        requests.append({"name": "record", **application.scanned_write})
    document["spec"]["requests"] = requests
    return document


def is_reported(weakness: KnownWeakness, finding: Finding) -> bool:
    """Return whether a finding is that of a known weakness."""
    is_in_source_file = any(
        fnmatchcase(f"/{line.file}", f"*/{pattern}")
        for line in finding.details.location[:1]
        for pattern in weakness.source_files
    )
    return (
        finding.check in weakness.checks
        and (weakness.step is None or any(fnmatchcase(step, weakness.step) for step in finding.requests))
        and weakness.dependency in (None, finding.dependency)
        and weakness.call in (None, *finding.calls)
        and (is_in_source_file or not weakness.source_files)
    )


def check_findings(application: FlowApplication, findings: Sequence[Finding]) -> None:
    """Raise `SuiteError` if a known weakness has no finding, or if a correct application has one."""
    if application.must_pass and findings:
        raise SuiteError(f"These findings are false: {', '.join(finding.fingerprint for finding in findings)}.")
    missed = [
        str(weakness)
        for weakness in application.known_weaknesses
        if not any(is_reported(weakness, finding) for finding in findings)
    ]
    if missed:
        raise SuiteError("The scan has missed these weaknesses:\n" + "\n".join(missed))


def _prepare_flows(application: FlowApplication, deployment: Deployment) -> tuple[ServerCommand, list[str]]:
    """Prepare an application's data, and return its command and the options that name its flows."""
    python = ["env", f"PYTHONPATH={REPOSITORY_ROOT}", sys.executable]
    flows = [shlex.join([*python, f"{_FLOWS / name}.py", str(deployment.port)]) for name in application.flows]
    options = [f"--start-timeout={START_TIMEOUT_SECONDS:g}s", *(f"--flow={flow}" for flow in flows)]
    return application.configure(deployment), options


def _prepare_pages(application: Application, deployment: Deployment) -> tuple[ServerCommand, list[str]]:
    """Prepare an application's data, and return its command and the options that name its requests."""
    processes = deployment.processes
    deployment.add_secret("password", PASSWORD)
    application.start(deployment)
    application.prepare(deployment.wait_for_client())
    server = processes.stop(application.name)
    if application.finish_migrations:
        application.finish_migrations(deployment)
    document = scanned_document(application, deployment.base_url)
    (processes.folder / "application.yaml").write_text(json.dumps(document, indent=2))
    return server, ["--application", "application.yaml"]


def scan(
    application: Application | FlowApplication, processes: ProcessGroup, report_file: Path, options: Sequence[str]
) -> None:
    """Prepare an application's data, scan it with further options, print the result, and replay each finding.

    Raises:
        SuiteError: The scan has no verdict or not the expected findings, or a finding did not occur in its replay.
    """
    server_ports = {name: dependencies.STARTERS[name](processes) for name in application.dependencies}
    deployment = Deployment(processes, application.install(), free_port(), server_ports)
    (processes.folder / SECRETS_FOLDER).mkdir()
    if isinstance(application, FlowApplication):
        server, request_options = _prepare_flows(application, deployment)
    else:
        server, request_options = _prepare_pages(application, deployment)

    peer_address = f"127.0.0.1:{free_port()}"
    peer_settings = {
        "name": application.name,
        "listen": peer_address,
        "raft-listen": f"127.0.0.1:{free_port()}",
        "data-dir": str(processes.folder / "peer"),
        "secrets": str(processes.folder / SECRETS_FOLDER),
    }
    (processes.folder / "peer.yaml").write_text(yaml.safe_dump(peer_settings))

    # The home folder is private, so that the user's own logins and settings have no effect.
    folder_variables = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")
    environment = dict.fromkeys(folder_variables, str(processes.folder))
    processes.start("peer", [_RAFTCHAOS, "peer", "--config", "peer.yaml"], environment)
    processes.run([_RAFTCHAOS, "status", "--wait", "--peer", peer_address], environment)

    def run_scan(option: str, exit_codes: tuple[int, ...]) -> str:
        return processes.run(
            [_RAFTCHAOS, "scan", *request_options, *options, "--peer", peer_address, option, "--", *server.command],
            environment | dict(server.environment),
            timeout=_SCAN_TIMEOUT_SECONDS,
            exit_codes=exit_codes,
        )

    output = run_scan(f"--report={report_file}", (_PASSED, _FAILED))
    print(f"==== {application.name}\n{output}", flush=True)
    findings = msgspec.json.decode(report_file.read_bytes(), type=ReportWithResult).result.findings
    if isinstance(application, FlowApplication):
        check_findings(application, findings)
    for finding in findings:
        run_scan(f"--replay={finding.replay}", (_FAILED,))


def _try_scan(application: Application | FlowApplication, output_folder: Path, options: Sequence[str]) -> bool:
    """Return whether `scan` has succeeded, and print the reason if not."""
    report_file = output_folder / f"{application.name}-scan.json"
    with tempfile.TemporaryDirectory(prefix=f"raftchaos-{application.name}-") as folder_name:
        folder = Path(folder_name)
        folder.chmod(0o711)  # PostgreSQL may run as another user.
        try:
            with ProcessGroup(folder) as processes:
                scan(application, processes, report_file, options)
        except Interrupted:
            return False
        except (SuiteError, UnexpectedResponse, OSError) as error:
            print(f"The scan of {application.name} has failed: {error}", file=sys.stderr, flush=True)
            return False
    return True


def main(suite: Suite) -> int:
    """Scan the selected applications, and return the exit code."""
    names = [application.name for application in suite.applications]
    parser = argparse.ArgumentParser(prog=f"python -m tests.applications.{suite.module}", description=suite.description)
    parser.add_argument("names", nargs="*", help=f"scan only these of {', '.join(names)}")
    parser.add_argument("--output", type=Path, default=suite.report_folder, help="folder for the reports")
    parser.add_argument("--jobs", type=int, default=1, help="number of applications that are scanned at the same time")
    parser.add_argument(
        "--options", type=shlex.split, default=[], help="further scan options, as in --options='--check timeout'"
    )
    arguments = parser.parse_args()
    if unknown_names := set(arguments.names) - set(names):
        parser.error(f"there is no application {', '.join(sorted(unknown_names))}")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: interrupted.set())
    arguments.output.mkdir(parents=True, exist_ok=True)
    selected = [application for application in suite.applications if application.name in (arguments.names or names)]
    options = [*(f"--check={name}" for name in suite.checks), *arguments.options]
    if suite.checks:  # Synapse handles a room's messages one at a time, so most of its races cannot be tested.
        options.insert(0, "--min-coverage=0")
    with ThreadPoolExecutor(arguments.jobs) as pool:
        scans = [pool.submit(_try_scan, application, arguments.output.resolve(), options) for application in selected]
    return 0 if all(finished.result() for finished in scans) else 2


if __name__ == "__main__":
    sys.exit(main(SUITE))
