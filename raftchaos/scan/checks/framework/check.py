"""The interface of a check, which is a kind of weakness: how to provoke it, to recognize it, and to describe it.

A check consists of pure functions. The engine runs its trials, reproduces its weaknesses, and accounts for its cases.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar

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

_Result = TypeVar("_Result")
_Fallback = TypeVar("_Fallback")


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
    """What tells this weakness from others of the same check and dependency. It must be the same in every scan."""
    grace_seconds: float = 0.0
    """How long the reproduction leaves the service alone after the faults. Missing work that comes then was delayed."""
    may_end_with_time: bool = False
    """Whether the weakness is a state, such as an open circuit breaker, that may end within the grace."""
    is_reproduced: bool = False
    """Whether the history itself shows the weakness twice, so that only the control remains to be run."""
    call: Call | None = None
    """The call of the history or of the profile whose line the report shows, if that is not the one with the fault."""
    read: Call | None = None
    """The read on which that call has relied, whose line the report shows too."""
    partner: Partner | None = None
    symptom_of: tuple[str, ...] = ()
    """The checks whose finding for the same request and dependency has the same root cause, and absorbs it."""
    spans_dependencies: bool = False
    """Whether weaknesses with this cause are one finding, whichever dependency has had the fault."""
    damage: Damage = Damage()  # noqa: RUF009 - It is immutable.
    rows: RowEvidence | None = None
    """The rows that were expected and found, if the weakness concerns the data in a database."""
    guess: TableGuess | None = None
    """The guess without which the weakness would not exist, or have another severity. The engine sets it."""
    call_position: CallPosition | None = None
    """Which of the request's calls with the same name has had the fault. The engine sets it too."""


Plan = Iterable[Trial | Exemption]
"""The trials that decide a case, or the reason why there are none. An empty plan counts as not tested."""
Judgment = Weakness | Exemption | None
"""What a check concludes from a history. None means that the trial has passed."""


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
    """Whether the check runs only for that purpose, and so has no trials of its own."""
    judges_latest_counts: bool = False
    """Whether a revised history has later counts of the same work, and so shows which was only delayed."""
    judges_verification: bool = False
    """Whether the check judges the result of the user's own verification, which follows every kind of trial."""
    required_option: str | None = None
    """The option of the scan without which the check applies to nothing, so that a replay would always pass."""
    needs_exploration: bool = True
    """Whether the check needs the matrix, or tests the calls that only an outage or a restart brings about."""
    explains: tuple[str, ...] = ()
    """The checks whose findings are only symptoms of this one's, if all of their trials show this one too."""
    compares_requests: bool = False
    """Whether the check looks at other requests than that of its trial, so that a replay must learn them too."""
    compares_trials: bool = False
    """Whether the check looks at its earlier trials of the same call, so that a replay must run them too."""
    has_unrelated_trials: bool = False
    """Whether its trials with different replay keys say nothing about each other, so that a replay leaves them out."""
    spans_dependencies: bool = False
    """Whether weaknesses with the same cause are one finding, whichever dependency has had the fault."""

    @property
    def base_name(self) -> str:
        """The name under which findings are reported. For a part, it is that of the whole check."""
        return self.name.partition(".")[0]


@dataclass(frozen=True, kw_only=True)
class Check(BaseCheck):
    """A check of a service that answers requests, or of a batch job."""

    plan: Callable[[RequestProfile, DistinctCall, Knowledge], Plan] = lambda profile, call, knowledge: ()
    """Is called for every call of every request, and again when all trials have run. No trial runs twice."""
    judge: Callable[[History, RequestProfile, Knowledge], Judgment]
    """Judges every trial whose faults took effect.

    In a trial of another check, only a weakness or a suspicion counts.
    """
    plan_background: Callable[[BackgroundCall, Knowledge], Plan] | None = None
    """Is called for every subscription and periodic call of the idle service, if the check applies to those."""
    plan_after_response: Callable[[RequestProfile, JobCall | None, Knowledge], Plan] | None = None
    """Replaces `plan`. It is called for each job, and with None for each write that the user's flow continues after."""
    follow_up: Callable[[History, RequestProfile, Knowledge], Trial | None] | None = None
    """Returns the trial that can decide what the history of another check's trial only suggests, if there is one."""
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
    """Judges the trials of the event, each of which has that event's kind of `DeploymentHistory`."""
    compares_requests: bool = True


def on_development_server(name: str) -> NotTested:
    """Return the note that replaces a finding about the shutdown of a development server."""
    explanation = f"the shutdown was not graceful, but `{name}` is a development server. Scan the one that you deploy"
    return NotTested("development_server", explanation, GapKind.NOTE)


class CheckErrors:
    """Keeps the exceptions of checks, which may be the user's own, from ending a scan and losing its findings."""

    def __init__(self) -> None:
        self.failed_checks: set[str] = set()

    def call(self, check: BaseCheck, function: Callable[[], _Result], fallback: _Fallback) -> _Result | _Fallback:
        """Run code of a check, and return `fallback` if it raises. The first exception of each check is logged."""
        try:
            return function()
        except Exception:  # A user's check can raise anything. The scan then ends as incomplete.
            if check.name not in self.failed_checks:
                log.exception("The check %s raised an exception.", check.name)
            self.failed_checks.add(check.name)
            return fallback
