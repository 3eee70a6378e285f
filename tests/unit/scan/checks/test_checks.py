"""Each check, with a weakness and with the correct behavior that most resembles it."""

import functools

import pytest

from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol, Change, WriteOperation
from raftchaos.scan.checks import (
    duplicate_write,
    failover,
    isolation,
    latency_amplification,
    recovery,
    retry_storm,
    swallowed_error,
    timeout,
    wrong_status,
)
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.checks.framework.lasting_change import LastingChange, describe_past_fault
from raftchaos.scan.history.deviations import Deviations, WrongResponse
from raftchaos.scan.history.requests import History, Recovery, Response
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from tests.support.scan_traces import (
    REJECTED,
    RESET,
    bad,
    call,
    good,
    in_sequence,
    knowledge_of,
    loss_of,
    profile,
    sql_transaction,
)

NO_RESPONSE = Outcome(OutcomeKind.NO_RESPONSE)
QUERY = call("postgresql", "SELECT carts")
CART = profile("GET /cart", [QUERY])
SWALLOWED = swallowed_error.Loss.IGNORED_ERROR
UNDECIDED = swallowed_error.MAY_BE_BEST_EFFORT
HEALTH = profile("GET /health", [])


def sql(name, **fields):
    return call("postgresql", name, **fields)


def charge(**fields):
    return call("payments", "POST /charges", **fields)


def transaction(**commit_fields):
    insert = sql("INSERT orders", in_transaction=True)
    return [sql("BEGIN"), insert, sql("COMMIT", in_transaction=True, previous_name=insert.name, **commit_fields)]


def planned(check, request, knowledge=None):
    """Return a check's trials for all calls of a request."""
    knowledge = knowledge or knowledge_of(request)
    plans = [check.plan(request, each, knowledge) for each in request.all_calls.values()]
    return list({item.key: item for plan in plans for item in plan if isinstance(item, Trial)}.values())


def evidence(check, request, trial, outcome=None, seconds=0.01, knowledge=None, **fields):
    history = History(trial, outcome or request.outcome, seconds, took_effect=True, **fields)
    judgment = check.judge(history, request, knowledge or knowledge_of(request))
    return loss_of(judgment.evidence) if isinstance(judgment, Weakness) else judgment


@pytest.mark.parametrize(
    ("outcome", "seconds", "expected"),
    [(NO_RESPONSE, 10.1, timeout.StillWaiting(10.1)), (NO_RESPONSE, 2, Gap.NO_OUTCOME), (bad(), 9, None)],
)
def test_timeout(outcome, seconds, expected):
    (trial,) = planned(timeout, CART)
    assert evidence(timeout, CART, trial, outcome, seconds) == expected


@pytest.mark.parametrize("has_pending_call", [True, False])
def test_a_slow_command_lacks_a_timeout_only_if_its_call_is_pending(has_pending_call):
    command = profile("import.py", [QUERY])
    (trial,) = planned(timeout, command)
    assert (
        bool(evidence(timeout, command, trial, NO_RESPONSE, 11, has_pending_call=has_pending_call)) is has_pending_call
    )


@pytest.mark.parametrize(("attempts", "hangs"), [(4, True), (2, False)])
def test_a_whole_dependency_hangs_only_if_timeouts_may_add_up(attempts, hangs):
    knowledge = knowledge_of(CART)
    knowledge.remember(History(planned(timeout, CART)[0], bad(), 3.0, took_effect=True))
    failures = in_sequence([sql("SELECT carts", **RESET)] * attempts)
    knowledge.remember(History(faults.outage(CART, ["postgresql"]), bad(), 0.1, took_effect=True, calls=failures))
    assert (faults.hang(CART, "postgresql") in planned(timeout, CART, knowledge)) is hangs


STILL_FAILING = Deviations(10.0, wrong_responses=(WrongResponse(CART.name, bad()),))


@pytest.mark.parametrize(
    ("later_state", "expected"),
    [
        (Recovery(0.1, 2, bad()), None),
        (Recovery(1.0, 5, bad()), recovery.LaterRequestsFailed(5, 1.0, bad())),
        (Recovery(10.0, 40, bad(), succeeds=False), LastingChange(STILL_FAILING, "reset_peer")),
        (Recovery(1.0, 4, bad(), succeeds=False), Gap.SIMILAR_FINDING),
        (Recovery(succeeds=False, exit_code=1), recovery.ServiceExited(1)),
    ],
)
def test_recovery(later_state, expected):
    assert evidence(recovery, CART, planned(recovery, CART)[0], recovery=later_state) == expected


def test_damage_after_a_failover_is_not_described_as_that_of_an_outage():
    order = profile("POST /orders", [sql("INSERT orders", kind=CallKind.WRITE)])
    (trial,) = planned(failover, order)
    change = evidence(recovery, order, trial, recovery=Recovery(10.0, 40, bad(), succeeds=False))
    assert describe_past_fault(change.fault_type, trial.site).startswith("a failover of postgresql ")


@pytest.mark.parametrize(("calls", "is_stuck"), [((), True), ((sql("connect"),), False)])
def test_a_client_that_keeps_a_silent_connection_must_replace_it(calls, is_stuck):
    knowledge = knowledge_of(CART)
    trial = faults.half_open(CART, "postgresql")
    assert trial not in planned(recovery, CART, knowledge)
    knowledge.remember(History(planned(timeout, CART)[0], bad(), 1.0, took_effect=True, has_pending_call=True))
    assert trial in planned(recovery, CART, knowledge)
    result = evidence(recovery, CART, trial, bad(), 10.0, calls=calls, failed_sends=9)
    assert result == (LastingChange(STILL_FAILING, "half_open") if is_stuck else recovery.STILL_RECONNECTING)


def test_a_backoff_gets_more_time_in_the_reproduction_than_it_needed():
    history = History(planned(recovery, CART)[0], bad(), 0.1, took_effect=True, recovery=Recovery(2.0, 9, bad()))
    assert recovery.judge(history, CART, knowledge_of(CART)).grace_seconds > 2.0


@pytest.mark.parametrize(
    ("normal", "observed", "expected"),
    [
        pytest.param([charge()], [charge(**RESET), charge()], duplicate_write.WriteRepeated(2), id="repeated"),
        pytest.param(
            [charge()], [charge(**RESET), charge(digest="new")], duplicate_write.WriteRepeated(2), id="new content"
        ),
        pytest.param(
            [charge()],
            [charge(idempotency_key_digest="a", **RESET), charge(idempotency_key_digest="b")],
            duplicate_write.WriteRepeated(2, has_changed_key=True),
            id="new key",
        ),
        pytest.param(
            transaction(), transaction(**RESET) + transaction(), duplicate_write.WriteRepeated(2), id="transaction"
        ),
        pytest.param(
            [charge()],
            [charge(idempotency_key_digest="a", **RESET), charge(idempotency_key_digest="a")],
            None,
            id="same key",
        ),
        pytest.param([charge()] * 2, [charge(**RESET), charge()], None, id="second of two"),
        pytest.param(
            [call("redis", "EVAL", kind=CallKind.WRITE, is_message=True)],
            [
                call("redis", "EVAL", kind=CallKind.WRITE, is_message=True, **RESET),
                call("redis", "EVAL", digest="poll"),
            ],
            None,
            id="the script of a worker after the one that adds a job",
        ),
        pytest.param(
            [sql("INSERT orders")],
            [sql("INSERT orders", **RESET), sql("INSERT orders", outcome=CallOutcome.ERROR)],
            None,
            id="unique key",
        ),
        pytest.param(
            [sql("UPDATE orders")],
            [sql("UPDATE orders", **RESET), sql("UPDATE orders", rows_changed=0)],
            None,
            id="no rows changed",
        ),
        pytest.param(transaction(), transaction(**RESET) + transaction()[:2], None, id="not committed"),
        pytest.param(
            [sql("UPDATE jobs")],
            [sql("UPDATE jobs", **RESET), sql("UPDATE jobs", rows_changed=0), sql("UPDATE jobs", digest="next job")],
            None,
            id="other work after a repetition without effect",
        ),
    ],
)
def test_duplicate_write(normal, observed, expected):
    request = profile("POST /orders", normal)
    trial = planned(duplicate_write, request)[0]
    assert evidence(duplicate_write, request, trial, calls=in_sequence(observed)) == expected


def test_a_write_of_unknown_idempotence_neither_passes_nor_is_a_finding():
    unknown = sql("UPDATE orders", is_idempotent=None)
    request = profile("POST /orders", sql_transaction(sql("INSERT items"), unknown, "COMMIT"))
    plans = {each.name: list(duplicate_write.plan(request, each, knowledge_of(request))) for each in request.calls}
    untested = [name for name, plan in plans.items() if duplicate_write.IDEMPOTENCE_UNKNOWN in plan]
    assert untested == ["UPDATE orders", "COMMIT"]
    request = profile("POST /orders", [unknown])
    calls = in_sequence([sql("UPDATE orders", is_idempotent=None, **RESET), unknown])
    trial = planned(duplicate_write, request)[0]
    assert evidence(duplicate_write, request, trial, calls=calls) == duplicate_write.MAY_BE_REPEATABLE


@pytest.mark.parametrize(("digest", "rows", "expected"), [("a", 0, None), ("b", 1, duplicate_write.WriteRepeated(2))])
def test_an_insert_that_skips_its_key_is_repeated_only_with_a_new_key(digest, rows, expected):
    change = Change(WriteOperation.INSERT, "orders", is_conditional=True)
    insert = functools.partial(sql, "INSERT orders", is_idempotent=True, change=change, digest="a", rows_changed=1)
    request = profile("POST /orders", [insert()])
    calls = in_sequence([insert(**RESET), insert(digest=digest, rows_changed=rows)])
    assert evidence(duplicate_write, request, planned(duplicate_write, request)[0], calls=calls) == expected


@pytest.mark.parametrize(
    ("deleted_rows", "expected"), [(1, duplicate_write.MAY_BE_REPEATABLE), (0, duplicate_write.WriteRepeated(2))]
)
def test_a_retry_may_delete_what_the_first_attempt_has_inserted(deleted_rows, expected):
    def replacement(rows, **commit_fields):
        delete = sql("DELETE tags", is_idempotent=True, change=Change(WriteOperation.DELETE, "tags"), rows_changed=rows)
        insert = sql("INSERT tags", change=Change(WriteOperation.INSERT, "tags"), rows_changed=1)
        return sql_transaction(delete, insert, sql("COMMIT", **commit_fields))

    request = profile("PUT /tags", replacement(1))
    calls = in_sequence(replacement(1, **RESET) + replacement(deleted_rows))
    assert evidence(duplicate_write, request, planned(duplicate_write, request)[0], calls=calls) == expected


def test_no_reply_is_lost_if_a_repetition_is_harmless():
    assert planned(duplicate_write, profile("POST /orders", [call("redis", "SET")])) == []


@pytest.mark.parametrize(
    ("name", "dependency", "call_name"),
    [
        ("POST /orders", "payments", "POST /products/_search"),
        ("GET /rates", "payments", "POST /charges"),
        ("POST /orders", "redis", "EVAL"),
        ("POST /orders", "postgresql", "CALL pay"),
    ],
)
def test_a_call_that_may_write_passes_only_if_it_is_not_repeated(name, dependency, call_name):
    request = profile(name, [call(dependency, call_name)])
    (trial,) = planned(duplicate_write, request)
    calls = in_sequence([call(dependency, call_name, **RESET), call(dependency, call_name)])
    assert evidence(duplicate_write, request, trial, bad(), calls=calls[:1]) is None
    assert evidence(duplicate_write, request, trial, calls=calls) == duplicate_write.MAY_BE_REPEATABLE


@pytest.mark.parametrize("check", [duplicate_write, swallowed_error])
def test_tls_is_named_if_it_hides_the_writes(check):
    request = profile("POST /orders", [QUERY, sql("exchange", protocol=CallProtocol.TLS)])
    assert list(check.plan(request, request.calls[1], knowledge_of(request))) == [Gap.ENCRYPTED]


@pytest.mark.parametrize(
    ("normal", "observed", "expected"),
    [
        pytest.param([sql("INSERT orders")], [sql("INSERT orders", **RESET)], SWALLOWED, id="only write"),
        pytest.param(transaction(), transaction(**RESET), swallowed_error.Loss.FAILED_COMMIT, id="commit"),
        pytest.param([call("redis", "HSET")], [call("redis", "HSET", **RESET)], SWALLOWED, id="only store"),
        pytest.param(
            [sql("UPDATE users"), sql("INSERT orders")],
            [sql("UPDATE users"), sql("INSERT orders", **RESET)],
            SWALLOWED,
            id="first insert",
        ),
        pytest.param(
            [sql("UPDATE users"), sql("INSERT orders")],
            [sql("UPDATE users", **RESET), sql("INSERT orders")],
            UNDECIDED,
            id="last seen",
        ),
        pytest.param([sql("INSERT orders")], [sql("INSERT orders", **RESET), sql("INSERT orders")], None, id="retried"),
        pytest.param(transaction() * 2, transaction(**RESET) + transaction(), UNDECIDED, id="one of two"),
        pytest.param([charge()], [charge(**RESET), call("redis", "LPUSH")], UNDECIDED, id="queued instead"),
        pytest.param(
            [sql("INSERT orders"), call("redis", "HSET")],
            [sql("INSERT orders"), call("redis", "HSET", **RESET)],
            UNDECIDED,
            id="cache",
        ),
        pytest.param(
            [sql("INSERT audit_log"), sql("INSERT orders")],
            [sql("INSERT audit_log", **RESET), sql("INSERT orders")],
            UNDECIDED,
            id="audit log",
        ),
    ],
)
def test_swallowed_error(normal, observed, expected):
    request = profile("POST /orders", normal, status=201)
    failed_call = next(each for each in observed if each.fault_ids)
    trial = next(trial for trial in planned(swallowed_error, request) if trial.call == failed_call.name)
    result = evidence(swallowed_error, request, trial, calls=in_sequence(observed))
    assert result == expected


@pytest.mark.parametrize(("outcome_of_reset", "is_swallowed"), [(bad(), True), (good(201), False)])
def test_an_ignored_status_is_swallowed_only_if_the_call_is_not_best_effort(outcome_of_reset, is_swallowed):
    request = profile("POST /orders", [sql("INSERT orders"), charge()], status=201)
    knowledge = knowledge_of(request)
    reset, error = faults.lasting_failures(request, request.calls[1])
    knowledge.remember(History(reset, outcome_of_reset, 0.1, took_effect=True))
    calls = in_sequence([sql("INSERT orders"), charge(**REJECTED)])
    assert evidence(swallowed_error, request, error, knowledge=knowledge, calls=calls) == (
        SWALLOWED if is_swallowed else UNDECIDED
    )


def test_a_request_may_promise_a_write_only_if_it_normally_confirms_it():
    calls = in_sequence([sql("UPDATE users", **RESET)])
    for usual_status, expected in [(200, None), (202, SWALLOWED)]:
        request = profile("POST /orders", [sql("UPDATE users")], usual_status)
        trial = planned(swallowed_error, request)[0]
        assert evidence(swallowed_error, request, trial, good(202), calls=calls) == expected


@pytest.mark.parametrize(("name", "expected"), [("POST /graphql", SWALLOWED), ("GET /orders", UNDECIDED)])
def test_the_calls_decide_whether_a_request_writes(name, expected):
    request = profile(name, [sql("INSERT orders")], 201)
    calls = in_sequence([sql("INSERT orders", **RESET)])
    assert evidence(swallowed_error, request, planned(swallowed_error, request)[0], calls=calls) == expected


def test_a_write_that_reading_requests_make_too_is_not_essential():
    request = profile("POST /report", [sql("UPDATE users")])
    knowledge = knowledge_of(request, profile("GET /me", [sql("UPDATE users")]))
    trial = planned(swallowed_error, request)[0]
    calls = in_sequence([sql("UPDATE users", **RESET)])
    assert evidence(swallowed_error, request, trial, knowledge=knowledge, calls=calls) == UNDECIDED


@pytest.mark.parametrize(("status", "is_wrong"), [(401, True), (302, True), (404, True), (429, False), (503, False)])
def test_wrong_status(status, is_wrong):
    trial = planned(wrong_status, CART)[-1]
    expected = wrong_status.MisleadingStatus(status, 200) if is_wrong else None
    assert evidence(wrong_status, CART, trial, bad(status)) == expected


def on_new_connections(count):
    pairs = [
        (sql("connect", connection=number), sql("SELECT carts", connection=number, **RESET)) for number in range(count)
    ]
    return [each for pair in pairs for each in pair]


@pytest.mark.parametrize(
    ("calls", "is_storm"),
    [
        pytest.param(in_sequence([sql("SELECT carts", **REJECTED)] * 27), True, id="tight loop"),
        pytest.param(in_sequence(on_new_connections(9), duration=0.05), True, id="slow reconnects"),
        pytest.param(in_sequence([sql("SELECT carts", **REJECTED)] * 27, pause=0.1), False, id="pauses"),
        pytest.param(in_sequence([sql("SELECT carts", **REJECTED)] * 5), False, id="bounded"),
        pytest.param(
            in_sequence([sql("SELECT carts", connection=number, **RESET) for number in range(20)]),
            False,
            id="idle connections",
        ),
    ],
)
def test_retry_storm(calls, is_storm):
    result = evidence(retry_storm, CART, planned(retry_storm, CART)[0], calls=calls)
    assert isinstance(result, retry_storm.RapidRetries) is is_storm


def test_many_calls_that_each_fail_once_are_no_storm():
    request = profile("GET /list", [call("redis", "GET", digest=str(key)) for key in range(30)])
    calls = in_sequence([call("redis", "GET", digest=str(key), **REJECTED) for key in range(30)])
    assert evidence(retry_storm, request, planned(retry_storm, request)[0], calls=calls) is None


@pytest.mark.parametrize(("pause", "is_ignored"), [(0.9, True), (2.0, False)])
def test_retry_after(pause, is_ignored):
    request = profile("POST /orders", [charge()])
    (trial,) = (trial for trial in planned(retry_storm, request) if trial.impact is Impact.SINGLE_FAILURE)
    calls = in_sequence([charge(status=429, **REJECTED), charge()], pause)
    assert isinstance(evidence(retry_storm, request, trial, calls=calls), retry_storm.RetryAfterIgnored) is is_ignored


def test_isolation():
    knowledge = knowledge_of(CART, HEALTH, profile("GET /orders", [QUERY]))
    (trial,) = planned(isolation, CART, knowledge)
    assert trial.bystanders == ("GET /health",)
    assert evidence(isolation, CART, trial, bystanders=(Response("GET /health", good(), 0.5),)) is None
    blocked = evidence(isolation, CART, trial, bystanders=(Response("GET /health", NO_RESPONSE, 2.0),))
    assert blocked.blocked_requests == ("GET /health",)


def test_isolation_is_not_tested_without_a_bystander():
    plan = isolation.plan(CART, CART.calls[0], knowledge_of(CART))
    assert list(plan) == [isolation.NO_INDEPENDENT_REQUEST]


@pytest.mark.parametrize(
    ("pause", "seconds", "is_amplified"),
    [
        pytest.param(0.0, 1.0, True, id="in sequence"),
        pytest.param(-0.0199, 1.0, False, id="pipelined on a busy machine"),
        pytest.param(0.0, 0.1, False, id="after the response"),
    ],
)
def test_latency_amplification(pause, seconds, is_amplified):
    request = profile("GET /catalog", [QUERY] * 45)
    (trial,) = planned(latency_amplification, request)
    result = evidence(
        latency_amplification, request, trial, seconds=seconds, calls=in_sequence([QUERY] * 45, pause, 0.02)
    )
    assert (result and result.calls) == (45 if is_amplified else None)


def test_many_different_statements_are_no_finding():
    queries = [sql("SELECT orders", statement=f"SELECT c{number} FROM orders") for number in range(45)]
    request = profile("GET /orders", queries)
    (trial,) = planned(latency_amplification, request)
    assert not evidence(latency_amplification, request, trial, seconds=1.0, calls=in_sequence(queries, 0.0, 0.02))


def test_a_few_queries_are_not_slowed():
    assert planned(latency_amplification, profile("GET /orders", [QUERY] * 10)) == []


def test_the_timeout_check_of_a_batch_job_goes_beyond_its_first_call():
    calls = in_sequence([sql("INSERT carts"), QUERY])
    command = profile("import.py", calls)
    assert [trial.call for trial in planned(timeout, command)] == ["INSERT carts", "SELECT carts"]


def test_every_call_of_a_request_is_held():
    names = [f"SELECT {table}" for table in "abcdefghij"]
    assert [trial.call for trial in planned(timeout, profile("GET /page", list(map(sql, names))))] == names
