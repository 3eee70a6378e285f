"""The trials that run once for each client of a dependency."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write, failover, leak, recovery, timeout, wrong_status
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestKind, RequestProfile
from raftchaos.scan.model.trials import Preparation, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.clients import ClientTrials
from tests.support.scan_traces import bad, call, good, knowledge_of, profile, sql_transaction

SELECT = call("postgresql", "SELECT orders")
INSERT = call("postgresql", "INSERT orders")


def step(name: str, *calls: Call, later: Sequence[Call] = ()) -> RequestProfile:
    return replace(profile(name, calls, later=later), kind=RequestKind.STEP)


def with_other_calls(request: RequestProfile, occurrence: Occurrence, *calls: Call) -> RequestProfile:
    return replace(request, other_calls=tuple(DistinctCall(each, occurrence=occurrence) for each in calls))


def trials_of(
    check: Check, *requests: RequestProfile, undecided: Sequence[Trial] = (), past: Sequence[History] = ()
) -> list[Trial]:
    knowledge = knowledge_of(*requests)
    for history in past:
        knowledge.remember(history)
    clients = ClientTrials(knowledge, {(check.name, trial.key) for trial in undecided})
    items = (
        item
        for request in requests
        for each in request.all_calls.values()
        for item in clients.select(check.name, check.plan, request, each)
    )
    return list({item.key: item for item in items if isinstance(item, Trial)}.values())


def held_calls(*requests: RequestProfile, check: Check = timeout.CHECK) -> list[tuple[str, str]]:
    return [
        (trial.request, trial.call) for trial in trials_of(check, *requests) if trial.procedure is ProcedureName.HOLD
    ]


@pytest.mark.parametrize("check", [timeout.CHECK, recovery.CHECK], ids=lambda check: check.name)
def test_a_flow_gets_one_held_call_at_a_write(check: Check) -> None:
    flow = [step("GET /a", SELECT), step("POST /b", SELECT, INSERT), step("POST /c", INSERT)]
    assert held_calls(*flow, check=check) == [("POST /b", "INSERT orders")]


def test_a_cache_and_a_queue_in_one_redis_are_two_clients() -> None:
    lookup = call("redis", "GET", connection=1)
    flow = [step("GET /a", lookup), step("POST /b", lookup, call("redis", "LPUSH", connection=2))]
    assert held_calls(*flow) == [("POST /b", "GET"), ("POST /b", "LPUSH")]


def test_a_call_on_several_connections_of_a_pool_links_them() -> None:
    second = call("postgresql", "SELECT orders", connection=2)
    assert len(held_calls(step("GET /a", SELECT), step("GET /b", second), step("GET /c", SELECT, second))) == 1


@pytest.mark.parametrize(("occurrence", "count"), [(Occurrence.ALWAYS, 1), (Occurrence.ON_NEW_CONNECTION, 2)])
def test_names_link_only_requests_that_connect_for_each_send(occurrence: Occurrence, count: int) -> None:
    flow = [step(f"GET /{number}", call("postgresql", "SELECT orders", connection=number)) for number in (1, 2)]
    flow = [with_other_calls(each, occurrence, call("postgresql", "connect")) for each in flow]
    assert len(held_calls(*flow)) == count


def test_each_http_call_is_held_once() -> None:
    charge = call("payments", "POST /charges")
    flow = [step("POST /a", call("payments", "GET /prices"), charge), step("POST /b", charge)]
    assert held_calls(*flow) == [("POST /a", "GET /prices"), ("POST /a", "POST /charges")]


def test_standalone_requests_keep_all_held_calls_and_stand_in_for_steps() -> None:
    requests = [step("POST /a", INSERT), profile("GET /b", [SELECT]), profile("GET /c", [SELECT])]
    assert held_calls(*requests) == [("GET /b", "SELECT orders"), ("GET /c", "SELECT orders")]
    assert held_calls(*requests, check=recovery.CHECK) == [("GET /b", "SELECT orders")]


def test_neither_a_health_check_nor_later_work_stands_in_for_a_call_that_a_step_waits_for() -> None:
    requests = [profile("GET /health", [SELECT]), step("POST /a", SELECT, later=[INSERT])]
    assert held_calls(*requests) == [("GET /health", "SELECT orders"), ("POST /a", "SELECT orders")]


def test_only_one_transaction_of_a_flow_gets_a_late_reply() -> None:
    flow = [step(name, *sql_transaction("INSERT orders", "COMMIT")) for name in ("POST /a", "POST /b")]
    trials = trials_of(leak.TRANSACTION_CHECK, *flow)
    assert [trial.request for trial in trials if trial.procedure is ProcedureName.REPLY_LATE] == ["POST /a"]


@pytest.mark.parametrize(("outcome", "expected"), [(good(), ["POST /a", "POST /b"]), (bad(), [])])
def test_each_commit_point_gets_a_late_reply_if_its_client_has_got_over_a_held_call(
    outcome: Outcome, expected: list[str]
) -> None:
    reader = profile("GET /cart", [call("redis", "GET")])
    held = History(faults.held_calls(reader, reader.calls[0])[0], outcome, 1.0, took_effect=True)
    flow = [step(name, call("redis", "LPUSH")) for name in ("POST /a", "POST /b")]
    trials = trials_of(duplicate_write.CHECK, reader, *flow, past=[held])
    assert [trial.request for trial in trials if trial.procedure is ProcedureName.REPLY_LATE] == expected


def test_a_failover_that_cannot_be_judged_goes_to_the_next_request_but_not_to_all() -> None:
    requests = [profile(f"POST /{number}", [INSERT]) for number in range(5)]
    trials: list[Trial] = []
    counts = []
    for _ in requests:
        trials = trials_of(failover.CHECK, *requests, undecided=trials)
        counts.append(len(trials))
    assert counts == [1, 2, 3, 3, 3]


def test_the_set_up_of_a_connection_fails_once_for_each_client() -> None:
    connections = {"GET /a": 1, "GET /b": 1, "GET /c": 2}
    requests = [profile(name, [call("redis", "GET", connection=number)]) for name, number in connections.items()]
    requests = [with_other_calls(each, Occurrence.ON_NEW_CONNECTION, call("redis", "connect")) for each in requests]
    trials = trials_of(wrong_status.CHECK, *requests)
    assert [trial.request for trial in trials if trial.preparation is Preparation.RECONNECT] == ["GET /a", "GET /c"]


def test_after_a_start_each_load_of_data_fails_but_only_one_statement_of_the_driver() -> None:
    cold_calls = [call("postgresql", name) for name in ("SELECT", "ROLLBACK", "SELECT settings", "SELECT prices")]
    request = with_other_calls(step("GET /a", SELECT), Occurrence.AFTER_START, *cold_calls)
    trials = trials_of(recovery.CHECK, request)
    calls = [trial.call for trial in trials if trial.preparation is Preparation.RESTART]
    assert calls == ["SELECT", "SELECT settings", "SELECT prices"]
