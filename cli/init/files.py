"""The notes that all ways of `raftchaos init` print, above all about files."""

import sys
from collections.abc import Iterable
from pathlib import Path

from raftchaos.cli.views.kept_files import print_kept_files
from raftchaos.cli.views.output import print_note, sanitize
lazy from raftchaos.onboarding.project_files import WrittenFiles


def has_terminal() -> bool:
    """Return whether there is a terminal on which to ask the user."""
    return sys.stdin is not None and sys.stdin.isatty()


def print_notes(notes: Iterable[str | None]) -> None:
    """Print each note that is not None on standard error."""
    for note in filter(None, notes):
        print_note(sanitize(f"note: {note}"))


def report_files(files: WrittenFiles) -> list[Path]:
    """Print a note about each file that was kept or set aside, and return the written ones."""
    print_kept_files(files.kept)
    for file, backup in files.backups.items():
        print_notes([f"{file.name} was not written again and no longer runs: it is now {backup}"])
    return files.written
