"""The wording of the metrics that moved during a task's faults, for all formats of the report and for the console."""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.moved.comparison import MIN_HISTORY_READINGS, RELIABLE_HISTORY_READINGS
from raftchaos.analytics.results.moved import MovedMetric, MovedMetrics, Quantity, ReturnState, SearchProblem
from raftchaos.common import limits
from raftchaos.common.text import format_names, join_names
from raftchaos.reports.text import format_count, format_duration, time_of_day

_QUANTITY_SUFFIXES: Final = {Quantity.VALUE: "", Quantity.RATE: " (per second)", Quantity.MEAN: " (mean)"}
_STATE_TEXTS: Final = {
    ReturnState.NOT_RETURNED: "did not return within {observed}",
    ReturnState.STILL_AWAY: "still away at the last reading, {last_reading}",
    ReturnState.NOT_KNOWN_YET: "not known yet",
    ReturnState.OTHER_FAULT: "not known: another fault was active",
    ReturnState.MAY_BE_COUNTER: "did not return within {observed}, but may be a counter",
    ReturnState.NO_READINGS: "not known: its readings ended",
    ReturnState.RETURNED: "returned",
}
_SI_PREFIXES: Final = ((1e12, "T"), (1e9, "G"), (1e6, "M"))
_CAVEAT: Final = (
    "This has no part in the verdict. A metric may have moved for another reason, such as the experiment's own "
    "requests, and one that is not listed may still have been affected."
)


def with_wording(moved: MovedMetrics, task_id: str) -> MovedMetrics:
    """Return the result of a search with its summary, its notes and the texts of its metrics filled in."""
    metrics = []
    for metric in moved.metrics:
        observed = format_duration(metric.observed_seconds)
        last_reading = "before the faults ended" if metric.after is None else f"{observed} after the faults"
        state_text = _STATE_TEXTS[metric.state].format(observed=observed, last_reading=last_reading)
        if moved.is_reliable and not metric.is_reliable:
            state_text += f" (unreliable: {metric.history_readings} readings of history)"
        metrics.append(replace(metric, label=metric.name + _QUANTITY_SUFFIXES[metric.quantity], state_text=state_text))
    return replace(moved, metrics=tuple(metrics), summary=_summary(moved), notes=tuple(_notes(moved, task_id)))


def format_labels(metric: MovedMetric) -> str:
    """Return the labels of a series as in PromQL, or an empty string if it has none."""
    pairs = [f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in sorted(metric.labels.items())]
    return "{" + ", ".join(pairs) + "}" if pairs else ""


def _format_series(metric: MovedMetric) -> str:
    """Return the name, the labels and the quantity of a series."""
    return metric.name + format_labels(metric) + _QUANTITY_SUFFIXES[metric.quantity]


def value_cells(metric: MovedMetric) -> list[str]:
    """Return the value before the faults, the value under them, and the latest value."""
    return [_format_value(value) for value in (metric.before, metric.during, metric.after)]


def metric_line(metric: MovedMetric) -> str:
    """Return a moved metric as one line of text."""
    before, during, latest = value_cells(metric)
    values = f"from {before} to {during}"
    if metric.after is not None and metric.state is not ReturnState.RETURNED:
        values += f", then {latest}"
    is_unknown = metric.state in (ReturnState.NOT_KNOWN_YET, ReturnState.OTHER_FAULT, ReturnState.NO_READINGS)
    state = f"whether it returns is {metric.state_text}" if is_unknown else metric.state_text
    return f"{_format_series(metric)}: {values}; {state}"


def _format_value(value: float | None) -> str:
    if value is None:
        return "–"
    for factor, prefix in _SI_PREFIXES:
        if abs(value) >= factor:
            return f"{value / factor:.4g}\N{NO-BREAK SPACE}{prefix}"
    return format_count(round(value)) if abs(value) >= 100 else f"{value:.3g}"


def _summary(moved: MovedMetrics) -> str:
    if not moved.compared_series:
        return f"No metrics were compared: {_reason_for_no_comparison(moved)}."
    compared = format_count(moved.compared_series)
    summary = f"None of the {compared} compared series moved far outside its earlier range"
    if moved.moved_series:
        summary = f"{format_count(moved.moved_series)} of {compared} series moved during the faults"
    if moved.not_returned_series:
        summary += f", and {format_count(moved.not_returned_series)} did not return"
    if moved.still_away_series:
        summary += f"; {format_count(moved.still_away_series)} had not come back at the last reading"
    if moved.is_reliable:
        return f"{summary}."
    return (
        f"{summary}. This is unreliable: the history has only {moved.history_readings} readings without faults, "
        f"and should have {RELIABLE_HISTORY_READINGS}."
    )


def _reason_for_no_comparison(moved: MovedMetrics) -> str:
    if moved.problem is not None:
        return _describe_problem(moved.problem, moved)
    if moved.sparse_series:
        return (
            f"no series at {moved.server} has {MIN_HISTORY_READINGS} earlier readings without any fault, "
            "and several since the faults began"
        )
    if moved.omitted_jobs:
        return f"the jobs at {moved.server} have too many series"
    return f"no series of that time were found at {moved.server}, apart from any of raftchaos and Prometheus itself"


def _describe_problem(problem: SearchProblem, moved: MovedMetrics) -> str:
    detail = f" ({_plain(moved.problem_detail)})" if moved.problem_detail else ""
    match problem:
        case SearchProblem.NEEDS_OPERATOR:
            return "searching Prometheus needs the role operator"
        case SearchProblem.CREDENTIALS_NOT_STORED:
            return (
                "the probe's headers, credentials and values from the environment are not kept after the experiment. "
                "Set the address with --set, and use a header whose value is `{valueFrom: NAME}`"
            )
        case SearchProblem.NO_QUERY_API:
            return f"the server at {moved.server} does not respond to PromQL queries{detail}"
        case SearchProblem.QUERY_FAILED:
            return f"the Prometheus at {moved.server} could not be queried{detail}"
        case SearchProblem.PEER_FAILED:
            return f"no peer that queries {moved.server} has responded{detail}"
        case SearchProblem.TIME_LIMIT:
            return f"the queries to {moved.server} did not finish within {limits.MOVED_METRICS_TIMEOUT:g} s"


def _notes(moved: MovedMetrics, task_id: str) -> Iterator[str]:
    if moved.complete_at_ms is not None:
        yield (
            f"The faults had only just ended. To see which metrics do not return, run `raftchaos report {task_id}` "
            f"after {time_of_day(moved.complete_at_ms)}."
        )
    if moved.compared_series:
        yield from _comparison_notes(moved)
    left_out = []
    if moved.omitted_jobs:
        left_out.append(_jobs(moved.omitted_jobs))
    if moved.partial_jobs:
        left_out.append(f"some series of {_jobs(moved.partial_jobs)}")
    if moved.omitted_servers:
        left_out.append(f"all of {format_names(moved.omitted_servers)}")
    if left_out:
        yield f"Left out to limit the queries: {'; '.join(left_out)}."


def _comparison_notes(moved: MovedMetrics) -> Iterator[str]:
    if moved.problem is not None:
        yield f"The search is incomplete: {_describe_problem(moved.problem, moved)}."
    if moved.has_other_faults:
        yield "The faults of another task were active at the same time."
    if moved.coarse_jobs:
        yield f"The faults were too short for the scrapes of {_jobs(moved.coarse_jobs)}, so only lasting changes show."
    yield _CAVEAT
    scope = f"The series are from {_jobs(moved.compared_jobs)} at {moved.server}."
    if moved.sparse_series:
        scope += f" Another {format_count(moved.sparse_series)} had too few readings to compare."
    if moved.moved_series > len(moved.metrics):
        scope += f" The report lists {len(moved.metrics)} of those that moved."
    yield scope


def _plain(text: str) -> str:
    """Return a server's text without backticks, which would mark a part of it as code."""
    return text.replace("`", "'")


def _jobs(names: Sequence[str]) -> str:
    noun = "job" if len(names) == 1 else "jobs"
    return f"the {noun} {join_names([_plain(name) or '(none)' for name in names])}"
