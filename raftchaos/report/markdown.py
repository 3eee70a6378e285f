"""The report as Markdown, for a pull request or a wiki."""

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
    """As Markdown with tables."""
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
        heads = ["", "requests a second", "failed", "p50", "p95"]
        yield from _table(heads, [[told, *words.of_phase(phase)] for told, phase in phases.items()])
    if asserted := words.assertions(report):
        yield from ("", "## What was asserted", "")
        for found in asserted:
            yield f"- {words.SIGNS[words.OUTCOMES[found.held]]} {_text(found.told)}"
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
        probes = [
            [probe.name, probe.type, *map(words.many, (probe.asked, probe.bad, probe.unknown))]
            for probe in report.probes
        ]
        yield from _table(["probe", "type", "asked", "not as expected", "could not be asked"], probes)
    if report.operations:
        yield from ("", "## Commands and queries", "")
        yield from _table(*words.operations(report))
    if report.anomalies:
        yield from ("", "## Anomalies", "")
        yield from _table(words.ANOMALY, words.anomalies(report))
    yield from ("", "## What to do next", "")
    for one in advice(report):
        yield f"- {_text(one.text)}" + (f" `{one.command}`" if one.command else "")
    yield from ("", f"Task `{task.id}`, {words.moment(task.started_ms or task.submitted_ms)}.")
    for missing in report.missing:
        yield from ("", f"The report lacks what {_text(missing.name)} has seen: {_text(missing.reason)}.")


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


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    for row in (heads, ["---"] * len(heads)):
        yield f"| {' | '.join(row)} |"
    for row in rows:
        yield f"| {' | '.join(map(_text, row))} |"


def _coded(text: str) -> str:
    """A line in which only what stands between backticks is markup."""
    return "".join(f"`{part}`" if place % 2 else _text(part) for place, part in enumerate(text.split("`")))


def _text(text: str) -> str:
    """One line in which nothing is markup."""
    return _SPECIAL.sub(r"\\\1", " ".join(text.splitlines()))
