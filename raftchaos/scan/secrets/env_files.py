"""The credentials in `.env` and its relatives, which a service may load by itself."""

import io
import itertools
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

lazy from dotenv import dotenv_values
lazy from dotenv.parser import parse_stream

from raftchaos.scan.secrets.redaction import secrets_in

_NAME_PATTERNS: Final = (".env", ".env[._-]*", "*.env", ".envrc", ".flaskenv")
_USUAL_NAMES: Final = (".env.local", ".env")
"""The env files that most loaders read. The first overrides the second."""
_TEMPLATE_NAME: Final = re.compile(r"(?i)(?<![a-z])(?:example|sample|template|tmpl|tpl|dist|schema)(?![a-z])")
"""The names of templates, which are not read.

Masking their placeholders, such as `password`, would remove ordinary words from a report.
"""


def secrets_in_env_files(folder: Path, command: Sequence[str] = ()) -> list[str]:
    """Return the credentials in the readable env files of a folder, and in those that a command names."""
    return [secret for text in _read_env_files(folder, command) for secret in _secrets_in(text)]


def settings_in_env_files(folder: Path, command: Sequence[str] = ()) -> list[dict[str, str]]:
    """Return the variables of each env file of a folder or a command, with the file first that most likely applies."""
    return [_variables_in(text) for text in _read_env_files(folder, command)]


def _read_env_files(folder: Path, command: Sequence[str]) -> list[str]:
    words = [word for argument in command for word in re.split(r"[=\s]", argument)]
    files = []
    for previous, word in itertools.pairwise(words):
        if previous == "--env-file" or any(map(Path(word).match, _NAME_PATTERNS)):
            files.append(folder / word)
    found = sorted(file for pattern in _NAME_PATTERNS for file in folder.glob(pattern))
    files += [folder / name for name in _USUAL_NAMES]
    files += [file for file in found if not _TEMPLATE_NAME.search(file.name)]
    readable_files = (file for file in dict.fromkeys(files) if os.path.isfile(file) and os.access(file, os.R_OK))
    return [file.read_text("utf-8-sig", "replace") for file in readable_files]


def _variables_in(text: str) -> dict[str, str]:
    # The library would log a warning for each invalid statement.
    statements = [statement for statement in parse_stream(io.StringIO(text)) if statement.key and not statement.error]
    valid_text = "".join(statement.original.string for statement in statements)
    return {name: value for name, value in dotenv_values(stream=io.StringIO(valid_text)).items() if value}


def _secrets_in(text: str) -> list[str]:
    statements = [statement for statement in parse_stream(io.StringIO(text)) if statement.key or statement.error]
    secrets = []
    # Loaders differ in which of two assignments wins, and in their escapes, quotes and comments. Each reading counts.
    for statement in statements:
        name, *written = re.split("[=:]", statement.original.string.strip(), maxsplit=1)
        for value in (statement.value or "", *written, *(value.partition("#")[0] for value in written)):
            secrets += secrets_in({name: value.strip()})
    return secrets + secrets_in(_variables_in(text))
