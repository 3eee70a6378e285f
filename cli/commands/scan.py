"""`raftchaos scan`: find the weaknesses of a service by injecting faults at each call to its dependencies.

`raftchaos.scan.workflow` does the work. This module declares the options and prints the result.
"""

import functools
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import click
lazy from msgspec.structs import replace

from raftchaos.cli.compose_options import with_repeatable_compose_options
from raftchaos.cli.options import output_option
from raftchaos.cli.scan.config import DEFAULT_CONFIG, CommandWithConfig
from raftchaos.cli.scan.options import (
    WORKER_TRIALS,
    ScanOptions,
    accepted_findings,
    build_plan,
    check_recording_file,
    refuse_unrelated_options,
)
from raftchaos.cli.scan.run import (
    DEFAULT_APPLICATION,
    allow_host_option,
    allow_traffic_option,
    positive_duration,
    print_scan_notes,
    report_option,
    run_scan,
    start_timeout_option,
    timeout_option,
)
from raftchaos.cli.views.output import escape, print_note, sanitize, show
from raftchaos.reports.formats import format_for_path
from raftchaos.scan.reports import SCAN_FORMATS, render_scan_report
lazy from raftchaos.cli.report_files import check_report, write_report_file
lazy from raftchaos.cli.scan.files import find_project_file, keep_details, write_accepted
lazy from raftchaos.cli.scan.replay import replay_arguments
lazy from raftchaos.cli.views.scan import scan_parts
lazy from raftchaos.cli.views.scan_findings import FindingsView
lazy from raftchaos.common.verdict import EXIT_CODES
lazy from raftchaos.scan.inputs.plan import ScanPlan
lazy from raftchaos.scan.model.cases import Gap
lazy from raftchaos.scan.results.report import ScanReport
lazy from raftchaos.scan.results.scan_result import ScanResult
lazy from raftchaos.scan.results.verdict import Policy
lazy from raftchaos.scan.wording.accepted import updated_entries
lazy from raftchaos.scan.wording.coverage import describe_destinations, describe_skipped
lazy from raftchaos.scan.wording.summary import with_result
lazy from raftchaos.scan.wording.traffic import traffic_lines
lazy from raftchaos.scan.workflow.scan import Scan

_MIN_COVERAGE_PERCENT: Final = 50
"""The default of `ScanPlan`, whose import would slow down `--help`."""
_OPTION_GROUPS: Final = {
    "What to send": ("--flow", "--set-up", "--url", "--header", "--application", "--webhook"),
    "A whole API": ("--openapi", "--user", "--include", "--exclude", "--path-value", "--allow-writes"),
    "How the service runs": (
        "--compose",
        "--compose-options",
        "--docker-host",
        "--start-timeout",
        "--stop-signal",
        "--stop-grace-period",
    ),
    "Where faults go": ("--allow-host", "--allow-traffic", "--ca-file", "--proxy", "--dry-run"),
    "What to check": (
        "--replay",
        "--check",
        "--skip-check",
        "--check-file",
        "--verify",
        "--timeout",
        "--outage-duration",
        "--max-duration",
    ),
    "What your tables hold": ("--data-table", "--log-table"),
    "The worker of a job queue": (
        "--enqueue",
        "--done",
        "--done-command",
        "--recover-within",
        "--exactly-once",
        "--fault-producer",
        "--trial",
    ),
    "Reports and CI": (
        "--verbose",
        "--report",
        "--record",
        "--output",
        "--no-locations",
        "--no-rows",
        "--accepted",
        "--update-accepted",
        "--fail-on",
        "--min-coverage",
        "--shard",
    ),
}


class _ScanCommand(CommandWithConfig):
    """A command whose help lists the options by their purpose."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        records = {
            max(parameter.opts, key=len): record
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option) and (record := parameter.get_help_record(ctx))
        }
        for title, names in _OPTION_GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([records.pop(name) for name in names])
        with formatter.section("Other options"):
            formatter.write_dl(list(records.values()))


@click.command("scan", cls=_ScanCommand, context_settings={"allow_interspersed_args": False})
@click.argument("program", metavar="[-- COMMAND [ARGUMENTS]...]", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--config",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help=f"Saved options and command, as `init` writes them; default without COMMAND: {DEFAULT_CONFIG}.",
)
@with_repeatable_compose_options
@click.option(
    "--url",
    "urls",
    metavar="'[METHOD ]URL[ BODY]'",
    multiple=True,
    help="A request to scan. Repeatable; further ones may be paths. ${unique} and ${uuid} are new each time.",
)
@click.option(
    "--flow",
    "flows",
    metavar="'SHELL COMMAND'",
    multiple=True,
    help="A script, test or browser that sends requests to the service. Each request is scanned. Repeatable.",
)
@click.option(
    "--header", "headers", metavar="'NAME: VALUE'", multiple=True, help="A header for --url and --openapi. Repeatable."
)
@click.option(
    "--application",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help=f"Scan this Application's requests, with its login; default if there are no others: {DEFAULT_APPLICATION}.",
)
@click.option("--openapi", metavar="FILE|URL", help="Make flows from this OpenAPI or Swagger document, and scan them.")
@click.option(
    "--user",
    metavar="NAME",
    help="Log in as the document says. The password comes from RAFTCHAOS_LOGIN_PASSWORD or a prompt. "
    "For a token or an API key, set RAFTCHAOS_LOGIN_TOKEN instead.",
)
@click.option(
    "--include",
    "included",
    metavar="'[METHOD ]PATH'",
    multiple=True,
    help="Scan only these operations; * matches any characters. Others may still provide their records. Repeatable.",
)
@click.option(
    "--exclude",
    "excluded",
    metavar="'[METHOD ]PATH'",
    multiple=True,
    help="Never send these operations. Repeatable.",
)
@click.option(
    "--path-value",
    "path_values",
    metavar="NAME=VALUE",
    multiple=True,
    help="The value of a path parameter, such as id=7 or '/orders/{id}=7'. Repeatable.",
)
@click.option(
    "--allow-writes",
    is_flag=True,
    help="Also send the operations that write. Their names tell which may be tried, so check --dry-run first.",
)
@click.option(
    "--verify",
    metavar="COMMAND|URL",
    help="Check your data after each trial. The command must exit with 0, or the URL respond with 2xx.",
)
@click.option(
    "--set-up",
    "set_up_steps",
    metavar="'METHOD PATH'",
    multiple=True,
    help="A step of a flow that runs, but gets no faults, such as a login. `*` matches any text. Repeatable.",
)
@click.option(
    "--webhook",
    "webhooks",
    metavar="'METHOD PATH'",
    multiple=True,
    help="A request whose sender reads only the status, and so misses an error in the body. Repeatable.",
)
@click.option(
    "--data-table",
    "data_tables",
    metavar="TABLE[.COLUMN]",
    multiple=True,
    help="It holds data, whatever the scan guesses from its name. May contain *. Repeatable.",
)
@click.option(
    "--log-table",
    "log_tables",
    metavar="TABLE[.COLUMN]",
    multiple=True,
    help="It is a log, a cache or the like, whose writes may be lost or repeated. May contain *. Repeatable.",
)
@click.option(
    "--enqueue",
    metavar="'PRODUCER[ ARGUMENTS]'",
    help="Scan COMMAND as a worker. PRODUCER reads a job ID per line, enqueues that job, and prints `ok`.",
)
@click.option("--done", metavar="FILE|URL", help="Where each job records its ID when it is done.")
@click.option(
    "--done-command", metavar="'PROGRAM[ ARGUMENTS]'", help="Instead of --done: prints the IDs of all finished jobs."
)
@click.option(
    "--recover-within",
    type=positive_duration,
    default="30s",
    show_default=True,
    metavar="TIME",
    help="How long the worker may finish no job after a fault, while some are open.",
)
@click.option("--exactly-once", is_flag=True, help="A job that is done twice is a finding.")
@click.option("--fault-producer", is_flag=True, help="The producer's connections get the faults too.")
@click.option(
    "--trial",
    "trials",
    metavar="KIND|NAME",
    multiple=True,
    help=f"Try only this fault ({', '.join(WORKER_TRIALS)}), or only the trial with this name in the result. "
    "Repeatable.",
)
@allow_host_option
@allow_traffic_option
@click.option(
    "--ca-file",
    "ca_files",
    metavar="FILE",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A CA bundle that the command uses for an allowed HTTPS host, instead of the system's. Repeatable.",
)
@click.option(
    "--proxy",
    "proxies",
    metavar="'NAME LISTEN UPSTREAM'",
    multiple=True,
    help="Relay LISTEN to a dependency during the scan, for a service that you start yourself. Repeatable.",
)
@timeout_option
@click.option(
    "--outage-duration",
    type=positive_duration,
    default="12s",
    show_default=True,
    metavar="TIME",
    help="How long a job's dependency is down at most. The scan waits two thirds of that time for any further attempt.",
)
@start_timeout_option
@click.option(
    "--stop-signal",
    type=click.Choice(["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"]),
    default="SIGTERM",
    show_default=True,
    metavar="SIGNAL",
    help="The signal with which your deployments stop the service or the worker.",
)
@click.option(
    "--stop-grace-period",
    type=positive_duration,
    default="30s",
    show_default=True,
    metavar="TIME",
    help="How long it may take to end after that signal, before it is killed.",
)
@click.option(
    "--max-duration",
    type=positive_duration,
    metavar="TIME",
    help="Stop this long after the service is ready, and list what is not tested; default 10m, or 20m with --enqueue.",
)
@report_option
@click.option(
    "--record",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Write the calls and statuses of all trials to this file, without values or secrets, as for a bug report.",
)
@click.option(
    "--accepted",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Known findings, suspicions and gaps, which do not prevent a pass.",
)
@click.option(
    "--update-accepted", is_flag=True, help="Add the new findings, suspicions and lasting gaps to --accepted."
)
@click.option(
    "--fail-on",
    type=click.Choice(["low", "medium", "high"]),
    default="low",
    help="The lowest severity of a new finding that fails the scan; by default, every one does.",
)
@click.option(
    "--min-coverage",
    type=click.IntRange(0, 100),
    default=_MIN_COVERAGE_PERCENT,
    show_default=True,
    metavar="PERCENT",
    help="The share of the calls, or of a worker's trials, that a scan must test to pass. Every commit point and every "
    "dependency is needed in any case. It does not apply to --replay and --trial.",
)
@click.option(
    "--shard",
    metavar="K/N",
    help="Run only part K of N of the trials, on its own service and data. `merge` combines the JSON reports.",
)
@click.option("--no-locations", is_flag=True, help="Show no lines of code, and load nothing into the service for that.")
@click.option("--no-rows", is_flag=True, help="Read no rows of any database. SQLite then gets no faults.")
@click.option("--check", "checks", metavar="NAME", multiple=True, help="Run only the trials of this check. Repeatable.")
@click.option("--skip-check", "skipped_checks", metavar="NAME", multiple=True, help="Leave out a check. Repeatable.")
@click.option(
    "--check-file",
    "check_files",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    multiple=True,
    help="Add the check that this Python file defines. Repeatable.",
)
@click.option(
    "--replay",
    default="",
    metavar="ID",
    help="Run only the trial of this finding. Exits with 1 until it is fixed, and with 4 if its call is gone.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show the requests and the targets. Sends no request that writes, and runs no flow or batch job.",
)
@click.option(
    "--verbose", is_flag=True, help="Also print full timelines, the code of fixes, and all that was not tested."
)
@output_option
def command(**values: Any) -> int:
    """Find the weaknesses of a service: missing timeouts, duplicate writes, swallowed errors, retry storms and more.

    Starts COMMAND, learns which calls each request makes to databases, caches and other services, and makes each call
    fail. Each request that writes is also sent twice, as by a retry or a double click. Nothing has to be configured.
    Only servers on this machine get faults, unless you name others. Requests are
    sent many times, so use data that you can throw away.

    A flow is any program that sends HTTP requests to the service, such as filling a cart and paying. It runs many
    times, and only one of its requests at a time gets faults.

    Without requests, COMMAND is a batch job, such as a nightly import, which runs again for each trial. Without
    COMMAND, the scan repeats the saved one, or else scans a running service, which you point at each --proxy.

    With --compose, a service of your unchanged Compose project takes the place of COMMAND. Further ones are its
    workers.

    With --enqueue, COMMAND is the worker of a job queue. The scan keeps it busy, disturbs its connections, kills it,
    and counts the jobs that are not done or are done twice.

    Ctrl-C reverts the faults, stops COMMAND, and reports the findings so far. A service that you have started keeps
    running, but each --proxy closes when the scan ends.

    The exit code is 0 without new findings, 1 with new findings, 2 for wrong usage, and 4 if the scan is inconclusive.

    \b
    Examples:
      raftchaos scan --url http://localhost:8000/cart --url /orders -- uvicorn shop:app
      raftchaos scan --url 'POST http://localhost:8000/orders {"id": "${unique}"}' -- npm start
      raftchaos scan --flow ./checkout.sh -- gunicorn --threads 4 shop:app
      raftchaos scan --openapi http://localhost:8000/openapi.json --user ann --allow-writes -- uvicorn shop:app
      raftchaos scan --compose shop --url http://localhost:8080/cart
      raftchaos scan --url http://localhost:8000/cart --proxy 'redis 127.0.0.1:16379 127.0.0.1:6379'
      raftchaos scan -- python import_orders.py
      raftchaos scan --enqueue ./enqueue.py --done done.log -- celery -A shop worker
    """
    options = ScanOptions(**values)
    if options.config is not None:
        print_note(sanitize(f"Using the settings in {options.config}."))
    refuse_unrelated_options(options)
    for file in options.reports:
        check_report(file, format_for_path(file, SCAN_FORMATS))
    if options.record is not None:
        check_recording_file(options.record, options)
    accepted = accepted_findings(options)
    plan = build_plan(options, accepted)
    findings = FindingsView(functools.partial(replay_arguments, click.get_current_context()), verbose=options.verbose)
    show_result = functools.partial(_show_result, options=options, findings=findings)
    scan, result = run_scan(plan, options.output, findings, show_result)
    if result is None:
        _show_dry_run(scan, options.output)
        return 0
    if plan.accepts_all and options.accepted is not None:
        _update_accepted(options.accepted, result, plan)
    return EXIT_CODES[show_result(scan, result).verdict]


def _update_accepted(file: Path, result: ScanResult, plan: ScanPlan) -> None:
    if result.stopped_by is Gap.CANCELLED:
        print_note(sanitize(f"{file} is unchanged, because the scan was cancelled."))
        return
    entries = updated_entries(result, Policy(plan.accepted, plan.fail_on, plan.min_coverage))
    write_accepted(file, entries)
    if count := len(entries) - len({entry.fingerprint for entry in plan.accepted}):
        added = "1 entry" if count == 1 else f"{count} entries"
        print_note(sanitize(f"Added {added} to {file}. Note there why you accept each."))
    updated_requests = {entry.fingerprint: set(entry.requests) for entry in entries}
    for entry in plan.accepted:
        if requests := sorted(updated_requests[entry.fingerprint].difference(entry.requests)):
            print_note(sanitize(f"The entry {entry.fingerprint} in {file} now also covers {', '.join(requests)}."))


def plan_from_arguments(arguments: Sequence[str], password: str | None = None) -> ScanPlan:
    """Return the plan that `raftchaos scan` would run with these arguments. It asks for no `password` that is given."""
    with command.make_context("scan", list(arguments)) as context:
        options = ScanOptions(**context.params)
        return build_plan(options, accepted_findings(options), password)


def _show_result(scan: Scan, result: ScanResult, options: ScanOptions, findings: FindingsView) -> ScanReport:
    """Print the result, write the files that the user asked for, and return the report."""
    project_file = find_project_file(options.config, options.accepted, options.application)
    report = with_result(replace(scan.report(), project_file=project_file), result)
    print_scan_notes(scan)
    is_abridged = options.output == "table" and not options.verbose
    details = keep_details(report, options.reports) if is_abridged else None
    try:
        show(options.output, report, *scan_parts(report, findings, details))
    finally:  # The files are written even if standard output is closed.
        for file in options.reports:
            write_report_file(render_scan_report(report, format_for_path(file, SCAN_FORMATS)), file)
    return report


def _show_dry_run(scan: Scan, output: str) -> None:
    source = scan.source
    skipped = [] if source is None else source.skipped_requests
    flows = [] if source is None else source.generated_flows
    step_names = {name for flow in flows for name in flow.scanned_names}
    operations = [] if source is None or source.maker is None else source.maker.operations
    constants = {f"{name}={value}" for operation in operations for name, value in operation.constants.items()}
    sections = {
        "Requests": [name for name in scan.request_names if name not in step_names],
        **{
            f"Flow {number}": [role.name if role.is_scanned else f"{role.name} (without faults)" for role in flow.roles]
            for number, flow in enumerate(flows, start=1)
        },
        "Values from an enum, which --path-value can change": sorted(constants),
        "Faults would be injected into": [f"{name} ({address})" for name, address in scan.addresses().items()]
        or ["None yet. What the dry run has left out may connect to some."],
        "Called without faults": list(describe_destinations(scan.untouched_destinations())),
        "Needs --allow-traffic": traffic_lines(scan.unallowed_traffic),
        "Left out": [] if source is None else describe_skipped(skipped, source.failing_requests),
    }
    lines = []
    for title, entries in sections.items():
        if entries:
            lines += [f"[bold]{title}[/]", *(f"  {escape(entry)}" for entry in entries)]
    if flows:
        lines.append(
            "A dry run assumes that each write works. A scan leaves out or moves those that the service refuses."
        )
    if source is not None and source.login_advice is not None:
        lines.append(escape(f"To log in, {source.login_advice}."))
    data = {
        "requests": scan.request_names,
        "flows": [[role.name for role in flow.roles] for flow in flows],
        "targets": scan.addresses(),
        "untouchedDestinations": scan.untouched_destinations(),
        "unallowedTraffic": list(dict.fromkeys(traffic.destination for traffic in scan.unallowed_traffic)),
        "notTested": skipped,
    }
    show(output, data, *lines)
