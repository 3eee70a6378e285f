"""The part of `raftchaos init` that runs and scans the user's service.

The service is started twice. The first time, `init` tries its login and its requests in order to write the Application
document. The scan then starts it under capture, because it must see each connection from the beginning.
If there are only flows, the scan comes first, because it finds the requests.
"""

import asyncio
import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple, Self

from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.cli.compose_options import compose_settings, parse_compose_options
from raftchaos.cli.init.earlier_options import SCAN_RULES
from raftchaos.cli.remembered_options import Options, as_document, parse_options, select
from raftchaos.cli.scan.config import COMMAND_KEY, DEFAULT_CONFIG, read_settings
from raftchaos.cli.scan.run import print_scan_notes, run_scan
from raftchaos.cli.views.output import print_note, sanitize, show
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.onboarding.credentials import command_has_credential
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.results.scan_result import ReportWithResult, ScanResult
lazy from raftchaos.cli.scan.files import keep_details
lazy from raftchaos.cli.views.scan import scan_parts
lazy from raftchaos.cli.views.scan_findings import FindingsView
lazy from raftchaos.scan.inputs.plan import START_TIMEOUT_SECONDS, ScanPlan
lazy from raftchaos.scan.wording.summary import with_result
lazy from raftchaos.scan.workflow.scan import Scan
lazy from raftchaos.scan.workloads.http.service import running_compose_service, running_service

_CONFIG_HEADER: Final = """\
# `raftchaos scan` repeats this scan. Add any of its options, as in `skip-check: [isolation]` or `allow-writes: true`.
# Paths are relative to the folder in which you run it.
"""
_SAVED_OPTIONS: Final = (*SCAN_RULES, "user")
"""The options of `init` that are in the scan's settings. The user is that of an OpenAPI document."""
_CRITICALITIES_WITH_TRAFFIC: Final = (Criticality.REQUIRED, Criticality.OPTIONAL, Criticality.DEGRADED)


class ScanOptions(NamedTuple):
    """The options of `raftchaos init` that concern the scan. They mean the same as for `raftchaos scan`."""

    values: Options
    """The options that apply, typed or earlier."""
    program: tuple[str, ...]
    compose: ComposeOptions | None

    @classmethod
    def of(cls, values: Options, docker_host: str) -> Self:
        """Return the options of a run. Raises `UsageError` if they do not fit together."""
        program = tuple(values.get(COMMAND_KEY, ()))
        compose = parse_compose_options(values.get("compose"), values.get("compose-options", ""), docker_host, program)
        return cls(values, program, compose)

    @property
    def starts_service(self) -> bool:
        """Whether raftchaos starts the service, so that the scan finds its dependencies."""
        return bool(self.program or self.compose)

    @property
    def engine_arguments(self) -> list[str]:
        """The option that names a Docker engine. A file could name someone else's, so it is never saved."""
        return ["--docker-host", self.compose.docker_host] if self.compose and self.compose.docker_host else []

    @property
    def has_secret_command(self) -> bool:
        """Whether the command seems to contain a credential. It is then neither saved nor printed."""
        return command_has_credential(self.program)

    @property
    def printable_command(self) -> tuple[str, ...]:
        """The command, or a placeholder for it."""
        return ("COMMAND",) if self.has_secret_command else self.program


@contextlib.contextmanager
def service_running(origin: str, options: ScanOptions) -> Iterator[None]:
    """Run the service for the duration of a block that may prompt. `running_service` lists the errors."""
    if not options.starts_service:  # The user runs the service.
        yield
        return
    print_note(sanitize(f"Starting the service, and waiting for {origin}."))
    timeout = options.values.get("start-timeout", START_TIMEOUT_SECONDS)
    if options.compose is None:
        service = running_service(options.program, origin, timeout)
    else:
        service = running_compose_service(options.compose, origin, timeout)
    resources = contextlib.AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            runner.run(resources.enter_async_context(service))
            yield
        finally:
            runner.run(resources.aclose())


def read_saved_settings(file: Path) -> dict[str, object]:
    """Return all settings of a scan, or nothing if their file does not exist."""
    return read_settings(file) if file.exists() else {}


def read_scan_options(file: Path) -> Options:
    """Return those settings of a scan that are options of `init`. Raises `UsageError` if one is invalid."""
    settings = select(read_saved_settings(file), _SAVED_OPTIONS)
    command = settings.pop(COMMAND_KEY, [])
    if not isinstance(command, list):
        raise UsageError(f"{file}: invalid {COMMAND_KEY}: expected a list of words such as [npm, start]")
    if isinstance(services := settings.get("compose"), list):  # The others are its workers.
        settings["compose"] = next(iter(services), None)
    options = parse_options(settings, file)
    return options | {COMMAND_KEY: tuple(map(str, command))} if command else options


def config_text(file: Path, application_file: Path | None, options: ScanOptions) -> str:
    """Return the settings of the scan as YAML. Those in an existing `file` that have not changed stay as they are."""
    settings = read_saved_settings(file)
    earlier = read_scan_options(file)
    for name in _SAVED_OPTIONS:
        value = options.values.get(name)
        if value == earlier.get(name) or (name == COMMAND_KEY and options.has_secret_command):
            continue
        if value:
            settings[name] = as_document(value)
        else:
            settings.pop(name, None)
    if application_file is None:
        settings.pop("application", None)
    else:
        settings["application"] = str(application_file)
    return _CONFIG_HEADER + as_yaml([settings])


def saved_scan_arguments(config_file: Path, options: ScanOptions) -> list[str]:
    """Return the arguments of `raftchaos scan` for the scan that `init` runs. They may hold a credential."""
    return ["--config", str(config_file), *options.engine_arguments, "--", *options.program]


def run_saved_scan(plan: ScanPlan, output: str, findings: FindingsView) -> tuple[ReportWithResult, str]:
    """Run the saved scan, and return its report and the service's origin. Print the report only if interrupted."""

    def show_partial_result(scan: Scan, result: ScanResult) -> None:
        report = with_result(scan.report(), result)
        print_scan_notes(scan)
        details = keep_details(report) if output == "table" else None
        show(output, {"scan": report}, *scan_parts(report, findings, details))

    scan, result = run_scan(plan, output, findings, show_partial_result)
    assert result is not None, "only a dry run has no result"
    print_scan_notes(scan)
    return with_result(scan.report(), result), scan.origins[0]


def called_dependencies(result: ScanResult) -> list[str]:
    """Return the dependencies that the requests call. An experiment on any other would be inconclusive."""
    entries = (entry for request in result.requests for entry in request.dependencies)
    return sorted({entry.dependency for entry in entries if entry.criticality in _CRITICALITIES_WITH_TRAFFIC})


def scan_arguments(config_file: Path, options: ScanOptions) -> list[str]:
    """Return the arguments with which `raftchaos scan` repeats the scan. Usually there are none."""
    arguments = options.engine_arguments
    if config_file != DEFAULT_CONFIG or options.has_secret_command:
        arguments += ["--config", str(config_file)]
    return [*arguments, "--", *options.printable_command] if options.has_secret_command else arguments


def exec_command(options: ScanOptions) -> str:
    """Return the command line that runs the service with the proxies that its experiments need."""
    host_options = [word for host in options.values.get("allow-host", ()) for word in ("--allow-host", host)]
    settings = compose_settings(options.compose)
    service = [word for name, value in settings.items() if value for word in (f"--{name}", value)]
    subject = [*service, *options.engine_arguments] or ["--", *options.printable_command]
    return shlex.join(["raftchaos", "exec", *host_options, *subject])
