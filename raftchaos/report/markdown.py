"""Render a report as Markdown, for a pull request or a wiki."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.model.api.report import SearchSummary, TaskReport
from raftchaos.model.explained import explained
from raftchaos.report import words
from raftchaos.report.advice import advice
from raftchaos.report.weak_spots import in_a_line

_SPECIAL: Final = re.compile(r"([\\`*_{}\[\]<>#|~&])")


def render(report: TaskReport) -> str:
    """Return the report as Markdown with tables."""
    return "\n".join(_lines(report)) + "\n"


def _lines(report: TaskReport) -> Iterator[str]:
    task = report.task
    yield f"# {_text(task.name)}: {task.verdict or task.status}"
    yield from ("", f"**{_text(words.headline(report))}**")
    if task.description:
        yield from ("", _text(task.description))
    if report.search:
        yield from _search(report.search)
    if phases := words.phases(report):
        yield from ("", "## What clients saw", "")
        headers = ["", "requests per second", "failed", "p50", "p95"]
        yield from _table(headers, [[label, *words.of_phase(phase)] for label, phase in phases.items()])
    if assertions := words.assertions(report):
        yield from ("", "## What was asserted", "")
        for assertion in assertions:
            yield f"- {words.SIGNS[words.OUTCOMES[assertion.held]]} {_text(assertion.told)}"
    yield from ("", "## What was done", "")
    rows = [
        [
            words.named(step, run),
            "; ".join(words.given(fault) for fault in step.faults),
            run.node,
            ", ".join(map(words.target, run.targets)),
            run.status,
            words.length(words.seconds_on(run)),
            words.touched(run),
            explained(run.reason),
        ]
        for step, run in words.telling(report)[0]
    ]
    yield from _table(["step", "fault", "node", "done to", "ended as", "active for", "touched", "why"], rows)
    if report.probes:
        yield from ("", "## The steady state", "")
        probe_rows = [
            [probe.name, probe.type, *map(words.many, (probe.asked, probe.bad, probe.unknown))]
            for probe in report.probes
        ]
        yield from _table(["probe", "type", "checks", "failed", "could not run"], probe_rows)
    if report.operations:
        yield from ("", "## Commands and queries", "")
        yield from _table(*words.operations(report))
    if report.anomalies:
        yield from ("", "## Anomalies", "")
        yield from _table(words.ANOMALY, words.anomalies(report))
    yield from ("", "## What to do next", "")
    for suggestion in advice(report):
        yield f"- {_text(suggestion.text)}" + (f" `{suggestion.command}`" if suggestion.command else "")
    yield from ("", f"Task `{task.id}`, {words.moment(task.started_ms or task.submitted_ms)}.")
    for node in report.missing:
        yield from ("", f"The report has no data from {_text(node.name)}: {_text(node.reason)}.")


def _search(search: SearchSummary) -> Iterator[str]:
    yield from ("", "## Weak spots", "", _text(words.sentence(search.total)))
    if search.weak_spots:
        yield ""
    for spot in search.weak_spots:
        yield f"{spot.number}. **{_text(spot.name)}** {_text(spot.effect)}. {_text(words.sentence(spot.evidence))}"
    for title, notes in (("Warnings", search.warnings), ("Other faults and pairs", search.others)):
        if notes:
            yield from ("", f"## {title}", "")
            yield from (f"- {_coded(in_a_line(note))}" for note in notes)
    if search.risk:
        yield from ("", search.risk)


def _table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    for row in (headers, ["---"] * len(headers)):
        yield f"| {' | '.join(row)} |"
    for row in rows:
        yield f"| {' | '.join(map(_text, row))} |"


def _coded(text: str) -> str:
    """Escape a text, but keep the code spans between backticks."""
    return "".join(f"`{fragment}`" if index % 2 else _text(fragment) for index, fragment in enumerate(text.split("`")))


def _text(text: str) -> str:
    """Join a text into one line, and escape all characters that Markdown would interpret."""
    return _SPECIAL.sub(r"\\\1", " ".join(text.splitlines()))
