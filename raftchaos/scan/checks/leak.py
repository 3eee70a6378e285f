"""The leak check: a failed call must give back its connection, and its slot in any pool or semaphore.

A leak from a bounded pool shows as a service that stays down. Without a bound, the open connections grow instead.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Count, Finite
from raftchaos.experiments.report.text import count_of, format_duration
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import (
    NOT_A_SERVICE,
    SERVICE_EXITED,
    Check,
    Evidence,
    Judgment,
    Plan,
    Weakness,
)
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import DATA_KINDS
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Procedure, Stage
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks

_NAME: Final = "leak"
_MIN_LEAKED_CONNECTIONS: Final = 32
"""A sound pool does not grow by this many under a load of eight, and then again when the trial is repeated."""
_CARRIES_NO_DATA: Final = NotApplicable("carries_no_data", "the check fails the calls that read or write")
TOO_FEW_FAILURES: Final = NotTested(
    "too_few_failures",
    "the request fails too slowly, or its rate is limited, so too few calls failed to empty a large pool",
)


class PoolExhausted(Evidence, frozen=True, tag="pool_exhausted"):
    """After many failed calls, the request kept failing, or no longer called the dependency."""

    failed_calls: Count
    waited_seconds: Finite
    outcome: Outcome


class ConnectionsLeaked(Evidence, frozen=True, tag="connections_leaked"):
    """The connections of failed calls were neither closed nor used again."""

    failed_calls: Count
    added_connections: Count


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if call.kind not in DATA_KINDS:
        yield _CARRIES_NO_DATA
    elif not profile.is_concurrent:
        yield NOT_A_SERVICE if profile.is_command else Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    else:
        trials = faults.lasting_failures(profile, call)
        # An HTTP client returns an error status, but raises a reset. Other clients raise both.
        for trial in reversed(trials) if traits_of(call.protocol).is_http else trials[-1:]:
            yield replace(trial, stage=Stage.SLOW, procedure=Procedure.FAIL_REPEATEDLY, only_for=_NAME)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    totals = history.repeated_failures
    recovery = history.recovery
    if totals is None or not history.took_effect or recovery.damaged_request:
        return None
    if recovery.exit_code is not None:
        return SERVICE_EXITED
    if totals.added_connections >= max(_MIN_LEAKED_CONNECTIONS, totals.failed_calls / 2):
        return Weakness(Severity.HIGH, ConnectionsLeaked(totals.failed_calls, totals.added_connections))
    if recovery.is_complete:
        return None if totals.is_exhaustive else TOO_FEW_FAILURES
    if recovery.survives_restart:  # A restart refills every pool.
        return Gap.STORED_DAMAGE
    if recovery.is_rate_limited:
        return TOO_FEW_FAILURES
    if recovery.seconds < knowledge.settings.recovery_seconds:
        return Gap.SIMILAR_FINDING  # The scan waits less once it knows that the service does not recover.
    outcome = profile.outcome if recovery.succeeds else recovery.last_failure or history.outcome
    return Weakness(Severity.HIGH, PoolExhausted(totals.failed_calls, recovery.seconds, outcome))


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: PoolExhausted | ConnectionsLeaked = finding.evidence
    if isinstance(evidence, ConnectionsLeaked):
        title = f"Failed calls to {name} leak connections"
        symptom = f"{request} had left {evidence.added_connections} more connections open"
    else:
        title = f"Repeated errors of {name} exhaust the service"
        failure = f"did without {name}" if evidence.outcome.is_good else describe_outcome(evidence.outcome)
        symptom = f"{request} still {failure}, {format_duration(evidence.waited_seconds)} after {name} had recovered"
    return Description(
        title=title,
        text=f"After {count_of(evidence.failed_calls, 'failure')} of {finding.site.call} at {name}, {symptom}.",
        fix="Release the connection, the response and any slot of a semaphore on every path, as with `finally`.",
    )


CHECK = Check(
    name=_NAME,
    summary="Many failed calls use up neither a pool nor connections.",
    plan=plan,
    judge=judge,
    describe=describe,
    judges_aftermath=True,
)
