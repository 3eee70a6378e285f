"""The accepted-findings file, which lists the known weaknesses of a service so that a scan fails only on new ones.

Linters call such a file a baseline. It is YAML, meant to be committed and reviewed. Only the fingerprints are compared.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.experiments.results.scan_report import AcceptedFinding, ReportedFinding
from raftchaos.scan.model.former_names import with_current_fingerprints

_REPAIR_HINT: Final = "correct the file, or delete it and create it again with --update-accepted"


class _AcceptedFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    accepted: tuple[AcceptedFinding, ...] | None
    """None if the last entry has been deleted by hand."""


def parse_accepted(text: str, file: str) -> tuple[AcceptedFinding, ...]:
    """Return the entries of an accepted-findings file, with their current fingerprints. An empty file has none.

    Raises:
        InvalidDocument: The text is not valid YAML.
        UsageError: The text does not have the expected structure.
    """
    problems = Problems()
    documents = read_yaml(text, file, problems, known_fields=["accepted"])
    problems.raise_if_any()
    # The keys are not quoted, because a link may have led to an unrelated file that holds a secret.
    if any(isinstance(raw.data, dict) and raw.data and "accepted" not in raw.data for raw in documents):
        raise UsageError(f"{file} is not a valid list of accepted findings: it has no `accepted`", hint=_REPAIR_HINT)
    try:
        contents = [msgspec.convert(document.data, _AcceptedFile) for document in documents]
    except msgspec.ValidationError as error:
        raise UsageError(f"{file} is not a valid list of accepted findings: {error}", hint=_REPAIR_HINT) from None
    return with_current_fingerprints(entry for content in contents for entry in content.accepted or ())


def accepted_document(findings: Sequence[ReportedFinding], previous: Sequence[AcceptedFinding]) -> dict[str, Any]:
    """Return the contents of a file that accepts the findings in addition to the previous entries.

    Previous entries stay unchanged, even if they did not occur, because this scan may not have reached them. The
    entries are sorted, so that a diff shows only what was added.
    """
    entries = {
        finding.fingerprint: AcceptedFinding(finding.fingerprint, " ".join(finding.text.split()))
        for finding in findings
    }
    entries |= {entry.fingerprint: entry for entry in previous}
    # An empty reason is written too, so that the user sees where it belongs.
    return {"accepted": [msgspec.structs.asdict(entries[fingerprint]) for fingerprint in sorted(entries)]}
