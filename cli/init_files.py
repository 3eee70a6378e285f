"""The writing of files and notes, which both ways of `raftchaos init` share."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.errors import Conflict


def has_terminal() -> bool:
    """Return whether there is a terminal on which to ask the user."""
    return sys.stdin is not None and sys.stdin.isatty()


def print_notes(notes: Iterable[str | None]) -> None:
    """Print each note that is not None on standard error."""
    for note in filter(None, notes):
        print_note(sanitize(f"note: {note}"))


def check_overwrite(files: Iterable[Path], force: bool) -> None:
    """Raise `Conflict` if one of the files exists, unless `force` is set."""
    existing = [str(file) for file in files if file.exists()]
    if existing and not force:
        raise Conflict(
            f"`init` would overwrite {', '.join(existing)}",
            hint="name another folder, or add --force to replace them",
        )


def write_files(texts: Mapping[Path, str]) -> None:
    """Write each text to its file, and create missing folders."""
    for file, text in texts.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
