"""The part of `raftchaos init` that runs the user's service: it scans it, and saves an experiment for each finding.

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
from raftchaos.config import load_settings
from raftchaos.identity.unix_socket import local_peers
from raftchaos.model.api.scan_report import ScanReport
from raftchaos.model.scan.results import ScanResult
from raftchaos.model.spec.application import ApplicationSpec
from raftchaos.model.state.statuses import EXIT_CODES, Verdict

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
    from raftchaos.scan.workflow import running_service

    print_note(sanitize(f"Starting the service, and waiting for {origin}."))
    service = running_service(options.program, origin, options.start_timeout or START_TIMEOUT_SECONDS)
    resources = contextlib.AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            runner.run(resources.enter_async_context(service))
            yield
        finally:
            runner.run(resources.aclose())


def scan_and_save(spec: ApplicationSpec, file: Path, project_files: Sequence[Path], options: ScanOptions) -> int:
    """Scan the application in `file`, save the experiments beside it, print the result, and return the exit code.

    Findings are what `init` is meant to produce, so they do not make it fail. A scan without a verdict does.
    """
    from raftchaos.cli.scan_files import write_experiments
    from raftchaos.cli.views.scan import scan_parts
    from raftchaos.core.scan.settings import ScanSettings
    from raftchaos.report.scan.summary import build_scan_report
    from raftchaos.scan.plan import ApplicationFile, ScanPlan

    def save_and_show(scan: Scan, result: ScanResult) -> ScanReport:
        report = build_scan_report(result, scan.task_id)
        print_scan_notes(scan)
        experiments = write_experiments(file.parent / "experiments", result, scan.sources)
        commands = _commands(file, options)
        data = {
            "files": [str(path) for path in (*project_files, *experiments)],
            "commands": list(filter(None, commands)) if experiments else [commands.scan],
            "scan": report,
        }
        show(options.output, data, *scan_parts(report), escape(_next_steps(experiments, commands)))
        return report

    plan = ScanPlan(
        application=ApplicationFile(spec, file),
        secret_dir=project_secret_dir([file]),
        command=options.program,
        hosts=options.hosts,
        settings=ScanSettings(timeout_seconds=options.timeout, recovery_seconds=options.timeout),
        start_timeout_seconds=options.start_timeout,
    )
    scan, result = run_scan(plan, options.peers, save_and_show)
    assert result is not None, "only a dry run has no result"
    verdict = save_and_show(scan, result).verdict
    return EXIT_CODES[verdict] if verdict is Verdict.INCONCLUSIVE else 0


def scan_command(application_file: Path, arguments: Sequence[str] = ()) -> str:
    """Return the command line that scans an application."""
    application_option = [] if application_file == DEFAULT_APPLICATION else ["--application", str(application_file)]
    return shlex.join(["raftchaos", "scan", *application_option, *arguments])


class _Commands(NamedTuple):
    """The command lines that are suggested after the scan."""

    start_peer: str
    """Empty if `start_service` finds or starts the peer."""
    start_service: str
    run_experiments: str
    scan: str


def _commands(file: Path, options: ScanOptions) -> _Commands:
    peer_option = []
    if click.get_current_context().get_parameter_source("peers") is click.core.ParameterSource.COMMANDLINE:
        peer_option = ["--peer", options.peers]
    exec_options = list(peer_option)
    start_peer = ""
    if not peer_option and file != DEFAULT_APPLICATION:  # `exec` finds only the peer of the default folder by itself.
        config = file.with_name("peer.yaml")
        settings = load_settings(config)
        exec_options = ["--peer", settings.listen]
        if not any(peer.address == settings.listen and not peer.is_temporary for peer in local_peers()):
            start_peer = shlex.join(["raftchaos", "peer", "--config", str(config)])
    scan_options = list(peer_option)
    for host in options.hosts:
        exec_options += ["--allow-host", host]
        scan_options += ["--allow-host", host]
    return _Commands(
        start_peer,
        shlex.join(["raftchaos", "exec", *exec_options, "--", *options.program]),
        shlex.join(["raftchaos", "run", str(file.parent), *peer_option]),
        scan_command(file, [*scan_options, "--", *options.program]),
    )


def _next_steps(experiments: Sequence[Path], commands: _Commands) -> str:
    lines = ["", "There is no finding, so no experiment was saved."]
    if experiments:
        peer_step = ["They need this peer, in a terminal of its own:", f"  {commands.start_peer}"]
        lines = [
            "",
            "Each finding has an experiment, which fails until the weakness is fixed:",
            *(f"  {file}" for file in experiments),
            "",
            *(peer_step if commands.start_peer else ()),
            "To run them, start the service in a terminal of its own, and use it once:",
            f"  {commands.start_service}",
            "Then:",
            f"  {commands.run_experiments}",
        ]
    return "\n".join([*lines, "To scan again:", f"  {commands.scan}"])
