"""What a notification says about a suite run that has ended.

The notice has the run's counts. The rest comes from the run's view, and is left out if the cluster has dropped the run.
Each list has at most `max_items` items, so that the sender can shorten a body that is too long.
"""

from typing import Any

import msgspec

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.notices import EndedSuiteRun
from raftchaos.suites.report import summary_text


def describe_run(run: EndedSuiteRun, view: SuiteRunView | None) -> str:
    """Return one line with the verdict of a run, and its counts or the reason why it has tested nothing."""
    outcome = run.outcome
    verdict = summary_text.run_verdict(outcome.exit_code)
    sentences = [
        f"The run {run.id} of the suite {run.suite} has ended, verdict {verdict}.",
        summary_text.headline(outcome.counts) if view is None else summary_text.run_headline(view),
        *summary_text.describe_ending(run.stop_reason, outcome.exit_code),
    ]
    return " ".join(sentences)


def summary_lines(view: SuiteRunView, max_items: int) -> list[str]:
    """Return the trend, the first changes, the gaps, and the worst failures that are not accepted, with their fixes."""
    summary = view.summary
    labels = {cell.experiment: cell.label for cell in summary.cells}
    failures = [
        f"{summary_text.failure_subject(failure)}: {labels[failure.experiment]}. To do: {failure.fix}"
        for failure in summary.failures
        if not failure.is_accepted
    ]
    return [
        *filter(None, [summary_text.describe_trend(summary.trend)]),
        *_short_list(summary_text.CHANGES_TITLE, list(map(summary_text.change_line, summary.changes)), max_items),
        *summary_text.describe_gaps(view, max_items),
        *_short_list(summary_text.FAILURES_TITLE, failures, max_items),
        f"For the whole report: `raftchaos suite show {view.id} --report report.html`",
    ]


def _short_list(title: str, items: list[str], max_items: int) -> list[str]:
    if not items:
        return []
    lines = [f"{title}:", *(f"• {item}" for item in items[:max_items])]
    if len(items) > max_items:
        lines.append(f"• and {len(items) - max_items} more")
    return lines


def run_fields(run: EndedSuiteRun, view: SuiteRunView | None, max_items: int) -> dict[str, Any]:
    """Return the JSON object for a webhook. Its fields have the names that they have in the API."""
    fields: dict[str, Any] = {
        "id": run.id,
        "suite": run.suite,
        "stopReason": run.stop_reason,
        "exitCode": run.outcome.exit_code,
        "counts": run.outcome.counts,
        "passedShare": run.outcome.counts.passed_share,
    }
    if view is not None:
        fields |= {
            "trend": view.summary.trend[-max_items:],
            "changes": view.summary.changes[:max_items],
            "failures": view.summary.failures[:max_items],
            "untested": view.untested[:max_items],
            "gone": view.gone[:max_items],
        }
    return {name: msgspec.to_builtins(value) for name, value in fields.items()}
