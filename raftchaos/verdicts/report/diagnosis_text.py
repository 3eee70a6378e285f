"""The wording of diagnoses. The command line, all report formats, the console and the MCP server show these sentences.

The first sentence of a diagnosis states only what was measured. Likely causes belong in the advice.
"""

from http import HTTPStatus
from typing import assert_never

from raftchaos.common.text import format_names
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.reports import fixes
from raftchaos.reports.text import as_sentence
from raftchaos.verdicts.results import diagnosis as diagnoses
from raftchaos.verdicts.results.diagnosis import Diagnosis, ReportedDiagnosis
from raftchaos.verdicts.results.report import SERVER_ERROR_CLASS
from raftchaos.verdicts.wording.service_sentences import Advice, describe_requests


def describe_diagnosis(diagnosis: Diagnosis) -> ReportedDiagnosis:
    """Return a diagnosis together with its description and its advice, both in full sentences."""
    text, advice = _text_and_advice(diagnosis)
    return ReportedDiagnosis(diagnosis, text, advice)


def _text_and_advice(diagnosis: Diagnosis) -> tuple[str, str]:  # noqa: C901 - one flat case for each diagnosis
    request = diagnosis.request
    names = format_names(diagnosis.dependencies)
    during = f"During the fault at {names}" if names else "During the fault"
    cause = fixes.errors_from(names)
    match diagnosis:
        case diagnoses.ObservedFailure(finding=finding):
            is_broken = finding.result is ServiceResult.NOT_RECOVERED
            sentences = (as_sentence(finding.text), describe_requests(finding.requests, is_broken=is_broken))
            return " ".join(filter(None, sentences)), finding.advice or ""
        case diagnoses.JobsStopped(waiting=waiting, seconds=seconds):
            return (
                f'No job of "{request}" finished for {seconds} s, with {waiting} waiting.',
                fixes.resume_work(names or "a dependency"),
            )
        case diagnoses.NoRecoveryUnderFault(limit_seconds=limit_seconds):
            return (
                f"{during}, {request} still failed after {limit_seconds:g} s, in which the service had to recover.",
                fixes.leave_old_connections(names or "each dependency"),
            )
        case diagnoses.NoTimeout():
            return f"{during}, {request} {_wait(diagnosis.waited_ms, diagnosis.was_answered)}.", fixes.add_timeout(
                names
            )
        case diagnoses.LatencyAmplified():
            return _amplification(diagnosis, names)
        case diagnoses.UnhandledError(status=status):
            outcome = f"got status {status}" if status else "lost its connection without a response"
            if status == SERVER_ERROR_CLASS:
                outcome = "got server errors or broken responses"
            return (
                f"{during}, {request} {outcome}.",
                f"This looks like an unhandled error: find it in the service's log. Catch {cause}, and use a fallback "
                "or respond with 503.",
            )
        case diagnoses.NoFallback():
            return _no_fallback(diagnosis, during)
        case diagnoses.WrongStatus():
            return _wrong_status(diagnosis, during, names)
        case diagnoses.IncompleteResponse(failure=failure):
            return (
                f"{during}, {request} got an incomplete or wrong response: {describe_failure(failure)}.",
                f"Clients may take it for a success. {fixes.report_failure(names)}",
            )
        case diagnoses.ProcessExited(came_back=came_back):
            ending = "for a while" if came_back else "and still did when the experiment ended"
            return (
                f"After the fault{f' at {names}' if names else ''} began, the service refused connections for "
                f"{request} {ending}.",
                _exit_advice(names),
            )
        case diagnoses.NoReconnect(failed_requests=failed_requests, calls=calls, unit=unit):
            return (
                f"After the fault had ended, {request} failed {failed_requests} more times, while the number of {unit} "
                f"to {names} was {calls}: the service did not reconnect.",
                fixes.reconnect(names),
            )
        case diagnoses.SlowRecovery():
            return _slow_recovery(diagnosis, names)
        case diagnoses.FaultInFront(proxy=proxy):
            return (
                f"The fault was at the proxy {proxy}, so it hit {request} directly.",
                f"Keep the fault away from {proxy}. Only a fault at a dependency shows how the service copes with it.",
            )
        case _:
            assert_never(diagnosis)


def _wait(waited_ms: float, was_answered: bool) -> str:
    return f"took {_duration(waited_ms)}" if was_answered else f"got no response within {_duration(waited_ms)}"


def _exit_advice(names: str) -> str:
    if not names:
        return "Its process was not running or not listening. Run a second instance that takes over meanwhile."
    return f"Its process has probably exited: read the end of its log. {fixes.keep_running(names)}"


def _amplification(diagnosis: diagnoses.LatencyAmplified, names: str) -> tuple[str, str]:
    unit = diagnosis.unit
    total = _duration(diagnosis.waited_ms)
    if not diagnosis.was_answered:
        total = f"more than {total}"
    effect = f"A delay of {_duration(diagnosis.delay_per_call_ms)} at {names} became {total} for {diagnosis.request}"
    if diagnosis.calls_per_request is None:
        return (
            f"{effect}.",
            f"Look for {unit} to {names} that run one after another, for retries, and for requests that queue for a "
            "connection.",
        )
    return (
        f"{effect}, because one request makes {diagnosis.calls_per_request:.0f} {unit} in sequence.",
        fixes.make_fewer_calls(names, unit),
    )


def _no_fallback(diagnosis: diagnoses.NoFallback, during: str) -> tuple[str, str]:
    meaning = "it had too many requests" if diagnosis.status == HTTPStatus.TOO_MANY_REQUESTS else "it was unavailable"
    advice = advise_fallback(diagnosis)
    return (
        f"{during}, {diagnosis.request} got status {diagnosis.status}: the service reported that {meaning}.",
        " ".join((advice.fix, *advice.alternatives)),
    )


def advise_fallback(diagnosis: diagnoses.NoFallback) -> Advice:
    """Return the fix for a request that had to keep working, and how to demand less of it."""
    if diagnosis.is_assertion:
        alternative = "lower or remove the assertion `minSuccessRate`"
    else:
        alternative = "test only that it recovers: set `during: [before, after]` in the probe"
    fix = fixes.add_fallback(format_names(diagnosis.dependencies))
    return Advice(fix, (f"If this request may fail meanwhile, {alternative}.",))


def _slow_recovery(diagnosis: diagnoses.SlowRecovery, names: str) -> tuple[str, str]:
    fault = f"the fault at {names}" if names else "the fault"
    example = f" ({describe_failure(diagnosis.failure)})" if diagnosis.failure else ""
    limit = "maxRecoverySeconds" if diagnosis.is_assertion else "recoveryTimeoutSeconds"
    return (
        f"After {fault} had ended, {diagnosis.request} failed {diagnosis.failed_requests} more times{example}: "
        f"the service did not recover within {diagnosis.limit_seconds:g} s.",
        f"{fixes.recover_sooner()} If the service recovers by itself, and its delay is acceptable, raise `{limit}`.",
    )


def _wrong_status(diagnosis: diagnoses.WrongStatus, during: str, names: str) -> tuple[str, str]:
    if diagnosis.redirect:
        outcome = f"was redirected to {diagnosis.redirect} (status {diagnosis.status})"
    else:
        outcome = f"got status {diagnosis.status}"
    advice = fixes.correct_status(names, diagnosis.status, is_redirect=bool(diagnosis.redirect))
    return f"{during}, {diagnosis.request} {outcome}.", advice


def _duration(milliseconds: float) -> str:
    """Format a duration with two significant digits, which is the precision of the latency histograms."""
    rounded_ms = float(f"{milliseconds:.2g}")
    return f"{rounded_ms:g} ms" if rounded_ms < 1000 else f"{rounded_ms / 1000:g} s"
