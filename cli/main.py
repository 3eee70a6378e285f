"""The entry point of `raftchaos`: the root group, and the conversion of errors into messages and exit codes.

Commands are imported on first use, so that `raftchaos --help` imports little more than click.
"""

import contextlib
import os
import sys

from raftchaos.cli import EXIT_INTERRUPTED, defer_signals_of_peer, reduce_garbage_collection

if __name__ == "__main__":  # The installed command does this in `raftchaos.cli.start`, which `python -m` bypasses.
    defer_signals_of_peer()
    reduce_garbage_collection()
# The current folder may contain untrusted modules, so it is removed from the import path. Python puts it there under
# `python -m`, and also if PYTHONPATH has an empty entry.
if __name__ == "__main__" and not sys.flags.safe_path:
    del sys.path[0]
if os.environ.get("PYTHONPATH") and "" in os.environ["PYTHONPATH"].split(os.pathsep):
    with contextlib.suppress(OSError, ValueError):
        sys.path.remove(os.getcwd())

import errno
import importlib
import io
import itertools
from collections.abc import Sequence
from typing import NoReturn

import click

from raftchaos._version import VERSION
from raftchaos.cli.error_text import complete_hint, format_error, usage_error
from raftchaos.common.errors import HostEnvironmentError, InvalidDocument, RaftchaosError, UsageError
from raftchaos.common.hints import DidYouMean, Hint, RunCommand
lazy from raftchaos.cli.views.output import (
    OutputClosedError,
    OutputFailedError,
    SanitizedStream,
    find_command,
    print_note,
    quoted_command,
    show,
    typed_command,
)
lazy from raftchaos.common.schema.errors import spelling_hint

EXIT_OUTPUT_CLOSED = 141  # Shells report 128 + SIGPIPE when the reader of a program's output has exited.

COMMAND_SECTIONS: dict[str, dict[str, str]] = {
    "Watch a system": {
        "peer": "Run a peer on this machine, alone or in a cluster.",
        "cluster": "Make this host create, join or leave a cluster, under systemd.",
        "status": "Show the leader, the nodes, and what will run out next.",
        "analytics": "Show anomalies, trends, forecasts and health.",
        "objective": "Choose the metrics in Prometheus that the peers forecast.",
        "dashboards": "Export a Prometheus job, alerts and Grafana dashboards.",
        "console": "Watch the cluster and control experiments in a browser.",
    },
    "Test a running system": {
        "discover": "Show the running services, and which of them calls which.",
        "init": "Write the first experiments for your service.",
        "run": "Run experiments from files.",
        "suite": "Let the cluster test every service on a schedule.",
        "halt": "Revert every fault at once and start nothing more.",
        "resume": "Lift the halt.",
        "repaired": "Declare that a service that was left broken works again.",
        "task": "List, watch and control experiments that were submitted.",
        "report": "Write the report of a finished task, such as HTML or JUnit.",
    },
    "Scan a service": {
        "scan": "Find the weaknesses of your service, without any configuration.",
        "merge": "Combine the reports of the shards of a scan.",
    },
    "Write your own experiments": {
        "template": "Print a ready-made experiment, to run or to adapt.",
        "validate": "Check files without a cluster.",
        "fault": "List fault types and active faults; inject and revert faults.",
        "proxy": "List, add and remove the proxies of a peer.",
        "exec": "Run a program whose connections go through the peer's proxies.",
        "schedule": "List and control scheduled experiments.",
        "freeze": "Add, list and remove periods in which no experiment starts.",
    },
    "Operate a cluster": {
        "node": "List, drain and remove nodes; recover from a lost quorum.",
        "autopilot": "Configure how the leader replaces voters and failed nodes.",
        "reload": "Restart or upgrade a peer while its proxies keep relaying.",
        "token": "Create, list and revoke tokens for callers and joining peers.",
        "login": "Store a token for a cluster on another machine.",
        "ca": "Show and replace the certificate authority of the cluster.",
        "audit": "Show the audit trail.",
        "backup": "Save the state of the cluster to a file.",
        "restore": "Create a new cluster of one peer from a saved state.",
        "rollback": "Return a stopped peer's data to the release before an upgrade.",
        "operator": "Run experiments that are defined as Kubernetes resources.",
    },
    "More": {
        "demo": "Run a demonstration on this machine, in about a minute.",
        "doctor": "Show what does not work on this machine, and how to fix it.",
        "mcp": "Serve the Model Context Protocol, for assistants.",
        "version": "Show the version.",
    },
}
"""The summary of each command, under the headings of `raftchaos --help`. The first three are those of the README."""
COMMANDS = {name: summary for section in COMMAND_SECTIONS.values() for name, summary in section.items()}


COMMAND_SYNONYMS = {
    "stop": RunCommand("to revert every fault at once", "raftchaos halt"),
    "restart": RunCommand("to restart a peer while its proxies keep relaying", "raftchaos reload"),
    "start": RunCommand("to start an experiment", "raftchaos run FILE"),
}
"""Suggestions for commands that users know from other programs."""


class LazyGroup(click.Group):
    """A group that imports each command on first use, from the module with the command's name."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module = importlib.import_module(f"raftchaos.cli.commands.{cmd_name}")
        command: click.Command = module.command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in COMMANDS and not args[0].startswith("-"):
            raise UsageError(f"there is no command {args[0]!r}", hint=_unknown_command_hint(args[0]))
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        """Invoke the subcommand. After an invalid document or an interrupted `raftchaos run`, suggest a rerun."""
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:  # While an experiment is running, `raftchaos run` handles Ctrl-C itself.
            arguments = ctx.obj
            if arguments and arguments[0] == "run":
                print_note(f"interrupted; to run it again: {quoted_command()}")
            raise
        except InvalidDocument as error:
            if not error.has_specific_hint:
                error.hint = RunCommand("correct the file, then run it again", typed_command())
            raise

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, commands in COMMAND_SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl(list(commands.items()))


def _unknown_command_hint(word: str) -> Hint:
    """Suggest a command for `word`: a synonym, a subcommand typed without its group, or a similar spelling."""
    if word in COMMAND_SYNONYMS:
        return COMMAND_SYNONYMS[word]
    context = click.Context(cli)
    subcommands = []
    for name in COMMANDS:
        command = cli.get_command(context, name)
        if isinstance(command, click.Group) and command.get_command(context, word):
            subcommands.append(f"{name} {word}")
    return DidYouMean(word, tuple(subcommands)) if subcommands else spelling_hint(word, COMMANDS)


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog="Exit codes: 0 passed or observed, 1 failed, 2 usage or an invalid file, 3 no cluster or no quorum, 4 no "
    "verdict, 5 refused, 6 a revert failed or is unconfirmed.",
)
@click.version_option(VERSION, "-V", "--version", prog_name="raftchaos", message="%(prog)s %(version)s")
def cli() -> None:
    """Learn what will run out, and whether your service survives the failure of what it depends on. Every fault is
    reverted.

    \b
    Examples:
      raftchaos peer                            watch this host
      raftchaos init --service shop             write experiments for a service
      raftchaos run chaos/experiments --wait    test it while it runs
      raftchaos halt                            revert every fault at once
      raftchaos scan --url http://localhost:8000/cart -- uvicorn shop:app
    """


def run_and_exit() -> NoReturn:
    """Run `main` and exit. Interpreter finalization is skipped, because it noticeably slows down a short command."""
    code = main()
    if logging := sys.modules.get("logging"):  # A thread may still be writing the last lines of a peer's log.
        logging.shutdown()
    for stream in (sys.stdout, sys.stderr):
        # Flushing fails if the stream is closed or has no reader.
        with contextlib.suppress(OSError, ValueError, AttributeError):
            stream.flush()
    os._exit(code)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code. User errors are printed on stderr, without a traceback."""
    args = list(sys.argv[1:] if argv is None else argv)
    if args[:1] == ["help"]:
        args = [*args[1:], "--help"]
    if sys.stderr is None:  # If stderr was closed at startup, `print` would fall back to stdout.
        sys.stderr = open(os.devnull, "w")  # noqa: SIM115 - it stays open until the end
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="replace")  # The terminal's encoding may lack some characters.
    safe_stdout = None if sys.stdout is None else SanitizedStream(sys.stdout)
    with contextlib.redirect_stdout(safe_stdout), contextlib.redirect_stderr(SanitizedStream(sys.stderr)):
        return _run_and_report(args)


def _run_and_report(args: list[str]) -> int:
    """Run a command, report its errors, and return its exit code."""
    try:
        try:
            return _run_command(args)
        except OutputFailedError:
            raise
        except RaftchaosError as error:
            command_path, _ = find_command(cli, args)
            error.hint = complete_hint(error, args, command_path)
            return report_error(error, output=requested_output_format(args))
    except OutputClosedError, BrokenPipeError:
        _discard_stdout()
        return EXIT_OUTPUT_CLOSED
    except OutputFailedError as error:
        _discard_stdout()
        return report_error(error, output="table")


def _run_command(args: list[str]) -> int:
    """Run a command and return its exit code. Errors of click and of file access become `RaftchaosError`."""
    try:
        code = cli.main(args, prog_name="raftchaos", standalone_mode=False, obj=tuple(args))
        if sys.stdout is not None:
            sys.stdout.flush()
    except click.exceptions.NoArgsIsHelpError as error:
        if requested_output_format(args) == "table":  # A group was named without a subcommand, so its help is shown.
            print(error.format_message(), file=sys.stderr)
            return UsageError.spec.exit_code
        raise UsageError("no command was given") from None
    except click.ClickException as error:
        raise usage_error(error) from None
    except click.Abort, KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except OSError as error:
        # Click writes its help text directly to stdout, so a full disk surfaces here as a plain OSError.
        if error.errno == errno.ENOSPC and _is_stdout_error(error):
            raise OutputFailedError(f"the output could not be written to stdout: {error.strerror}") from error
        if error.filename is None:
            raise
        raise HostEnvironmentError(f"cannot use {error.filename}: {error.strerror}") from error
    return code if isinstance(code, int) else 0


def _is_stdout_error(error: OSError) -> bool:
    """Return whether the error came from writing to stdout, and not from a command's own work.

    That is the case if it was raised in this module, in the output module, or in click (which writes only to stdout).
    """
    innermost_traceback = error.__traceback__
    if innermost_traceback is None:
        return False
    while innermost_traceback.tb_next is not None:
        innermost_traceback = innermost_traceback.tb_next
    module_name = str(innermost_traceback.tb_frame.f_globals.get("__name__"))
    return module_name.startswith(("click.", __name__, SanitizedStream.__module__))


def _discard_stdout() -> None:
    """Send stdout to /dev/null, so that flushing its buffer at exit does not fail again."""
    if sys.stdout is not None:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def report_error(error: RaftchaosError, *, output: str) -> int:
    """Print an error on stderr and return its exit code. For JSON or YAML output, also print it on stdout."""
    # If stderr is unusable, the exit code and stdout still report the error.
    with contextlib.suppress(OSError):
        print(f"error: {format_error(error.message, error.hint)}", file=sys.stderr, flush=True)
    if output != "table":
        show(output, {**error.problem(), "exitCode": error.spec.exit_code})
    return error.spec.exit_code


def requested_output_format(args: Sequence[str]) -> str:
    """Return the requested output format: `json`, `yaml` or `table`.

    The raw arguments are scanned because an error may occur before click has parsed them.
    """
    for argument, next_argument in itertools.pairwise([*args, ""]):
        for output_format in ("json", "yaml"):
            if argument in (f"-o{output_format}", f"--output={output_format}") or (
                argument in ("-o", "--output") and next_argument == output_format
            ):
                return output_format
    return "table"


if __name__ == "__main__":
    run_and_exit()
