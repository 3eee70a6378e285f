"""The report as one page that needs nothing else: it asks no host for anything, and its policy allows nothing else."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
import yaml

from raftchaos._version import VERSION
from raftchaos.model.api.report import NoteKind, ProbeState, ReportedProbe, TaskReport
from raftchaos.model.explained import explained
from raftchaos.model.statuses import Verdict
from raftchaos.report import charts, words
from raftchaos.report.advice import advice
from raftchaos.report.markup import Markup, tag

_SCRIPT: Final = Markup(Path(__file__).with_name("page.js").read_text())
_NOT_REACHED: Final = "notReached"  # the status of a step that did not begin
_OPEN: Final = 6  # runs that are shown at once: more would hide what follows them
_NOTES: Final = {
    **dict.fromkeys((NoteKind.RETRIES, NoteKind.WAITS, NoteKind.NOT_SEARCHED), ("!", Verdict.INCONCLUSIVE)),
    **dict.fromkeys((NoteKind.UNDECIDED, NoteKind.OPEN), ("?", Verdict.INCONCLUSIVE)),
    **dict.fromkeys((NoteKind.NEVER_TOGETHER, NoteKind.KNOWN, NoteKind.OUTLOOK), ("–", Verdict.OBSERVED)),
    NoteKind.HELD: ("✓", Verdict.PASSED),
}
"""The sign of each, and whose colour it has."""
_KEYS: Final = [
    part
    for kind, told in charts.STATES.items()
    for part in (" Probes were " if kind == ProbeState.OK else ", ", tag("span", told, class_=f"key {kind}"))
]


def _hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


STYLE: Final = _hash(charts.STYLE)
SCRIPT: Final = _hash(_SCRIPT)
"""The only ones of the page, as a policy names them."""


def render(report: TaskReport) -> str:
    """As HTML."""
    task = report.task
    policy = f"default-src 'none'; style-src {STYLE}; script-src {SCRIPT}; base-uri 'none'; form-action 'none'"
    head = tag(
        "head",
        Markup('<meta charset="utf-8"><meta name="viewport" content="width=device-width">'),
        Markup(f'<meta http-equiv="Content-Security-Policy" content="{policy}">'),
        tag("title", f"{task.name}: {task.verdict or task.status}"),
        tag("style", charts.STYLE),
    )
    body = tag(
        "body",
        tag("header", *_top(report)),
        tag(
            "main",
            *filter(
                None,
                (part(report) for part in _PARTS),
            ),
        ),
        tag("footer", f"Made by raftchaos {VERSION}. Times are those of the cluster's log, in UTC."),
        tag("script", _SCRIPT),
    )
    return f"<!doctype html>\n{tag('html', head, body, lang='en')}\n"


def _top(report: TaskReport) -> Iterable[Markup | None]:
    task = report.task
    verdict = task.verdict or Verdict.INCONCLUSIVE
    yield tag("p", "Chaos experiment", class_="kind")
    yield tag("h1", task.name)
    yield tag("p", task.description, class_="about") if task.description else None
    yield tag(
        "div",
        tag("p", tag("span", words.SIGNS[verdict], aria_hidden="true"), f" {verdict}", class_="word"),
        tag("p", words.headline(report), id="sentence"),
        class_=f"verdict {verdict}",
        id="verdict",
    )
    faults = sorted({fault.type for step, run in words.runs(report) if run.active_ms for fault in step.faults})
    nodes = sorted({run.node for _, run in words.runs(report) if run.active_ms})
    targets = sorted({words.target(one) for _, run in words.runs(report) if run.active_ms for one in run.targets})
    lasted = (
        words.length((report.off_ms - task.started_ms) / 1000) if report.off_ms and task.started_ms else "not at all"
    )
    recovered = task.service.recovered_ms if task.service else None
    facts = {
        "When": words.moment(task.started_ms or task.submitted_ms),
        "Faults were active": lasted,
        "What was broken": f"{words.few(targets)} ({', '.join(faults)})" if targets else ", ".join(faults),
        "Where": words.few(nodes),
        "Broke after": words.broke(report),
        "Detected after": words.detected(report),
        "Stopped after": words.stopped(report),
        "Recovered after": words.length(recovered / 1000) if recovered else "",
    }
    if task.exploration:
        facts["What was broken"] = words.few([*map(str, task.exploration.candidates)])
    yield _facts(facts)


def _weak_spots(report: TaskReport) -> Markup | None:
    if report.search is None:
        return None
    search = report.search
    spots = [
        tag("li", tag("b", spot.name), f" {spot.effect}", tag("p", spot.evidence, class_="hint"))
        for spot in search.weak_spots
    ]
    notes = [
        tag(
            "li",
            tag("b", _NOTES[note.kind][0], aria_hidden="true"),
            tag("strong", *_coded(note.subject)),
            *_coded(f": {note.text}."),
            *((" ", tag("span", *_coded(words.sentence(note.advice)), class_="hint")) if note.advice else ()),
            class_=_NOTES[note.kind][1],
        )
        for note in (*search.warnings, *search.others)
    ]
    return _section(
        "Weak spots",
        tag("p", words.sentence(search.total)),
        tag("ol", *spots, class_="spots") if spots else None,
        tag("ul", *notes, class_="signs") if notes else None,
        tag("p", search.risk, class_="hint") if search.risk else None,
    )


def _coded(text: str) -> list[str]:
    """With what stands between backticks as code."""
    return [tag("code", part) if place % 2 else part for place, part in enumerate(text.split("`"))]


def _clients(report: TaskReport) -> Markup | None:
    """What clients saw in each part of the time, beside each other."""
    phases = words.phases(report)
    if not phases:
        return None
    names = ("Requests a second", "Failed", "Response time, p50", "Response time, p95")
    rows = [[name, *values] for name, *values in zip(names, *map(words.of_phase, phases.values()), strict=True)]
    loads = words.few([load.name for load in report.experiment.load] if report.experiment else [])
    return _section(
        "What clients saw",
        _table(["", *phases], rows, "small"),
        tag("p", f"The clients are the load of the experiment: {loads}.", class_="hint") if loads else None,
    )


def _assertions(report: TaskReport) -> Markup | None:
    found = [(words.OUTCOMES[one.held], one.told) for one in words.assertions(report)]
    if not found:
        return None
    lines = (tag("li", tag("b", words.SIGNS[outcome], title=outcome), told, class_=outcome) for outcome, told in found)
    return _section("What was asserted", tag("ul", *lines, class_="signs"))


def _operations(report: TaskReport) -> Markup | None:
    heads, rows = words.operations(report)
    table = _table([head.capitalize() for head in heads], rows)
    return _section("Commands and queries", table) if table else None


def _anomalies(report: TaskReport) -> Markup | None:
    table = _table([head.capitalize() for head in words.ANOMALY], words.anomalies(report))
    return _section("Anomalies", table) if table else None


def _timeline(report: TaskReport) -> Markup | None:
    if not report.traffic.requests:
        return None
    report = charts.shown(report)
    seen = report.traffic
    data = {
        "start": report.start_ms,
        "step": report.step_ms,
        "zero": report.task.started_ms or report.task.submitted_ms,
        "series": {
            "requests": seen.requests,
            "failed": seen.failed,
            "p50": seen.p50,
            "p95": seen.p95,
            "p99": seen.p99,
            "hung": seen.hung,
        },
    }
    told = "Point at the picture, or choose it and use the arrow keys, to read a moment."
    return _section(
        "What happened when",
        tag(
            "p",
            "Faults were active in the shaded time." if report.off_ms else None,
            *(_KEYS if report.probes else ()),
            class_="hint",
        ),
        tag(
            "div", charts.figure(report), tabindex="0", role="group", aria_label="Time-line", aria_describedby="moment"
        ),
        tag("script", Markup(json.dumps(data).replace("<", "\\u003c")), type="application/json", id="data"),
        tag("p", told, id="moment", role="status", hidden=""),
    )


def _next(report: TaskReport) -> Markup:
    items = [tag("li", one.text, *((" ", tag("code", one.command)) if one.command else ())) for one in advice(report)]
    return _section("What to do next", tag("ul", *items))


def _state(report: TaskReport) -> Markup | None:
    if not report.probes:
        return None
    rows = [
        [probe.name, probe.type, *map(words.many, (probe.asked, probe.bad, probe.unknown)), _first_told(probe)]
        for probe in report.probes
    ]
    heads = ["Probe", "Type", "Asked", "Not as expected", "Could not be asked", "First wrong answer"]
    return _section("The steady state", _table(heads, rows))


def _first_told(probe: ReportedProbe) -> str:
    return f"{words.moment(probe.told[0].at_ms)[11:]}: {probe.told[0].text}" if probe.told else ""


def _nodes(report: TaskReport) -> Markup:
    runs, more = words.telling(report)
    rows = [
        [
            run.node,
            words.named(step, run),
            ", ".join(map(words.target, run.targets)),
            ", ".join(fault.type for fault in step.faults),
            run.status,
            words.length(words.seconds_on(run)),
            words.touched(run),
            explained(run.reason),
        ]
        for step, run in runs
    ]
    hints = [f"The report lacks what {one.name} has seen: {one.reason}." for one in report.missing]
    if more:
        hints.insert(0, f"{words.many(more)} more runs are in the JSON form of this report.")
    table = _table(["Node", "Step", "Done to", "Fault", "Ended as", "Active for", "Touched", "Why"], rows)
    if table and len(rows) > _OPEN:
        table = tag("details", tag("summary", f"{len(rows)} runs"), table, class_="runs")
    nothing = None if rows or more else tag("p", "Nothing was done anywhere.")
    return _section("What each node did", table, nothing, *(tag("p", hint, class_="hint") for hint in hints))


def _asked(report: TaskReport) -> Markup:
    """All that was asked for; to be opened."""
    facts = {
        "Task": report.task.id,
        "Submitted": words.moment(report.task.submitted_ms),
        "Ended": words.moment(report.task.ended_ms),
        "Recorded by": "; ".join(
            f"{words.few([one.name for one in report.nodes if one.version == version])} (raftchaos {version})"
            for version in sorted({one.version for one in report.nodes})
        ),
    }
    steps = [
        [
            step.name,
            "; ".join(words.given(fault) for fault in step.faults),
            words.length(step.duration_seconds),
            step.status,
        ]
        for step in report.task.steps
        if step.status != _NOT_REACHED
    ]
    left_out = [step.name for step in report.task.steps if step.status == _NOT_REACHED]
    done = tag(
        "div",
        _table(["Step", "Faults", "For", "Ended as"], steps),
        tag("p", f"Not reached: {words.few(left_out)}.", class_="hint") if left_out else None,
    )
    listed = _facts(facts)
    if report.experiment is None:
        return _section("What was asked for", done, listed)
    text = yaml.safe_dump(msgspec.to_builtins(report.experiment), sort_keys=False, allow_unicode=True, width=100)
    seed = tag("summary", f"The whole experiment, with every default and the seed {report.experiment.seed}")
    return _section("What was asked for", done, listed, tag("details", seed, tag("pre", text)))


_PARTS: Final = (_weak_spots, _clients, _assertions, _timeline, _next, _operations, _anomalies, _state, _nodes, _asked)


def _facts(facts: Mapping[str, str]) -> Markup:
    """Names and values beside each other, without those that are empty."""
    found = (tag("div", tag("dt", name), tag("dd", value)) for name, value in facts.items() if value)
    return tag("dl", *found, class_="facts")


def _section(name: str, *inside: Markup | None) -> Markup:
    return tag("section", tag("h2", name), *inside)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]], kind: str | None = None) -> Markup | None:
    """A table without the columns that are empty; on a narrow screen each row becomes a list of cells and heads,
    unless it is `small`."""
    if not rows:
        return None
    full = [(head, cells) for head, *cells in zip(heads, *rows, strict=True) if any(cells)]
    lines = [
        tag(
            "tr",
            *(
                tag("td", cells[row] or "–", data_head=head, class_=None if cells[row] else "none")
                for head, cells in full
            ),
        )
        for row in range(len(rows))
    ]
    top = tag("tr", *(tag("th", head, scope="col") for head, _ in full))
    return tag("table", tag("thead", top), tag("tbody", *lines), class_=kind)
