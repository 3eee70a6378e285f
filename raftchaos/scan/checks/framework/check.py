"""The interface of a check, which is a kind of weakness: how to provoke it, to recognize it, and to describe it.

A check consists of pure functions. The engine runs its trials, reproduces its weaknesses, and accounts for its cases.
"""

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftchaos.common.records.record import Record
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.deployments import DeploymentEvent
from raftchaos.scan.history.faulted_calls import CallPosition
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.serializability.anomalies import RowEvidence
from raftchaos.scan.model.cases import Exemption, GapKind, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import DistinctCall, JobCall, RequestProfile
from raftchaos.scan.model.roles import TableGuess
from raftchaos.scan.model.settings import ScanSettings, WorkerSettings
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, Dependency, Description, Finding

log = logging.getLogger(__name__)


class Evidence(Record, frozen=True, tag_field="code", tag=True):
    """The base of the records in which checks state what they have measured. They must contain no secrets."""


class Partner(NamedTuple):
    """The second request of a pair, with its counterparts of `Weakness.call` and `Weakness.read`."""

    held_request: str
    request: str
    call: Call | None
    read: Call | None


@dataclass(frozen=True)
class Weakness:
    """A flaw that a check sees in the history of one trial. It becomes a finding once it is confirmed."""

    severity: Severity
    evidence: Record
    cause: str = ""
    """A key that tells this weakness from others of the same check and dependency. It must be equal in every scan."""
    grace_seconds: float = 0.0
    """How long the reproduction leaves the service alone after the faults. Missing work that comes then was delayed."""
    may_end_with_time: bool = False
    """Whether the weakness is a state, such as an open circuit breaker, that may end within `grace_seconds`."""
    is_reproduced: bool = False
    """Whether the history itself shows the weakness twice, so that only the control remains to be run."""
    call: Call | None = None
    """The call whose source line the report shows, if not the faulted one. It comes from the history or the profile."""
    read: Call | None = None
    """The read on which `call` has relied. The report shows its source line too."""
    partner: Partner | None = None
    symptom_of: tuple[str, ...] = ()
    """The checks whose finding for the same request and dependency has the same root cause, and absorbs it."""
    spans_dependencies: bool = False
    """Whether weaknesses with this cause are one finding, whichever dependency has had the fault."""
    damage: Damage = Damage()  # noqa: RUF009 - It is immutable.
    rows: RowEvidence | None = None
    """The rows that were expected and found, if the weakness concerns the data in a database."""
    guess: TableGuess | None = None
    """The guess about a table's role on which the weakness or its severity depends. The engine sets it."""
    call_position: CallPosition | None = None
    """The position of the faulted call among the request's calls with the same name. The engine sets it."""


Plan = Iterable[Trial | Exemption]
"""The trials that decide a case, or the reason why there are none. An empty plan counts as not tested."""
Judgment = Weakness | Exemption | None
"""The conclusion that a check draws from a history. None means that the trial has passed."""


@dataclass(frozen=True, kw_only=True)
class BaseCheck:
    """The part of a check that does not depend on the workload."""

    name: str
    """An identifier in lower case. It begins each fingerprint, and selects the check in `--check`.

    A name such as `unsafe_retry.crash` stands for a *part* of a check. Its findings are those of the check, but it has
    cases of its own. So trials that are often impossible or too slow do not keep the others from counting as passed.
    """
    summary: str
    """One sentence that says what the check demands."""
    describe: Callable[[Finding, Dependency], Description]
    needs_reproduction: bool = True
    """Whether a weakness counts only after a control has gone well, and a repetition has shown it again."""
    judges_recovery: bool = False
    """Whether the check also judges trials whose faults missed their call, and damage that is noticed later."""
    explains_restarts: bool = False
    """Whether the check reports damage that only a restart ends."""
    observes: Callable[[Weakness], bool] | None = None
    """Selects the weaknesses that the check reports even if `--check` names other checks."""
    is_observer: bool = False
    """Whether `--check` has left the check out, so that it plans no trials and only judges those of other checks."""
    judges_latest_counts: bool = False
    """Whether a revised history has later counts of the same work, and so shows which was only delayed."""
    judges_verification: bool = False
    """Whether the check judges the result of the user's own verification, which follows every kind of trial."""
    required_option: str | None = None
    """The option of the scan without which the check applies to nothing, so that a replay would always pass."""
    needs_exploration: bool = True
    """Whether the check needs the dependency matrix, or tests calls that only an outage or a restart brings about."""
    explains: tuple[str, ...] = ()
    """The checks whose findings are only symptoms of this one's, if all of their trials show this one too."""
    compares_requests: bool = False
    """Whether the check looks at other requests than that of its trial, so that a replay must learn them too."""
    compares_trials: bool = False
    """Whether the check looks at its earlier trials of the same call, so that a replay must run them too."""
    has_unrelated_trials: bool = False
    """Whether the check's trials with different replay keys are independent, so that a replay can skip the others."""
    spans_dependencies: bool = False
    """Whether weaknesses with the same cause are one finding, whichever dependency has had the fault."""

    @property
    def base_name(self) -> str:
        """The name under which findings are reported, such as `unsafe_retry` for the part `unsafe_retry.crash`."""
        return self.name.partition(".")[0]


@dataclass(frozen=True, kw_only=True)
class Check(BaseCheck):
    """A check of a service that responds to requests, or of a batch job."""

    plan: Callable[[RequestProfile, DistinctCall, Knowledge], Plan] = lambda profile, call, knowledge: ()
    """The function that returns the trials for one call of one request.

    The engine calls it for every call of every request, and again when all trials have run. No trial runs twice.
    """
    judge: Callable[[History, RequestProfile, Knowledge], Judgment]
    """The function that judges the history of each trial whose faults took effect.

    In a trial of another check, only a weakness or a suspicion counts.
    """
    plan_background: Callable[[BackgroundCall, Knowledge], Plan] | None = None
    """The function that returns the trials for a subscription or a periodic call of the idle service, if any."""
    plan_after_response: Callable[[RequestProfile, JobCall | None, Knowledge], Plan] | None = None
    """The function that replaces `plan` in a check whose faults follow the response.

    The engine calls it for each job, and with None for each write after which the user's flow continues.
    """
    follow_up: Callable[[History, RequestProfile, Knowledge], Trial | None] | None = None
    """The function that returns a trial to decide what the history of another check's trial only suggests, or None."""
    judges_all_trials: bool = False
    """Whether the check also gets the trials that are `only_for` another one, whose faults may forge a reply."""
    needs_service: bool = False
    """Whether the check is about responses, or about later or other requests. A batch job has none of these."""
    applies_to_sqlite: bool = False
    """Whether the check has trials at SQLite, which can only hold a transaction, or let its commit fail once."""

    def applies_to(self, profile: RequestProfile) -> bool:
        """Return whether the check may plan and judge the trials of a request."""
        return not (self.needs_service and profile.is_batch_job)


@dataclass(frozen=True, kw_only=True)
class JobCheck(BaseCheck):
    """A check of a worker. It judges every trial, and does so again whenever the counts of its jobs change."""

    judge: Callable[[WorkerTrialResult, WorkerSettings], Judgment]
    needs_reproduction: bool = False
    judges_recovery: bool = True
    judges_latest_counts: bool = True


@dataclass(frozen=True, kw_only=True)
class DeploymentCheck(BaseCheck):
    """A check of the way in which an HTTP service starts, stops, or reports that it is ready."""

    event: DeploymentEvent | None = None
    """The event that the check tests, or None if it tests all of them."""
    judge: Callable[[Any, ScanSettings], Judgment]
    """The function that judges the trials of `event`. It gets that event's subclass of `DeploymentHistory`."""
    compares_requests: bool = True


def on_development_server(name: str) -> NotTested:
    """Return the note that replaces a finding about the shutdown of a development server."""
    explanation = f"the shutdown was not graceful, but `{name}` is a development server"
    return NotTested("development_server", explanation, GapKind.NOTE, remedy="Scan the one that you deploy")


class CheckErrors:
    """Keeps the exceptions of checks, which may be the user's own, from ending a scan and losing its findings."""

    def __init__(self) -> None:
        self.failed_checks: set[str] = set()

    def call[ResultT, FallbackT](
        self, check: BaseCheck, function: Callable[[], ResultT], fallback: FallbackT
    ) -> ResultT | FallbackT:
        """Run code of a check, and return `fallback` if it raises. The first exception of each check is logged."""
        try:
            return function()
        except Exception:  # A user's check can raise anything. The scan then ends as incomplete.
            if check.name not in self.failed_checks:
                log.exception("The check %s raised an exception.", check.name)
            self.failed_checks.add(check.name)
            return fallback
