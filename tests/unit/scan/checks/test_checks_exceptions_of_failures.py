"""The exceptions of the checks of failed calls: each with a service that needs it, and with one that does not."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.checks import (
    duplicate_write,
    effect_without_commit,
    fail_open,
    late_write,
    leak,
    partial_write,
    recovery,
    retry_storm,
    swallowed_error,
)
from raftchaos.scan.checks.framework.check import Check, Weakness
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, NotApplicable
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.planning import faults
from raftchaos.scan.workloads.judging import judge_request
from tests.support.scan_traces import (
    REJECTED,
    RESET,
    bad,
    call,
    good,
    in_sequence,
    interrupted,
    judged,
    knowledge_of,
    profile,
    sql_transaction,
)

QUERY = call("postgresql", "SELECT carts")
INSERT = call("postgresql", "INSERT orders")
CHARGE = call("payments", "POST /charges")


def reset(normal: Call) -> Call:
    return structs.replace(normal, **RESET)


@pytest.mark.parametrize("module", [effect_without_commit, fail_open, late_write, partial_write, swallowed_error])
def test_a_request_without_a_response_does_not_pass(module) -> None:
    check: Check = module.CHECK
    request = profile("POST /orders", [INSERT])
    history = interrupted(request, [reset(INSERT)], Outcome(OutcomeKind.NO_RESPONSE))
    assert judged(check, request, history) is Gap.NO_OUTCOME


def test_a_post_that_a_reading_request_makes_too_may_be_repeated() -> None:
    quote = call("payments", "POST /quotes")
    request = profile("POST /orders", [quote])
    history = interrupted(request, [reset(quote), quote], good(), fault="lose_reply")
    knowledge = knowledge_of(request, profile("GET /cart", [quote]))
    assert duplicate_write.CHECK.judge(history, request, knowledge) is duplicate_write.MAY_BE_REPEATABLE


def test_only_the_job_of_a_transaction_can_be_duplicated_and_not_its_set() -> None:
    calls = [call("redis", "MULTI"), *(call("redis", name, in_transaction=True) for name in ("SET", "LPUSH", "EXEC"))]
    request = profile("POST /orders", calls)
    knowledge = knowledge_of(request)
    (at_set,) = duplicate_write.CHECK.plan(request, request.all_calls["redis", "SET"], knowledge)
    (at_job,) = duplicate_write.CHECK.plan(request, request.all_calls["redis", "LPUSH"], knowledge)
    assert isinstance(at_set, NotApplicable)
    assert at_job.has_fault("lose_reply")


@pytest.mark.parametrize("outcome", [good(), bad()], ids=["retried", "failed"])
def test_a_reply_comes_late_only_if_the_client_retries_after_its_timeout(outcome: Outcome) -> None:
    request = profile("POST /orders", [CHARGE])
    knowledge = knowledge_of(request)
    knowledge.remember(History(faults.held_calls(request, request.calls[0])[0], outcome, 2.0, took_effect=True))
    procedures = [trial.procedure for trial in duplicate_write.CHECK.plan(request, request.calls[0], knowledge)]
    assert (ProcedureName.REPLY_LATE in procedures) is outcome.is_good


@pytest.mark.parametrize(("command", "is_effect"), [("SET", False), ("LPUSH", True)])
def test_a_job_needs_a_commit_but_an_entry_of_a_cache_does_not(command: str, is_effect: bool) -> None:
    request = profile("POST /orders", [call("redis", command), INSERT])
    first, *_ = effect_without_commit.CHECK.plan(request, request.calls[1], knowledge_of(request))
    assert isinstance(first, NotApplicable) is not is_effect


@pytest.mark.parametrize(("call_count", "is_storm"), [(1, True), (10, False)])
def test_each_call_of_a_request_may_try_to_connect_during_an_outage(call_count: int, is_storm: bool) -> None:
    request = profile("GET /products", [call("redis", "GET", digest=str(key)) for key in range(call_count)])
    attempts = in_sequence([call("redis", "connect", connection=number, **RESET) for number in range(20)])
    history = History(faults.outage(request, ["redis"]), good(), 0.1, took_effect=True, calls=attempts)
    assert isinstance(judged(retry_storm.CHECK, request, history), retry_storm.RapidRetries) is is_storm


@pytest.mark.parametrize(("other_write", "is_lost"), [("UPDATE drafts", False), ("INSERT audit_log", True)])
def test_the_data_of_a_request_is_lost_unless_another_essential_write_takes_it(other_write: str, is_lost: bool) -> None:
    quota = call("postgresql", "UPDATE quotas")
    update = call("postgresql", "UPDATE pages", has_request_data=True)
    request = profile("POST /pages", [quota, update, call("postgresql", other_write)])
    history = interrupted(
        request, [quota, reset(update), call("postgresql", other_write, has_request_data=True)], good()
    )
    assert isinstance(judged(swallowed_error.CHECK, request, history), swallowed_error.EffectMissing) is is_lost


def test_a_driver_of_mongodb_may_repeat_a_commit_on_another_connection() -> None:
    def in_session(name: str, kind: CallKind, **fields: object) -> Call:
        fields |= {"proxy": "mongodb", "protocol": CallProtocol.MONGODB, "session": "a", "in_transaction": True}
        return structs.replace(INSERT, name=name, kind=kind, **fields)

    insert = in_session("insert orders", CallKind.WRITE)
    commit = in_session("commitTransaction", CallKind.COMMIT)
    request = profile("POST /orders", [insert, commit])
    history = interrupted(request, [insert, reset(commit), structs.replace(commit, connection=2)], good())
    assert judged(swallowed_error.CHECK, request, history) is None


def test_a_pool_may_end_a_transaction_of_mysql_by_resetting_its_connection() -> None:
    def in_mysql(calls: list[Call]) -> list[Call]:
        return [structs.replace(each, proxy="mysql", protocol=CallProtocol.MYSQL) for each in calls]

    normal = in_mysql(sql_transaction(INSERT, "COMMIT"))
    failed = in_mysql(sql_transaction(INSERT, structs.replace(INSERT, **REJECTED)))
    at_checkout = in_mysql([structs.replace(QUERY, name="RESET", kind=CallKind.CONTROL)])
    request = profile("POST /orders", normal)
    history = interrupted(request, failed, bad(), later=at_checkout + normal)
    assert judged(leak.TRANSACTION_CHECK, request, history) is None


@pytest.mark.parametrize("command", ["UNWATCH", "RESET", "PING"])
def test_a_retry_must_watch_again_after_its_client_has_cleaned_up(command: str) -> None:
    watch = call("redis", "WATCH")
    get = call("redis", "GET")
    writes = [call("redis", "MULTI"), *(call("redis", name, in_transaction=True) for name in ("SET", "EXEC"))]
    request = profile("POST /deposits", [watch, get, *writes])
    calls = [watch, structs.replace(get, **REJECTED), structs.replace(watch, name=command), get, *writes]
    expected = None if command == "PING" else partial_write.CommittedWithoutGuard(("SET",))
    assert judged(partial_write.CHECK, request, interrupted(request, calls, good())) == expected


def test_a_rate_limit_that_the_scan_has_reached_is_no_failure_to_recover() -> None:
    request = profile("GET /cart", [QUERY])
    history = replace(interrupted(request, [reset(QUERY)], bad()), recovery=Recovery(10.0, 40, bad(429), False))
    assert judged(recovery.CHECK, request, history) is Gap.REQUEST_REJECTED


@pytest.mark.parametrize(("name", "is_service"), [("GET /cart", True), ("import.py", False)])
def test_only_a_service_has_to_recover_because_a_batch_job_starts_anew(name: str, is_service: bool) -> None:
    request = profile(name, [QUERY])
    history = replace(interrupted(request, [reset(QUERY)], bad()), recovery=Recovery(10.0, 40, bad(), False))
    assert isinstance(judge_request(recovery.CHECK, history, knowledge_of(request)), Weakness) is is_service
