"""The wording of what a scan covered: the matrix, what the scan did not reach, and what it did not touch."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.model.api.scan_report import DependencyMatrix, MatrixCell, MatrixRow
from raftchaos.model.scan.outcomes import OutcomeKind
from raftchaos.model.scan.results import (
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
    NotReachedReason.UNREADABLE_PROTOCOL: "raftchaos cannot tell which of the calls write",
    NotReachedReason.NO_INDEPENDENT_REQUEST: "add a request that does not use it, such as a health check",
    NotReachedReason.NOT_CONCURRENT: "this needs concurrent HTTP requests. Name some with `--url`",
    NotReachedReason.TOO_MANY_CALLS: "there are more calls than a scan tries",
    NotReachedReason.FAULT_REFUSED: "the fault could not be injected into this proxy",
    NotReachedReason.SIMILAR_FINDING: "it was skipped to save time, because a similar trial has a finding",
    NotReachedReason.SERVICE_DOWN: "the service was down, and could not be restarted",
    NotReachedReason.WRITES_NOT_ALLOWED: "requests that write are sent only with `--allow-writes`",
    NotReachedReason.CANNOT_BUILD: "the OpenAPI document has no usable example. Give one with `--url`",
    NotReachedReason.NOT_REPEATABLE: (
        "a request that appears destructive is sent only if you name it. Use `--url 'METHOD URL[ BODY]'`, or an "
        "application's `sequence` that creates what it deletes"
    ),
    NotReachedReason.TOO_MANY_REQUESTS: "there are more requests than a scan tries. Select some with `--url`",
    NotReachedReason.UNUSED_BY_JOBS: "the worker did not call it while it did jobs",
    NotReachedReason.NO_EFFECT: "the worker made no call that the fault affects",
    NotReachedReason.NO_BACKLOG: "the worker was faster than the producer. Let each job sleep for 50 ms",
    NotReachedReason.JOB_NOT_HIT: "the fault may have fallen between jobs. Let each job sleep for 50 ms, and use a "
    "producer that works without the worker",
    NotReachedReason.TOO_FEW_RESETS: "the worker reconnects too slowly for more than 20 resets in a row",
    NotReachedReason.FAILS_WITHOUT_FAULT: "the worker or its jobs failed, although the fault had no effect",
    NotReachedReason.CANNOT_COUNT_JOBS: "jobs could no longer be enqueued or counted",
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


class _Scope(NamedTuple):
    """Parts of a scan: every combination of these checks, requests and dependencies. An empty name means "all"."""

    checks: tuple[str, ...]
    requests: tuple[str, ...]
    dependencies: tuple[str, ...]
    calls: tuple[str, ...]


def describe_not_reached(result: ScanResult) -> tuple[str, ...]:
    """Return sentences about the parts of a scan that have no result. Similar parts share a sentence."""
    scopes_by_explanation: dict[str, list[_Scope]] = {}
    for part in result.not_reached:
        check = check_label(part.check) if part.check else ""
        request = request_label(part.request) if part.request else ""
        scope = _Scope((check,), (request,), (part.dependency,), tuple(part.calls))
        scopes_by_explanation.setdefault(explain_not_reached(part, result), []).append(scope)
    sentences = []
    for explanation, scopes in scopes_by_explanation.items():
        merged = _merge(_merge(_merge(scopes, "checks"), "requests"), "dependencies")
        sentences += [f"{without_backticks(_describe_scope(scope))}: {explanation}." for scope in merged]
    return tuple(sentences)


def _merge(scopes: Iterable[_Scope], field: str) -> list[_Scope]:
    """Merge the scopes that differ only in one field. Merging any others would claim combinations that are untrue."""
    names_by_rest: dict[_Scope, list[str]] = {}
    for scope in scopes:
        names_by_rest.setdefault(scope._replace(**{field: ()}), []).extend(getattr(scope, field))
    return [
        rest._replace(**{field: () if "" in names else tuple(dict.fromkeys(names))})
        for rest, names in names_by_rest.items()
    ]


def _describe_scope(scope: _Scope) -> str:
    """Return a phrase such as "Timeout for GET /cart at redis"."""
    subject = " at ".join(format_names(names) for names in (scope.requests, scope.dependencies) if names)
    if subject and scope.calls:
        subject += f" ({format_names(scope.calls)})"
    if not scope.checks:
        return subject or "The remaining checks"
    check_names = as_sentence(format_names(scope.checks)).removesuffix(".")
    return f"{check_names} for {subject}" if subject else check_names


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
