"""Words the ending of a scan: its findings, how much it has tested, what it has changed, and what to do next.

Each part is meant for one line of a terminal, so it has counts in place of lists, and names at most one subject.
"""

import math
from collections.abc import Sequence
from typing import Final, assert_never

from raftchaos.common.text import clip
from raftchaos.common.verdict import Verdict
from raftchaos.reports.text import as_sentence, count_of, format_count, format_duration
from raftchaos.scan.model.cases import Case, Explanation, Gap, GapKind
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.results.next_step import Action, main_obstacles, next_action
from raftchaos.scan.results.report import Ending, ReportedFinding
from raftchaos.scan.results.scan_result import Refusal, ScanResult, severity_rank
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.results.verdict import Decision, Reason, Requirement
from raftchaos.scan.wording.explanations import explain, explain_gap
from raftchaos.scan.wording.left_behind import summarize_changes
from raftchaos.scan.wording.reasons import count_accepted_reasons, may_advise_acceptance
from raftchaos.scan.wording.sentences import paragraph
from raftchaos.scan.wording.steps import count_steps_without_faults

_MAX_NAME_BYTES: Final = 40
"""The length to which a name is shortened in the ending, so that the rest of its sentence still fits."""
_MAX_QUOTE_BYTES: Final = 70
"""The length to which a service's message is shortened in the ending, so that it adds at most one line."""
_MAX_CAUSE_BYTES: Final = 160
"""The length to which a check's explanation is shortened in the ending, if it has no separate remedy."""
_TIME_MARGIN: Final = 1.1
"""The factor by which the advised `--max-duration` exceeds the estimate, since findings must also be confirmed."""
_MIN_SECONDS_IN_MINUTES: Final = 600
"""The shortest advice that is rounded up to minutes. That adds at most a tenth."""
_ACCEPT: Final = "add --accepted FILE --update-accepted"
_REMEDIES: Final[dict[str, str]] = {
    Gap.CANCELLED: "scan again, and let it finish",
    Gap.REQUEST_FAILS: "correct that request, or leave it out",
    Gap.OPERATION_FAILS: "give a working request with --url, or --exclude the operation",
    Gap.SERVICE_DOWN: "find out why the service does not start, and scan again",
    Gap.SHARD_MISSING: "merge again with the reports of all shards",
    Gap.NO_FAULT: "add a request that calls it",
    Gap.NOTHING_DECIDED: "choose requests and checks that reach a dependency",
    Gap.CHANGED_EXISTING_RECORD: "restore that record, and --exclude the operation",
}
"""The remedies for the gaps whose explanations name none, because a report may list those dozens of times."""


def describe_ending(
    result: ScanResult, decision: Decision, findings: Sequence[ReportedFinding], suspicions: Sequence[str]
) -> Ending:
    """Return the ending of a scan. `findings` and `suspicions` are those of its report."""
    action = next_action(result, decision)
    coverage = paragraph(_describe_coverage(result), count_steps_without_faults(result.requests))
    return Ending(
        outcome=_describe_outcome(result, decision, findings, suspicions),
        coverage=None if result.is_replay else coverage,
        changes=summarize_changes(result),
        reason=_describe_reason(result, decision),
        next_step=None if action is None else f"Next: {_describe_action(action, result, decision, findings)}.",
    )


def summarize(ending: Ending) -> str:
    """Return an ending as one paragraph."""
    parts = (as_sentence(ending.outcome), ending.coverage, ending.reason, ending.next_step, ending.changes)
    return paragraph(*filter(None, parts))


def advise_on_time(result: ScanResult) -> str:
    """Return a clause that says how to give a scan the time that this one has lacked."""
    if not result.missing_seconds:
        return "scan again with a longer --max-duration"
    # Another scan starts from the beginning, so the time that this one lacks would be of no use to the reader.
    seconds = _TIME_MARGIN * (result.duration_seconds + result.missing_seconds)
    if seconds < _MIN_SECONDS_IN_MINUTES:
        duration = f"{math.ceil(seconds)}s"
    else:
        duration = f"{math.ceil(seconds / 60)}m"
    return f"scan again with --max-duration={duration}{' (a rough guess)' if _is_estimate_rough(result) else ''}"


def _is_estimate_rough(result: ScanResult) -> bool:
    """Return whether a scan has ended before it has seen a request's calls, or a client's timeout.

    These decide which slow trials are due.
    """
    lacks_dependency = any(missed.kind is SiteKind.DEPENDENCY for missed in result.missed_trials)
    lacks_operation = any(operation.gap is Gap.OUT_OF_TIME for operation in result.operations)
    return lacks_dependency or lacks_operation or bool(result.unreached_requests)


# ---- What was found and tested


def _describe_outcome(
    result: ScanResult, decision: Decision, findings: Sequence[ReportedFinding], suspicions: Sequence[str]
) -> str:
    if result.is_replay and result.is_complete and (findings or not decision.obstacles):
        if not findings:
            return "the finding no longer occurs in its trial."
        if result.has_replayed_finding:
            return "the finding still occurs."
        return "the finding did not occur, but its trial shows a different one."
    severities = [finding.severity for finding in findings if finding.accepted is None]
    accepted_count = len(findings) - len(severities)
    noun = "new finding" if accepted_count else "finding"
    phrases = [f"no {noun}s"]
    if severities:
        counts = (f"{severities.count(severity)} {severity}" for severity in Severity if severity in severities)
        phrases = [f"{count_of(len(severities), noun)} ({', '.join(counts)})"]
        if decision.verdict is not Verdict.FAILED:
            phrases[0] += " below --fail-on"
    if accepted_count:
        phrases.append(f"{accepted_count} accepted")
    if suspicions:
        phrases.append(count_of(len(suspicions), "suspicion"))
    if refused := {name for refusal in result.refusals for name in refusal.requests}:
        phrases.append(count_of(len(refused), "refused request"))
    return f"{', '.join(phrases)}."


def _describe_coverage(result: ScanResult) -> str:
    counts = result.coverage.values()
    if not counts:
        return "No check had anything to test." if result.stopped_by is None else "Nothing was tested."
    complete = sum(count.complete for count in counts)
    partial = sum(count.partial for count in counts)
    total = sum(count.total for count in counts)
    text = f"Tested {format_count(complete)} of {count_of(total, 'fault site')}"
    if partial:
        text += f" fully and {format_count(partial)} in part,"
    if result.shard is not None:
        return f"{text} in shard {result.shard.number} of {result.shard.total}."
    if gaps := [operation.gap for operation in result.operations]:
        return f"{text} in {format_count(gaps.count(None))} of {count_of(len(gaps), 'operation')}."
    return f"{text} in {format_duration(result.duration_seconds)}."


# ---- Why


def _describe_reason(result: ScanResult, decision: Decision) -> str | None:
    """Return why a scan is inconclusive, why a failed one has ended early, or what a pass tolerates."""
    if decision.verdict is Verdict.PASSED:
        accepted = count_accepted_reasons(decision)
        return f"You have accepted {accepted}." if accepted else None
    obstacles = main_obstacles(result, decision)
    if not obstacles:
        return None
    if decision.verdict is Verdict.INCONCLUSIVE:
        return f"Why: {_describe_obstacles(obstacles, result)}."
    if result.stopped_by is Gap.OUT_OF_TIME:  # The next step of a failed scan is its finding.
        return f"Incomplete: {explain_gap(Gap.OUT_OF_TIME).cause}, so {advise_on_time(result)}."
    return None if result.stopped_by is None else f"Incomplete: {_plain(explain_gap(result.stopped_by).cause)}."


def _describe_obstacles(obstacles: Sequence[Reason], result: ScanResult) -> str:
    """Return a clause about the first of some obstacles with the same code."""
    first = obstacles[0]
    if first.code == Gap.OUT_OF_TIME:
        return explain_gap(Gap.OUT_OF_TIME).cause
    if first.requirement is Requirement.NO_SUSPICION:
        if first.title is not None:
            return f'"{_shorten(first.title)}" is not confirmed'
        return f"a trial of {_shorten(_name_of(first) or 'the service')} is suspicious"
    if first.code == Gap.REQUEST_REJECTED and result.refusals:
        return _describe_refusals(result.refusals)
    if (note := _decisive_note(first, result)) is not None:
        name = _shorten(note.site.request or note.site.dependency or "the service")
        return f"there are only notes, as for {name}: {_cause_of_case(note, result)}"
    if first.code == Gap.UNDECIDED_REPLAY and result.not_tested:
        return f"the replay could not decide: {_cause_of_case(result.not_tested[0], result)}"
    cause = _short_cause(_explain(first, result), is_from_check=bool(first.explanation))
    if not first.subject:
        return cause
    others = " and others" if any(_name_of(other) != _name_of(first) for other in obstacles) else ""
    return f"{_shorten(_name_of(first))}{others}: {cause}"


def _describe_refusals(refusals: Sequence[Refusal]) -> str:
    """Return a clause that names the first refused request, and quotes the service's message if there is one."""
    first = refusals[0]
    others = " and others" if first.other_requests or len(refusals) > 1 else ""
    quote = f': "{clip(first.message, _MAX_QUOTE_BYTES)}"' if first.message else ""
    request = _shorten(first.request)
    if first.outcome.kind is OutcomeKind.NOT_REACHED:
        return f"the service kept refusing a step before {request}{quote}"
    return f"the service kept refusing {request}{others}{quote}"


def _decisive_note(obstacle: Reason, result: ScanResult) -> Case | None:
    """Return the first case with a note, if the obstacle is that no case has a better result."""
    if obstacle.code != Gap.NOTHING_DECIDED:
        return None
    return next((case for case in result.not_tested if case.gap_kind is GapKind.NOTE), None)


def _cause_of_case(case: Case, result: ScanResult) -> str:
    """Return a clause that says why a case was not tested."""
    explanation = explain(case.reason, case.explanation, case.explanation_parts, case.site.request, result)
    return _short_cause(explanation, is_from_check=bool(case.explanation))


def _short_cause(explanation: Explanation, *, is_from_check: bool) -> str:
    """Return the cause for the ending. A check that gives no remedy may have put many sentences into its cause."""
    cause = _plain(explanation.cause)
    return clip(cause, _MAX_CAUSE_BYTES) if is_from_check and explanation.remedy is None else cause


def _name_of(reason: Reason) -> str:
    site = reason.site
    return reason.subject if site is None else site.request or site.dependency or reason.subject


def _shorten(name: str) -> str:
    return clip(name, _MAX_NAME_BYTES)


def _explain(reason: Reason, result: ScanResult) -> Explanation:
    """Return what has prevented a test, with the service's own response if that is known."""
    if reason.replay is not None:  # The explanation of a weakness is its text as a finding.
        return explain_gap(Gap(reason.code))
    request = "" if reason.site is None else reason.site.request
    return explain(reason.code, reason.explanation, reason.explanation_parts, request, result)


def _plain(text: str) -> str:
    """Return a text without the backticks around its code, which a terminal would show as they are."""
    return text.replace("`", "")


# ---- What to do next


def _describe_action(  # noqa: C901 - one flat case for each action
    action: Action, result: ScanResult, decision: Decision, findings: Sequence[ReportedFinding]
) -> str:
    match action:
        case Action.FIX_FINDING:
            new_findings = (finding for finding in findings if finding.accepted is None)
            worst = min(new_findings, key=lambda finding: severity_rank(finding.severity))
            return f"fix finding {worst.number}, and check the fix with its replay"
        case Action.COMPLETE_SCAN | Action.CLOSE_GAP:
            return _describe_remedy(main_obstacles(result, decision)[0], result, decision)
        case Action.LOG_IN:
            return "log in with --user NAME or RAFTCHAOS_LOGIN_TOKEN"
        case Action.ALLOW_MORE_TIME:
            return advise_on_time(result)
        case Action.EXAMINE_SUSPICION:
            suspicion = main_obstacles(result, decision)[0]
            if suspicion.replay is not None and not result.is_replay:
                return f"try it again with --replay={suspicion.replay}"
            if may_advise_acceptance(result, decision):
                return f"read the suspicion. If harmless, {_ACCEPT}"
            return "read the suspicion, and look at the service's log"
        case Action.MERGE_SHARDS:
            return "combine the JSON reports of all shards with raftchaos merge"
        case Action.RUN_FULL_SCAN:
            if result.is_replay:
                return "a fix can bring a new weakness, so finish with a full scan"
            return (
                f"your options have left out some {'trials' if result.selected_trials else 'checks'}, so scan with all"
            )
        case Action.ALLOW_WRITES:
            return "no operation that writes was tested, so add --allow-writes"
        case Action.ALLOW_HOST:
            return f"{_subject_with(Gap.REMOTE_DESTINATION, decision)} got no faults, so add --allow-host"
        case Action.SCAN_OTHER_PROGRAM:
            return f"{_subject_with(Gap.OTHER_PROGRAM, decision)} got no faults, so scan it too"
        case Action.TEST_REMAINING_CALLS:
            return f"to test the rest, {advise_on_time(result)}"
        case _:
            assert_never(action)


def _describe_remedy(obstacle: Reason, result: ScanResult, decision: Decision) -> str:
    if _decisive_note(obstacle, result) is not None:
        acceptance = f". If harmless, {_ACCEPT}" if may_advise_acceptance(result, decision) else ""
        return f"read the notes{acceptance}"
    if obstacle.code in _REMEDIES:
        return _REMEDIES[obstacle.code]
    if remedy := _plain(_explain(obstacle, result).remedy or ""):
        return remedy[0].lower() + remedy[1:]
    if obstacle.requirement is not None and obstacle.requirement in decision.shortfalls:
        return f"if that is expected, accept less with --min-coverage={min(decision.shortfalls.values())}"
    if may_advise_acceptance(result, decision):
        return f"if that is expected, {_ACCEPT}"
    return "remove that cause, and scan again"


def _subject_with(gap: Gap, decision: Decision) -> str:
    return _shorten(next(reason.subject for reason in decision.reasons if reason.code == gap))
