"""Which trials other requests stand in for."""

from __future__ import annotations

import pytest

from raftchaos.scan.history.requests import History
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.schedule import Schedule
from raftchaos.scan.planning.shared_calls import is_represented
from tests.support.scan_traces import bad, call, knowledge_of, profile

READING = ("BEGIN", "SELECT orders", "COMMIT")
WRITING = ("BEGIN", "INSERT orders", "COMMIT")


def request_with(name, statements):
    return profile(name, [call("postgresql", statement) for statement in statements])


def shared_calls(earlier, last, statuses):
    """Return the calls of GET /c whose reset is left out after those of GET /a and GET /b. Resets give 503."""
    requests = [request_with("GET /a", earlier), request_with("GET /b", earlier), request_with("GET /c", last)]
    knowledge = knowledge_of(*requests)
    schedule = Schedule(knowledge)
    pending = [trial for request in requests for each in request.calls for trial in faults.resets(request, each)]
    skipped = []
    while pending:
        (trial,) = schedule.next_batch({each.key: each for each in pending})
        pending.remove(trial)
        if is_represented(trial, knowledge):
            assert trial.request == "GET /c"
            skipped.append(trial.call)
        else:
            outcome = bad(statuses.get((trial.request, trial.call), 503))
            knowledge.remember(History(trial, outcome, 0.1, took_effect=True))
    for each in requests[-1].calls:
        assert not is_represented(faults.held_calls(requests[-1], each)[0], knowledge)
    return skipped


@pytest.mark.parametrize(
    ("earlier", "last", "statuses", "expected"),
    [
        pytest.param(READING, READING, {}, ["BEGIN", "COMMIT"], id="the same calls"),
        pytest.param(READING, ("BEGIN", "SELECT a", "SELECT b", "COMMIT"), {}, ["BEGIN", "COMMIT"], id="other reads"),
        pytest.param(WRITING, WRITING, {}, ["BEGIN"], id="a commit that stores data"),
        pytest.param(READING, ("SELECT users", *READING), {}, [], id="other steps before"),
        pytest.param(READING, READING, {("GET /c", "SELECT orders"): 500}, [], id="own error handling"),
        pytest.param(READING, READING, {("GET /b", "BEGIN"): 404}, ["COMMIT"], id="representatives disagree"),
        pytest.param(("BEGIN",), ("BEGIN",), {}, [], id="no other call"),
    ],
)
def test_only_housekeeping_calls_in_the_same_context_are_shared(earlier, last, statuses, expected):
    assert shared_calls(earlier, last, statuses) == expected


def test_lasting_failures_of_housekeeping_calls_come_after_the_slow_trials():
    request = request_with("GET /a", READING)
    hang = faults.hang(request, "postgresql")
    pending = [*faults.lasting_failures(request, request.calls[0]), hang]
    assert Schedule(knowledge_of(request)).next_batch({each.key: each for each in pending}) == [hang]
