"""The phrases that checks and reports share."""

import re
import shlex
from collections.abc import Sequence
from typing import Final, assert_never

from raftchaos.common.text import format_names
from raftchaos.reports.text import format_duration, format_latency
from raftchaos.scan.history.deviations import CallOrigin, Deviations, WrongResponse
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.roles import TableGuess
from raftchaos.scan.results.scan_result import Finding, NeededRestart

UNFINISHED_FLOW: Final = "The last run of a flow did not finish its clean-up, and may have left data behind."
_METHOD_AND_PATH: Final = re.compile("[A-Z]+ /")


def request_label(name: str) -> str:
    """Return a request's name for use in a sentence. Unless it is a method and a path, it is quoted."""
    return name if _METHOD_AND_PATH.match(name) else f'"{name}"'


def call_label(finding: Finding) -> str:
    """Return the call that had the fault, as in "the COMMIT of INSERT refunds (number 2 of 3)" if there are several."""
    label = finding.site.call
    position = finding.call_position
    if position is None:
        return label
    if position.committed_writes:
        label = f"the {label} of {format_names(position.committed_writes)}"
    return label if position.number is None else f"{label} (number {position.number} of {position.total})"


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
    if outcome.kind is OutcomeKind.NOT_REACHED:
        reason = f": {outcome.detail}" if outcome.detail else ""
        return f"its flow does not get that far, even without faults{reason}"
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


def describe_guess(guess: TableGuess) -> str:
    """Return the sentences that name a guess, and the option that corrects it. The last one has no full stop."""
    names = without_backticks(format_names(guess.tables))
    option = "--log-table" if guess.is_data else "--data-table"
    options = without_backticks(" ".join(f"{option} {shlex.quote(table)}" for table in guess.tables))
    if guess.is_against_name:
        return f"The rows in {names} count as data, as they are read or updated. If they are not, pass `{options}`"
    if guess.is_data:
        return f"The scan only guesses that the rows in {names} are data. If they are a log, pass `{options}`"
    return f"The scan only guesses that the rows in {names} are a log or the like. If they are data, pass `{options}`"


def paragraph(*sentences: str) -> str:
    """Join sentences, some of which may be empty."""
    return " ".join(filter(None, sentences))


def join_with_and(phrases: Sequence[str]) -> str:
    """Return a phrase such as "a, b and c". Unlike `format_names`, it never shortens the list."""
    return " and ".join(filter(None, (", ".join(phrases[:-1]), *phrases[-1:])))


def site_label(site: Site) -> str:
    """Return a phrase such as "GET /cart at redis". It does not name the call."""
    return " at ".join(filter(None, (site.request or site.event, site.dependency))) or "all requests"


def describe_damage(restart: NeededRestart) -> str:
    """Return a clause that says how a service has failed to recover, such as "it exited with code 1"."""
    if restart.exit_code is not None:
        return f"it {describe_exit(restart.exit_code)}"
    if restart.request is None or restart.failure is None:
        return describe_deviations(restart.deviations)
    return f"{request_label(restart.request)} still {describe_outcome(restart.failure)} after the fault had ended"


def describe_deviations(deviations: Deviations) -> str:
    """Return a clause that says how a service differed from a normal run. It names only the first wrong response."""
    clauses = list(map(_describe_wrong_response, deviations.wrong_responses[:1]))
    for origin, request in dict.fromkeys((call.origin, call.request) for call in deviations.missing_calls):
        calls = (call for call in deviations.missing_calls if (call.origin, call.request) == (origin, request))
        names = without_backticks(format_names([f"{call.name} at {call.dependency}" for call in calls]))
        if request is None:
            work = "subscription" if origin is CallOrigin.SUBSCRIPTION else "periodic call"
            clauses.append(f"its {work} ({names}) was missing")
        elif origin is CallOrigin.CONNECTION:
            clauses.append(f"{request_label(request)} still succeeded without a new connection ({names})")
        elif origin is CallOrigin.LATER_WORK:
            clauses.append(f"the work that follows {request_label(request)} ({names}) did not run again")
        else:
            clauses.append(f"{request_label(request)} left out {names}")
    return ", and ".join(clauses)


def _describe_wrong_response(response: WrongResponse) -> str:
    difference = describe_outcome(response.outcome)
    if response.paths:
        difference = f"had other content ({without_backticks(format_names(response.paths))})"
    elif response.outcome.is_good:
        difference += ", which is not its usual status"
    return f"{request_label(response.request)} still {difference}"
