"""The report of a scan: its result in sentences, from which every output format is rendered.

A *scan* injects faults at each call that a service makes to its dependencies, and reports the weaknesses that it finds.
`raftchaos.report.scan.summary` builds the report. The wording of its texts may change between releases, so programs
should rely on the other fields.
"""

from __future__ import annotations

from typing import Final

from raftchaos.model.api.base import ApiObject
from raftchaos.model.scan.results import CheckName, Need, ScanResult, Severity
from raftchaos.model.state.statuses import Verdict

FORMAT_VERSION: Final = 1
"""The version of the JSON form. It is raised if a field is removed or changes its meaning, but not if one is added."""


class AcceptedFinding(ApiObject, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An entry of the accepted-findings file: a known weakness that does not fail a scan."""

    fingerprint: str
    description: str = ""
    """What the finding was when it was accepted. It is meant for reviewers, and is never compared."""
    reason: str = ""
    """Why the finding is accepted."""


class ReportedFinding(ApiObject, frozen=True):
    """A weakness, with its evidence and its fix."""

    fingerprint: str
    """An identifier that is the same in every scan."""
    check: CheckName
    severity: Severity
    title: str
    """The check and the dependency, such as "Retry storm against redis"."""
    text: str
    """What was observed, in full sentences."""
    fix: str
    """What to change, in full sentences. Code is enclosed in backticks."""
    accepted: AcceptedFinding | None
    """The entry that accepts the finding, or null if the finding is new."""


class MatrixCell(ApiObject, frozen=True):
    """Whether a request needs a dependency."""

    need: Need
    text: str


class MatrixRow(ApiObject, frozen=True):
    """A request, with one cell for each dependency."""

    request: str
    cells: tuple[MatrixCell, ...]


class DependencyMatrix(ApiObject, frozen=True):
    """Which requests need which dependencies."""

    dependencies: tuple[str, ...]
    rows: tuple[MatrixRow, ...]
    notes: tuple[str, ...]
    """Sentences about the optional dependencies that a request cannot lose at the same time."""
    legend: str


class TrialTable(ApiObject, frozen=True):
    """The trials of a worker, with the counts of their jobs."""

    headers: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    notes: tuple[str, ...]
    """Sentences about the table. Code is enclosed in backticks."""


class ScanReport(ApiObject, frozen=True, kw_only=True):
    """The report of a scan."""

    format_version: int
    task_id: str
    verdict: Verdict
    """`failed` if a finding is new, `inconclusive` if the scan ended early or checked nothing, and else `passed`."""
    summary: str
    """The reason for the verdict, in full sentences."""
    findings: tuple[ReportedFinding, ...]
    """The new findings and then the accepted ones, each with the most severe first."""
    matrix: DependencyMatrix
    trials: TrialTable | None = None
    """The trials of a worker, or null if requests were scanned."""
    not_reached: tuple[str, ...]
    """Sentences about the parts of the scan that have no result. Code is enclosed in backticks."""
    untouched: tuple[str, ...]
    """The destinations that got no faults, each with the reason. Code is enclosed in backticks."""
    absent_findings: tuple[AcceptedFinding, ...]
    """The accepted findings that did not occur in this scan."""
    result: ScanResult
    """Everything that the scan learned and found, as data."""
