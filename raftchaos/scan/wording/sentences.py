"""The phrases that checks and reports share."""

from __future__ import annotations

import re
from typing import Final, assert_never

from raftchaos.experiments.report.text import format_duration, format_latency
from raftchaos.scan.history.requests import Recovery
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind

_METHOD_AND_PATH: Final = re.compile("[A-Z]+ /")


def request_label(name: str) -> str:
    """Return a request's name for use in a sentence. Unless it is a method and a path, it is quoted."""
    return name if _METHOD_AND_PATH.match(name) else f'"{name}"'


def without_backticks(name: str) -> str:
    """Return an untrusted name in a form that is safe within a text whose backticks enclose code."""
    return name.replace("`", "'")


def describe_outcome(outcome: Outcome) -> str:
    """Return how a request ended, as a phrase that follows the request's name, such as "got 503"."""
    match outcome.kind:
        case OutcomeKind.GOOD:
            return f"got {outcome.status}" if outcome.status else "succeeded"
        case OutcomeKind.BAD_STATUS:
            return f"got {outcome.status}"
        case OutcomeKind.BAD_CONTENT:
            return f"got a wrong response ({outcome.detail})" if outcome.detail else "got a wrong response"
        case OutcomeKind.NO_RESPONSE:
            return "did not finish in time"
        case OutcomeKind.NO_CONNECTION:
            return "got no response"
        case OutcomeKind.EXIT_CODE:
            return f"exited with code {outcome.exit_code}"
        case OutcomeKind.EXCEPTION:
            return f"raised {outcome.detail or 'an exception'}"
        case OutcomeKind.NOT_REACHED:
            return f"was not reached ({outcome.detail})"
        case _:
            assert_never(outcome.kind)


def describe_failure_without_faults(outcome: Outcome) -> str:
    """Return a clause that says how a request fails, with the step and the remedy if they are known."""
    if outcome.detail and outcome.kind in (OutcomeKind.BAD_STATUS, OutcomeKind.NO_CONNECTION, OutcomeKind.NO_RESPONSE):
        return f"it {describe_outcome(outcome)} even without faults ({outcome.detail})"
    return f"it {describe_outcome(outcome)} even without faults"


def format_times(count: int) -> str:
    """Return "twice", or a phrase such as "3 times"."""
    return "twice" if count == 2 else f"{count} times"


def precise_duration(seconds: float) -> str:
    """Return a duration, in milliseconds if it is less than a second."""
    return format_latency(seconds * 1000) if seconds < 1 else format_duration(seconds)


def describe_exit(exit_code: int) -> str:
    """Return how a command ended, as a phrase that follows its name. A negative code stands for a signal."""
    return f"was killed by signal {-exit_code}" if exit_code < 0 else f"exited with code {exit_code}"


def paragraph(*sentences: str) -> str:
    """Join sentences, some of which may be empty."""
    return " ".join(filter(None, sentences))


def site_label(site: Site) -> str:
    """Return a phrase such as "GET /cart at redis". It does not name the call."""
    return " at ".join(filter(None, (site.request or site.event, site.dependency))) or "all requests"


def describe_damage(request: str, recovery: Recovery) -> str:
    """Return a clause that says how a service has failed to recover, such as "it exited with code 1"."""
    if recovery.exit_code is not None:
        return f"it {describe_exit(recovery.exit_code)}"
    label = request_label(request)
    if recovery.skipped_work is not None:
        return f"{label} kept returning {recovery.skipped_work.outcome.status} without its usual calls"
    if recovery.lacks_later_work:
        return f"the background work of {label} had stopped"
    if recovery.succeeds or recovery.last_failure is None:
        return f"{label} no longer called one of its dependencies"
    return f"{label} still {describe_outcome(recovery.last_failure)} after the fault had ended"
