"""The errors of a scan that cannot begin. Each says what was found, and what to do about it."""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedReason, describe_untouched
from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.plan import ScanNotStarted, ScanPlan, StartProblem
from raftchaos.scan.model.named_proxies import PROXY_EXAMPLE
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.workflow.environment import ScanEnvironment
from raftchaos.scan.workloads.http.service import silent_command_error

_MAX_LISTED: Final = 5
"""The number of requests, files or destinations that an error message lists."""


def no_response_error(environment: ScanEnvironment, problem: str) -> ScanNotStarted:
    """Return the error for a service that has not become ready in time."""
    message = f"{problem} within {environment.plan.start_timeout:g} s"
    if environment.program is None:
        hint = (
            "start the service first; if it needs the proxies for that, raise --start-timeout and start it afterwards"
        )
        return ScanNotStarted.because(StartProblem.NO_RESPONSE, message, hint=hint)
    return silent_command_error(message, environment.program)


def no_working_request_error(
    environment: ScanEnvironment, origin: str, failures: Mapping[str, Outcome]
) -> ScanNotStarted:
    """Return the error for a service at which all the user's requests fail, given their outcomes by name."""
    if all(outcome.kind is OutcomeKind.NO_RESPONSE for outcome in failures.values()):
        return no_response_error(environment, f"{origin} accepted connections, but did not respond")
    lines = _listing([f"{name}: {outcome.detail}" for name, outcome in failures.items()])
    output = "" if environment.program is None else f"\n{environment.program.describe_output()}"
    return ScanNotStarted.because(
        StartProblem.NO_WORKING_REQUEST,
        f"no request works, even without faults:{lines}{output}",
        hint="correct the requests; if they need a login, add --header, or describe it with `raftchaos init`; "
        "if the service was still starting, allow more time with --start-timeout",
    )


def no_operation_error(
    plan: ScanPlan, left_out: Sequence[str], login_advice: str | None, *, is_out_of_time: bool
) -> ScanNotStarted:
    """Return the error for an OpenAPI document of which no request could be made. `left_out` has the reasons."""
    if is_out_of_time:
        message = "no operation of the OpenAPI document has worked before the time was up"
        return ScanNotStarted.because(StartProblem.NO_WORKING_REQUEST, message, hint="raise --max-duration")
    message = "the OpenAPI document has no operation that the scan can and may send"
    hint = "name requests with --url" if plan.allow_writes else "name requests with --url, or add --allow-writes"
    return ScanNotStarted.because(
        StartProblem.NO_WORKING_REQUEST,
        f"{message}:{_listing(left_out)}" if left_out else message,
        hint=login_advice or hint,
    )


def left_out_include_error(operation: str) -> ScanNotStarted:
    """Return the error for an operation that `--include` names exactly, and that cannot be scanned."""
    message = f"--include names {operation}, which is left out"
    return ScanNotStarted.because(StartProblem.NO_WORKING_REQUEST, message, hint="the list above says why")


def unknown_webhook_error(pattern: str, request_names: Sequence[str]) -> UsageError:
    """Return the error for a pattern of `--webhook` that matches none of the requests."""
    return UsageError(f"--webhook {pattern!r} names no request", hint=f"the requests are:{_listing(request_names)}")


def unknown_set_up_error(pattern: str, step_names: Sequence[str]) -> UsageError:
    """Return the error for a pattern of `--set-up` that matches none of the steps of the user's flows."""
    hint = f"the steps are:{_listing(step_names)}" if step_names else "it applies only to the steps of your flows"
    return UsageError(f"--set-up {pattern!r} names no step", hint=hint)


def no_proxy_error(plan: ScanPlan) -> ScanNotStarted:
    """Return the error for a service whose connections are not captured, and that has no named proxy."""
    advice = "" if plan.starts_program else "put the command that starts your service after `--`, or "
    return ScanNotStarted.because(
        StartProblem.NO_DEPENDENCY,
        "the scan has no proxy for a dependency, so there is nothing to inject faults into",
        hint=f"{advice}add a proxy for each dependency, as with {PROXY_EXAMPLE}, and point your service at it",
    )


def no_dependency_error(
    environment: ScanEnvironment, login_advice: str | None = None, *, is_batch_job: bool = False
) -> ScanNotStarted:
    """Return the error for a program that has called nothing into which faults may be injected."""
    program = environment.program
    if program is None or not program.is_captured:
        return no_proxy_error(environment.plan)
    if login_advice is not None:
        message = "the operations that work without a login use no dependency, and the others get 401 or 403"
        return ScanNotStarted.because(StartProblem.LOGIN_FAILS, message, hint=login_advice)

    message = f"{program.subject} connected to no dependency that may get faults"
    sqlite_files = environment.public_names(environment.sqlite.opened_files())
    if sqlite_files:
        message += f". It uses SQLite ({', '.join(sqlite_files[:_MAX_LISTED])})"
    untouched = environment.untouched_destinations()
    if untouched:
        lines = _listing([f"{entry.address}: {describe_untouched(entry.reason)}" for entry in untouched])
        message += f". These connections got no proxy:{lines}"

    if any(entry.reason in OVERRIDABLE_REASONS for entry in untouched):
        hint = "if it is safe to disturb your connections to one of them, name it with --allow-host"
    elif any(entry.reason == UntouchedReason.OTHER_USER for entry in untouched):
        hint = "let the service connect through TCP, as to 127.0.0.1, and not through the Unix socket"
    elif sqlite_files:
        hint = _advise_on_sqlite(environment.plan, is_batch_job=is_batch_job)
    else:
        hint = _advise_on_work(environment.plan, is_batch_job=is_batch_job)
    return ScanNotStarted.because(StartProblem.NO_DEPENDENCY, message, hint=hint)


def _advise_on_work(plan: ScanPlan, *, is_batch_job: bool) -> str:
    """Return the hint for a program that has made no connection at all."""
    if plan.worker is not None:
        hint = "stop any other worker of this queue"
    elif is_batch_job:
        hint = "give the batch job something to do in each run"
    else:
        hint = "choose requests that use a database, a cache or another service"
    if plan.compose is None:
        hint += "; for a service in Docker Compose, use --compose SERVICE"
    # A single read of SQLite can be too brief to be seen.
    return f"{hint}; if it uses SQLite, {_advise_on_sqlite(plan, is_batch_job=is_batch_job)}"


def _advise_on_sqlite(plan: ScanPlan, *, is_batch_job: bool) -> str:
    if plan.worker is not None or is_batch_job:
        return "scan it on PostgreSQL or MySQL, since SQLite gets faults only in a service that responds to requests"
    if plan.compose is not None:
        return "scan its command outside of Docker Compose, or scan it on PostgreSQL or MySQL"
    if not plan.reads_rows:
        return "leave out --no-rows, since the scan knows SQLite's transactions only by their rows"
    return "choose requests that write, since SQLite gets faults only at its writing transactions"


def _listing(lines: Sequence[str]) -> str:
    """Return the first lines of a list, each on an indented line of its own."""
    listed = list(lines[:_MAX_LISTED])
    if len(lines) > _MAX_LISTED:
        listed.append(f"and {len(lines) - _MAX_LISTED} more")
    return "".join(f"\n  {line}" for line in listed)
