"""The wording of the reasons for a verdict: the suspicions, the gaps, and what a pass would need."""

from typing import Final

from raftchaos.common.verdict import Verdict
from raftchaos.reports.text import as_sentence, count_of
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Gap, GapKind
from raftchaos.scan.results.report import ReasonKind, ReasonStatus, ReportedReason
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Decision, Reason, Requirement
from raftchaos.scan.wording.explanations import explain, explain_gap
from raftchaos.scan.wording.sentences import join_with_and, paragraph, without_backticks

_DEMANDS: Final = {
    Requirement.EVERY_COMMIT_POINT: "every commit point",
    Requirement.EVERY_DEPENDENCY: "every dependency",
    Requirement.EVERY_PAIR: "every pair",
    Requirement.EVERY_EVENT: "every start, stop, readiness probe and long outage",
    Requirement.EVERY_REQUEST: "every request",
    Requirement.EVERY_WRITE: "--verify for the writes that it cannot compare",
    Requirement.EVERY_WRITING_OPERATION: "every writing operation that --exclude does not name",
    Requirement.READABLE_OPERATIONS: "a readable definition of every operation that --exclude does not name",
    Requirement.LOGIN: "a login for the operations that get 401 or 403 without one, unless --exclude names them",
}
_SHARES: Final = {
    Requirement.SHARE_OF_CALLS: "calls",
    Requirement.SHARE_OF_OPERATIONS: "operations",
    Requirement.SHARE_OF_TRIALS: "events",
}


def describe_reason(reason: Reason, result: ScanResult) -> str:
    """Return what a reason is about and what to do, in full sentences. Code is enclosed in backticks."""
    subject = without_backticks(_label_of(reason))
    if reason.replay is not None:
        if reason.code == Gap.NOT_REPRODUCED:
            status = f"Flaky: {subject} showed in a trial, but not reliably when that was repeated."
        else:
            status = f"Not confirmed: {subject} showed in a trial, but {explain_gap(Gap(reason.code)).text}."
        return f"{status} {reason.explanation} To try it again, add `--replay={reason.replay}`."
    if reason.kind is ReasonKind.OUT_OF_SCOPE and not reason.explanation and reason.code not in set(Gap):
        return as_sentence(f"some trials of {subject} are not possible with this workload")
    request = "" if reason.site is None else reason.site.request
    explanation = explain(reason.code, reason.explanation, reason.explanation_parts, request, result).text
    return f"{subject}: {explanation}." if subject else as_sentence(explanation)


def report_reasons(decision: Decision, result: ScanResult) -> tuple[ReportedReason, ...]:
    """Return the distinct reasons of a decision. The many gaps of a scan that has ended early share one."""
    groups: dict[tuple[object, ...], list[Reason]] = {}
    for reason in decision.reasons:
        is_shared = reason.kind is ReasonKind.UNTESTED and reason.name is None
        key = (reason.kind, reason.code, reason.status, None if is_shared else reason.subject)
        groups.setdefault(key, []).append(reason)
    reported = []
    for first, *others in groups.values():
        text = describe_reason(first, result)
        if further_subjects := {reason.subject for reason in others} - {first.subject, ""}:
            text += f" The same holds for {count_of(len(further_subjects), 'other site')}."
        reported.append(
            ReportedReason(kind=first.kind, code=first.code, status=first.status, name=first.name, text=text)
        )
    return tuple(reported)


def describe_suspicions(decision: Decision, result: ScanResult) -> tuple[str, ...]:
    """Return one note for each cause of the suspicions that are not accepted. It names all of their subjects."""
    groups: dict[tuple[object, ...], list[Reason]] = {}
    for reason in decision.reasons:
        if reason.kind is ReasonKind.SUSPICIOUS and reason.status is not ReasonStatus.ACCEPTED:
            groups.setdefault((reason.status, *_cause_of(reason)), []).append(reason)
    notes = []
    for first, *others in groups.values():
        subjects = dict.fromkeys(_difference_from(first, reason) for reason in others)
        subjects.pop(_difference_from(first, first), None)
        extent = f"The same holds for {without_backticks(', '.join(subjects))}." if subjects else ""
        notes.append(paragraph(describe_reason(first, result), extent))
    return tuple(notes)


def _cause_of(suspicion: Reason) -> tuple[object, ...]:
    """Return what the suspicions of one cause share: the flaw of a weakness, or the same behavior at one dependency."""
    if suspicion.replay is not None:
        return (suspicion.code, suspicion.flaw or suspicion.subject)
    dependency = None if suspicion.site is None else suspicion.site.dependency
    return (suspicion.code, suspicion.explanation, dependency)


def _difference_from(first: Reason, other: Reason) -> str:
    """Return the words that tell a suspicion from the first one with the same cause: its request, or else its label."""
    if other.subject == first.subject and other.weak_request is not None:
        return other.weak_request
    return _label_of(other)


def count_accepted_reasons(decision: Decision) -> str:
    """Return a phrase such as "1 suspicion and 2 gaps", or an empty string if the user has accepted none."""
    accepted = [reason for reason in decision.reasons if reason.status is ReasonStatus.ACCEPTED]
    phrases = []
    for kind, noun in ((ReasonKind.SUSPICIOUS, "suspicion"), (ReasonKind.UNTESTED, "gap")):
        if names := {reason.name for reason in accepted if reason.kind is kind}:
            phrases.append(count_of(len(names), noun))
    return " and ".join(phrases)


def may_advise_acceptance(result: ScanResult, decision: Decision) -> bool:
    """Return whether accepting all obstacles would lead to a pass, and would hide no race that was not tested.

    A replay does not read the accepted-findings file.
    """
    obstacles = decision.obstacles
    if result.is_replay or any(reason.name is None for reason in obstacles):
        return False
    race_checks = (check_names.RACE_CONDITION, check_names.RACE_CONDITION_PAIR)
    races = [case for case in result.not_tested if case.check in race_checks]
    codes = {reason.code for reason in obstacles}
    if Gap.NOTHING_DECIDED in codes:
        return not races
    return not any(case.gap_kind is GapKind.UNTESTED and case.reason in codes for case in races)


def describe_demands(result: ScanResult, decision: Decision, min_coverage: int) -> list[str]:
    """Return sentences that say what an inconclusive scan lacks for a pass. Any other scan gets none."""
    if decision.verdict is not Verdict.INCONCLUSIVE:
        return []
    obstacles = decision.obstacles
    sentences = []
    missed = {reason.requirement for reason in obstacles}
    if demands := [text for requirement, text in _DEMANDS.items() if requirement in missed]:
        sentences.append(f"A pass needs {join_with_and(demands)}.")
    for requirement, percent in decision.shortfalls.items():
        sentences.append(
            f"A pass needs {min_coverage}\N{NO-BREAK SPACE}% of the {_SHARES[requirement]}. Follow the advice for "
            f"those that were not tested, or accept less with --min-coverage={percent}."
        )
    if obstacles and may_advise_acceptance(result, decision):
        if any(reason.replay is not None for reason in obstacles):
            sentences.append("An unconfirmed weakness may be real, so read its description and replay it first.")
        sentences.append("To pass in spite of all this, add --accepted FILE --update-accepted.")
    return sentences


def _label_of(reason: Reason) -> str:
    """Return what a reason is about. The subject of a weakness is its fingerprint, which is not meant for reading."""
    return reason.subject if reason.title is None else f'"{reason.title}"'
