"""The arguments of the command that replays a finding.

Any argument may be a secret, and output ends up in the logs of CI. So the arguments are repeated only if every one of
them has a form that is known to be harmless. Otherwise only the option to add is printed.
"""

import itertools
import os
import re
import shlex
from collections.abc import Sequence
from typing import Final

import click
from click.core import ParameterSource

from raftchaos.scan.inputs.declared_requests import mask_tokens

_MAX_LENGTH: Final = 200
"""A longer command would hide the finding."""
_OMITTED_OPTIONS: Final = frozenset(
    {"replay", "shard", "reports", "record", "accepted", "update_accepted", "fail_on", "output", "program"}
)
_PUBLIC_OPTIONS: Final = frozenset(
    {
        "checks",
        "skipped_checks",
        "trials",
        "hosts",
        "allowed_traffic",
        "proxies",
        "webhooks",
        "set_up_steps",
        "data_tables",
        "log_tables",
        "included",
        "excluded",
        "stop_signal",
        "compose",
        "compose_options",
    }
)
"""The options whose values the report shows anyway."""
_PLAIN_REQUEST: Final = re.compile(r"([A-Z]+ )?(https?://)?[\w.:-]*(/[\w./-]*)?( \{\})?")
"""A request without credentials, query or content. Its path is its name in the report."""
_PLAIN_WORD: Final = re.compile(
    r"-[A-Za-z]|--[a-z-]+|(localhost|[\d.]+):\d+|run|start|serve|server|runserver|dev|test|worker|pytest|uvicorn|flask"
)
_PLAIN_PROGRAM: Final = re.compile(r"[\w./-]+( |$)")
"""The start of a shell command that is the name of a program, rather than an assignment or a quotation."""
_PORT: Final = re.compile(r"\d{1,5}")


def replay_arguments(context: click.Context) -> list[str] | None:
    """Return the arguments of this scan that a replay needs, or None if they are too long or may contain a secret."""
    arguments = []
    for parameter in context.command.params:
        name = parameter.name or ""
        if name in _OMITTED_OPTIONS or context.get_parameter_source(name) is not ParameterSource.COMMANDLINE:
            continue
        given = context.params.get(name, ())
        for value in given if isinstance(given, tuple) else [given]:
            if isinstance(value, str) and not _is_public_value(name, value):
                return None
            arguments.append(parameter.opts[0])
            if value is not True:
                arguments.append(f"{value:g}s" if isinstance(value, float) else str(value))
    program = context.params["program"]
    if program and context.get_parameter_source("program") is ParameterSource.COMMANDLINE:
        if not _is_public_command(program):
            return None
        arguments += ["--", *program]
    return arguments if len(shlex.join(arguments)) <= _MAX_LENGTH else None


def _is_public_value(option: str, value: str) -> bool:
    if option == "urls":
        return _PLAIN_REQUEST.fullmatch(value) is not None and mask_tokens(value) == value
    if option == "flows":
        return _PLAIN_PROGRAM.match(value) is not None and _is_public_command(value.split())
    if option in ("enqueue", "done_command"):
        return _is_public_command(shlex.split(value))
    return option in _PUBLIC_OPTIONS or os.path.exists(value)


def _is_public_command(words: Sequence[str]) -> bool:
    return all(
        _PLAIN_WORD.fullmatch(word) or _names_code(word) or (previous == "--port" and _PORT.fullmatch(word))
        for previous, word in itertools.pairwise(words)
    )


def _names_code(word: str) -> bool:
    """Return whether a word is an existing path, or names a Python module or its application, as in `shop:app`."""
    module = word.removesuffix(":app").removesuffix(":application").replace(".", "/")
    return any(map(os.path.exists, (word, module, f"{module}.py")))
