"""The wording of what a scan covered: the matrix, what the scan did not reach, and what it did not touch."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.model.api.scan_report import DependencyMatrix, MatrixCell, MatrixRow
from raftchaos.model.scan.outcomes import OutcomeKind
from raftchaos.model.scan.results import (
    CheckName,
    DependencyNeed,
    Need,
    NotReached,
    NotReachedReason,
    ScanResult,
    UntouchedDestination,
)
from raftchaos.model.scan.untouched import OVERRIDABLE_REASONS, UntouchedReason, describe_untouched
from raftchaos.report.scan.findings import check_label, describe_outcome, request_label, without_backticks
from raftchaos.report.text import as_sentence, format_names

_NEED_LABELS: Final = {
    Need.REQUIRED: "required",
    Need.OPTIONAL: "optional",
    Need.UNUSED: "-",
    Need.NOT_TRIED: "not tried",
}
_MAX_LISTED_OWN_PORTS: Final = 2
"""A service may have a helper or two on fixed ports, which the user will recognize."""
_LEGEND: Final = "A request fails without a required dependency, and works without an optional one."

_NOT_REACHED_REASONS: Final = {
    NotReachedReason.REQUEST_FAILS: "it fails even without faults",
    NotReachedReason.NO_CALLS: "no request called it. Add a request that does",
    NotReachedReason.CALL_NOT_HIT: "the call was not made again, perhaps because of a cache",
    NotReachedReason.NOT_REPRODUCED: "a problem showed once, but could not be confirmed",
    NotReachedReason.UNREADABLE_PROTOCOL: "raftchaos cannot tell reads from writes on this connection",
    NotReachedReason.NO_INDEPENDENT_REQUEST: "add a request that does not use it, such as a health check",
    NotReachedReason.NOT_CONCURRENT: "this needs concurrent HTTP requests. Name some with `--url`",
    NotReachedReason.TOO_MANY_CALLS: "there are more calls than a scan tries",
    NotReachedReason.FAULT_REFUSED: "the fault could not be injected into this proxy",
    NotReachedReason.SIMILAR_FINDING: "it was skipped to save time, because a similar trial has a finding",
    NotReachedReason.SERVICE_DOWN: "the service was down, and could not be restarted",
    NotReachedReason.WRITES_NOT_ALLOWED: "requests that write are sent only with `--allow-writes`",
    NotReachedReason.CANNOT_BUILD: "the OpenAPI document has no usable example. Give one with `--url`",
    NotReachedReason.NOT_REPEATABLE: "such a request works only once. Make it part of an application's `sequence`",
    NotReachedReason.TOO_MANY_REQUESTS: "there are more requests than a scan tries. Select some with `--url`",
    NotReachedReason.OUT_OF_TIME: "the time was up. Raise `--max-duration`",
    NotReachedReason.CANCELED: "the scan was stopped",
}


def dependency_matrix(result: ScanResult) -> DependencyMatrix:
    """Return the matrix of requests and dependencies."""
    dependencies = tuple(dependency.name for dependency in result.dependencies)
    rows = []
    for request in result.requests:
        needs = {need.dependency: need for need in request.needs}
        cells = (_matrix_cell(needs.get(name, DependencyNeed(name, Need.NOT_TRIED))) for name in dependencies)
        rows.append(MatrixRow(request.name, tuple(cells)))
    notes = (
        f"{request_label(request.name)} fails when {' and '.join(combination)} are down together."
        for request in result.requests
        for combination in request.failing_combinations
    )
    return DependencyMatrix(dependencies, tuple(rows) if dependencies else (), tuple(notes), _LEGEND)


def _matrix_cell(need: DependencyNeed) -> MatrixCell:
    text = _NEED_LABELS[need.need]
    if need.need is Need.REQUIRED and need.outcome is not None:
        if need.outcome.kind is OutcomeKind.BAD_STATUS:
            text += f" ({need.outcome.status})"
        elif need.outcome.kind is OutcomeKind.NO_RESPONSE:
            text += " (hangs)"
    return MatrixCell(need.need, text)


def explain_not_reached(part: NotReached, result: ScanResult) -> str:
    """Return a clause that says why a part of a scan has no result."""
    if part.reason is NotReachedReason.NO_CALLS and not part.dependency:
        return "no call to a dependency was seen"
    if part.reason is NotReachedReason.REQUEST_FAILS:
        outcomes = {request.name: request.normal_outcome for request in result.requests}
        if part.request in outcomes:
            return without_backticks(f"it {describe_outcome(outcomes[part.request])} even without faults")
    return _NOT_REACHED_REASONS[part.reason]


def describe_not_reached(result: ScanResult) -> tuple[str, ...]:
    """Return a sentence for each reason why parts of a scan have no result."""
    parts_by_explanation: dict[str, list[NotReached]] = {}
    for part in result.not_reached:
        parts_by_explanation.setdefault(explain_not_reached(part, result), []).append(part)
    return tuple(
        f"{without_backticks(_scope(parts))}: {explanation}." for explanation, parts in parts_by_explanation.items()
    )


def _scope(parts: Sequence[NotReached]) -> str:
    """Return the checks, requests and dependencies of some parts, such as "Timeout for GET /cart at redis"."""
    checks: list[CheckName] = list(dict.fromkeys(part.check for part in parts if part.check))
    requests = _distinct_names(request_label(part.request) for part in parts if part.request)
    dependencies = _distinct_names(part.dependency for part in parts)
    calls = _distinct_names(call for part in parts for call in part.calls)
    scope = " at ".join(names for names in (requests, dependencies) if names)
    if scope and calls:
        scope += f" ({calls})"
    if not all(part.check for part in parts):
        return scope or "The remaining checks"
    check_names = as_sentence(format_names([check_label(check) for check in checks])).removesuffix(".")
    return f"{check_names} for {scope}" if scope else check_names


def _distinct_names(names: Iterable[str]) -> str:
    return format_names([name for name in dict.fromkeys(names) if name])


def describe_destinations(destinations: Sequence[UntouchedDestination]) -> tuple[str, ...]:
    """Return sentences about the destinations that got no faults, beginning with those that the user can allow.

    The command's own ports share one sentence, because a test command may listen on a new one in every run.
    """
    own_ports = [destination for destination in destinations if destination.reason == UntouchedReason.OWN_PROCESS]
    others = [destination for destination in destinations if destination.reason != UntouchedReason.OWN_PROCESS]
    others.sort(key=lambda destination: destination.reason not in OVERRIDABLE_REASONS)
    if len(own_ports) <= _MAX_LISTED_OWN_PORTS:
        return tuple(map(_describe_destination, [*others, *own_ports]))
    first_address = without_backticks(own_ports[0].address)
    summary = f"{first_address} and {len(own_ports) - 1} other addresses: they are part of the command itself."
    return (*map(_describe_destination, others), summary)


def _describe_destination(destination: UntouchedDestination) -> str:
    text = f"{without_backticks(destination.address)}: {describe_untouched(destination.reason)}."
    return f"{text} Allow faults with `--allow-host`." if destination.reason in OVERRIDABLE_REASONS else text
