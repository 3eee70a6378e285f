"""Runs a program twice before the scan, to find its steps and to see that it can be repeated."""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.scan.inputs.declared_requests import has_delivery_id, looks_like_webhook
from raftchaos.scan.inputs.plan import ScanNotStarted, StartProblem
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.sentences import describe_outcome
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepCounter, StepKey, common_patterns, display_name
from raftchaos.scan.workloads.flows.program import ProgramFlow, ProgramRequest, StepBaseline
from raftchaos.scan.workloads.flows.runner import FlowRunner, StepDescription
from raftchaos.scan.workloads.flows.step_names import name_steps
from raftchaos.scan.workloads.flows.values import find_sources
from raftchaos.scan.workloads.http.readiness import GATEWAY_STATUSES

_RETRY_SECONDS: Final = 0.5
_STARTING_SECONDS: Final = 5.0
"""How long a service that already responds may still refuse a port, or answer with 503."""
_OWN_DATA_HINT: Final = (
    "the scan runs a flow hundreds of times, so let it create its own data in each run, with new names or IDs"
)


async def discover_steps(
    flow: ProgramFlow, runner: FlowRunner, taken_names: Collection[str], timeout: float, guard: TrafficGuard
) -> list[ProgramRequest]:
    """Teach a flow its steps, and return the requests of both runs.

    Args:
        taken_names: The names of other requests, which the steps must not have.
        timeout: The seconds after which a request is taken for a long poll, and no longer keeps others waiting.
        guard: Decides before each run but the first whether the flow may be repeated.

    Raises:
        ScanNotStarted: The flow fails, sends no request to the service, or cannot or may not be repeated.
        CaptureUnavailable: Its connections cannot be captured.
    """
    flow.other_request_seconds = timeout
    await runner.run_through(flow)
    give_up_at = guard.clock() + _STARTING_SECONDS
    while _may_be_starting(flow) and guard.clock() < give_up_at:
        await asyncio.sleep(_RETRY_SECONDS)
        await guard.check(awaits_later_work=False)
        await runner.run_through(flow)
    # A flow may test the rate limit. So the scan hides status 429 from the flow only if the flow has failed after one.
    refusals = {index for index, request in enumerate(flow.requests) if request.outcome.is_rate_limited}
    has_worked = flow.failure is None and any(request.outcome.is_good for request in flow.requests)
    flow.usual_refusals = refusals if has_worked else set()
    await guard.check(awaits_later_work=any(request.writes for request in flow.requests))
    if refusals and not has_worked:
        await runner.run_through(flow)
    _check_first_run(flow)
    first_run = flow.requests
    await runner.run_through(flow)
    second_run = flow.requests
    if flow.failure is not None:
        raise _not_repeatable_error(flow, f"in its second run, {flow.failure.detail}; {flow.describe_output()}")

    patterns = common_patterns(*([request.pattern for request in run] for run in (first_run, second_run)))
    first_requests = _answered_steps(first_run, patterns)
    second_requests = _answered_steps(second_run, patterns)
    declarations = {
        key: (first_requests[key].declaration, request.declaration)
        for key, request in second_requests.items()
        if key in first_requests
    }
    steps = {}
    step_requests = []
    for key, name in name_steps(declarations, patterns, taken_names).items():
        first = first_requests[key]
        request = second_requests[key]
        if first.outcome.is_good and not request.outcome.is_good:
            outcomes = f"{describe_outcome(first.outcome)} in its first run, but {describe_outcome(request.outcome)}"
            raise _not_repeatable_error(flow, f"{name} {outcomes} in its second")
        if not _is_server_error(request):
            steps[key] = (_describe(name, first), _baseline(first, request))
            step_requests.append(request)
    slow_requests = (request for request in (*first_run, *second_run) if request.response and not request.period)
    counter = StepCounter(patterns)
    slow_keys = (counter.count(request.pattern) for request in slow_requests)
    flow.slow_requests = list(dict.fromkeys(display_name(key[0], patterns) for key in slow_keys if key is not None))
    if flow.slow_requests and not steps:
        raise ScanNotStarted.because(
            StartProblem.NO_WORKING_REQUEST,
            f"`{flow.name}` has no step to scan: {format_names(flow.slow_requests)} took longer than {timeout:g} s",
            hint="raise --timeout above the time that the slowest request takes without faults",
        )
    if not steps:
        raise _not_repeatable_error(flow, "its two runs had no request in common")
    sources = find_sources([first_requests[key].exchange for key in steps], [each.exchange for each in step_requests])
    for (key, (description, baseline)), positions in zip(list(steps.items()), sources, strict=True):
        steps[key] = (replace(description, needed_positions=frozenset(positions)), baseline)
    flow.learn_steps(steps)
    flow.irregular_writes = list(
        dict.fromkeys(str(request.pattern) for request in second_run if request.writes and request not in step_requests)
    )
    return [*first_run, *second_run]


def _may_be_starting(flow: ProgramFlow) -> bool:
    if flow.failure is None:
        return False
    if not flow.requests:
        return any(flow.other_destinations.values())
    outcome = flow.requests[-1].outcome
    return outcome.kind is OutcomeKind.NO_CONNECTION or outcome.status in GATEWAY_STATUSES


def _is_server_error(request: ProgramRequest) -> bool:
    return (request.outcome.status or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR


def _check_first_run(flow: ProgramFlow) -> None:
    """Raise `ScanNotStarted` unless the flow has worked. A script may exit with 0 whatever it has got."""
    if not flow.requests:
        raise _no_request_error(flow)
    failed_writes = [request for request in flow.requests if request.writes and _is_server_error(request)]
    if flow.failure is not None:
        problem = f"{flow.failure.detail}; {flow.describe_output()}"
    elif failed_writes or not any(request.outcome.is_good for request in flow.requests):
        request = (failed_writes or flow.requests)[0]
        problem = f"{request.pattern} {describe_outcome(request.outcome)}"
    else:
        return
    raise ScanNotStarted.because(
        StartProblem.FLOW_FAILS,
        f"`{flow.name}` fails even without faults: {problem}",
        hint="start the service yourself, and correct the flow until it passes twice in a row",
    )


def _no_request_error(flow: ProgramFlow) -> ScanNotStarted:
    message = f"`{flow.name}` sent no HTTP request to the service"
    hint = "let the flow use the address of the scanned service"
    if flow.has_unreadable_traffic:
        hint = "the scan reads only HTTP/1 without TLS from a flow, so let it use an address with http://"
    elif flow.other_destinations:
        addresses = (
            f"{address} (closed)" if is_closed else address for address, is_closed in flow.other_destinations.items()
        )
        message += f", and connected only to {', '.join(addresses)}"
        hint += "; if one of these is a proxy in front of it, add a request to that address with --url"
    elif flow.failure is not None:
        hint = "run the flow yourself, and correct it until it passes"
    return ScanNotStarted.because(StartProblem.FLOW_FAILS, f"{message}; {flow.describe_output()}", hint=hint)


def _not_repeatable_error(flow: ProgramFlow, problem: str) -> ScanNotStarted:
    message = f"`{flow.name}` cannot be repeated: {problem}"
    return ScanNotStarted.because(StartProblem.FLOW_NOT_REPEATABLE, message, hint=_OWN_DATA_HINT)


def _answered_steps(run: Sequence[ProgramRequest], patterns: Sequence[RequestPattern]) -> dict[StepKey, ProgramRequest]:
    counter = StepCounter(patterns)
    keys = [counter.count(request.pattern) for request in run]
    return {key: request for key, request in zip(keys, run, strict=True) if key is not None and request.period}


def _describe(name: str, request: ProgramRequest) -> StepDescription:
    return StepDescription(
        name=name,
        writes=request.writes,
        is_webhook=looks_like_webhook(request.declaration),
        has_delivery_id=has_delivery_id(request.declaration),
        may_be_copied=not request.writes,
        first_send=request.period,
    )


def _baseline(first: ProgramRequest, second: ProgramRequest) -> StepBaseline:
    """Return the baseline of a step. An error in only the first run, which meets a cold service, is not usual."""
    usual = [request for request in (first, second) if request.outcome.is_good == second.outcome.is_good]
    responses = [request.response for request in usual if request.response is not None]
    return StepBaseline(responses, first.exchange, second.exchange)
