"""Scan a real application, which `raftchaos scan` starts and which has the true addresses of its servers."""

import json
import shlex
import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.request_patterns import matches_request
from raftchaos.scan.results.scan_result import Finding, ReportWithResult, ScanResult
from tests.applications import dependencies
from tests.applications.application import (
    SECRETS_FOLDER,
    Application,
    Deployment,
    FlowApplication,
    KnownWeakness,
    application_document,
)
from tests.applications.client import PASSWORD
from tests.applications.experiments import LEDGER_RECORD, Json
from tests.applications.processes import START_TIMEOUT_SECONDS, ProcessGroup, ServerCommand, SuiteError
from tests.support.live_scans import live_scan
from tests.support.paths import REPOSITORY_ROOT

_FLOWS = Path(__file__).with_name("flows")
_PASSED = 0
_FAILED = 1
_INCONCLUSIVE = 4
_SCAN_TIMEOUT_SECONDS = 900.0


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


def _has_fingerprint(finding: Finding, pattern: str) -> bool:
    """Return whether a shell pattern matches the fingerprint of a finding, or of one that was joined to it."""
    variants = (variant.fingerprint for variant in finding.variants)
    return any(fnmatchcase(each, pattern) for each in (finding.fingerprint, *variants, *finding.symptom_fingerprints))


def is_reported(weakness: KnownWeakness, finding: Finding) -> bool:
    """Return whether a finding is that of a known weakness."""
    is_in_source_file = any(
        fnmatchcase(f"/{line.file}", f"*/{pattern}")
        for line in finding.details.location[:1]
        for pattern in weakness.source_files
    )
    return (
        finding.check in weakness.checks
        and (weakness.step is None or any(matches_request(weakness.step, step) for step in finding.requests))
        and weakness.dependency in (None, finding.dependency)
        and weakness.call in (None, *finding.calls)
        and _has_fingerprint(finding, weakness.fingerprint)
        and (is_in_source_file or not weakness.source_files)
    )


def check_findings(application: FlowApplication, findings: Sequence[Finding]) -> None:
    """Raise `SuiteError` if a known weakness has no finding, or if a finding is known to be false."""
    if application.must_pass and findings:
        raise SuiteError(f"These findings are false: {', '.join(finding.fingerprint for finding in findings)}.")
    for pattern, reason in application.false_findings.items():
        for finding in findings:
            if _has_fingerprint(finding, pattern):
                raise SuiteError(f"The finding {finding.fingerprint} is false: {reason}.")
    missed = [
        str(weakness)
        for weakness in application.known_weaknesses
        if not any(is_reported(weakness, finding) for finding in findings)
    ]
    if missed:
        raise SuiteError("The scan has missed these weaknesses:\n" + "\n".join(missed))


def declare_secrets(folder: Path) -> None:
    """Write the project's settings, which tell the scan of an application file in this folder where its secrets are."""
    (folder / "peer.yaml").write_text(yaml.safe_dump({"secrets": str(folder / SECRETS_FOLDER)}))


def prepare_flows(application: FlowApplication, deployment: Deployment) -> tuple[ServerCommand, list[str]]:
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


class PreparedApplication:
    """An application with its data and its servers. Each scan starts the application itself."""

    def __init__(
        self, application: Application | FlowApplication, processes: ProcessGroup, options: Sequence[str]
    ) -> None:
        """Install and prepare the application. All of its scans get the `options`."""
        self._processes = processes
        server_ports = {name: dependencies.STARTERS[name](processes) for name in application.dependencies}
        deployment = Deployment(processes, application.install(), free_port(), server_ports)
        (processes.folder / SECRETS_FOLDER).mkdir()
        declare_secrets(processes.folder)
        if isinstance(application, FlowApplication):
            self._server, request_options = prepare_flows(application, deployment)
        else:
            self._server, request_options = _prepare_pages(application, deployment)
        # The home folder is private, so that the user's own logins and settings have no effect.
        folder_variables = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")
        self._environment = dict.fromkeys(folder_variables, str(processes.folder))
        self._options = [*request_options, *options]

    def scan(self, name: str, report_file: Path) -> ScanResult:
        """Run the live scan of this name, and print its output. Raise `SuiteError` if it ends without a result."""
        report_file.parent.mkdir(parents=True, exist_ok=True)
        print(self._run(f"--report={report_file}", (_PASSED, _FAILED, _INCONCLUSIVE), name), flush=True)
        result = msgspec.json.decode(report_file.read_bytes(), type=ReportWithResult).result
        # A complete scan is inconclusive if the application handles one request at a time, or needs --verify.
        if not (result.findings or (result.is_complete and result.passed)):
            raise SuiteError(f"the scan {name} has no finding, and is incomplete")
        return result

    def replay(self, finding: Finding) -> None:
        """Replay a finding, and raise `SuiteError` if it does not occur again."""
        self._run(f"--replay={finding.replay}", (_FAILED,))

    def _run(self, option: str, exit_codes: Sequence[int], name: str | None = None) -> str:
        with live_scan(name) as command:
            return self._processes.run(
                [*command, *self._options, option, "--", *self._server.command],
                self._environment | dict(self._server.environment),
                timeout=_SCAN_TIMEOUT_SECONDS,
                exit_codes=exit_codes,
            )
