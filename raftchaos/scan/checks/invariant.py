"""The invariant check: the user's own `--verify` must still succeed after each trial.

That includes the starts and stops of a deployment (the part `invariant.deployment`). Damaged data stays damaged, so a
repetition would prove nothing, and the finding ends the scan. The control is the success before the trial.

Not a finding: a failure that ends within the time for recovery.
"""

from typing import Final

from raftchaos.common.records.record import Record, Text
from raftchaos.scan.checks.framework import later_damage
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.deployments import DeploymentHistory
from raftchaos.scan.history.deviations import NO_INVARIANT, Verification
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label

_RESTORE_DATA: Final = "Restore the data before you scan again."
_TRANSACTION_FIX: Final = f"Put the writes that belong together into one transaction. {_RESTORE_DATA}"


class InvariantBroken(Evidence, frozen=True, tag="invariant_broken"):
    """The verification succeeded before a trial, and kept failing after it."""

    verification: Outcome
    outcome: Outcome
    has_lost_reply: bool
    is_repetition: bool = False
    other_request: Text | None = None
    """The request that was sent beside that of the trial, in a pair."""
    follows_restart: bool = False
    follows_long_outage: bool = False


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if not knowledge.has_invariant:
        yield NO_INVARIANT
        return
    yield from faults.resets(profile, call)
    transactions = interruptions.transactions_at(profile, call)
    if isinstance(transactions, list):
        yield from interruptions.at_each_statement(profile, call, transactions)
    elif call.is_regular and may_write(call.example):  # The user can check writes that the proxy cannot read.
        yield faults.single_failure(profile, call, "lose_reply", {})


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    verification = history.verification
    if verification is None:
        return Gap.SERVICE_DOWN if knowledge.has_invariant else None
    has_lost_reply = history.trial.loses_reply
    trial = history.trial
    if not verification.after.is_good and later_damage.is_job_unfinished(history, profile, knowledge):
        return later_damage.STILL_QUEUED
    other_request = None if trial.pair is None else trial.pair.other_than(trial.request)
    evidence = InvariantBroken(
        verification=verification.after,
        outcome=history.outcome,
        has_lost_reply=has_lost_reply,
        is_repetition=trial.is_repetition,
        other_request=other_request,
        follows_restart=trial.procedure is ProcedureName.RESTART,
        follows_long_outage=trial.procedure is ProcedureName.LONG_OUTAGE,
    )
    return _judge_verification(verification, evidence, profile.name)


def judge_deployment(history: DeploymentHistory, settings: ScanSettings) -> Judgment:
    if history.verification is None:
        return Gap.SERVICE_DOWN
    return _judge_verification(history.verification, history, f"{history.trial.site.event}:deployment")


def _judge_verification(verification: Verification, evidence: Record, cause: str) -> Judgment:
    if verification.after.is_good or verification.gap:
        return verification.gap
    return Weakness(harms.DATA_CONTRADICTORY, evidence, cause)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    evidence: InvariantBroken = finding.evidence
    result = f"Your verification, which had succeeded until then, {describe_outcome(evidence.verification)}."
    if evidence.other_request is not None:
        other = request_label(evidence.other_request)
        partner = "the same step of a second user" if other == request else other
        return Description(
            title=f"Broken invariant when two requests meet: {finding.cause}",
            text=f"The scan sent {request}, and {partner} beside or after it. {result}",
            fix=f"Let both requests lock the rows that they check, whichever comes first. {_RESTORE_DATA}",
        )
    if evidence.is_repetition:
        return Description(
            title=f"Broken invariant when a request comes twice: {finding.cause}",
            text=f"The scan sent the same {request} more than once. {result}",
            fix=f"Make the request safe to repeat, even while it runs. {_RESTORE_DATA}",
        )
    if evidence.follows_restart or evidence.follows_long_outage:
        event = "a restart" if evidence.follows_restart else f"a long outage of {dependency.name}"
        return Description(
            title=f"Broken invariant after {event}: {finding.cause}",
            text=f"{request} had succeeded before {event}. {result}",
            fix=f"Store what the response confirms, and keep its job until that has succeeded. {_RESTORE_DATA}",
        )
    fault = "got no reply" if evidence.has_lost_reply else "failed"
    return Description(
        title=f"Broken invariant when {dependency.name} fails: {finding.cause}",
        text=f"When {finding.site.call or 'a call'} {fault}, {request} {describe_outcome(evidence.outcome)}. {result}",
        fix=_TRANSACTION_FIX,
    )


def describe_deployment(finding: Finding, dependency: Dependency) -> Description:
    trial = finding.evidence.trial.name
    return Description(
        title=f"Broken invariant in a deployment: {trial}",
        text=f'Your verification had succeeded until the trial "{trial}". '
        f"It then {describe_outcome(finding.evidence.verification.after)}.",
        fix=_TRANSACTION_FIX,
    )


CHECK = Check(
    name="invariant",
    summary="The command or URL of `--verify` succeeds after each trial.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_reproduction=False,
    judges_recovery=True,
    judges_verification=True,
    required_option="--verify",
    applies_to_sqlite=True,
)
DEPLOYMENT_CHECK = DeploymentCheck(
    name="invariant.deployment",
    summary="The command or URL of `--verify` succeeds after each start and stop.",
    judge=judge_deployment,
    describe=describe_deployment,
    needs_reproduction=False,
    judges_recovery=True,
    judges_verification=True,
    required_option="--verify",
)
