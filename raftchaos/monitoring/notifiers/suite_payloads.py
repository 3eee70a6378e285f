"""What a notification says about a suite run that has ended, or about one of its tasks.

The notice has the run's counts. The rest comes from the run's view, and is left out if the cluster has dropped the run.
Each list has at most `max_items` items, so that the sender can shorten a body that is too long.
"""

from typing import Any
from urllib.parse import quote, urlsplit

import msgspec

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.notices import EndedSuiteRun, SuiteTaskOrigin
from raftchaos.common.network.address import is_loopback
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellStatus
from raftchaos.suites.report import summary_text
from raftchaos.suites.report.labels import on_one_line


def describe_run(run: EndedSuiteRun, view: SuiteRunView | None) -> str:
    """Return one line with the verdict of a run, and the sentences with which its report begins."""
    outcome = run.outcome
    verdict = summary_text.run_verdict(outcome.exit_code)
    sentences = [
        f"The run {run.id} of the suite {run.suite} has ended, verdict {verdict}.",
        summary_text.describe_counts(outcome.counts) if view is None else summary_text.run_headline(view),
        *summary_text.describe_ending(run.stop_reason, outcome.exit_code),
    ]
    return " ".join(sentences)


def new_failure_lines(view: SuiteRunView, max_items: int) -> list[str]:
    """Return the worst weaknesses that no earlier run has found, with their fixes, and the other failed experiments."""
    own_failures = (cell for cell in view.cells if cell.status is CellStatus.FAILED and not cell.is_carried_over)
    new = {cell.experiment for cell in own_failures if cell.earlier is None or cell.earlier.verdict != Verdict.FAILED}
    items = [
        f"{weakness.title}. {weakness.impact} {summary_text.describe_fix(weakness)}"
        for weakness in view.summary.weaknesses
        if not new.isdisjoint(weakness.experiments)
    ]
    # An experiment without a cell has no history.
    items += [
        f"{other.experiment}: {summary_text.describe_other(other)}"
        for other in view.other_experiments
        if other.exit_code == EXIT_CODES[Verdict.FAILED]
    ]
    lines = [f"• {on_one_line(item)}" for item in items[:max_items]]
    if len(items) > max_items:
        lines.append(f"• and {len(items) - max_items} more")
    return ["New failures:", *lines] if lines else []


def report_link(run_id: str, console_url: str | None, api_address: str | None) -> str | None:
    """Return the address of a run's page in the console, or None if no reader is likely to reach that.

    Args:
        console_url: The address of the console, if the user has given one.
        api_address: The HOST:PORT of a peer. Its own host's loopback, and the names within Kubernetes, are of no use.
    """
    if console_url is None:
        host = urlsplit(f"//{api_address or ''}").hostname
        if host is None or is_loopback(host) or ".svc." in f"{host}.":
            return None
        console_url = f"https://{api_address}"
    return f"{console_url.rstrip('/')}/#/services/runs/{quote(run_id, safe='')}"


def describe_report(view: SuiteRunView, link: str | None) -> str:
    """Return the line that leads to the whole report. A chat turns a bare URL into a link."""
    return f"The whole report: {link or f'raftchaos suite show {view.id} --report report.html'}"


def task_fields(origin: SuiteTaskOrigin | None) -> dict[str, Any] | None:
    """Return the JSON object that tells a webhook which suite run has started a task, and what for."""
    if origin is None:
        return None
    attempt = origin.attempt
    return {
        "suite": origin.suite,
        "suiteRun": origin.run,
        "experiment": attempt.experiment,
        "restartedService": attempt.service,
    }


def run_fields(run: EndedSuiteRun, view: SuiteRunView | None, link: str | None, max_items: int) -> dict[str, Any]:
    """Return the JSON object for a webhook. Its fields have the names that they have in the API."""
    fields: dict[str, Any] = {
        "id": run.id,
        "suite": run.suite,
        "stopReason": run.stop_reason,
        "exitCode": run.outcome.exit_code,
        "counts": run.outcome.counts,
        "passedShare": run.outcome.counts.passed_share,
        "url": link,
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
