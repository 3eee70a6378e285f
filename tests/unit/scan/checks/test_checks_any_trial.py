"""After any trial, a usual success must have its essential effect, and no acknowledged outside write is repeated."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Assignment, Call, CallProtocol, Change, ValueKind, WriteOperation
from raftchaos.scan.checks import duplicate_write, swallowed_error
from raftchaos.scan.checks.framework.check import Check, Weakness
from raftchaos.scan.checks.swallowed_error import MAY_BE_BEST_EFFORT, MAY_BE_SHOWN_LATER, Loss
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.workloads.judging import judge_request
from tests.support.scan_traces import RESET, bad, call, good, in_sequence, interrupted, knowledge_of, loss_of, profile

CHARGE = call("payments", "POST /charges", status=201)
COMPLETION = call("payments", "POST /completions", status=200)
MAIL = structs.replace(CHARGE, proxy="smtp", protocol=CallProtocol.SMTP, name="MAIL", digest="mail", is_message=True)
JOB = call("redis", "LPUSH")
LOOKUP = call("redis", "GET")
QUERY = call("postgresql", "SELECT settings")
INSERT = call("postgresql", "INSERT orders")
FORGED_MISS = TrialFault("redis_error", "redis", "redis_error", {"error": "miss"})


def reset(normal: Call) -> Call:
    return structs.replace(normal, **RESET)


def renewed(normal: Call, **fields: object) -> Call:
    return structs.replace(normal, digest="other content", **fields)


def refused(dependency: str) -> Call:
    return structs.replace(call("redis", "connect", **RESET), proxy=dependency)


def success(trial: Trial, calls: Sequence[Call]) -> History:
    return History(trial, good(), 1.0, took_effect=True, calls=in_sequence(calls))


def verdict(check: Check, history: History, knowledge: Knowledge) -> object:
    """Return the severity of a weakness, or else the judgment."""
    judgment = judge_request(check, history, knowledge)
    return judgment.severity if isinstance(judgment, Weakness) else judgment


# ---- Missing writes


@pytest.mark.parametrize(
    ("write", "observed", "expected"),
    [
        pytest.param(MAIL, [refused("smtp")], Severity.MEDIUM, id="mail"),
        pytest.param(INSERT, [refused("postgresql")], Severity.HIGH, id="row"),
        pytest.param(JOB, [], Severity.HIGH, id="the client does not even reconnect"),
        pytest.param(JOB, [reset(JOB)], Severity.HIGH, id="on a new connection"),
        pytest.param(JOB, [refused("redis"), JOB], None, id="buffered"),
        pytest.param(MAIL, [refused("smtp"), INSERT], MAY_BE_BEST_EFFORT, id="recorded"),
    ],
)
def test_an_outage_must_not_lose_the_only_effect(write: Call, observed: list[Call], expected: object) -> None:
    request = profile("POST /orders", [write])
    history = success(faults.outage(request, [write.proxy]), observed)
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) == expected


@pytest.mark.parametrize(("after_reset", "expected"), [(bad(), Severity.MEDIUM), (good(), MAY_BE_BEST_EFFORT)])
def test_a_mail_beside_a_row_is_needed_if_its_reset_fails_the_request(after_reset, expected: object) -> None:
    request = profile("POST /orders", [INSERT, MAIL])
    knowledge = knowledge_of(request)
    knowledge.remember(interrupted(request, [INSERT, reset(MAIL)], after_reset))
    history = success(faults.outage(request, ["smtp"]), [INSERT, refused("smtp")])
    assert verdict(swallowed_error.CHECK, history, knowledge) == expected


@pytest.mark.parametrize(("later", "expected"), [([], Severity.HIGH), ([MAIL], None)])
def test_a_reconnect_is_compared_unless_an_earlier_send_may_still_work(later: list[Call], expected: object) -> None:
    request = profile("POST /orders", [INSERT], later=later)
    trial = replace(faults.outage(request, ["postgresql"]), call="connect", preparation=Preparation.RECONNECT)
    history = success(trial, [refused("postgresql")])
    assert verdict(swallowed_error.CHECK, replace(history, trace=history.calls), knowledge_of(request)) == expected


def test_a_first_insert_that_has_not_failed_itself_may_be_optional() -> None:
    request = profile("POST /orders", [QUERY, INSERT, CHARGE])
    history = interrupted(request, [reset(QUERY), CHARGE], good())
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) is MAY_BE_BEST_EFFORT


def test_a_replay_passes_once_the_mail_waits_in_an_outbox() -> None:
    stored = call("postgresql", "INSERT outbox")
    request = profile("POST /orders", [stored], later=[MAIL, call("postgresql", "DELETE outbox")])
    history = success(faults.outage(request, ["smtp"]), [stored, refused("smtp")])
    knowledge = knowledge_of(request)
    assert verdict(swallowed_error.CHECK, history, knowledge) is MAY_BE_BEST_EFFORT
    assert verdict(swallowed_error.CHECK, history, replace(knowledge, is_replay=True)) is None


@pytest.mark.parametrize(
    ("reaction", "expected"),
    [
        pytest.param(call("payments", "POST /envelope"), MAY_BE_BEST_EFFORT, id="alert"),
        pytest.param(call("postgresql", "INSERT error_log"), MAY_BE_BEST_EFFORT, id="log"),
        pytest.param(call("postgresql", "INSERT pending_orders"), None, id="row"),
        pytest.param(JOB, None, id="job"),
    ],
)
def test_a_replay_passes_only_if_stored_data_carries_the_lost_write(reaction: Call, expected: object) -> None:
    request = profile("POST /orders", [INSERT])
    history = interrupted(request, [reset(INSERT), reaction], good())
    assert verdict(swallowed_error.CHECK, history, replace(knowledge_of(request), is_replay=True)) is expected


@pytest.mark.parametrize(("is_first", "expected"), [(True, Severity.HIGH), (False, MAY_BE_BEST_EFFORT)])
def test_an_insert_after_stored_data_may_only_announce_it(is_first: bool, expected: object) -> None:
    other = call("postgresql", "UPDATE accounts")
    request = profile("POST /orders", [INSERT, other] if is_first else [other, INSERT])
    history = interrupted(request, [reset(INSERT), other] if is_first else [other, reset(INSERT)], good())
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) is expected


@pytest.mark.parametrize(("second", "expected"), [("postgresql", Severity.MEDIUM), ("redis", None)])
def test_a_second_outage_is_blamed_only_if_it_is_that_of_a_fallback(second: str, expected: object) -> None:
    request = profile("POST /orders", [LOOKUP, MAIL])
    history = success(faults.outage(request, ["smtp", second]), [refused("smtp"), refused(second)])
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) == expected


@pytest.mark.parametrize(
    ("after_miss", "expected"),
    [
        pytest.param([QUERY, call("redis", "SET")], Severity.HIGH, id="a cache"),
        pytest.param([QUERY, call("redis", "SET"), INSERT], None, id="a cache, and the usual effect"),
        pytest.param([], None, id="the only store"),
        pytest.param([QUERY], None, id="nothing to restore"),
        pytest.param([call("redis", "SET")], None, id="a new session"),
    ],
)
def test_a_forged_miss_must_not_lose_the_effect_if_redis_is_a_cache(after_miss: list[Call], expected: object) -> None:
    request = profile("POST /orders", [LOOKUP, INSERT])
    trial = Trial(request.name, "redis", (FORGED_MISS,), Impact.LASTING_FAILURE, only_for="cache")
    history = success(trial, [structs.replace(LOOKUP, fault_ids=("miss",)), *after_miss])
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"impact": Impact.SINGLE_FAILURE}, Severity.HIGH),
        ({"preparation": Preparation.RESTART}, Severity.HIGH),
        ({"procedure": ProcedureName.REFILL, "context": (FORGED_MISS,), "only_for": "cache"}, Severity.HIGH),
        ({"procedure": ProcedureName.SATURATE}, None),
        ({"procedure": ProcedureName.KEEP_SENDING, "only_for": "failover"}, Severity.HIGH),
    ],
)
def test_each_trial_with_the_trace_of_one_send_is_judged(changes: dict[str, object], expected: object) -> None:
    request = profile("POST /orders", [QUERY, INSERT])
    history = interrupted(request, [reset(QUERY)], good())
    history = replace(history, trial=replace(history.trial, **changes))
    assert verdict(swallowed_error.CHECK, history, knowledge_of(request)) == expected


def test_the_retry_of_a_job_may_come_much_later() -> None:
    request = profile("POST /orders", [INSERT, JOB], later=[QUERY, MAIL])

    def verdict_after(*later: Call) -> object:
        history = interrupted(request, [INSERT, JOB], good(), after_response=[reset(QUERY), *later])
        return verdict(swallowed_error.CHECK, history, knowledge_of(request))

    assert verdict_after() is Severity.MEDIUM
    assert verdict_after(renewed(JOB)) is MAY_BE_BEST_EFFORT


@pytest.mark.parametrize(
    ("before", "result", "reader", "expected"),
    [
        pytest.param([], [], profile("GET /health", []), Loss.ABANDONED_WORK, id="only a health check"),
        pytest.param([], [], profile("GET /turns/*", []), MAY_BE_SHOWN_LATER, id="state in memory"),
        pytest.param([], [INSERT], profile("GET /turns/*", [QUERY]), MAY_BE_SHOWN_LATER, id="reads something else"),
        pytest.param(
            [], [INSERT], profile("GET /orders", [call("postgresql", "SELECT orders")]), Loss.ABANDONED_WORK, id="reads"
        ),
        pytest.param(
            [INSERT], [call("postgresql", "UPDATE orders")], profile("GET /me", []), Loss.ABANDONED_WORK, id="open row"
        ),
        pytest.param([JOB], [], profile("GET /me", []), Loss.ABANDONED_WORK, id="queued"),
    ],
)
def test_a_later_response_may_show_that_work_has_failed(
    before: list[Call], result: list[Call], reader: RequestProfile, expected: object
) -> None:
    request = profile("POST /turns", [QUERY, *before], 202, later=[CHARGE, *result])
    history = interrupted(request, [QUERY, *before], good(202), after_response=[reset(CHARGE)])
    judgment = judge_request(swallowed_error.CHECK, history, knowledge_of(request, reader))
    assert loss_of(judgment.evidence if isinstance(judgment, Weakness) else judgment) == expected


# ---- Repeated writes


def update(state: str, time: str) -> Call:
    values = (Assignment("state", ValueKind.CONSTANT, state), Assignment("updated", ValueKind.TIME, time))
    return call(
        "postgresql", "UPDATE users", digest=state + time, change=Change(WriteOperation.UPDATE, "users", "1", values)
    )


DONE = update("done", "10:00")
WITH_KEY = structs.replace(CHARGE, idempotency_key_digest="a")
PUT = call("payments", "PUT /objects/*", is_idempotent=True)
UNDECIDED = duplicate_write.MAY_BE_REPEATABLE


@pytest.mark.parametrize(
    ("normal", "after_failure", "expected"),
    [
        pytest.param([CHARGE], [CHARGE, DONE], Severity.HIGH, id="charge"),
        pytest.param([COMPLETION], [COMPLETION, DONE], Severity.MEDIUM, id="no sign that it creates anything"),
        pytest.param([CHARGE], [DONE], None, id="only the failed call"),
        pytest.param([WITH_KEY], [WITH_KEY, DONE], None, id="same key"),
        pytest.param([WITH_KEY], [renewed(WITH_KEY, idempotency_key_digest="b"), DONE], Severity.HIGH, id="new key"),
        pytest.param([PUT], [PUT, DONE], None, id="idempotent"),
        pytest.param([INSERT], [INSERT, DONE], None, id="no outside write"),
        pytest.param([JOB], [JOB, DONE], Severity.MEDIUM, id="job"),
        pytest.param([MAIL], [renewed(MAIL), update("done", "10:01")], Severity.MEDIUM, id="mail with a new date"),
        pytest.param([MAIL], [renewed(MAIL), update("failed", "10:01")], UNDECIDED, id="mail about the failure"),
        pytest.param([MAIL], [renewed(MAIL, destinations=("b",)), DONE], UNDECIDED, id="another recipient"),
        pytest.param([CHARGE], [renewed(CHARGE)], UNDECIDED, id="reversal"),
    ],
)
def test_a_request_must_not_repeat_an_acknowledged_write(
    normal: list[Call], after_failure: list[Call], expected: object
) -> None:
    request = profile("POST /orders", [*normal, DONE])
    history = interrupted(request, [*normal, reset(DONE), *after_failure], good())
    assert verdict(duplicate_write.CHECK, history, knowledge_of(request)) == expected


def test_a_write_that_a_normal_run_repeats_is_no_duplicate() -> None:
    request = profile("POST /orders", [CHARGE, QUERY, CHARGE])
    history = interrupted(request, [CHARGE, reset(QUERY), QUERY, CHARGE], good())
    assert verdict(duplicate_write.CHECK, history, knowledge_of(request)) is None


def test_a_worker_may_queue_a_failed_job_again() -> None:
    request = profile("POST /orders", [JOB], later=[DONE])
    history = interrupted(request, [JOB], good(), after_response=[reset(DONE), JOB, DONE])
    assert verdict(duplicate_write.CHECK, history, knowledge_of(request)) is None


@pytest.mark.parametrize(("retry", "expected"), [([], duplicate_write.RETRY_NOT_SEEN), ([DONE], None)])
def test_a_job_that_has_charged_passes_only_after_its_retry(retry: list[Call], expected: object) -> None:
    request = profile("POST /orders", [JOB], later=[CHARGE, DONE])
    history = interrupted(request, [JOB], good(), after_response=[CHARGE, reset(DONE), *retry])
    assert verdict(duplicate_write.CHECK, history, knowledge_of(request)) is expected


def test_a_lost_reply_shows_its_own_duplicate_before_that_of_an_earlier_write() -> None:
    request = profile("POST /orders", [MAIL, INSERT])
    history = interrupted(request, [MAIL, reset(INSERT), MAIL, INSERT], good(), fault="lose_reply")
    assert judge_request(duplicate_write.CHECK, history, knowledge_of(request)).cause == INSERT.name


@pytest.mark.parametrize(
    ("write", "mark", "is_polled", "expected"),
    [
        (MAIL, "UPDATE orders", False, Severity.LOW),
        (MAIL, "UPDATE users", False, Severity.MEDIUM),
        (MAIL, "INSERT orders", False, Severity.MEDIUM),
        (CHARGE, "DELETE orders", False, Severity.LOW),
        (CHARGE, "UPDATE orders", True, Severity.LOW),
        (CHARGE, "UPDATE orders", False, Severity.HIGH),
    ],
)
def test_an_outbox_delivers_at_least_once(write: Call, mark: str, is_polled: bool, expected: Severity) -> None:
    marking = call("postgresql", mark)
    request = profile("POST /orders", [INSERT], later=[write, marking])
    history = interrupted(request, [INSERT], good(), after_response=[write, reset(marking), write, marking])
    knowledge = knowledge_of(request)
    knowledge.background = Background((call("postgresql", "SELECT orders"),) if is_polled else ())
    assert verdict(duplicate_write.CHECK, history, knowledge) is expected


def test_each_call_after_an_outside_write_is_reset() -> None:
    request = profile("POST /orders", [LOOKUP, CHARGE, QUERY])
    items = (item for each in request.calls for item in duplicate_write.plan(request, each, knowledge_of(request)))
    assert [item.call for item in items if isinstance(item, Trial) and item.has_fault("reset_peer")] == [QUERY.name]
