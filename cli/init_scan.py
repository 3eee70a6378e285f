"""The part of `raftchaos init` that runs and scans the user's service.

The service is started twice. The first time, `init` tries its login and its requests in order to write the Application
document. The scan then starts it under capture, because it must see each connection from the beginning.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from raftchaos.cli.local_peer import project_secret_dir
from raftchaos.cli.scan_run import DEFAULT_APPLICATION, print_scan_notes, run_scan
from raftchaos.cli.views.output import escape, print_note, sanitize, show
from raftchaos.model.api.scan_report import ScanReport
from raftchaos.model.spec.application import ApplicationSpec
from raftchaos.model.state.statuses import EXIT_CODES, Verdict
from raftchaos.scan.results import ScanResult

if TYPE_CHECKING:
    from raftchaos.scan.workflow import Scan


class ScanOptions(NamedTuple):
    """The options of `raftchaos init` that concern the scan. They mean the same as for `raftchaos scan`."""

    program: tuple[str, ...]
    hosts: tuple[str, ...]
    timeout: float
    start_timeout: float | None
    peers: str
    output: str


@contextlib.contextmanager
def service_running(origin: str, options: ScanOptions) -> Iterator[None]:
    """Run the service for the duration of a block that may prompt. `running_service` lists the errors."""
    from raftchaos.scan.plan import START_TIMEOUT_SECONDS
    from raftchaos.scan.targets.http_service import running_service

    print_note(sanitize(f"Starting the service, and waiting for {origin}."))
    service = running_service(options.program, origin, options.start_timeout or START_TIMEOUT_SECONDS)
    resources = contextlib.AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            runner.run(resources.enter_async_context(service))
            yield
        finally:
            runner.run(resources.aclose())


def scan_application(spec: ApplicationSpec, file: Path, project_files: Sequence[Path], options: ScanOptions) -> int:
    """Scan the application in `file`, print the result, and return the exit code.

    Findings are what `init` is meant to produce, so they do not make it fail. A scan without a verdict does.
    """
    from raftchaos.cli.views.scan import scan_parts
    from raftchaos.scan.plan import ApplicationFile, ScanPlan
    from raftchaos.scan.report.summary import with_result
    from raftchaos.scan.settings import ScanSettings

    def show_result(scan: Scan, result: ScanResult) -> ScanReport:
        report = with_result(scan.report(), result)
        print_scan_notes(scan)
        command = scan_command(file, _scan_arguments(options))
        data = {"files": [str(path) for path in project_files], "commands": [command], "scan": report}
        show(options.output, data, *scan_parts(report), escape(f"\nTo scan again:\n  {command}"))
        return report

    plan = ScanPlan(
        application=ApplicationFile(spec, file),
        secret_dir=project_secret_dir([file]),
        command=options.program,
        hosts=options.hosts,
        settings=ScanSettings(timeout_seconds=options.timeout, recovery_seconds=options.timeout),
        start_timeout_seconds=options.start_timeout,
    )
    scan, result = run_scan(plan, options.peers, show_result)
    assert result is not None, "only a dry run has no result"
    verdict = show_result(scan, result).verdict
    return EXIT_CODES[verdict] if verdict is Verdict.INCONCLUSIVE else 0


def scan_command(application_file: Path, arguments: Sequence[str] = ()) -> str:
    """Return the command line that scans an application."""
    application_option = [] if application_file == DEFAULT_APPLICATION else ["--application", str(application_file)]
    return shlex.join(["raftchaos", "scan", *application_option, *arguments])


def _scan_arguments(options: ScanOptions) -> list[str]:
    arguments = []
    if click.get_current_context().get_parameter_source("peers") is click.core.ParameterSource.COMMANDLINE:
        arguments += ["--peer", options.peers]
    for host in options.hosts:
        arguments += ["--allow-host", host]
    return [*arguments, "--", *options.program]
