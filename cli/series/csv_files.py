"""Reads the CSV file that a command names, and prints what is unusual about it."""

from collections.abc import Sequence
from pathlib import Path

from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.analytics.inputs.csv_files.series import FileSeries, Reading, check_single_series, read_csv
from raftchaos.cli.options import open_input
from raftchaos.cli.views.output import print_note, sanitize


def read_file(file: str, notation: Notation) -> list[FileSeries]:
    """Read all series of a file, or of standard input for `-`. Raises `UsageError`."""
    with open_input(Path(file)) as source:
        contents = read_csv(source, file, notation)
    for note in contents.notes:
        print_note(sanitize(f"note: {contents.name}: {note}"))
    return contents.series


def require_single_series(name: str, readings: Sequence[Reading], hint: str) -> None:
    """Raise `UsageError` if the readings may be those of several series. Print a note if only a few times repeat."""
    if repeated := check_single_series(name, readings, hint):
        note = f"note: {name}: {repeated.example}, as when clocks go back. Repeated times: {repeated.total:,}."
        print_note(sanitize(note))
