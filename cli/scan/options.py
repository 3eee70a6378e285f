"""Checks the options of `raftchaos scan`, and turns them into the plan of a scan."""

import os
import re
import shlex
import signal
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource

from raftchaos.cli.compose_options import parse_compose_options
from raftchaos.cli.scan.run import DEFAULT_APPLICATION
from raftchaos.common.errors import UsageError
lazy from raftchaos.capture.compose.options import ComposeOptions
lazy from raftchaos.cli.files import read_documents
lazy from raftchaos.cli.options import parse_header
lazy from raftchaos.cli.passwords import read_password
lazy from raftchaos.cli.report_files import check_report
lazy from raftchaos.cli.scan.files import read_accepted
lazy from raftchaos.experiments.spec.documents import Application
lazy from raftchaos.peer.local.background_peer import project_secret_dir
lazy from raftchaos.probes.catalog.base import is_url
lazy from raftchaos.scan.checks.framework.registry import load_check_file
lazy from raftchaos.scan.inputs.declared_requests import parse_url_options
lazy from raftchaos.scan.inputs.openapi import security
lazy from raftchaos.scan.inputs.openapi.document import OperationOptions
lazy from raftchaos.scan.inputs.openapi.security import Credentials
lazy from raftchaos.scan.inputs.plan import ApplicationFile, ScanPlan, WorkerPlan
lazy from raftchaos.scan.model.accepted_entries import AcceptedEntry
lazy from raftchaos.scan.model.harms import Severity
lazy from raftchaos.scan.model.named_proxies import parse_named_proxies
lazy from raftchaos.scan.model.roles import TableOverrides
lazy from raftchaos.scan.model.settings import DATABASE_PASSWORD_VARIABLE, ScanSettings, WorkerSettings
lazy from raftchaos.scan.planning.shards import Shard

WORKER_TRIALS: Final = (
    "restart",
    "pause",
    "lost_reply",
    "failed_write",
    "half_open",
    "demotion",
    "resets",
    "stop",
    "kill",
)
"""The values of `WorkerFault`, whose import would slow down `--help`."""
_WORKER_OPTIONS: Final = ("done", "done_command", "recover_within", "exactly_once", "fault_producer", "trials")
_REQUEST_OPTIONS: Final = (
    "urls",
    "flows",
    "set_up_steps",
    "headers",
    "application",
    "openapi",
    "user",
    "included",
    "excluded",
    "path_values",
    "allow_writes",
    "verify",
    "webhooks",
    "timeout",
    "dry_run",
)
_MAX_SECONDS: Final = 600.0
_MAX_WORKER_SECONDS: Final = 1200.0
"""Each of about twenty trials may have to wait for jobs that are never done."""


@dataclass(frozen=True)
class ScanOptions:
    """The values of the parameters of `raftchaos scan`."""

    program: tuple[str, ...]
    config: Path | None
    compose: tuple[str, ...]
    compose_options: str
    docker_host: str
    urls: tuple[str, ...]
    flows: tuple[str, ...]
    set_up_steps: tuple[str, ...]
    headers: tuple[str, ...]
    application: Path | None
    openapi: str | None
    user: str | None
    included: tuple[str, ...]
    excluded: tuple[str, ...]
    path_values: tuple[str, ...]
    allow_writes: bool
    verify: str | None
    webhooks: tuple[str, ...]
    data_tables: tuple[str, ...]
    log_tables: tuple[str, ...]
    enqueue: str | None
    done: str | None
    done_command: str | None
    recover_within: float
    exactly_once: bool
    fault_producer: bool
    trials: tuple[str, ...]
    hosts: tuple[str, ...]
    allowed_traffic: tuple[str, ...]
    ca_files: tuple[Path, ...]
    proxies: tuple[str, ...]
    timeout: float
    outage_duration: float
    start_timeout: float | None
    stop_signal: str
    stop_grace_period: float
    max_duration: float | None
    reports: tuple[Path, ...]
    record: Path | None
    accepted: Path | None
    update_accepted: bool
    fail_on: str
    min_coverage: int
    no_locations: bool
    no_rows: bool
    checks: tuple[str, ...]
    skipped_checks: tuple[str, ...]
    check_files: tuple[Path, ...]
    replay: str
    shard: str | None
    dry_run: bool
    verbose: bool
    output: str


def refuse_unrelated_options(options: ScanOptions) -> None:
    """Raise `UsageError` for an option of a worker's scan in another scan, and the other way around."""
    context = click.get_current_context()
    unrelated_names = _WORKER_OPTIONS if options.enqueue is None else _REQUEST_OPTIONS
    for parameter in context.command.params:
        name = parameter.name or ""
        if name not in unrelated_names or context.get_parameter_source(name) is ParameterSource.DEFAULT:
            continue
        if options.enqueue is None:
            raise UsageError(f"{parameter.opts[0]} applies only to the scan of a worker", hint="add --enqueue PRODUCER")
        hint = "use --recover-within" if name == "timeout" else "leave it out, or scan requests without --enqueue"
        raise UsageError(f"{parameter.opts[0]} does not apply to the scan of a worker", hint=hint)


def _worker_plan(options: ScanOptions) -> WorkerPlan | None:
    if options.enqueue is None:
        return None
    if options.compose and options.fault_producer:
        raise UsageError("--fault-producer does not apply to --compose", hint="scan the producing service with --url")
    if len(set(options.compose)) > 1:
        raise UsageError("--enqueue scans one worker, found several services", hint="give --compose only once")
    if not (options.program or options.compose):
        raise UsageError("--enqueue needs a worker", hint="put the command that starts it after `--`")
    done: Path | str | tuple[str, ...]
    if options.done_command is not None and options.done is None:
        done = _split_command("--done-command", options.done_command)
    elif options.done and options.done_command is None:
        done = options.done if is_url(options.done) else Path(options.done)
    else:
        raise UsageError(
            "--enqueue needs either --done or --done-command",
            hint="let each job append its ID to a file, and name that file with --done",
        )
    for selector in options.trials:
        if selector.partition(" ")[0] not in WORKER_TRIALS:
            hint = f"use one of {', '.join(WORKER_TRIALS)}, or a name such as 'lost_reply BLMOVE'"
            raise UsageError(f"there is no trial {selector!r}", hint=hint)
    settings = WorkerSettings(options.recover_within, options.exactly_once, options.trials, _table_overrides(options))
    return WorkerPlan(_split_command("--enqueue", options.enqueue), done, options.fault_producer, settings)


def _table_overrides(options: ScanOptions) -> TableOverrides:
    for name in options.data_tables:
        if name in options.log_tables:
            raise UsageError(f"found {name!r} in both --data-table and --log-table", hint="name it in only one of them")
    return TableOverrides(data=options.data_tables, logs=options.log_tables)


def _split_command(option: str, text: str) -> tuple[str, ...]:
    try:
        words = tuple(shlex.split(text))
    except ValueError as error:
        raise UsageError(f"{option} is not a valid command: {str(error).lower()}") from None
    if not words:
        raise UsageError(f"{option} is empty, expected a command")
    return words


def accepted_findings(options: ScanOptions) -> Sequence[AcceptedEntry]:
    """Return the entries of `--accepted` that apply to this scan.

    Raises:
        UsageError: `--update-accepted` is given without `--accepted`.
    """
    if options.replay:  # It must fail until the finding is fixed, even if that is accepted.
        return ()
    if options.accepted is None:
        if options.update_accepted:
            raise UsageError("--update-accepted needs the file", hint="add --accepted chaos/accepted.yaml")
        return ()
    if options.update_accepted and not options.accepted.exists():
        return ()
    return read_accepted(options.accepted)


def _parse_shard(options: ScanOptions) -> Shard | None:
    if options.shard is None:
        return None
    match = re.fullmatch(r"([0-9]{1,3})/([0-9]{1,3})", options.shard)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise UsageError(
            f"found {options.shard!r} for --shard, expected K/N with K from 1 to N, and N below 1000",
            hint="write 2/4 for the second of four shards",
        )
    if options.enqueue is not None:
        raise UsageError("--shard does not apply to the scan of a worker", hint="divide its trials with --trial")
    if options.update_accepted:
        raise UsageError("--update-accepted needs all findings, but a shard has only some", hint="leave out --shard")
    return Shard(int(match[1]), int(match[2]))


def _take_database_passwords() -> dict[str, str]:
    """Remove the passwords from the environment, which the service and the flows would inherit, and return them."""
    names = [name for name in os.environ if name.startswith(DATABASE_PASSWORD_VARIABLE)]
    return {name: os.environ.pop(name) for name in names}


def _operation_options(options: ScanOptions) -> OperationOptions:
    if options.openapi is None and (options.included or options.excluded or options.path_values):
        raise UsageError("--include, --exclude and --path-value apply only to --openapi")
    path_values = {}
    for position, text in enumerate(options.path_values, start=1):
        name, _, value = text.partition("=")
        if not name or not value:
            raise UsageError(f"--path-value number {position} is not of the form NAME=VALUE", hint="write it like id=7")
        path_values[name] = value
    return OperationOptions(options.included, options.excluded, path_values)


def _read_credentials(options: ScanOptions, password: str | None) -> Credentials:
    """Return the credentials for an OpenAPI document. They are no options, since others can see those."""
    if options.openapi is None:
        if options.user is not None:
            raise UsageError("--user applies only to --openapi", hint="for a login form, use `raftchaos init --user`")
        return security.Credentials()
    return security.Credentials(
        user=options.user,
        password=None if options.user is None else password or read_password(options.user),
        token=None if options.user else os.environ.get(security.TOKEN_VARIABLE, "").strip() or None,
        client_id=os.environ.get(security.CLIENT_ID_VARIABLE) or None,
        client_secret=os.environ.get(security.CLIENT_SECRET_VARIABLE) or None,
    )


def _compose_options(options: ScanOptions) -> ComposeOptions | None:
    service, *workers = dict.fromkeys(options.compose or [""])
    return parse_compose_options(service, options.compose_options, options.docker_host, options.program, workers)


def check_recording_file(file: Path, options: ScanOptions) -> None:
    """Raise `UsageError` unless the recording can be written to a regular file that the scan has no other use for."""
    check_report(file, "recording")
    if file.exists() and not file.is_file():  # It is written during the trials, which a pipe could block.
        raise UsageError(f"--record {file} is a pipe or a device, expected a regular file", hint="name another file")
    other_files = filter(None, (*options.reports, options.accepted, options.config))
    if os.path.realpath(file) in map(os.path.realpath, other_files):
        raise UsageError(f"--record {file} would overwrite another file of this scan", hint="name another file")


def build_plan(options: ScanOptions, accepted: Sequence[AcceptedEntry], password: str | None = None) -> ScanPlan:
    """Return the plan of the scan. It must be called in the command's click context.

    Args:
        password: That of `--user`. Without it, the environment or a prompt gives it.

    Raises:
        UsageError: An option is invalid, or does not fit the others.
    """
    if options.program and is_url(options.program[0]):
        raise UsageError("found a URL in the place of the command", hint="put --url before it")
    if options.headers and not (options.urls or options.openapi):
        raise UsageError("--header applies only to --url and --openapi")
    if options.hosts and not (options.program or options.compose):
        raise UsageError("--allow-host applies only to the connections of a command", hint="put the command after `--`")
    if options.proxies and options.compose:
        raise UsageError("--proxy does not apply to --compose, which finds the dependencies", hint="leave it out")
    if not all(flow.strip() for flow in options.flows):
        raise UsageError("--flow is empty, expected a command")
    if options.flows and not (options.program or options.compose or options.urls or options.application):
        raise UsageError(
            "--flow needs to know which connections lead to the service",
            hint="put the command that starts it after `--`, or add a request to the running service with --url",
        )
    if options.set_up_steps and not options.flows and _read_application(options) is None:
        raise UsageError("--set-up applies only to the steps of a flow", hint="add --flow, or leave it out")
    headers = dict(map(parse_header, options.headers))
    worker = _worker_plan(options)
    application = _read_application(options) if worker is None else None
    budget_seconds = options.max_duration or (_MAX_SECONDS if worker is None else _MAX_WORKER_SECONDS)
    openapi: Path | str | None = options.openapi
    if options.openapi is not None and not is_url(options.openapi):
        openapi = Path(options.openapi)
    verify: str | tuple[str, ...] | None = options.verify
    if options.verify is not None and not is_url(options.verify):
        verify = _split_command("--verify", options.verify)
    plan = ScanPlan(
        requests=tuple(parse_url_options(options.urls, headers)),
        flows=options.flows,
        application=application,
        openapi=openapi,
        openapi_headers=headers,
        operations=_operation_options(options),
        credentials=_read_credentials(options, password),
        allow_writes=options.allow_writes,
        secret_dir=None if application is None else _secret_dir(application),
        verify=verify,
        worker=worker,
        command=options.program,
        compose=_compose_options(options),
        has_stop_signal=_is_chosen("stop_signal"),
        has_stop_grace_period=_is_chosen("stop_grace_period"),
        hosts=options.hosts,
        allowed_traffic=options.allowed_traffic,
        ca_files=options.ca_files,
        proxies=parse_named_proxies(options.proxies),
        settings=ScanSettings(
            timeout_seconds=options.timeout,
            recovery_seconds=options.timeout,
            outage_seconds=options.outage_duration,
            budget_seconds=budget_seconds,
            webhooks=options.webhooks,
            set_up_steps=options.set_up_steps,
            tables=_table_overrides(options),
            stop_signal=signal.Signals[options.stop_signal],
            stop_grace_seconds=options.stop_grace_period,
        ),
        start_timeout_seconds=options.start_timeout,
        extra_checks=tuple(map(load_check_file, options.check_files)),
        only_checks=options.checks,
        skipped_checks=options.skipped_checks,
        replay=options.replay,
        recording_file=options.record,
        shard=_parse_shard(options),
        accepted=accepted,
        accepts_all=options.update_accepted and not options.replay,
        fail_on=Severity(options.fail_on),
        min_coverage=options.min_coverage,
        finds_source_lines=not options.no_locations,
        reads_rows=not options.no_rows,
        passwords_by_database=_take_database_passwords(),
        is_dry_run=options.dry_run,
    )
    if plan.compose is not None and not (plan.has_requests or worker):
        raise UsageError(
            f"found no request to send to {plan.compose.service}",
            hint="add a request such as --url http://localhost:8080/cart, or --enqueue for a worker",
        )
    if not plan.has_requests and not plan.starts_program:
        raise UsageError(
            "there is nothing to scan",
            hint="name a request and the command that starts your service: "
            "`raftchaos scan --url http://localhost:8000/cart -- uvicorn shop:app`",
        )
    return plan


def _secret_dir(application: ApplicationFile) -> Path:
    """Return the directory of an application's secrets, which the scan shares with the experiments of its project."""
    return project_secret_dir([application.file])


def _is_chosen(parameter: str) -> bool:
    return click.get_current_context().get_parameter_source(parameter) is not ParameterSource.DEFAULT


def _read_application(options: ScanOptions) -> ApplicationFile | None:
    """Return the application that the user named or, if they named no requests at all, that of the project."""
    is_default = options.application is None
    if is_default and (options.urls or options.flows or options.openapi or not DEFAULT_APPLICATION.is_file()):
        return None
    file = options.application or DEFAULT_APPLICATION
    applications = [document.model for document in read_documents([file]) if isinstance(document.model, Application)]
    if len(applications) != 1:
        raise UsageError(f"found {len(applications)} documents of the kind Application in {file}, expected one")
    return ApplicationFile(applications[0].spec, file, is_default)
