"""The files of a scanned project. That of the accepted findings is meant to be committed, so it holds no secrets."""

import os
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.system.files import read_text
from raftchaos.common.system.generated_files import back_up_comments
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.reports import SCAN_FORMATS, render_scan_report
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.wording.accepted import accepted_document, parse_accepted

_ACCEPTED_HEADER: Final = """\
# The findings, suspicions and gaps of `raftchaos scan` that are known, and do not prevent a pass.
# Say why in each `reason`. `--update-accepted` keeps reasons, but not comments.
"""
_USUAL_PROJECT_FILES: Final = (
    "pyproject.toml",
    "requirements.txt",
    "package.json",
    "go.mod",
    "pom.xml",
    "Gemfile",
    "composer.json",
    "compose.yaml",
    "docker-compose.yml",
    "Dockerfile",
    "README.md",
)


def find_project_file(*preferred: Path | None) -> str | None:
    """Return the relative path of a file below the current folder that stands for the project, or None if none does."""
    folder = Path.cwd()
    for file in (*preferred, *map(Path, _USUAL_PROJECT_FILES)):
        if file is not None and os.path.isfile(file) and file.resolve().is_relative_to(folder):
            return file.resolve().relative_to(folder).as_posix()
    return None


def keep_details(report: ScanReport, requested_files: Sequence[Path] = ()) -> str:
    """Return where a person can read the whole report, so that nobody has to scan again for it.

    That is the first of the requested files in HTML or Markdown, or else a new temporary one that only the user can
    read.
    """
    for file in requested_files:
        if file.suffix in (SCAN_FORMATS["html"], SCAN_FORMATS["markdown"]):
            return str(file)
    try:
        path = _write_temporary_report(sanitize(render_scan_report(report, "markdown")))
    except OSError:
        return "scan again with --verbose or --report FILE."
    # The value of that variable is often too long for a line.
    return f"$TMPDIR/{path.name}" if path.parent == Path(os.environ.get("TMPDIR", "")) else str(path)


def _write_temporary_report(text: str) -> Path:
    """Write a new file that only the user can read. Raise `OSError` if that fails, and leave no part of it."""
    descriptor, name = tempfile.mkstemp(prefix="raftchaos-scan-", suffix=SCAN_FORMATS["markdown"])
    try:
        with open(descriptor, "w", encoding="utf-8", errors="replace") as stream:
            stream.write(text)
    except OSError:
        os.unlink(name)
        raise
    return Path(name)


def read_accepted(file: Path) -> tuple[AcceptedEntry, ...]:
    """Read an accepted-findings file.

    Raises:
        UsageError: The file cannot be read, or does not have the expected structure.
        InvalidDocument: The file is not valid YAML.
    """
    if not os.path.lexists(file):
        raise UsageError(f"{file} does not exist", hint="correct the path, or create the file with --update-accepted")
    return parse_accepted(read_text(file), str(file))


def write_accepted(file: Path, entries: Sequence[AcceptedEntry]) -> None:
    """Write an accepted-findings file with these entries, or raise `UsageError`."""
    document = accepted_document(entries)
    write_merged(file, _ACCEPTED_HEADER + as_yaml([document]))


def write_merged(file: Path, text: str) -> None:
    """Write a file of settings whose new text includes the user's values. If comments would be lost, keep a copy."""
    if backup := back_up_comments(file, text):
        print_note(sanitize(f"note: {file} was rewritten without your comments, which are in {backup}"))
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another path") from None
