"""The credentials in `.env` and its relatives, which a service may load by itself."""

from __future__ import annotations

import io
import itertools
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.scan.secrets.redaction import secrets_in

_NAME_PATTERNS: Final = (".env", ".env[._-]*", "*.env", ".envrc", ".flaskenv")
_TEMPLATE_NAME: Final = re.compile(r"(?i)(?<![a-z])(?:example|sample|template|tmpl|tpl|dist|schema)(?![a-z])")
"""A template has placeholders such as `password`. Masking those would remove ordinary words from a report."""


def secrets_in_env_files(folder: Path, command: Sequence[str] = ()) -> list[str]:
    """Return the credentials in the readable env files of a folder, and in those that a command names."""
    found = (file for pattern in _NAME_PATTERNS for file in folder.glob(pattern))
    files = {file for file in found if not _TEMPLATE_NAME.search(file.name)}
    words = [word for argument in command for word in re.split(r"[=\s]", argument)]
    for previous, word in itertools.pairwise(words):
        if previous == "--env-file" or any(map(Path(word).match, _NAME_PATTERNS)):
            files.add(folder / word)
    readable_files = (file for file in sorted(files) if os.path.isfile(file) and os.access(file, os.R_OK))
    return [secret for file in readable_files for secret in _secrets_in(file.read_text("utf-8-sig", "replace"))]


def _secrets_in(text: str) -> list[str]:
    from dotenv import dotenv_values
    from dotenv.parser import parse_stream

    statements = [statement for statement in parse_stream(io.StringIO(text)) if statement.key or statement.error]
    secrets = []
    # Loaders differ in which of two assignments wins, and in their escapes, quotes and comments. Each reading counts.
    for statement in statements:
        name, *written = re.split("[=:]", statement.original.string.strip(), maxsplit=1)
        for value in (statement.value or "", *written, *(value.partition("#")[0] for value in written)):
            secrets += secrets_in({name: value.strip()})
    # The library would log a warning for each invalid statement.
    valid_text = "".join(statement.original.string for statement in statements if not statement.error)
    expanded = dotenv_values(stream=io.StringIO(valid_text))
    return secrets + secrets_in({name: value for name, value in expanded.items() if value})
