"""What many commands take alike: where the cluster is, and how the answer is to look."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final, TypeVar

import click

from raftchaos.address import DEFAULT_API, INSECURE
from raftchaos.cli.connection import PEER_VARIABLE
from raftchaos.errors import UsageError

_UNITS: Final = {"ms": 0.001, "": 1.0, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86_400.0}
_PART: Final = re.compile(r"(\d{1,9}(?:\.\d{1,9})?) ?([a-z]+|$)")

F = TypeVar("F", bound=Callable[..., Any])


SHORT: Final = {"ls": "list", "rm": "remove", "recover": "revert"}
"""Words that hands type for others."""


class Noun(click.Group):
    """A group that says of each of its commands the whole first sentence; click alone would cut it off."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """See `click.Group`; knows `SHORT` words too."""
        return super().get_command(ctx, cmd_name) or super().get_command(ctx, SHORT.get(cmd_name, cmd_name))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """See `click.Group`; says which commands there are."""
        if args and not args[0].startswith("-") and self.get_command(ctx, args[0]) is None:
            from raftchaos.model.problems import spelling_hint  # Imported late, so that commands start faster.

            raise UsageError(f"there is no command {args[0]!r}", hint=spelling_hint(args[0], self.commands))
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """See `click.Group`."""
        with formatter.section("Commands"):
            formatter.write_dl(
                [(name, self.commands[name].get_short_help_str(1000)) for name in self.list_commands(ctx)]
            )


def span(text: str) -> float:
    """The seconds of a span of time as people write it: 90, 90s, 1m30s, 1.5m, 12h or 30d. The `type` of an option."""
    parts = _PART.findall(str(text))
    rest = _PART.sub("", str(text))
    if rest or not parts or any(unit not in _UNITS for _, unit in parts):
        raise click.BadParameter(f"found {text!r}, expected seconds, or a number with a unit such as 30s, 5m or 12h")
    return float(sum(float(count) * _UNITS[unit] for count, unit in parts))


class Milliseconds(click.FloatRange):
    """A time in milliseconds, also with a unit: 300, 300ms or 0.3s."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """See `click.ParamType`."""
        try:
            found = span(f"{value}ms" if str(value)[-1:].isdigit() else value)
        except click.BadParameter:
            self.fail(f"found {value!r}, expected milliseconds, such as 300", param, ctx)
        return super().convert(round(found * 1000, 9), param, ctx)


def value_of(text: str) -> Any:
    """What somebody has typed as a value: JSON, else text."""
    try:
        return json.loads(text)
    except ValueError:
        return text


def output_option(function: F) -> F:
    """Adds `-o table|json|yaml`."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(["table", "json", "yaml"]),
        default="table",
        show_default=True,
        help="Output format.",
    )(function)


def peer_option(function: F) -> F:
    """Adds `--peer HOST:PORT[,…]`, and `--insecure`, which is the same as http:// before it."""

    def believed(context: click.Context, _: click.Parameter, peers: str) -> str:
        return INSECURE + peers.removeprefix(INSECURE) if context.meta.get(INSECURE) else peers

    def believe(context: click.Context, _: click.Parameter, said: bool) -> None:
        context.meta[INSECURE] = said

    insecure = click.option(
        "--insecure",
        is_flag=True,
        is_eager=True,  # before the other one
        expose_value=False,
        callback=believe,
        help="Connect without TLS or authentication: for peers with --insecure.",
    )
    return click.option(
        "--peer",
        "peers",
        metavar="HOST:PORT[,…]",
        envvar=PEER_VARIABLE,
        default=DEFAULT_API,
        show_default=True,
        show_envvar=True,
        callback=believed,
        help="API addresses of peers, tried in turn.",
    )(insecure(function))


def client_options(function: F) -> F:
    """Adds what every command takes that asks a peer."""
    return peer_option(output_option(function))
