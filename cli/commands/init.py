"""`raftchaos init`: describe an application, save the settings of its scan, scan it, and write starter experiments.

The scan finds the dependencies. For a service that is already running, the cluster does: see `cli.init.service`.
"""

import asyncio
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from raftchaos.capture.compose.options import ComposeOptions, has_compose_file
from raftchaos.cli.compose_options import with_compose_options
from raftchaos.cli.init.earlier_options import (
    APPLICATION_RULES,
    RULES,
    SCAN_RULES,
    SCANNED_SERVICE,
    SERVICE_RULES,
    read_earlier_application,
    read_earlier_options,
    recall_with_requests,
    save_options,
)
from raftchaos.cli.init.files import has_terminal, print_notes, report_files
from raftchaos.cli.options import Milliseconds, scoped_client_options
from raftchaos.cli.remembered_options import (
    Options,
    Recalled,
    RememberingCommand,
    check_trusted,
    option_name,
    print_ended_consents,
    print_kept,
    recall,
    select,
    typed_options,
)
from raftchaos.cli.scan.config import COMMAND_KEY, DEFAULT_CONFIG
from raftchaos.cli.scan.run import allow_host_option, allow_traffic_option, start_timeout_option, timeout_option
from raftchaos.cli.views.output import escape, print_note, sanitize, show
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, UsageError
from raftchaos.common.hints import RunCommand
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import absolute_path, read_text
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.node.config import load_settings
lazy from raftchaos.capture.compose.project import Project
lazy from raftchaos.cli.commands.scan import plan_from_arguments
lazy from raftchaos.cli.init.all_services import init_all
lazy from raftchaos.cli.init.application import (
    ApplicationOptions,
    draft_notes,
    health_criteria,
    login_advice,
    print_trials,
    read_application_input,
    read_init_password,
)
lazy from raftchaos.cli.init.flows import (
    check_flow_options,
    dependencies_of,
    draft_from_reads,
    fixed_reads,
    names_flows,
)
lazy from raftchaos.cli.init.prompts import prompt_command, prompt_compose_service, prompt_login, prompt_page
lazy from raftchaos.cli.init.scan import (
    ScanOptions,
    called_dependencies,
    config_text,
    exec_command,
    read_saved_settings,
    read_scan_options,
    run_saved_scan,
    saved_scan_arguments,
    scan_arguments,
    service_running,
)
lazy from raftchaos.cli.init.service import describes_application, init_service
lazy from raftchaos.cli.scan.files import keep_details, write_merged
lazy from raftchaos.cli.views.scan import scan_parts
lazy from raftchaos.cli.views.scan_findings import FindingsView
lazy from raftchaos.common.schema.yaml_writer import as_yaml
lazy from raftchaos.common.verdict import EXIT_CODES, Verdict
lazy from raftchaos.experiments.validation.loader import ApplicationFiles, load_files, resolve
lazy from raftchaos.onboarding.application import (
    ApplicationDraft,
    ApplicationInput,
    application_text,
    draft_application,
    parse_application,
)
lazy from raftchaos.onboarding.credentials import write_secrets
lazy from raftchaos.onboarding.experiments import (
    APPLICATION_FILE_NAME,
    HealthCriteria,
    starter_experiment,
)
lazy from raftchaos.onboarding.project_files import check_overwrite, project_files, write_files
lazy from raftchaos.onboarding.service import Service, check_readiness, parse_service_location
lazy from raftchaos.peer.local.plan import PlannedPeer, plan_peer
lazy from raftchaos.probes.spec.resolved import ResolvedProbe
lazy from raftchaos.scan.inputs.declared_requests import application_requests, with_unique_names
lazy from raftchaos.scan.results.scan_result import ReportWithResult
lazy from raftchaos.suites.planning.experiment_files import check_application_owner

_CONFIG_FILE_NAME: Final = "peer.yaml"
_MAX_OUTAGE_SECONDS: Final = 3600
_SERVICE_OPTIONS: Final = (*SERVICE_RULES, "peer")
"""The options that apply only with --service or --all."""
_SCAN_OPTIONS: Final = (*SCAN_RULES, "docker-host")
_PEER_HEADER: Final = """\
# This peer runs your scans and experiments. `raftchaos scan`, `exec` and `run` start it in the background if necessary.
# To run it in a terminal of its own: raftchaos peer --config {file}
"""
_EXPERIMENT_HEADER: Final = """\
# {question} Run it: raftchaos run {file} --wait
# To require that the service also works during the outage, remove `during`.
# For other faults, see `raftchaos fault types`.
"""


class _Subject(NamedTuple):
    """The service to test."""

    service: "Service | None"
    """Its address, or None until the scan of its flows has found that."""
    criteria: "HealthCriteria"
    application_file: Path
    application_text: str = ""
    """The Application document as YAML. It is empty if there are only flows."""
    draft: "ApplicationDraft | None" = None
    """The newly generated application, or None if the file is not written."""
    has_flows: bool = False
    scans_application: bool = True
    """Whether the scan sends the application's requests, which is needless if they were taken from its flows."""


class _Application(NamedTuple):
    """The options that describe the requests of a scanned service."""

    recalled: Recalled
    is_changed: bool
    """Whether the command line gives or removes one of them."""


class _Project(NamedTuple):
    """The files that `init` has written."""

    folder: Path
    settings_files: Sequence[Path]
    """Those of the peer's configuration, the application and the scan's settings that were written."""
    experiment_files: Sequence[Path]


class _CommandWithProgram(RememberingCommand):
    """A command that takes the words after `--` as a program. click would assign the first of them to DIR."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        remaining = super().parse_args(ctx, args[:end])
        ctx.params["program"] = tuple(args[end + 1 :])
        return remaining

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "[-- COMMAND [ARGUMENTS]...]"]


@click.command("init", cls=_CommandWithProgram, rules=RULES)
@click.argument("folder", metavar="[DIR]", default="chaos", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--url",
    "urls",
    metavar="'[METHOD ]URL[ BODY]'",
    multiple=True,
    help="A request, as for `scan`. Repeatable; further ones may be paths.",
)
@click.option("--service", "service_name", metavar="NAME", help="A running service, as `raftchaos discover` names it.")
@click.option("--all", "all_services", is_flag=True, help="All running services but system programs.")
@click.option(
    "--steady-state",
    "objectives",
    metavar="OBJECTIVE",
    multiple=True,
    help="With --service: also judge it by this objective of the cluster. Repeatable.",
)
@click.option(
    "--optional",
    metavar="DEPENDENCY",
    multiple=True,
    help="With --service: it must keep working without this dependency. Repeatable.",
)
@click.option(
    "--http",
    metavar="DEPENDENCY",
    multiple=True,
    help="With --service: all calls to this dependency are plain HTTP, so its connections may be closed. Repeatable.",
)
@click.option(
    "--allow",
    "consents",
    type=click.Choice([consent.value for consent in Consent]),
    multiple=True,
    help="With --service: accept this side effect of a dependency's errors, or of a restart. Repeatable.",
)
@click.option(
    "--restart-command",
    "restart_commands",
    metavar="NAME COMMAND",
    type=(str, str),
    multiple=True,
    help="With --service: restart the service or a dependency with this command from the peer's --plugins folder. "
    "Repeatable.",
)
@click.option(
    "--dns-name",
    "host_names",
    metavar="DEPENDENCY NAME",
    type=(str, str),
    multiple=True,
    help="With --service: it finds a dependency by this name, which an experiment moves to a new address. Repeatable.",
)
@click.option(
    "--audit",
    "audits",
    type=(str, str),
    multiple=True,
    metavar="'[METHOD ]URL[ BODY]' URL",
    help="With --service: look for lost jobs. The request queues a job named {record}, and the URL shows its result.",
)
@click.option(
    "--seconds",
    metavar="N",
    type=click.IntRange(1, MAX_WATCH_SECONDS),
    default=DEFAULT_WATCH_SECONDS,
    help=f"With --service: watch its connections for this long; default: {DEFAULT_WATCH_SECONDS}.",
)
@click.option(
    "--outage-seconds",
    metavar="N",
    type=click.IntRange(1, _MAX_OUTAGE_SECONDS),
    help="With --service: refuse connections for this long in the long outage; default: 65.",
)
@click.option(
    "--flow", "flows", metavar="'SHELL COMMAND'", multiple=True, help="A script that sends requests. Repeatable."
)
@click.option("--openapi", metavar="FILE|URL", help="Make flows from this OpenAPI or Swagger document.")
@click.option("--allow-writes", is_flag=True, help="Also send the document's operations that write.")
@click.option(
    "--include", "included", metavar="'[METHOD ]PATH'", multiple=True, help="Scan only these operations. Repeatable."
)
@click.option(
    "--exclude", "excluded", metavar="'[METHOD ]PATH'", multiple=True, help="Never send these operations. Repeatable."
)
@click.option(
    "--header", "headers", metavar="'NAME: VALUE'", multiple=True, help="A header of all requests. Repeatable."
)
@click.option("--ca-file", metavar="FILE", help="The private CA of the URLs, which the peers need at the same path.")
@click.option(
    "--login", "login_url", metavar="URL", help="The page with the login form; default: where the service redirects."
)
@click.option(
    "--user",
    metavar="NAME",
    help="Log in as this user, with a form or as --openapi says. "
    "The password comes from RAFTCHAOS_LOGIN_PASSWORD, --password-stdin or a prompt.",
)
@click.option("--password-stdin", is_flag=True, help="Read the password of --user from standard input.")
@click.option(
    "--max-latency-ms",
    metavar="N",
    type=Milliseconds(1, 59_000),
    help="Maximum response time, in milliseconds; default: one second plus three times the measured time.",
)
@click.option("--status", metavar="STATUS", help="Expected HTTP status, such as 200; default: as before the fault.")
@click.option(
    "--force",
    is_flag=True,
    help="Replace the files of an earlier `init` that you have not edited. The others get their new version beside "
    "them.",
)
@with_compose_options
@allow_host_option
@allow_traffic_option
@timeout_option
@start_timeout_option
@scoped_client_options
def command(
    folder: Path,
    service_name: str | None,
    all_services: bool,
    force: bool,
    program: tuple[str, ...],
    password_stdin: bool,
    docker_host: str,
    peers: str,
    output: str,
    **_: Any,
) -> int:
    """Write the first experiments for your service to DIR (default: chaos).

    With --service, the cluster finds the dependencies of a running service. In the experiments, each is slow, responds
    with errors, has outages and fails over, while raftchaos watches the service's responses, processes and work. URLs
    and objectives are optional. `init` itself then injects nothing.

    With --all, it writes DIR/suite.yaml, from which the cluster plans those experiments for every service. Repeating it
    only adds what is new. All options go into that file, and the value of one for a service begins with SERVICE=.
    Without that, --url and --audit judge every service, and the URL may be grpc://HOST:PORT.

    With --compose, or the COMMAND that starts the service, `init` scans it, and saves one experiment per dependency.
    `raftchaos scan` then repeats the scan. In a terminal, `init` asks for what the options do not say.

    Settings of earlier runs still apply, until you name them in --forget. The options that begin with --allow are
    opt-ins, and apply only once, unless they are in a suite.

    The requests and the login go to DIR/application.yaml. Passwords, tokens and cookies go to the peer's secrets.
    The credentials for --openapi are not stored: each scan takes them from the environment or a prompt.

    \b
    Examples:
      raftchaos init --service shop
      raftchaos init --service shop --url http://shop.example/cart --optional redis
      raftchaos init --service shop --steady-state shop-errors --allow closeDatabaseConnections
      raftchaos init --all --seconds 60
      raftchaos init --all --url https://shop.example/cart --optional shop=redis
      raftchaos init
      raftchaos init --url http://127.0.0.1:8080/cart --url /orders -- uvicorn shop:app --port 8080
      raftchaos init --openapi http://127.0.0.1:8000/openapi.json --user ann --allow-writes -- uvicorn shop:app
      raftchaos init --flow ./checkout.sh -- uvicorn shop:app
      raftchaos init --compose shop --url http://127.0.0.1:8080/cart --url 'POST /orders {"item": 7}'
      raftchaos init --url http://127.0.0.1:8080/cart --login /login --user alice -- uvicorn shop:app
    """
    typed = typed_options()
    if service_name is None and not all_services:
        _reject_options(_SERVICE_OPTIONS, "applies only with --service NAME or --all")
        if program:
            typed[COMMAND_KEY] = program
        scan, application = _recall_scan(folder, typed, force=force)
        scan_options = ScanOptions.of(scan.options, docker_host)
        if not scan_options.starts_service and select(typed, ["allow-host", "start-timeout"]):
            raise UsageError("--allow-host and --start-timeout apply only to a command", hint="put it after `--`")
        return _init_with_scan(folder, application, scan, scan_options, password_stdin, output, force=force)
    if program:
        raise UsageError("--service and --all test what is already running", hint="leave out the command")
    _reject_options(_SCAN_OPTIONS, "applies only to a scan, and --service and --all run none")
    if all_services:
        _reject_options(["service"], "applies only without --all")
        init_all(folder, typed, password_stdin=password_stdin, peers=peers, output=output)
    else:
        name = str(service_name)
        init_service(folder, name, typed, password_stdin=password_stdin, peers=peers, output=output, force=force)
    return 0


def _recall_scan(folder: Path, typed: Options, *, force: bool) -> tuple[Recalled, _Application]:
    """Return the options of the scan and of the application. Ask how the service starts, if they do not say."""
    scan_file = folder / DEFAULT_CONFIG.name
    earlier_scan = read_scan_options(scan_file)
    typed_scan = select(typed, SCAN_RULES)
    typed_application = select(typed, APPLICATION_RULES)
    scan = recall(earlier_scan, typed_scan)
    is_user_of_document = "openapi" in typed or ("openapi" in scan.options and not select(typed, ["url", "login"]))
    if "user" in typed and is_user_of_document:
        typed_scan["user"] = typed_application.pop("user")
        scan = recall(earlier_scan, typed_scan)
    check_flow_options(typed, scan.options)
    check_trusted(scan_file, {COMMAND_KEY, "compose-options", "flow"}.intersection(scan.kept))
    uses_application = "application" in read_saved_settings(scan_file)
    earlier_application = read_earlier_options(folder, SCANNED_SERVICE, uses_application=uses_application)
    application = recall_with_requests(earlier_application, typed_application)
    print_kept([*application.kept, *scan.kept])
    if not select(scan.options, [COMMAND_KEY, "compose"]) and has_compose_file():
        check_overwrite([folder / _CONFIG_FILE_NAME], force)
        if compose := _choose_compose_service():
            scan.options["compose"] = compose
    if not (select(scan.options, [COMMAND_KEY, "compose"]) or "url" in typed) and has_terminal():
        check_overwrite([folder / _CONFIG_FILE_NAME], force)
        if program := prompt_command():
            scan.options[COMMAND_KEY] = program
    return scan, _Application(application, is_changed=describes_application(typed_application))


def _init_with_scan(
    folder: Path,
    application: _Application,
    scan: Recalled,
    scan_options: ScanOptions,
    password_stdin: bool,
    output: str,
    *,
    force: bool,
) -> int:
    """Save the settings, scan the service if raftchaos can start it, and write experiments. Return the exit code."""
    scan_file = folder / DEFAULT_CONFIG.name
    password = None
    if "user" in scan.options and "openapi" in scan.options:
        check_overwrite([folder / _CONFIG_FILE_NAME, scan_file], force)
        if scan_options.starts_service:
            password = read_init_password(scan.options["user"], from_stdin=password_stdin)
        password_stdin = False
    subject = _describe_subject(folder, application, password_stdin, scan_options, force=force)
    earlier_files = set(folder.glob("*"))
    peer, files = _save_settings(subject, scan_options)
    if subject.draft is not None or (application.is_changed and not subject.application_text):
        # The answers to prompts are not among the options, but can be read back from the application.
        urls = {"url": subject.draft.document["spec"]["requests"]} if subject.draft else {}
        save_options(folder, SCANNED_SERVICE, application.recalled.options | urls)
    print_ended_consents(scan, "the scan now leaves out what needs")
    findings = FindingsView(lambda: scan_arguments(scan_file, scan_options))
    report = None
    dependencies = []
    if scan_options.starts_service:
        try:
            plan = plan_from_arguments(saved_scan_arguments(scan_file, scan_options), password)
            report, origin = run_saved_scan(plan, output, findings)
        except RaftchaosError:
            if subject.has_flows:  # The scan was their first test. A corrected command should not need --force.
                for file in set(files) - earlier_files:
                    file.unlink()
                    project_files(folder).forget(file)
            raise
        if subject.service is None and (subject := _with_scanned_reads(subject, origin, report, scan_options)).draft:
            files += report_files(write_files(folder, {subject.application_file: subject.application_text}))
        dependencies = (
            _probed_dependencies(subject, report) if subject.has_flows else called_dependencies(report.result)
        )
    experiment_texts = _generate_experiments(subject, peer.name, dependencies)
    project = _Project(folder, files, report_files(write_files(folder, experiment_texts)))
    _show_result(project, report, findings, scan_options, output)
    # Findings are what `init` is meant to produce, so they do not make it fail. A scan without a verdict does.
    return EXIT_CODES[report.verdict] if report and report.verdict is Verdict.INCONCLUSIVE else 0


def _reject_options(names: Sequence[str], reason: str) -> None:
    """Raise `UsageError` if the user has typed one of these options."""
    context = click.get_current_context()
    for parameter in context.command.params:
        is_typed = context.get_parameter_source(parameter.name or "") is click.core.ParameterSource.COMMANDLINE
        if is_typed and option_name(parameter) in names:
            raise UsageError(f"{parameter.opts[0]} {reason}", hint=RunCommand("for examples", "raftchaos init --help"))


def _with_scanned_reads(
    subject: _Subject, origin: str, report: ReportWithResult, scan_options: ScanOptions
) -> _Subject:
    """Give the subject an application with reads from its flows, if any of them works by itself."""
    if not fixed_reads(report.result):
        return subject
    name = _application_name(subject.application_file.parent)
    try:
        with service_running(origin, scan_options):
            draft = asyncio.run(draft_from_reads(name, origin, report.result, subject.criteria))
    except RaftchaosError as error:  # The findings must still be shown.
        print_notes([f"the reads for experiments could not be tried: {error.message}"])
        return subject
    if draft is None:
        return subject
    print_trials(draft)
    service = parse_service_location(origin)
    return subject._replace(service=service, application_text=application_text(draft), draft=draft)


def _probed_dependencies(subject: _Subject, report: ReportWithResult) -> list[str]:
    """Return the dependencies that the application's requests call, and tell the user which only the flows call."""
    names = []
    lacks_login = subject.draft is not None and any(trial.needs_login for trial in subject.draft.trials)
    if subject.application_text and not lacks_login:
        requests = application_requests(parse_application(subject.application_file, subject.application_text))
        names = [request.name for request in with_unique_names(requests)]
        names += [f"{step.method.upper()} {step.path.partition('?')[0]}" for each in requests for step in each.steps]
    probed = dependencies_of(report.result, names)
    if others := dependencies_of(report.result, [request.name for request in report.result.requests]) - probed:
        note = (
            f"there is no experiment for {', '.join(sorted(others))}, because experiments run no flows. Name a request "
            f"that needs no login with --url, or write one with its login in {subject.application_file}, "
            "and add --force"
        )
        print_notes([note])
    return sorted(probed)


def _choose_compose_service() -> str | None:
    """Ask which service of this folder's Compose project to scan. Without a terminal, raise `UsageError`."""
    try:
        services = list(asyncio.run(Project.load(ComposeOptions())).services)
    except (HostEnvironmentError, UsageError) as error:
        print_notes([f"the Compose project in this folder cannot be scanned: {error.message}"])
        return None
    if not has_terminal():
        raise UsageError(
            f"found a Compose project with the services {', '.join(services)}, and no terminal to ask for yours",
            hint="add --compose SERVICE, or put the command that starts your service after `--`",
        )
    return prompt_compose_service(services)


def _save_settings(subject: _Subject, scan_options: ScanOptions) -> tuple[PlannedPeer, list[Path]]:
    """Write the settings of the peer, the application and the scan, and print what is wrong with them."""
    config_file = subject.application_file.with_name(_CONFIG_FILE_NAME)
    scan_file = subject.application_file.with_name(DEFAULT_CONFIG.name)
    peer = plan_peer(config_file)
    probes = () if subject.service is None else _resolve_probes(subject)
    header = _PEER_HEADER.format(file=shlex.quote(str(config_file)))
    texts = {} if config_file.exists() else {config_file: header + as_yaml([peer.settings])}
    if subject.draft is not None:
        texts[subject.application_file] = subject.application_text
    files = report_files(write_files(config_file.parent, texts))
    if subject.application_text or subject.has_flows:
        scanned_file = subject.application_file if subject.scans_application else None
        write_merged(scan_file, config_text(scan_file, scanned_file, scan_options))
        files.append(scan_file)

    secret_dir = load_settings(config_file).secret_dir  # This also checks the written settings.
    notes = []
    advice = None
    if subject.draft is not None and subject.service is not None:
        if subject.criteria.status is None and "openapi" not in scan_options.values:
            advice = login_advice(subject.draft)
        print_trials(subject.draft)
        notes += [*draft_notes(subject.draft), *_store_secrets(subject.draft, subject.service, secret_dir)]
    if not scan_options.starts_service:
        # Without the login that they need, the probes would only repeat the advice in less helpful words.
        notes += asyncio.run(check_readiness(() if advice else probes, secret_dir))
    if scan_options.has_secret_command:
        notes.append(
            "the command seems to contain a credential, and is not saved. Move that to the environment, "
            f"and add `command: [PROGRAM, ARGUMENT]` to {scan_file}"
        )
    print_notes([*notes, advice])
    return peer, files


def _describe_subject(
    folder: Path,
    application: _Application,
    password_stdin: bool,
    scan_options: ScanOptions,
    *,
    force: bool,
) -> _Subject:
    """Find out what to test: from the options, from an existing application, and by prompting for the rest."""
    file = folder / APPLICATION_FILE_NAME
    keeps_application = file.exists() and not (application.is_changed or password_stdin)
    criteria = health_criteria(application.recalled.options)
    options = ApplicationOptions.of(application.recalled.options, password_stdin=password_stdin)
    if keeps_application:
        options = ApplicationOptions()
    has_flows = names_flows(scan_options.values)
    has_only_flows = has_flows and scan_options.starts_service and not options.urls
    if has_only_flows and any(options):
        raise UsageError(
            "--header and a login form are saved with the requests of --url, but there are none",
            hint="add a request with --url; or let the flow log in; or set RAFTCHAOS_LOGIN_TOKEN for --openapi",
        )
    is_interactive = not (options.urls or keeps_application or has_only_flows)
    if is_interactive and not has_terminal():
        raise UsageError(
            "there is no terminal to ask for --url",
            hint=RunCommand("for an example with options", "raftchaos init --help"),
        )
    # Fail before the user has answered any questions.
    replaced = [folder / _CONFIG_FILE_NAME, folder / DEFAULT_CONFIG.name, *folder.glob("experiments/*-down.yaml")]
    check_overwrite(replaced if keeps_application else [*replaced, file], force)
    if not keeps_application:
        check_application_owner(file, service=None)
    scans_application = not has_only_flows or "application" in read_saved_settings(folder / DEFAULT_CONFIG.name)
    if has_only_flows and not keeps_application:
        return _Subject(None, criteria, file, has_flows=True, scans_application=False)
    if keeps_application:
        return _Subject(_kept_service(file), criteria, file, read_text(file), None, has_flows, scans_application)
    options = options._replace(urls=options.urls or [prompt_page().url])
    if spec := read_earlier_application(folder):
        config_file = folder / _CONFIG_FILE_NAME
        secret_dir = load_settings(config_file).secret_dir if config_file.exists() else None
        options = options.with_stored_secrets(secret_dir, spec, keeps_user="user" in application.recalled.kept)
    given = read_application_input(options)
    with service_running(given.requests[0].origin, scan_options):
        draft = _draft_application(
            folder, given, criteria, may_prompt=is_interactive and "openapi" not in scan_options.values
        )
    return _Subject(
        service=parse_service_location(given.requests[0].origin),
        criteria=criteria,
        application_file=file,
        application_text=application_text(draft),
        draft=draft,
        has_flows=has_flows,
    )


def _kept_service(file: Path) -> Service:
    """Return the service of an existing application, and tell the user that its file is kept."""
    service = parse_service_location(parse_application(file, read_text(file)).base_url)
    print_note(sanitize(f"note: keeping {file}; to add a request, pass --url"))
    return service


def _draft_application(
    folder: Path, given: ApplicationInput, criteria: HealthCriteria, *, may_prompt: bool
) -> ApplicationDraft:
    """Generate the Application document. With `may_prompt`, ask for credentials if a request leads to a login form."""
    name = _application_name(folder)
    draft = asyncio.run(draft_application(name, given, criteria))
    trial = draft.trials[0]
    if not (may_prompt and given.login is None and trial.visit and trial.needs_login):
        return draft
    page = trial.visit.destination
    credentials = prompt_login(page.url) if page.html.login_form or page.asks_for_basic_authentication else None
    if credentials is None:
        return draft
    return asyncio.run(draft_application(name, given._replace(login=credentials), criteria))


def _application_name(folder: Path) -> str:
    return sanitize_name(absolute_path(folder).parent.name) or "application"


def _store_secrets(draft: ApplicationDraft, service: Service, secret_dir: Path) -> list[str]:
    """Store the application's credentials for the peer, and return a note about them if there are any."""
    if not draft.secrets:
        return []
    folder = write_secrets(secret_dir, service.url, draft.secrets)
    return [f"stored the secrets ({', '.join(draft.secrets)}) in {folder}, which only you can read"]


def _generate_experiments(subject: _Subject, node: str, dependencies: Iterable[str]) -> dict[Path, str]:
    """Return the starter experiment of each dependency as YAML with comments, by its file."""
    texts = {}
    for dependency in dependencies:
        document = starter_experiment(node, dependency)
        file = subject.application_file.parent / "experiments" / f"{document['metadata']['name']}.yaml"
        header = _EXPERIMENT_HEADER.format(question=document["spec"]["description"], file=shlex.quote(str(file)))
        texts[file] = header + as_yaml([document])
    return texts


def _resolve_probes(subject: _Subject) -> Sequence[ResolvedProbe]:
    """Return the probes that all starter experiments share. Raises `InvalidDocument` if they are not valid."""
    files = [(str(file), text) for file, text in _generate_experiments(subject, "node", ["dependency"]).items()]
    (experiment,) = resolve(load_files(files, application_files=ApplicationFiles(lambda _: subject.application_text)))
    return experiment.steady_state


class _Step(NamedTuple):
    """Something that the user should do next."""

    instruction: str
    command: str


def _show_result(
    project: _Project, report: ReportWithResult | None, findings: FindingsView, scan_options: ScanOptions, output: str
) -> None:
    """Print the findings if the service was scanned, the written files, and the next steps."""
    scan_file = project.folder / DEFAULT_CONFIG.name
    config_file = project.folder / _CONFIG_FILE_NAME
    arguments = scan_arguments(scan_file, scan_options)
    scan_command = shlex.join(["raftchaos", "scan", *arguments])
    steps = [_Step("Repeat the scan", scan_command)]
    if report is None:
        steps = [
            _Step("For experiments on a cluster, add --force --service NAME, with a name from", "raftchaos discover"),
            _Step(f"Or list `proxies` in {config_file}, point it at them, and scan it", scan_command),
        ]
    if project.experiment_files:
        # A dependency gets its proxy when the service first connects to it.
        instruction = "For experiments, run your service in another terminal, and request its URLs once"
        steps.append(_Step(instruction, exec_command(scan_options)))
        run_command = shlex.join(["raftchaos", "run", str(project.experiment_files[0]), "--wait"])
        steps.append(_Step("See whether it recovers from an outage", run_command))
    files = [str(file) for file in (*project.settings_files, *project.experiment_files)]
    lines = [f"wrote {', '.join(files)}", ""] if files else []
    for number, step in enumerate(steps, start=1):
        lines += [f"{number}. {step.instruction}:", f"     {step.command}"]
    data = {
        "files": files,
        "commands": [step.command for step in steps],
        "scan": report,
    }
    scan_lines = []
    if report is not None and output == "table":
        scan_lines = [*scan_parts(report, findings, keep_details(report)), ""]
    show(output, data, *scan_lines, escape("\n".join(lines)))
