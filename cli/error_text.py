"""The formatting of errors. An error is shown as one line: the problem, followed by a hint on what to do next."""

import shlex
from collections.abc import Sequence
from dataclasses import replace

import click

from raftchaos.common.errors import NotFound, RaftchaosError, UsageError
from raftchaos.common.hints import DidYouMean, Hint, InspectWith, ValidChoices


def usage_error(error: click.ClickException) -> UsageError:
    """Convert an error of click's parser into a `UsageError`."""
    if isinstance(error, click.NoSuchOption):
        hint = DidYouMean(error.option_name, tuple(sorted(error.possibilities))) if error.possibilities else None
        return UsageError(f"no such option {error.option_name!r}", hint=hint)
    # Click's other errors are whole sentences. Our messages follow "error:" and precede a hint, so they start in lower
    # case and have no period.
    message = error.format_message().rstrip(".")
    starts_with_acronym = not message[1:2].islower()
    return UsageError(message if starts_with_acronym else message[:1].lower() + message[1:])


def complete_hint(error: RaftchaosError, arguments: Sequence[str], command_path: str) -> Hint:
    """Return the error's hint, made more specific by using the command line that the user typed.

    For a misspelled argument, the hint gives the corrected command. A usage error without a hint of its own points to
    `--help`.

    Args:
        error: The error that ended the command.
        arguments: The words that the user typed after `raftchaos`.
        command_path: The command that those words name, such as `raftchaos task show`.
    """
    hint = error.hint
    if isinstance(hint, DidYouMean) and len(hint.suggestions) == 1 and hint.word in arguments:
        return replace(hint, command=_corrected_command(arguments, hint.word, hint.suggestions[0]))
    if isinstance(error, UsageError | NotFound) and not error.has_specific_hint:
        return InspectWith(f"{command_path} --help", "how to use it", advice=str(hint))
    return hint


def _corrected_command(arguments: Sequence[str], word: str, suggestion: str) -> str:
    position = arguments.index(word)
    # A suggested command may have two words, such as `fault inject` for `inject`. Other suggestions are one argument.
    replacement = suggestion.split() if position == 0 else [suggestion]
    return shlex.join(["raftchaos", *arguments[:position], *replacement, *arguments[position + 1 :]])


def format_error(message: str, hint: Hint) -> str:
    """Join a message and its hint into one line. If the message has several lines, the hint gets its own line."""
    if not hint:
        return message
    if "\n" in message:
        return f"{message}\nhint: {hint}"
    if isinstance(hint, ValidChoices):
        return f"{message}, {hint}" if hint.choices else f"{message} ({hint})"
    return f"{message}; {hint}"
