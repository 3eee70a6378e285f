"""The saved settings of a project's scan, which `raftchaos init` writes and `raftchaos scan` reads.

Each key is the name of an option of `raftchaos scan`, or `command`. The values become the defaults of those options,
so they are validated like typed ones, and the command line overrides them.
"""

from pathlib import Path
from typing import Final

import click

from raftchaos.common.errors import UsageError
lazy from raftchaos.common.schema.errors import Problems, spelling_hint
lazy from raftchaos.common.schema.syntax import resolve_scalar
lazy from raftchaos.common.schema.yaml_loader import read_yaml
lazy from raftchaos.common.subprocesses.spawn import is_trusted
lazy from raftchaos.common.system.files import read_text

DEFAULT_CONFIG: Final = Path("chaos/scan.yaml")
COMMAND_KEY: Final = "command"
_COMMAND_LINE_ONLY: Final = frozenset(
    {"config", "output", "replay", "shard", "dry-run", "docker-host", "update-accepted"}
)
"""The options that concern a single run."""


class CommandWithConfig(click.Command):
    """A command that takes its defaults from `--config` or, if no program is named, from the project's file."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:
            typed = click.Context(self, parent=ctx.parent, **self.context_settings)
            typed.info_name = ctx.info_name
            super().parse_args(typed, list(args))
            has_subject = typed.params["program"] or typed.params["compose"]
            file = typed.params["config"] or (None if has_subject else _project_config())
            if file is not None:
                ctx.default_map = {**_read_defaults(file, ctx), "config": str(file)}
        return super().parse_args(ctx, args)


def _project_config() -> Path | None:
    if not DEFAULT_CONFIG.is_file():
        return None
    if not is_trusted(DEFAULT_CONFIG):
        raise UsageError(
            f"other users can change {DEFAULT_CONFIG}, and with it the command that the scan runs",
            hint=f"if you trust them, add --config {DEFAULT_CONFIG}",
        )
    return DEFAULT_CONFIG


def read_settings(file: Path) -> dict[str, object]:
    """Return the contents of a file of settings, unchecked. Raises `UsageError` or `InvalidDocument`."""
    problems = Problems()
    documents = read_yaml(read_text(file), str(file), problems, known_fields=[COMMAND_KEY])
    problems.raise_if_any()
    settings = documents[0].data if len(documents) == 1 else None
    if not isinstance(settings, dict):
        raise UsageError(f"{file} is not a mapping of options", hint="write lines such as `command: [npm, start]`")
    # An option gets its value as a word, so a number such as 1.10 or 007 must keep its spelling.
    (document,) = documents
    typed_settings: dict[str, object] = document.as_typed(
        lambda path: not _keeps_spelling(document.origin.spellings[path].text)
    )
    return typed_settings


def _keeps_spelling(scalar: str) -> bool:
    return _as_word(resolve_scalar(scalar)) == scalar


def _read_defaults(file: Path, context: click.Context) -> dict[str, str | list[str]]:
    """Check the file's values, and return them by the names of their parameters."""
    parameters = {_key_of(parameter): parameter for parameter in context.command.params}
    defaults = {}
    for key, value in read_settings(file).items():
        if key in _COMMAND_LINE_ONLY:
            raise UsageError(f"{file}: {key} cannot be saved", hint=f"pass --{key} on the command line")
        if key not in parameters:
            hint = spelling_hint(str(key), list(parameters)) or "use the names that `raftchaos scan --help` lists"
            raise UsageError(f"{file}: there is no option {key!r}", hint=hint)
        parameter = parameters[key]
        try:
            default = _as_typed(parameter, value)
            parameter.type_cast_value(context, default)
        except click.BadParameter as error:
            raise UsageError(f"{file}: invalid {key}: {error.message}") from None
        defaults[str(parameter.name)] = default
    return defaults


def _key_of(parameter: click.Parameter) -> str:
    return COMMAND_KEY if isinstance(parameter, click.Argument) else max(parameter.opts, key=len).removeprefix("--")


def _as_typed(parameter: click.Parameter, value: object) -> str | list[str]:
    """Return a value from YAML as it would be typed. Raises `click.BadParameter`, without quoting a possible secret."""
    is_command = isinstance(parameter, click.Argument)
    if is_command and not isinstance(value, list):
        raise click.BadParameter("found a single value, expected a list of words such as [npm, start]")
    if is_command or parameter.multiple:
        return [_as_word(item) for item in (value if isinstance(value, list) else [value])]
    return _as_word(value)


def _as_word(value: object) -> str:
    if not isinstance(value, str | int | float):
        raise click.BadParameter("expected a text, a number, true or false; put a text with a colon in quotes")
    return str(value).lower() if isinstance(value, bool) else str(value)
