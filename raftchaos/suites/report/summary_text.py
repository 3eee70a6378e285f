"""The wording of a suite run's summary, which the command line, the reports and the notifiers share."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftchaos.client.messages.suite_summary import CellChange, ChangeKind, RankedFailure, TrendPoint, Weakness
from raftchaos.client.messages.suites import OtherExperiment, RestartView, SuiteRunView
from raftchaos.common.errors import RevertFailed
from raftchaos.common.text import format_names
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellStatus, MatrixCell, RestartEffect
from raftchaos.experiments.suites import StopReason, SuiteCounts, SystemPart
from raftchaos.reports.text import count_of, format_count
from raftchaos.suites.report.labels import on_one_line
from raftchaos.suites.report.matrix_text import Remark, cell_subject, remarks
from raftchaos.suites.report.refusal_text import advise_on_refusal

CHANGES_TITLE: Final = "What has changed"
GAPS_TITLE: Final = "Untested and gone"
WEAKNESSES_TITLE: Final = "Weaknesses, the worst for the users first"
REMARKS_TITLE: Final = "Other tests to look at"
RESTARTS_TITLE: Final = "Restarts"
FAULT_LEFT: Final = "A fault of this run may still be active. Run `raftchaos fault list`."
_MAX_TREND_POINTS: Final = 8
"""About as many shares as fit on one line of a terminal."""
_MAX_NAMED_LINKS: Final = 2
_DIRECTIONS: Final = (
    ((ChangeKind.NEWLY_FAILED, ChangeKind.WEAKER), "weaker"),
    ((ChangeKind.NEWLY_PASSED,), "stronger"),
)
_STOP_CLAUSES: Final = {
    StopReason.CANCELLED: "it was cancelled",
    StopReason.HALTED: "the cluster was halted",
    StopReason.FROZEN: "a freeze began",
    StopReason.OUT_OF_TIME: "its time window was used up",
    StopReason.ABANDONED: "the command that attended it had ended",
    StopReason.TOKEN_INVALID: "the token of its owner was no longer valid",
    StopReason.RESTORED: "the cluster was restored from a backup",
    StopReason.STATE_FULL: "the replicated state had no space for another result",
    StopReason.CHECK_FAILED: "a check failed before any fault. Correct the suite's `checks`, or repair the system",
}


def run_verdict(exit_code: int | None) -> Verdict:
    """Return the verdict that stands for the exit code of a run, which is None until the run has finished."""
    verdicts = {EXIT_CODES[verdict]: verdict for verdict in (Verdict.PASSED, Verdict.FAILED)}
    return Verdict.INCONCLUSIVE if exit_code is None else verdicts.get(exit_code, Verdict.INCONCLUSIVE)


def run_headline(view: SuiteRunView) -> str:
    """Return what a report begins with: one or two sentences on what the users would suffer, and what has changed.

    An unfinished run gives its progress instead, and one that has tested nothing gives the reason.
    """
    return " ".join(filter(None, (main_sentence(view), change_sentence(view))))


def main_sentence(view: SuiteRunView) -> str:
    """Return the start of `run_headline`."""
    if view.progress is not None:
        progress = f"The run has not finished: {view.progress.done} of {view.progress.total} tests are done."
        own = Counter(cell.status for cell in view.cells if not cell.is_carried_over)
        counts = SuiteCounts(
            failed=own[CellStatus.FAILED],
            accepted=own[CellStatus.ACCEPTED],
            could_not_tell=own[CellStatus.COULD_NOT_TELL],
        )
        results = _list_counts({"passed": own[CellStatus.PASSED], **_other_results(counts)})
        return f"{progress} So far, {results}." if results else progress
    if refusal := view.failed_check or _leading_refusal(view):
        return f"No test has run: {refusal}."
    if not _has_own_results(view):
        counts_text = describe_counts(view.counts)
        if failure := _describe_other_failures(view):
            return f"{failure} {counts_text}" if view.counts.applicable else failure
        return counts_text
    return _describe_weaknesses(view)


def change_sentence(view: SuiteRunView) -> str | None:
    """Return the second sentence of `run_headline`, or None if it has none."""
    return _describe_changes(view.summary.changes) if _has_own_results(view) else None


def _describe_weaknesses(view: SuiteRunView) -> str:
    counts = view.counts
    weaknesses = [weakness for weakness in view.summary.weaknesses if not weakness.is_accepted]
    if len(weaknesses) > 1:
        return f"{weaknesses[0].title} (the worst of {len(weaknesses)} weaknesses)."
    if weaknesses:
        return f"{weaknesses[0].title}."
    if failure := _describe_other_failures(view):
        return failure
    found = "No weakness was found besides the accepted ones" if counts.accepted else "No weakness was found"
    other_verdicts = Counter(run_verdict(other.exit_code) for other in view.other_experiments)
    passed = counts.passed + other_verdicts[Verdict.PASSED]
    open_cells = counts.could_not_tell + counts.not_run + counts.outdated + counts.gone
    if open_count := open_cells + other_verdicts[Verdict.INCONCLUSIVE]:
        total = count_of(passed + counts.accepted + open_count, "test")
        return f"{found}, but {open_count} of {total} {'has' if open_count == 1 else 'have'} no result."
    if counts.untested:
        return f"{found}, but parts of the system are untested."
    if older := sum(cell.is_carried_over and cell.is_applicable for cell in view.cells):
        total = count_of(passed + counts.accepted, "result")
        return f"{found}, but {older} of {total} {'is' if older == 1 else 'are'} from before this run."
    if counts.accepted:
        return f"{found}."
    return f"{found}: the system has passed {'its only test' if passed == 1 else f'all {passed} tests'}."


def _describe_other_failures(view: SuiteRunView) -> str | None:
    """Return a sentence on the failed experiments that have no cell, or None if there are none."""
    failed = [other.experiment for other in view.other_experiments if run_verdict(other.exit_code) is Verdict.FAILED]
    return f"The system has failed {format_names(failed)}." if failed else None


def _describe_changes(changes: Sequence[CellChange]) -> str | None:
    """Return a sentence on the links that have become weaker or stronger, or None if none has."""
    clauses = []
    for kinds, direction in _DIRECTIONS:
        positions = (change.position for change in changes if change.kind in kinds)
        names = list(dict.fromkeys(part_name(SystemPart(each.service, each.dependency)) for each in positions))
        if names:
            subject = " and ".join(names) if len(names) <= _MAX_NAMED_LINKS else f"{len(names)} links"
            clauses.append(f"{subject} {'has' if len(names) == 1 else 'have'} become {direction}")
    return f"Since the last test, {', and '.join(clauses)}." if clauses else None


def _refusals(view: SuiteRunView) -> dict[str, list[MatrixCell]]:
    """Return the refused cells, by the reason without its full stop."""
    cells_by_reason: dict[str, list[MatrixCell]] = {}
    for cell in view.cells:
        if cell.error is not None:
            cells_by_reason.setdefault(cell.error.removesuffix("."), []).append(cell)
    return cells_by_reason


def _leading_refusal(view: SuiteRunView) -> str | None:
    """Return the first reason for a refusal in a run that has ended without testing a cell, or else None."""
    if view.progress is not None or view.counts.tested:
        return None
    return next(iter(_refusals(view)), None)


def describe_totals(view: SuiteRunView) -> str | None:
    """Return the counts of a finished run, unless its `run_headline` has to stand in for them."""
    return describe_counts(view.counts) if _has_own_results(view) else None


def _has_own_results(view: SuiteRunView) -> bool:
    """Return whether a finished run has results to put into words. An old one may have counted more than it kept."""
    has_its_failures = not view.counts.failed or any(not each.is_accepted for each in view.summary.weaknesses)
    return (
        view.progress is None
        and has_its_failures
        and bool(view.cells and view.counts.tested and view.counts.applicable)
    )


def describe_counts(counts: SuiteCounts) -> str:
    """Return the sentences with the share of a suite's cells that passed, and the numbers of the others."""
    uncounted = _list_counts(
        {
            "not run": counts.not_run,
            "outdated": counts.outdated,
            "did not apply": counts.not_applicable,
            "gone": counts.gone,
        }
    )
    if not counts.applicable:
        if not (counts.not_run or counts.outdated):
            return "No test applies."
        return f"No test has a result that counts: {uncounted}." if counts.tested else "No test has run."
    share = format_share(counts.passed, counts.applicable)
    sentences = [f"{format_count(counts.passed)} of {count_of(counts.applicable, 'test')} passed ({share})."]
    if others := _list_counts({**_other_results(counts), "became weaker": counts.weaker}):
        sentences.append(f"{others}.")
    if uncounted:
        sentences.append(f"Not counted: {uncounted}.")
    if not counts.tested:
        return " ".join(("No test has run. By the earlier results,", *sentences))
    if counts.refreshed is not None and counts.refreshed < counts.applicable + counts.not_applicable:
        sentences.append(f"This run had {count_of(counts.refreshed, 'test')}, and the other results are older.")
    return " ".join(sentences)


def _other_results(counts: SuiteCounts) -> dict[str, int]:
    return {"failed": counts.failed, "failed as accepted": counts.accepted, "inconclusive": counts.could_not_tell}


def _list_counts(counts: dict[str, int]) -> str:
    return ", ".join(f"{count} {words}" for words, count in counts.items() if count)


def format_share(passed: int, applicable: int) -> str:
    """Format a share as a percentage. It is rounded down, so that only a run without a flaw has 100 %."""
    return f"{100 * passed // applicable}\N{NO-BREAK SPACE}%"


def describe_trend(trend: Sequence[TrendPoint]) -> str | None:
    """Return a sentence with the shares of the latest runs, or None if there is only one."""
    points = trend[-_MAX_TREND_POINTS:]
    if len(points) < 2:
        return None
    shares = " → ".join(format_share(point.passed, point.applicable) for point in points)
    return f"Over the last {len(points)} runs: {shares}."


def describe_ending(stop_reason: StopReason | None, exit_code: int | None) -> list[str]:
    """Return the sentences on a run that has ended early, or has left a fault behind."""
    sentences = [FAULT_LEFT] if exit_code == RevertFailed.spec.exit_code else []
    if stop_reason is not None:
        sentences.append(f"The run ended early, because {_STOP_CLAUSES[stop_reason]}.")
    return sentences


def run_notes(view: SuiteRunView) -> list[str]:
    """Return what a reader has to know before trusting the counts of a run, besides its `run_headline`."""
    notes = describe_ending(view.stop_reason, view.exit_code) if view.progress is None else []
    leading_refusal = _leading_refusal(view)
    for reason, cells in _refusals(view).items():
        sentences = []
        if reason != leading_refusal:
            sentences.append(f"{format_names([cell.experiment for cell in cells])} did not run: {reason}.")
        if view.covers_system and len(cells) < len(view.cells):
            refused = [cell.position for cell in cells]
            sentences.append(advise_on_refusal(refused, (cell.position for cell in view.cells)))
        if sentences:
            notes.append(" ".join(sentences))
    if not view.has_details:
        notes.append("The cluster has kept only the counts of this run.")
    if view.kept_count:
        notes.append(f"From the run {view.resumed_run}, it has kept {count_of(view.kept_count, 'result')}.")
    return notes


def restart_notes(view: SuiteRunView) -> list[str]:
    """Return a sentence on each service that the run has restarted, or has tried to."""
    return list(map(_describe_restart, view.restarts))


def _describe_restart(restart: RestartView) -> str:
    service = restart.service
    if restart.error is not None:
        return f"After {restart.experiment}, a restart of {service} was refused: {restart.error.removesuffix('.')}."
    if restart.effect is RestartEffect.WORK_RETURNED:
        return f"After {restart.experiment}, {service} was restarted, and only then did its work return."
    if restart.effect is RestartEffect.WORK_NOT_BACK:
        return f"After {restart.experiment}, {service} was restarted, which did not bring back its missing traffic."
    if restart.has_succeeded:
        return f"{restart.experiment} left {service} broken, so it was restarted."
    ending = "has no result" if restart.effect is RestartEffect.UNKNOWN else "has not helped"
    return f"After {restart.experiment}, a restart of {service} {ending} (task {restart.task})."


def describe_gaps(view: SuiteRunView) -> list[str]:
    """Return the sentences on the differences between a suite and the running system."""
    sentences = []
    if view.untested:
        names = _list_parts(view.untested, view.counts.untested)
        remedy = "To add the experiments, repeat `raftchaos init`."
        if view.covers_system:
            remedy = "`raftchaos init --all` adds them to the suite's file, where `never` and `skip` can exclude them."
        sentences.append(f"Untested: {names}. {remedy}")
    elif view.counts.untested:
        sentences.append(f"Untested: {view.counts.untested} of the services and links.")
    if view.gone:
        names = _list_parts(view.gone, len(view.gone))
        remedy = "remove them from `services` in the suite's file" if view.covers_system else "delete the experiments"
        sentences.append(f"Gone: {names}. If that is intended, {remedy}.")
    if view.covers_system and view.has_details and view.progress is None and not view.is_compared:
        sentences.append("The suite was not compared with the running system, so parts of that may be untested.")
    return sentences


def part_name(part: SystemPart) -> str:
    """Return the name of a service, or that of a link as in the table."""
    return on_one_line(part.service if part.dependency is None else f"{part.service} → {part.dependency}")


def _list_parts(parts: Sequence[SystemPart], total: int) -> str:
    names = ", ".join(map(part_name, parts))
    return f"{names} and {total - len(parts)} more" if total > len(parts) else names


def change_line(change: CellChange) -> str:
    """Return a change with the subject of its cell."""
    return f"{cell_subject(change.position)}: {change.text}."


def failure_subject(failure: RankedFailure) -> str:
    """Return the row and the column of a failure, and whether it is new or accepted."""
    subject = cell_subject(failure.position)
    if failure.is_accepted:
        return f"{subject} (accepted)"
    return f"{subject} (new)" if failure.is_new else subject


def fix_label(weakness: Weakness) -> str:
    """Return the words before a fix, which say where it belongs."""
    return f"Fix in {weakness.fix_place}:"


def describe_fix(weakness: Weakness) -> str:
    """Return the fix for a weakness with its label."""
    return f"{fix_label(weakness)} {weakness.fix}"


def other_remarks(view: SuiteRunView) -> list[Remark]:
    """Return a remark on each cell that calls for action, although it has not failed."""
    return remarks(view.cells, is_planned=view.covers_system)


def describe_other(other: OtherExperiment) -> str:
    """Return the result of an experiment without a cell, as a clause."""
    if other.exit_code is not None:
        return f"{run_verdict(other.exit_code)} (task {other.task})"
    return "not run" if other.error is None else f"refused: {other.error}"
