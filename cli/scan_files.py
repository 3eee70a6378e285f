"""Reading and writing the file of accepted findings. It is meant to be committed, so it holds no secrets."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.cli.views.output import as_yaml
from raftchaos.common.errors import UsageError
from raftchaos.common.system.files import read_text
from raftchaos.experiments.results.scan_report import AcceptedFinding
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.accepted import accepted_document, parse_accepted
from raftchaos.scan.wording.summary import build_scan_report

_ACCEPTED_HEADER: Final = """\
# The findings of `raftchaos scan` that are known, and do not fail the scan.
# Say why in each `reason`. `--update-accepted` keeps reasons, but not comments.
"""


def read_accepted(file: Path) -> tuple[AcceptedFinding, ...]:
    """Read an accepted-findings file.

    Raises:
        UsageError: The file cannot be read, or does not have the expected structure.
        InvalidDocument: The file is not valid YAML.
    """
    if not os.path.lexists(file):
        raise UsageError(f"{file} does not exist", hint="correct the path, or create the file with --update-accepted")
    return parse_accepted(read_text(file), str(file))


def write_accepted(file: Path, result: ScanResult, previous: Sequence[AcceptedFinding]) -> None:
    """Write a file that accepts the scan's findings in addition to the previous entries, or raise `UsageError`."""
    # A shard, or a scan that ends early, may see a variant without the finding that it has joined here.
    variants = [
        AcceptedFinding(each.fingerprint, each.title) for finding in result.findings for each in finding.variants
    ]
    document = accepted_document(build_scan_report(result).findings, [*variants, *previous])
    _write(file, _ACCEPTED_HEADER + as_yaml([document]))


def _write(file: Path, text: str) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another path") from None
