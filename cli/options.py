"""The options, parameter types and group class that many commands share."""

import contextlib
import json
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import AUTO_PEER, HTTP_PREFIX, PEER_VARIABLE
lazy from raftchaos.common.schema.errors import spelling_hint
lazy from raftchaos.common.schema.names import is_name

_SECONDS_PER_UNIT: Final = {"ms": 0.001, "": 1.0, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86_400.0}
_DURATION_PART: Final = re.compile(r"(\d{1,9}(?:\.\d{1,9})?) ?([a-z]+|$)")
_NAMESPACE_META_KEY: Final = "raftchaos.namespace"


SUBCOMMAND_ALIASES: Final = {"ls": "list", "rm": "remove", "recover": "revert"}
"""Subcommand names that users type out of habit, with the subcommands that they stand for."""


def parse_header(text: str) -> tuple[str, str]:
    """Parse `NAME: VALUE`.

    Raises:
        UsageError: The text has another form. The message does not quote it, because it may be a credential.
    """
    name, colon, value = text.partition(":")
    if not colon or len(name.split()) != 1:
        raise UsageError("found a header without a name and a colon, expected one such as 'Accept: application/json'")
    return name.strip(), value.strip()


@contextlib.contextmanager
def open_input(file: Path) -> Iterator[BinaryIO]:
    """Open a file for binary reading; `-` is standard input. Raises `UsageError` if it cannot be opened."""
    if str(file) == "-":
        if sys.stdin is None:
            raise UsageError("standard input is closed", hint="name a file, or pipe data in")
        yield sys.stdin.buffer
        return
    try:
        # The file is opened outside the `with` statement, so that errors from the caller's block are not caught here.
        stream = open(file, "rb")  # noqa: SIM115
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}", hint="correct the name of the file") from error
    with stream:
        yield stream


class CommandGroup(click.Group):
    """A group of subcommands that accepts aliases and suggests corrections for misspelled names."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand with this name or alias."""
        return super().get_command(ctx, cmd_name) or super().get_command(
            ctx, SUBCOMMAND_ALIASES.get(cmd_name, cmd_name)
        )

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve the subcommand, raising `UsageError` with a spelling hint if it does not exist."""
        if args and not args[0].startswith("-") and self.get_command(ctx, args[0]) is None:
            raise UsageError(f"there is no command {args[0]!r}", hint=spelling_hint(args[0], self.commands))
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List each subcommand with the whole first sentence of its help. By default, click truncates that sentence."""
        with formatter.section("Commands"):
            formatter.write_dl(
                [(name, self.commands[name].get_short_help_str(1000)) for name in self.list_commands(ctx)]
            )


def duration_seconds(text: str) -> float:
    """Parse a duration such as 90, 90s, 1m30s, 1.5m, 12h or 30d into seconds. Use this as a click option's `type`."""
    parts = _DURATION_PART.findall(str(text))
    unparsed = _DURATION_PART.sub("", str(text))
    if unparsed or not parts or any(unit not in _SECONDS_PER_UNIT for _, unit in parts):
        raise click.BadParameter(f"found {text!r}, expected seconds, or a number with a unit such as 30s, 5m or 12h")
    return float(sum(float(count) * _SECONDS_PER_UNIT[unit] for count, unit in parts))


class Milliseconds(click.FloatRange):
    """A duration in milliseconds, with an optional unit: 300, 300ms or 0.3s."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert the value to milliseconds and check its range."""
        try:
            has_no_unit = str(value)[-1:].isdigit()
            seconds = duration_seconds(f"{value}ms" if has_no_unit else value)
        except click.BadParameter:
            self.fail(f"found {value!r}, expected milliseconds, such as 300", param, ctx)
        return super().convert(round(seconds * 1000, 9), param, ctx)


def parse_value(text: str) -> Any:
    """Parse a value as JSON, or return it as a string if it is not valid JSON."""
    try:
        return json.loads(text)
    except ValueError:
        return text


def output_option[F: Callable[..., Any]](function: F) -> F:
    """Add the option `-o table|json|yaml` to a command."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(["table", "json", "yaml"]),
        default="table",
        show_default=True,
        help="Output format.",
    )(function)


def peer_option[F: Callable[..., Any]](function: F) -> F:
    """Add the options `--peer HOST:PORT[,…]` and `--insecure` to a command.

    `--insecure` is equivalent to prefixing the value of `--peer` with `http://`.
    """

    def apply_insecure(context: click.Context, _: click.Parameter, peers: str) -> str:
        return HTTP_PREFIX + peers.removeprefix(HTTP_PREFIX) if context.meta.get(HTTP_PREFIX) else peers

    def remember_insecure(context: click.Context, _: click.Parameter, is_insecure: bool) -> None:
        # The prefix also serves as the key under which the flag is stored for `apply_insecure`.
        context.meta[HTTP_PREFIX] = is_insecure

    insecure_option = click.option(
        "--insecure",
        is_flag=True,
        is_eager=True,  # Process this flag first, because the callback of --peer reads it.
        expose_value=False,
        callback=remember_insecure,
        help="Connect without TLS or authentication, to peers that were started with --insecure.",
    )
    return click.option(
        "--peer",
        "peers",
        metavar="HOST:PORT[,…]",
        envvar=PEER_VARIABLE,
        default=AUTO_PEER,
        show_envvar=True,
        callback=apply_insecure,
        help="API addresses of peers, tried in order, or kubernetes; default: your peer on this machine, your "
        "latest login, or your current Kubernetes context.",
    )(insecure_option(function))


def namespace_option[F: Callable[..., Any]](function: F) -> F:
    """Add the option `-n NAMESPACE` to a command. `chosen_namespace` returns its value."""

    def remember(context: click.Context, _: click.Parameter, namespace: str | None) -> None:
        if namespace is not None and not is_name(namespace):
            raise click.BadParameter(f"found {namespace!r}, expected lowercase letters, digits and hyphens")
        context.meta[_NAMESPACE_META_KEY] = namespace

    return click.option(
        "-n",
        "--namespace",
        metavar="NAME",
        expose_value=False,
        callback=remember,
        help="Keep to this Kubernetes namespace; default: all if you may, or else that of your context.",
    )(function)


def chosen_namespace() -> str | None:
    """Return the value of `-n` of the running command, if it has one."""
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(_NAMESPACE_META_KEY)


def client_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options of every command that calls a peer: `--peer`, `--insecure` and `--output`."""
    return peer_option(output_option(function))


def scoped_client_options[F: Callable[..., Any]](function: F) -> F:
    """Add `client_options` and `--namespace` to a command whose requests can keep to a namespace."""
    return client_options(namespace_option(function))


def _parse_headers(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> dict[str, str]:
    headers = {}
    for text in texts:
        # The error does not quote the text, which may be a credential.
        if not (header := re.fullmatch(r"([\w-]+)\s*[=:]\s*(.+)", text.strip())):
            raise click.BadParameter("expected HEADER=VALUE, such as X-Scope-OrgID=team-a")
        headers[header[1]] = header[2]
    return headers


header_option = click.option(
    "--header",
    "headers",
    multiple=True,
    callback=_parse_headers,
    metavar="HEADER=VALUE",
    help="Name the tenant in the requests to Prometheus, such as X-Scope-OrgID=team-a for Mimir; repeatable.",
)
