"""Scan the real applications, each started by `raftchaos scan` and configured with the true addresses of its servers.

The findings have no independent truth, so a person must confirm them. The exit code is 0 if every scan ended with a
verdict, and 2 otherwise.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.applications import dependencies
from tests.applications.application import PASSWORD, SECRETS_FOLDER, Application, Deployment, application_document
from tests.applications.catalog import SCANNED_APPLICATIONS
from tests.applications.client import Client, UnexpectedResponse
from tests.applications.experiments import LEDGER_RECORD, Json
from tests.applications.processes import Interrupted, ProcessGroup, SuiteError, interrupted, is_listening

_RAFTCHAOS = Path(sys.executable).with_name("raftchaos")
_PASSED = 0
_FAILED = 1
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


def scan(application: Application, processes: ProcessGroup, report_file: Path) -> str:
    """Prepare an application's data, scan its pages, replay each finding, and return the output of the scan."""
    server_ports = {name: dependencies.STARTERS[name](processes) for name in application.dependencies}
    deployment = Deployment(processes, application.install(), free_port(), server_ports)
    deployment.add_secret("password", PASSWORD)
    application.start(deployment)
    processes.wait_until(lambda: is_listening(deployment.port), f"{application.name} listens")
    application.prepare(Client(deployment.port))
    server = processes.stop(application.name)
    if application.finish_migrations:
        application.finish_migrations(deployment)

    peer_address = f"127.0.0.1:{free_port()}"
    peer_settings = {
        "name": application.name,
        "listen": peer_address,
        "raft-listen": f"127.0.0.1:{free_port()}",
        "data-dir": str(processes.folder / "peer"),
        "secrets": str(processes.folder / SECRETS_FOLDER),
    }
    document = scanned_document(application, deployment.base_url)
    (processes.folder / "peer.yaml").write_text(yaml.safe_dump(peer_settings))
    (processes.folder / "application.yaml").write_text(json.dumps(document, indent=2))

    # The home folder is private, so that the user's own logins and settings have no effect.
    folder_variables = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")
    environment = dict.fromkeys(folder_variables, str(processes.folder))
    processes.start("peer", [_RAFTCHAOS, "peer", "--config", "peer.yaml"], environment)
    processes.run([_RAFTCHAOS, "status", "--wait", "--peer", peer_address], environment)

    def run_scan(option: str, exit_codes: tuple[int, ...]) -> str:
        options = ["--application", "application.yaml", "--peer", peer_address, option]
        return processes.run(
            [_RAFTCHAOS, "scan", *options, "--", *server.command],
            environment | dict(server.environment),
            timeout=_SCAN_TIMEOUT_SECONDS,
            exit_codes=exit_codes,
        )

    output = run_scan(f"--report={report_file}", (_PASSED, _FAILED))
    for finding in json.loads(report_file.read_text())["findings"]:
        run_scan(f"--replay={finding['replay']}", (_FAILED,))
    return output


def _scan_and_print(application: Application, output_folder: Path) -> bool:
    """Return whether the scan had a verdict, and each of its findings was replayed."""
    report_file = output_folder / f"{application.name}-scan.json"
    with tempfile.TemporaryDirectory(prefix=f"raftchaos-{application.name}-") as folder_name:
        folder = Path(folder_name)
        folder.chmod(0o711)  # PostgreSQL may run as another user.
        try:
            with ProcessGroup(folder) as processes:
                print(f"==== {application.name}\n{scan(application, processes, report_file)}", flush=True)
        except Interrupted:
            return False
        except (SuiteError, UnexpectedResponse, OSError) as error:
            print(f"{application.name} could not be scanned: {error}", file=sys.stderr, flush=True)
            return False
    return True


def main() -> int:
    """Scan the selected applications, and return the exit code."""
    names = [application.name for application in SCANNED_APPLICATIONS]
    parser = argparse.ArgumentParser(prog="python -m tests.applications.scan", description=__doc__)
    parser.add_argument("names", nargs="*", help=f"scan only these of {', '.join(names)}")
    parser.add_argument("--output", type=Path, default=Path("build/applications"), help="folder for the reports")
    parser.add_argument("--jobs", type=int, default=1, help="number of applications that are scanned at the same time")
    arguments = parser.parse_args()
    if unknown_names := set(arguments.names) - set(names):
        parser.error(f"there is no application {', '.join(sorted(unknown_names))}")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: interrupted.set())
    arguments.output.mkdir(parents=True, exist_ok=True)
    selected = [application for application in SCANNED_APPLICATIONS if application.name in (arguments.names or names)]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        scans = [pool.submit(_scan_and_print, application, arguments.output.resolve()) for application in selected]
    return 0 if all(finished.result() for finished in scans) else 2


if __name__ == "__main__":
    sys.exit(main())
