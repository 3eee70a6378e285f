"""The report of a scan: its result in sentences and tables, from which every output format is rendered.

It has no type that belongs to a particular check, so a new check changes no format. `raftchaos.scan.wording` builds it.
The wording of its texts may change between releases.
"""

from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Count, Record
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.common.verdict import Verdict
from raftchaos.scan.model.accepted_entries import AcceptedFinding
from raftchaos.scan.model.cases import CaseStatus
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.finding_details import FindingDetails

_FORMAT_VERSION_OF_0_4: Final = 4
"""The version of a report that names none."""
FORMAT_VERSION: Final = 4
"""The version of the JSON form. It is raised if a field is removed or changes its meaning, but not if one is added."""


class ReasonKind(StrEnum):
    """The kind of reason for which a scan cannot say that something has passed."""

    SUSPICIOUS = "suspicious"
    """A trial has shown something that has neither become a finding nor been cleared by evidence."""
    UNTESTED = "untested"
    """The scan should have tested it, but has not."""
    OUT_OF_SCOPE = "out_of_scope"
    """The user has left it out, or no scan tries it."""


class ReasonStatus(StrEnum):
    """The effect of a reason on the verdict."""

    PREVENTS_PASS = "prevents_pass"
    ACCEPTED = "accepted"
    """An entry of the accepted-findings file names it."""
    TOLERATED = "tolerated"
    """A pass does not need it, or needs only a share of its kind, which the scan has reached."""


class ReportedVariant(ApiObject, frozen=True, kw_only=True):
    """A weakness that a finding includes because it has the same cause, with its own trial."""

    fingerprint: str
    title: str
    text: str
    replay: str
    details: FindingDetails


class ReportedFinding(ApiObject, frozen=True):
    """A weakness, with its evidence and its fix."""

    number: int
    """The position in the order in which this scan has printed its findings, from 1. Every format shows it."""
    fingerprint: str
    """An identifier that is the same in every scan."""
    check: str
    severity: Severity
    title: str
    """The check and the dependency, such as "Retry storm against redis"."""
    text: str
    """What was observed, in full sentences."""
    fix: str
    """What to change, in full sentences. Code is enclosed in backticks."""
    replay: str
    """The value of `--replay` that runs the finding's trial again."""
    accepted: AcceptedFinding | None
    """The entry that accepts the finding, or null if the finding is new."""
    is_newly_accepted: bool = False
    """Whether this scan has added that entry, because of `--update-accepted`."""
    details: FindingDetails = FindingDetails()
    requests: tuple[str, ...] = ()
    """The names of all requests in which the scan has seen the weakness."""
    variants: tuple[ReportedVariant, ...] = ()
    subjects: tuple[str, ...] = ()
    """The tables, paths and commands that the finding is about, as the events of its timeline name them."""
    text_parts: tuple[str, ...] = ()
    fix_parts: tuple[str, ...] = ()
    """The passages of `text` and of `fix`. Each may be added or change by itself while the scan goes on."""


class ReportedReason(ApiObject, frozen=True, kw_only=True):
    """A suspicion, a gap in the coverage, or something that is out of scope."""

    kind: ReasonKind
    code: str
    status: ReasonStatus
    name: str | None
    """The fingerprint of an entry that accepts it, or null if none can, as when more time would remove it."""
    text: str
    """What it is about and what to do, in full sentences. Code is enclosed in backticks."""


class MatrixCell(ApiObject, frozen=True):
    """Whether a request needs a dependency."""

    criticality: Criticality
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
    """Sentences about the dependencies that a request cannot lose together, and what it leaves behind if it fails."""
    legend: str


class TrialTable(ApiObject, frozen=True):
    """The trials of a worker, with the counts of their jobs."""

    headers: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    notes: tuple[str, ...]
    """Sentences about the table. Code is enclosed in backticks."""


class CheckOutcome(ApiObject, frozen=True):
    """The requests and dependencies for which a check has ended in the same way. The worst of their calls counts."""

    check: str
    status: CaseStatus
    fingerprint: str
    """The finding, or an empty string."""
    explanation: str
    """Why something was not tested, or an empty string."""
    subjects: tuple[str, ...]
    """Phrases such as "GET /cart at redis"."""


class MissedChecks(ApiObject, frozen=True):
    """Sites at which the same checks lack trials."""

    sites: str
    checks: str


class MissedWork(ApiObject, frozen=True):
    """A request or a dependency for some of whose trials the scan had no time."""

    subject: str
    extent: str
    """A phrase such as "2 commit points and 14 calls"."""
    rows: tuple[MissedChecks, ...]


class ScanCounts(Record, frozen=True):
    """The numbers from which the verdict of a scan follows."""

    new_findings: Count
    accepted_findings: Count
    """The number of findings, suspicions and gaps that the user has accepted, and of findings that are too mild."""
    passed_cases: Count
    untested_cases: Count
    is_complete: bool
    """Whether no suspicion and no gap prevents a pass. `raftchaos.scan.results.verdict` decides that."""

    @property
    def verdict(self) -> Verdict:
        """*Failed* if there is a new finding, *passed* if a complete scan tested something, else *inconclusive*."""
        if self.new_findings:
            return Verdict.FAILED
        if not self.is_complete:
            return Verdict.INCONCLUSIVE
        if not (self.passed_cases or self.accepted_findings):
            return Verdict.INCONCLUSIVE
        return Verdict.PASSED


class Ending(ApiObject, frozen=True, kw_only=True):
    """The few sentences with which a scan ends. A part is null if there is nothing to say."""

    outcome: str
    """The findings by severity, and the number of suspicions. It follows the verdict, so it begins in lower case."""
    coverage: str | None
    """How much was tested."""
    changes: str | None
    """What the scan itself has changed in the service's data, or left there."""
    reason: str | None
    """The main reason why the scan is inconclusive or incomplete, or else the reasons that the user has accepted."""
    next_step: str | None
    """The one thing to do next."""


class ScanReport(ApiObject, frozen=True, kw_only=True):
    """The report of a scan."""

    format_version: int = _FORMAT_VERSION_OF_0_4
    verdict: Verdict
    """`failed` if a finding is new, `inconclusive` if a reason prevents a pass, and else `passed`."""
    summary: str
    """The `ending` as one paragraph."""
    ending: Ending
    notes: tuple[str, ...] = ()
    """Sentences about the scan as a whole: its coverage by kind, what it does not cover, and all that a pass needs."""
    findings: tuple[ReportedFinding, ...]
    """The findings in the order of their numbers."""
    former_findings: tuple[str, ...] = ()
    """A sentence for each number whose finding has since joined another, or was withdrawn."""
    reasons: tuple[ReportedReason, ...] = ()
    """All that the verdict weighs besides the findings. Gaps that cannot be accepted share one for each code."""
    suspicions: tuple[str, ...] = ()
    """A note for each cause of the suspicious reasons that are not accepted. Code is enclosed in backticks."""
    matrix: DependencyMatrix
    trials: TrialTable | None = None
    """The trials of a worker, or null if requests were scanned."""
    not_tested: tuple[str, ...]
    """What was not fully tested, from the most important to the limits. Code is enclosed in backticks."""
    out_of_time: tuple[MissedWork, ...] = ()
    """All that lacks trials because the time was up. Those trials may have called for further ones."""
    untouched_destinations: tuple[str, ...]
    """The destinations that got no faults, each with the reason. Code is enclosed in backticks."""
    left_behind: tuple[str, ...] = ()
    """The records that requests from an OpenAPI document have changed, or have created and not deleted."""
    absent_findings: tuple[AcceptedFinding, ...]
    """The accepted findings that did not occur, although this scan has run their trials."""
    untested_findings: tuple[AcceptedFinding, ...] = ()
    """The other accepted findings that this scan has not seen. They may still exist."""
    counts: ScanCounts
    duration_seconds: float
    facts: tuple[tuple[str, str], ...]
    """Labels and values that give the size of the scan."""
    checks: tuple[CheckOutcome, ...]
    calls: tuple[tuple[str, str, str], ...]
    """Rows of a request, a dependency, and the calls between them without faults."""
    project_file: str | None = None
    """A file that exists in the scanned project, to which SARIF attaches the findings without a line."""
