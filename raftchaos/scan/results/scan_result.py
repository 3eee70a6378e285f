"""The result of a scan as data: what it learned, what it found, and how each case ended."""

from collections import Counter
from collections.abc import Iterable
from enum import StrEnum
from typing import Any

from raftchaos.capture.untouched import CAPTURE_FAILURES, LeftOutService, UntouchedDestination
from raftchaos.common.records.record import Count, Finite, Integer, Record, Text, Texts
from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.history.deviations import Deviations
from raftchaos.scan.history.faulted_calls import CallPosition
from raftchaos.scan.history.jobs import ScannedWorker
from raftchaos.scan.history.serializability.anomalies import RowEvidence
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import BROKEN_SERVICE_ENDINGS, SCAN_FAILURES, Case, CaseStatus, Explanation, Gap, Site
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.rows import DatabaseAccess
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords, RowComparison
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.results.sites import CountedSite, MissedTrials, SiteCount, SiteGap, SiteKind, count_sites


def main_ending(*endings: Gap | None) -> Gap | None:
    """Return the reason for an incomplete scan that is the hardest to tolerate, or the first of those.

    A failure of the scan itself comes first and a broken service next, since neither can be accepted. A lack of time,
    which may still allow a pass, comes last.
    """

    def rank(ending: Gap) -> tuple[bool, bool, bool]:
        return ending not in SCAN_FAILURES, ending not in BROKEN_SERVICE_ENDINGS, ending is Gap.OUT_OF_TIME

    return min((ending for ending in endings if ending is not None), key=rank, default=None)


class Problem(StrEnum):
    """A kind of finding for which the catalog in `advice` may have code. One check can report several kinds."""

    TIMEOUT = "timeout"
    FAILOVER = "failover"
    UNHANDLED_ERROR_EVENT = "unhandled_error_event"
    LEAKED_TRANSACTION = "leaked_transaction"
    PARTIAL_WRITE = "partial_write"
    DUPLICATE_WRITE = "duplicate_write"
    DUPLICATE_TRANSACTION = "duplicate_transaction"
    LATE_WRITE = "late_write"
    LOST_GUARD = "lost_guard"
    IGNORED_WRITE_ERROR = "ignored_write_error"
    IGNORED_COMMIT_ERROR = "ignored_commit_error"
    EFFECT_AFTER_FAILED_COMMIT = "effect_after_failed_commit"
    STALE_CACHE = "stale_cache"
    ROW_LOCK = "row_lock"
    UNIQUE_CONSTRAINT = "unique_constraint"
    ATOMIC_UPDATE = "atomic_update"
    IDEMPOTENCY_KEY = "idempotency_key"
    REDELIVERY = "redelivery"
    SINGLE_TRANSACTION = "single_transaction"
    EFFECT_AFTER_COMMIT = "effect_after_commit"
    TRANSACTION_RETRY = "transaction_retry"
    IMMEDIATE_TRANSACTION = "immediate_transaction"


class Description(Record, frozen=True):
    """The wording of a finding."""

    title: str
    """A few words that no other finding shares, such as "Retry storm against redis"."""
    text: str
    """What was measured, in full sentences. Likely causes belong in the fix."""
    fix: str
    """What to change, in full sentences. Code is enclosed in backticks."""
    problem: Problem | None = None
    """The key by which advice for the client library is added to the fix. A check itself names no library."""
    advised_dependency: str | None = None
    """The dependency whose library that advice is for, if it is not the one with the fault."""
    caveat: str = ""
    """A sentence about what the scan cannot see, if any. It follows the texts of all symptoms of a cause, once."""
    generic_title: str | None = None
    """The title without the request at its end, if it ends with one. Findings that share it do the same harm."""
    named_calls: tuple[str, ...] = ()
    """The calls that the text names besides the one with the fault. A shortened timeline keeps them."""
    fix_parts: tuple[str, ...] = ()
    """The check's own fix and the sentences of advice that `fix` consists of. It is empty until advice is added."""


class FlawKind(StrEnum):
    """A kind of mistake in a service's code."""

    IGNORED_ERROR = "ignored_error"
    """A call fails, and the request succeeds regardless."""
    IGNORED_DEADLOCK = "ignored_deadlock"
    """A deadlock undoes a transaction, and the request goes on to its COMMIT."""
    EARLY_COMMIT = "early_commit"
    """A write is committed without the rest of the request's work."""
    MISSING_LOCK = "missing_lock"
    """Nothing keeps two requests from overlapping."""


class Flaw(Record, frozen=True):
    """A mistake that would explain a weakness. `same_cause` joins the findings that have one in common."""

    kind: FlawKind
    place: Texts
    """The names that say where the mistake is, such as a dependency and a call. They are only compared."""
    is_observed: bool = False
    """Whether the trial shows the mistake itself. Otherwise the mistake is inferred from the damage."""
    columns: Texts = ()
    """The columns that the write sets. Without source lines, they tell apart two writes with the same name."""


class Damage(Record, frozen=True):
    """The extent of a weakness, and its possible causes. A finding shows its trial with the most damaged tables."""

    tables: Texts = ()
    """The tables whose data is wrong, and the outside writes that were repeated or lost."""
    related_tables: Texts = ()
    """The tables that were read too early, or that have rejected a write."""
    flaws: tuple[Flaw, ...] = ()


class Variant(Record, frozen=True):
    """A finding that has been joined to another, because they have one cause."""

    fingerprint: Text
    cause: Text
    title: str
    replay: Text = ""
    request: Text = ""
    """The request of its first trial."""
    sites: tuple[Site, ...] = ()
    """The site of each of its trials."""
    text: str = ""
    """What its first trial has shown, and what its symptoms have, in full sentences."""
    details: FindingDetails = FindingDetails()
    generic_title: str | None = None
    """The title without the request at its end, if it ends with one."""

    @property
    def requests(self) -> tuple[str, ...]:
        """The names of the affected requests."""
        return _requests_at(self.sites)


def _requests_at(sites: Iterable[Site]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(site.request for site in sites if site.request))


class Finding(Record, frozen=True, kw_only=True):
    """A confirmed weakness. It stands for all trials that show the same root cause."""

    fingerprint: Text
    """A readable identifier that is the same in every scan, such as `timeout:redis`."""
    check: Text
    cause: Text
    severity: Severity
    sites: tuple[Site, ...]
    """The site of each trial. They have the same dependency, unless the check spans several."""
    evidence: Any
    """The measurements of the check in the first trial. The check defines the type."""
    further_evidence: tuple[Any, ...] = ()
    """The measurements of the check in the other trials."""
    replay: Text
    """The ID that selects the first trial in another scan."""
    description: Description = Description("", "", "")
    """The result of the check's `describe`."""
    symptoms: tuple[Description, ...] = ()
    """The weaknesses that other checks saw in the same trials, and that this one explains."""
    symptom_variants: tuple[Variant, ...] = ()
    """The `symptoms` in the form that they had as findings of their own."""
    damage: Damage = Damage()
    rows: RowEvidence | None = None
    """The rows that the first trial should have left and has left, if the finding concerns the data in a database."""
    variants: tuple[Variant, ...] = ()
    """The findings with the same cause that this one includes."""
    details: FindingDetails = FindingDetails()
    call_position: CallPosition | None = None
    """Which call with the name of its site the first trial has hit, if the request makes several."""

    @property
    def symptom_fingerprints(self) -> tuple[str, ...]:
        """The fingerprints that the symptoms had as findings of their own."""
        return tuple(symptom.fingerprint for symptom in self.symptom_variants)

    @property
    def joined(self) -> tuple[Variant, ...]:
        """The variants and the symptoms. A scan that runs other trials may report each of them by itself."""
        return (*self.variants, *self.symptom_variants)

    def as_variant(self) -> Variant:
        """Return this finding as a `Variant` of another one, without the sites that belong to its own variants."""
        own_sites = Counter(self.sites)
        for variant in self.variants:
            own_sites.subtract(variant.sites)
        return Variant(
            fingerprint=self.fingerprint,
            cause=self.cause,
            title=self.description.title,
            replay=self.replay,
            request=self.site.request,
            sites=tuple(own_sites.elements()),
            text=" ".join(description.text for description in (self.description, *self.symptoms)),
            details=self.details,
            generic_title=self.description.generic_title,
        )

    @property
    def site(self) -> Site:
        """The site of the first trial."""
        return self.sites[0]

    @property
    def dependency(self) -> str:
        """The name of the dependency that had the faults."""
        return self.site.dependency

    @property
    def requests(self) -> tuple[str, ...]:
        """The names of the affected requests."""
        return _requests_at(self.sites)

    @property
    def calls(self) -> tuple[str, ...]:
        """The names of the affected calls. There are none if the faults affected the whole dependency."""
        return tuple(dict.fromkeys(site.call for site in self.sites if site.call))


class Suspicion(Record, frozen=True, kw_only=True):
    """Something that trials have shown, and that has neither become a finding nor been cleared by evidence."""

    code: Text
    """The code of a check's suspicious reason or, for a weakness, `not_reproduced` or why the scan has ended first."""
    check: Text
    site: Site
    """The site of the first trial that has shown it."""
    subject: Text
    """The fingerprint of a weakness, or else the request, the pair or the dependency. It is the same in every scan."""
    explanation: Text
    """A check's wording of its reason, or the text that a weakness would have as a finding."""
    explanation_parts: Explanation | None = None
    """The `explanation` in its parts, or None if it has only one."""
    title: Text | None = None
    """The title that a weakness would have as a finding."""
    severity: Severity | None = None
    """The severity of a weakness, or None if the check has seen none."""
    replay: Text | None = None
    """The ID that selects the trial of a weakness in another scan."""
    flaw: Flaw | None = None
    """The mistake that the trial of a weakness has shown, if it has shown one directly."""


def severity_rank(severity: Severity) -> int:
    """Return the position of a severity, which is 0 for the highest."""
    return list(Severity).index(severity)


def harm_rank(severity: Severity, damage: Damage) -> tuple[int, int]:
    """Return a key that sorts the worst first: by severity, and then by the number of damaged tables."""
    return (severity_rank(severity), -len(damage.tables))


class Dependency(Record, frozen=True):
    """A server that the service called through a proxy."""

    name: Text
    protocol: Text
    client_library: Text = ""
    """The client library as the handshake revealed it, or an empty string."""
    background_call_names: Texts = ()
    """The names of the calls that the service made while no request was in progress."""


class LearnedCall(Record, frozen=True):
    """A distinct call that a request makes when no fault is active."""

    dependency: Text
    name: Text
    kind: CallKind
    count: Count
    """How often one request makes the call."""


class LearnedWrite(Record, frozen=True):
    """A part of a request's effect: the writes of one name that it makes permanent when no fault is active."""

    dependency: Text
    name: Text
    count: Count
    rows: Count | None
    """The number of rows that they change, or None if that varies or the server does not report it."""
    follows_response: bool


class DependencyCriticality(Record, frozen=True):
    """Whether a request needs a dependency."""

    dependency: Text
    criticality: Criticality
    outcome: Outcome | None = None
    """The outcome of the request while the dependency was down, if that was tried."""
    seconds: Finite = 0.0
    """How long the request then took or, without a response, how long it was awaited."""


class Leftover(Record, frozen=True):
    """The writes that a request has made permanent before it failed halfway. They may or may not be damage."""

    failure: Site
    writes: tuple[tuple[Text, Text], ...]
    """The dependency and the name of each write."""
    is_reply_lost: bool = False
    """Whether the dependency has carried out the call, and only its reply did not arrive."""


class ScannedRequest(Record, frozen=True):
    """A request, its calls, and its row of the matrix."""

    name: Text
    writes: bool
    normal_outcome: Outcome
    """The outcome without faults. If it is not good, the request was not scanned."""
    normal_seconds: Finite
    calls: tuple[LearnedCall, ...] = ()
    dependencies: tuple[DependencyCriticality, ...] = ()
    """One entry for each dependency of the scan, in the same order."""
    failing_combinations: tuple[Texts, ...] = ()
    """The sets of optional dependencies that make the request fail when they are down together."""
    leftover: Leftover | None = None
    """The most that the request has left behind in any trial."""
    effect: tuple[LearnedWrite, ...] = ()
    flow: Text | None = None
    """The user's flow of which it is a step, if any."""
    same_as: Text | None = None
    """The step of an earlier flow that does the same, and that gets the faults in its place."""
    is_set_up: bool = False
    """Whether `--set-up` names it, so that it gets no faults."""


class SkippedRequest(Record, frozen=True):
    """A request that was left out before the first trial."""

    reason: Gap
    request: Text
    cause: Text | None = None
    """The operation that it needs, if it is left out only because that one fails."""
    broken_reference: Text | None = None
    """The `$ref` that its request needs, and that cannot be followed."""


class DocumentedOperation(Record, frozen=True):
    """An operation of an OpenAPI document."""

    name: Text
    writes: bool
    gap: Gap | None = None
    """The reason why no request of the scan stands for it, or None if one does."""
    cause: Text | None = None
    """The operation that it needs, if it is left out only because that one fails."""
    broken_reference: Text | None = None
    """The `$ref` that its request needs, and that cannot be followed."""


class NeededRestart(Record, frozen=True, kw_only=True):
    """The damage because of which the scan has restarted the service. A restart that is part of a trial has none."""

    exit_code: Integer | None = None
    deviations: Deviations = Deviations()
    request: Text | None = None
    failure: Outcome | None = None
    """The request that kept failing, and its last outcome."""


class Refusal(Record, frozen=True, kw_only=True):
    """The response with which the service kept refusing a request that had worked, so that the scan has dropped it."""

    request: Text
    outcome: Outcome
    message: Text = ""
    """The service's own words, as one short line without secrets. It is empty if the response has none."""
    other_requests: Texts = ()
    """The requests that were dropped with it, because they got the same response, or belong to a refused flow."""

    @property
    def requests(self) -> tuple[str, ...]:
        """The names of all dropped requests."""
        return (self.request, *self.other_requests)


class Subject(StrEnum):
    """The subject of a group of cases. `FAILOVER` and `ISOLATION` stand for the checks of those names."""

    FAILOVER = "failover"
    ISOLATION = "isolation"
    DEPLOYMENT = "deployment"
    BACKGROUND = "background"
    REQUEST = "request"


class CaseGroup(Record, frozen=True):
    """The cases that run in the same shard."""

    subject: Subject
    name: Text | None = None
    """The request or the dependency. None stands for all cases of the subject that have no other group."""


class ScannedShard(Record, frozen=True, kw_only=True):
    """A shard, with all that is needed to merge its result with those of the others."""

    number: Count
    total: Count
    groups: tuple[CaseGroup, ...]
    """The groups of cases of all shards, as this one has listed them."""
    checks: Texts
    accepted: tuple[AcceptedEntry, ...]
    fail_on: Severity
    min_coverage: Count
    settings: ScanSettings
    has_verification: bool

    def __post_init__(self) -> None:
        if not 1 <= self.number <= self.total:
            raise ValueError(f"found shard {self.number} of {self.total}, expected a number from 1 to the total")


class ScanResult(Record, frozen=True):
    """Everything that a scan learned and found."""

    dependencies: tuple[Dependency, ...] = ()
    requests: tuple[ScannedRequest, ...] = ()
    findings: tuple[Finding, ...] = ()
    """The findings, most severe first."""
    announced: Texts = ()
    """The fingerprints of the findings that were announced during the scan, in that order, which numbers them."""
    suspicions: tuple[Suspicion, ...] = ()
    cases: tuple[Case, ...] = ()
    """One entry for each combination of a check and a site."""
    sites: tuple[CountedSite, ...] = ()
    missed_trials: tuple[MissedTrials, ...] = ()
    operations: tuple[DocumentedOperation, ...] = ()
    """All operations of the OpenAPI document, if the scan has one."""
    unreached_requests: tuple[SkippedRequest, ...] = ()
    """The user's requests and steps whose calls are unknown, because the scan has ended before it got to them."""
    ineffective_requests: Texts = ()
    """The user's requests and steps that should write, but were never seen to."""
    decided_trials: Texts = ()
    """The `Replay.trial_id` of the trials that have taken effect, and have been judged."""
    skipped_checks: Texts = ()
    """The checks that the user has left out."""
    selected_trials: Texts = ()
    """The trials of a worker to which the user has limited the scan, if any."""
    is_replay: bool = False
    has_replayed_finding: bool = False
    """Whether the finding that a replay has asked for is among `findings`."""
    dependencies_with_faults: Texts = ()
    """The dependencies at which a fault took effect."""
    dependencies_without_faults: Texts = ()
    """The dependencies in use at which no fault took effect."""
    untouched_destinations: tuple[UntouchedDestination, ...] = ()
    left_out_services: tuple[LeftOutService, ...] = ()
    sqlite_files: Texts = ()
    """The SQLite databases that the service has written, and that get no faults. Each has one name in every scan."""
    may_lack_sqlite_files: bool = False
    """Whether the search for `sqlite_files` has failed."""
    databases: tuple[DatabaseAccess, ...] = ()
    """For each SQL or MongoDB dependency of a service or a batch job, whether its rows were read."""
    restarts: tuple[NeededRestart, ...] = ()
    """The restarts that the scan needed in order to go on, whether or not a finding explains them."""
    refusals: tuple[Refusal, ...] = ()
    """The responses because of which the scan has dropped requests."""
    has_unfinished_flow: bool = False
    """Whether the last run of a flow could not finish its clean-up."""
    changed_records: tuple[ChangedRecord, ...] = ()
    left_records: tuple[LeftRecords, ...] = ()
    """What the requests from an OpenAPI document are known to have changed, and to have created and not deleted."""
    row_comparison: RowComparison | None = None
    """The rows that differ after a scan from such a document. `left_records` lacks the records that this shows."""
    trials: Count = 0
    duration_seconds: Finite = 0.0
    missing_seconds: Finite = 0.0
    """The estimated time that the scan would have needed besides, for the trials that were left."""
    stopped_by: Gap | None = None
    """Why the scan ended early or had to leave out a request that the user named, or None."""
    worker: ScannedWorker | None = None
    """The worker and its trials, if the scan was one of a worker. It then has no `requests`."""
    shard: ScannedShard | None = None
    """The shard, if the result covers only one."""
    missing_shards: tuple[Count, ...] = ()
    """The numbers of the shards that a merged result lacks."""

    @property
    def passed(self) -> tuple[Case, ...]:
        """The cases whose trials all took effect, and revealed no weakness."""
        return tuple(case for case in self.cases if case.status is CaseStatus.PASSED)

    @property
    def not_tested(self) -> tuple[Case, ...]:
        """The cases that apply, but have no result."""
        return tuple(case for case in self.cases if case.status is CaseStatus.NOT_TESTED)

    @property
    def tested(self) -> tuple[Case, ...]:
        """The cases that have passed or have a finding."""
        return tuple(case for case in self.cases if case.status in (CaseStatus.PASSED, CaseStatus.FINDING))

    @property
    def missed_dependencies(self) -> tuple[str, ...]:
        """The names or addresses of the dependencies that were due for faults, but got none or refused one."""
        without_proxy = [entry.address for entry in self.untouched_destinations if entry.reason in CAPTURE_FAILURES]
        refused = [case.site.dependency for case in self.cases if case.reason == Gap.FAULT_REFUSED]
        without_faults = self.dependencies_without_faults if self.shard is None else ()  # Another shard may reach them.
        return tuple(dict.fromkeys([*without_proxy, *refused, *without_faults]))

    @property
    def sites_in_coverage(self) -> list[CountedSite]:
        """The sites of the coverage. A request whose calls are unknown is one call, if any check needs calls."""
        missed = [Site(dependency=name) for name in self.missed_dependencies if self.stopped_by is None]
        sites = [counted for counted in self.sites if counted.site not in missed]
        if not any(counted.kind is SiteKind.CALL and counted.site.call for counted in sites):
            sites = [counted for counted in sites if counted.kind is not SiteKind.CALL]
        return [*sites, *(CountedSite(SiteKind.DEPENDENCY, site, (SiteGap(Gap.NO_FAULT),)) for site in missed)]

    @property
    def coverage(self) -> dict[SiteKind, SiteCount]:
        """The counts of those sites."""
        return count_sites(self.sites_in_coverage)

    @property
    def is_complete(self) -> bool:
        """Whether the scan has tried all that its requests allow."""
        return self.stopped_by is None and not self.missed_dependencies and not self.missing_shards


class ReportWithResult(ScanReport, frozen=True, kw_only=True):
    """The JSON output of `raftchaos scan`: the report, and the data from which it was made."""

    coverage: tuple[SiteCount, ...] = ()
    result: ScanResult
