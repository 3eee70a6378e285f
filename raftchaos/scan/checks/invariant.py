"""The invariant check: the user's own `--verify` must still succeed after each trial.

Damaged data stays damaged, so a repetition would prove nothing. The control is that it succeeded before the trial.
"""

from __future__ import annotations

from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.history.verification import NO_INVARIANT
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks


class InvariantBroken(Evidence, frozen=True, tag="invariant_broken"):
    """The verification succeeded before a trial, and kept failing after it."""

    verification: Outcome
    outcome: Outcome
    has_lost_reply: bool
    is_repetition: bool = False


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
    if verification.after.is_good or verification.gap:
        return verification.gap
    has_lost_reply = history.trial.has_fault("lose_reply", "blackhole")
    evidence = InvariantBroken(verification.after, history.outcome, has_lost_reply, history.trial.is_repetition)
    return Weakness(Severity.HIGH, evidence, profile.name)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: InvariantBroken = finding.evidence
    if evidence.is_repetition:
        return Description(
            title=f"Broken invariant when a request comes twice: {without_backticks(finding.cause)}",
            text=f"The scan sent the same {request} more than once. Your verification, which had succeeded until then, "
            f"{describe_outcome(evidence.verification)}.",
            fix="Make the request safe to repeat, even while it runs. Restore the data before you scan again.",
        )
    fault = "got no reply" if evidence.has_lost_reply else "failed"
    return Description(
        title=f"Broken invariant when {name} fails: {without_backticks(finding.cause)}",
        text=f"When {finding.site.call or 'a call'} {fault}, {request} {describe_outcome(evidence.outcome)}. Your "
        f"verification, which had succeeded until then, {describe_outcome(evidence.verification)}.",
        fix="Put the writes that belong together into one transaction. Restore the data before you scan again.",
    )


CHECK = Check(
    name="invariant",
    summary="The command or URL of `--verify` succeeds after each trial.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_reproduction=False,
    judges_aftermath=True,
    judges_verification=True,
    required_option="--verify",
)
