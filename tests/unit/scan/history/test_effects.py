"""The usual effect of a request, and the rules that compare a trial with it."""

from dataclasses import replace

import pytest
from multidict import CIMultiDict

from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.checks import duplicate_write, fail_open, partial_write, swallowed_error
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.effects import with_effect
from raftchaos.scan.history.later_work import ExpectedWork, LaterWork
from raftchaos.scan.history.requests import Recovery, Response
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import ClientFailure, Outcome, OutcomeKind
from raftchaos.scan.model.profiles import WARM_SENDS, Background, learn_profile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.workloads.http.content import UsualContent
from tests.support.proxy.changes import record
from tests.support.scan_traces import (
    RESET,
    bad,
    call,
    good,
    in_sequence,
    interrupted,
    judged,
    knowledge_of,
    profile,
    sample,
    traits,
)

LOOKUP = call("payments", "GET /users/*")
FAILED_LOOKUP = call("payments", "GET /users/*", **RESET)
MAIL = call("payments", "POST /mails")
ERROR_PAGE = Outcome(OutcomeKind.BAD_CONTENT, 200)
EXITED = Outcome(OutcomeKind.GOOD, exit_code=0)


def sql(name, **fields):
    return call("postgresql", name, **fields)


def update(assignments):
    return sql(
        "UPDATE users", change=record(f"UPDATE users SET {assignments} WHERE name = $9".replace("?", "$1")).change
    )


def learned(samples, background=()):
    idle = Background(in_sequence(background), 0.5)
    return with_effect(learn_profile(traits("POST /orders"), samples, idle), samples, idle)


def with_later_work(before, after, status):
    """Return the profile of a request that responds between two series of calls."""
    whole = sample([*before, *after], status)
    return learned([replace(whole, responded_at=whole.calls[len(before) - 1].ended_at)] * 4)


def test_the_effect_is_what_all_sends_agree_on_without_what_the_idle_service_writes():
    heartbeat = sql("UPDATE workers")
    sends = [
        [sql("INSERT orders", rows_changed=1), sql("INSERT items", rows_changed=rows), heartbeat, *extra]
        for rows, extra in [(1, []), (2, [sql("INSERT coupons")]), (3, [])]
    ]
    effect = learned([sample(calls) for calls in sends], [heartbeat] * 10).effect
    assert [(write.example.name, write.rows) for write in effect] == [("INSERT orders", 1), ("INSERT items", None)]


def test_the_wait_of_a_worker_for_its_next_job_is_no_part_of_the_effect():
    wait = call("redis", "BRPOP")
    request = with_later_work([sql("INSERT orders")], [wait, sql("UPDATE orders"), wait], 202)
    assert [write.example.name for write in request.effect] == ["INSERT orders", "UPDATE orders"]


@pytest.mark.parametrize(("writes_per_series", "missing_count"), [([1], 1), ([1, 1], 0), ([1, 2, 1], 1), ([0, 0], 1)])
@pytest.mark.parametrize("second_request", ["POST /orders", "POST /refunds"])
def test_a_service_that_batches_the_work_of_several_sends_owes_it_only_once(
    second_request, writes_per_series, missing_count
):
    expected = ExpectedWork()
    expected.usual["POST /orders"] = LaterWork.of(with_later_work([sql("INSERT orders")], [sql("UPDATE totals")], 200))
    expected.usual[second_request] = expected.usual["POST /orders"]

    def send_twice():
        expected.expect(Response("POST /orders", good(), 0.1, -2.0))
        expected.expect(Response(second_request, good(), 0.1, -1.0))

    for count in writes_per_series:
        send_twice()
        expected.close(in_sequence([sql("UPDATE totals")] * count))
    send_twice()
    assert expected.count_missing(in_sequence([sql("UPDATE totals")])) == missing_count


@pytest.mark.parametrize(
    ("name", "outcome", "expected"),
    [
        ("POST /sync", good(), swallowed_error.EffectMissing),
        ("POST /sync", bad(), type(None)),
        ("POST /sync", good(204), NotTested),
        ("POST /sync", ERROR_PAGE, NotTested),
        ("POST /sync", ERROR_PAGE.with_client_failure(ClientFailure.AT_ONCE), type(None)),
        ("sync.php", EXITED, swallowed_error.EffectMissing),
    ],
)
def test_a_failed_read_must_not_skip_all_writes_unnoticed(name, outcome, expected):
    request = profile(name, [LOOKUP, sql("INSERT users")])
    if request.is_batch_job:
        request = replace(request, outcome=EXITED)
    assert isinstance(judged(swallowed_error.CHECK, request, interrupted(request, [FAILED_LOOKUP], outcome)), expected)


@pytest.mark.parametrize(
    ("is_webhook", "patterns", "expected"),
    [(True, (), Claim.SUCCESS), (False, ("POST /ev*",), Claim.SUCCESS), (False, ("POST /orders",), Claim.UNCLEAR)],
)
def test_the_sender_of_a_webhook_reads_only_the_status(is_webhook, patterns, expected):
    request = replace(profile("POST /events", [LOOKUP]), is_webhook=is_webhook)
    history = interrupted(request, [FAILED_LOOKUP], ERROR_PAGE)
    assert claim_of(history, request, ScanSettings(webhooks=patterns)) is expected


@pytest.mark.parametrize(
    ("message", "expected"), [("Your note was saved", Claim.SUCCESS), ("Try again", Claim.UNCLEAR)]
)
def test_a_page_with_a_token_can_report_an_error_in_its_words(message, expected):
    content = UsualContent()

    def page(text, token):
        body = f"<p>{text}</p><input value='{token}Qxz{token}'>"
        return content.outcome_of(HttpResponse(200, CIMultiDict(), body, is_complete=True))

    *_, after = (page("Your note was saved", token) for token in range(WARM_SENDS + 2))
    request = profile("POST /notes", [LOOKUP])
    history = replace(
        interrupted(request, [FAILED_LOOKUP], page(message, 99)), recovery=Recovery(content=after.content)
    )
    history = replace(history, outcome=history.outcome.with_content(replace(history.outcome.content, hashes={})))
    assert claim_of(history, request, ScanSettings()) is expected


@pytest.mark.parametrize(
    ("status", "body", "failure", "expected"),
    [
        (200, '{"code": 0}', ClientFailure.AT_ONCE, Claim.SUCCESS),
        (200, '{"code": 5}', ClientFailure.AT_ONCE, Claim.NO_SUCCESS),
        (200, '{"code": 5}', None, Claim.SUCCESS),
        (302, '{"code": 0}', ClientFailure.LATER, Claim.UNCLEAR),
        (302, '{"code": 0}', None, Claim.SUCCESS),
    ],
)
def test_a_failing_flow_excuses_only_a_response_that_may_have_told_it(status, body, failure, expected):
    request = replace(profile("POST /notes", [LOOKUP], status), content=StableContent.of([Content.of('{"code": 0}')]))
    outcome = Outcome(OutcomeKind.GOOD, status, client_failure=failure).with_content(Content.of(body))
    assert claim_of(interrupted(request, [FAILED_LOOKUP], outcome), request, ScanSettings()) is expected


def stored_result(**exec_fields):
    """Return the calls by which Celery stores and announces the result of a job."""
    writes = [call("redis", name, in_transaction=True) for name in ("SET", "PUBLISH")]
    return [call("redis", "MULTI"), *writes, call("redis", "EXEC", in_transaction=True, **exec_fields)]


def test_a_repeated_notification_of_a_stored_value_is_no_finding():
    request = profile("POST /orders", stored_result())
    history = interrupted(request, stored_result(**RESET) + stored_result(), good(), fault="lose_reply")
    assert isinstance(judged(duplicate_write.CHECK, request, history), NotTested)


def test_a_heartbeat_is_no_part_of_a_failed_transaction():
    request = profile("POST /orders", stored_result())
    history = interrupted(request, [*stored_result(**RESET), call("redis", "PUBLISH", connection=2)], good())
    assert judged(partial_write.CHECK, request, history) is None


def test_a_write_that_changes_no_row_is_missing():
    request = profile("POST /sync", [LOOKUP, sql("UPDATE users", rows_changed=1)])
    history = interrupted(request, [FAILED_LOOKUP, sql("UPDATE users", rows_changed=0)], good())
    assert isinstance(judged(swallowed_error.CHECK, request, history), swallowed_error.EffectMissing)


@pytest.mark.parametrize(("has_data", "expected"), [(True, swallowed_error.EffectMissing), (False, NotTested)])
def test_a_write_is_the_purpose_of_a_request_if_no_other_has_its_data(has_data, expected):
    request = profile("POST /profile", [sql("UPDATE quotas"), sql("UPDATE users", has_request_data=has_data)])
    history = interrupted(request, [sql("UPDATE quotas"), sql("UPDATE users", **RESET)], good())
    assert isinstance(judged(swallowed_error.CHECK, request, history), expected)


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        pytest.param([sql("SELECT hooks", **RESET)], swallowed_error.EffectMissing, id="another call"),
        pytest.param([sql("SELECT hooks"), call("payments", "POST /mails", **RESET)], NotTested, id="optional mail"),
        pytest.param([sql("SELECT hooks", **RESET), sql("INSERT retries")], NotTested, id="recorded"),
        pytest.param([sql("SELECT hooks", **RESET), sql("SELECT hooks"), MAIL], type(None), id="retried"),
    ],
)
def test_an_outside_write_must_not_depend_on_another_call_unnoticed(observed, expected):
    request = profile("POST /issues", [sql("INSERT issues"), sql("SELECT hooks"), MAIL])
    history = interrupted(request, [sql("INSERT issues"), *observed], good())
    assert isinstance(judged(swallowed_error.CHECK, request, history), expected)


@pytest.mark.parametrize("mark", ["UPDATE outbox", "DELETE outbox"])
def test_an_outside_write_that_waits_in_an_outbox_is_not_lost(mark):
    request = profile("POST /issues", [sql("INSERT outbox"), sql("SELECT outbox"), MAIL, sql(mark)])
    history = interrupted(request, [sql("INSERT outbox"), sql("SELECT outbox", **RESET)], good())
    assert judged(swallowed_error.CHECK, request, history) == swallowed_error.MAY_BE_BEST_EFFORT


@pytest.mark.parametrize(
    ("status", "after_failure", "expected"),
    [
        (202, [], swallowed_error.EffectMissing),
        (202, [sql("UPDATE jobs")], NotTested),
        (202, [sql("SELECT users"), sql("INSERT exports"), sql("UPDATE jobs")], type(None)),
        (200, [], NotTested),
    ],
)
def test_accepted_work_is_completed_or_its_failure_recorded(status, after_failure, expected):
    work = [sql("SELECT users"), sql("INSERT exports"), sql("UPDATE jobs")]
    request = with_later_work([sql("INSERT jobs")], work, status)
    later = [sql("SELECT users", **RESET), *after_failure]
    history = interrupted(request, [sql("INSERT jobs")], good(status), after_response=later)
    assert isinstance(judged(swallowed_error.CHECK, request, history), expected)


@pytest.mark.parametrize(
    ("write", "outcome", "expected"),
    [
        (update("disabled = ?"), good(), fail_open.UnusualWrite),
        (sql("DELETE users"), good(), fail_open.UnusualWrite),
        (sql("DELETE users", rows_changed=0), good(), fail_open.UnusualWrite),
        (sql("DELETE leavers", rows_changed=3), good(), fail_open.UnusualWrite),
        (sql("DELETE leavers", rows_changed=0), good(), type(None)),
        (sql("INSERT users"), good(), type(None)),
        (sql("UPDATE audit_log"), good(), type(None)),
        (update("disabled = ?"), bad(), type(None)),
        (update("status = ?"), good(), type(None)),
        (update("last_error = ?"), good(), NotTested),
    ],
)
def test_a_failed_read_must_not_cause_a_change_that_no_normal_run_makes(write, outcome, expected):
    request = profile(
        "POST /sync", [LOOKUP, update("status = ?, synced = now()"), sql("DELETE leavers", rows_changed=0)]
    )
    assert isinstance(judged(fail_open.CHECK, request, interrupted(request, [FAILED_LOOKUP, write], outcome)), expected)


@pytest.mark.parametrize(
    ("usual_status", "status", "writes", "expected"),
    [
        (409, 201, [sql("INSERT bookings")], fail_open.RefusalSkipped),
        (422, 302, [sql("INSERT bookings")], fail_open.RefusalSkipped),
        (403, 200, [sql("SELECT salaries")], fail_open.RefusalSkipped),
        (401, 200, [], NotTested),
        (404, 200, [], NotTested),
        (429, 201, [sql("INSERT bookings")], NotTested),
        (409, 503, [], type(None)),
    ],
)
def test_a_refused_request_stays_refused(usual_status, status, writes, expected):
    request = profile("POST /bookings", [LOOKUP], usual_status)
    history = interrupted(request, [FAILED_LOOKUP, *writes], bad(status))
    assert isinstance(judged(fail_open.CHECK, request, history), expected)
    if expected is fail_open.RefusalSkipped:
        assert fail_open.judge(history, request, knowledge_of(request)).severity is Severity.HIGH


@pytest.mark.parametrize(
    ("second_name", "has_data", "expected"),
    [
        ("PUT /objects/notes", False, fail_open.OverwrittenWithoutCopy),
        ("PUT /objects/notes", True, type(None)),
        ("PUT /objects/files/*", False, type(None)),
        ("PUT /index/notes", False, type(None)),
    ],
)
def test_an_object_is_not_overwritten_if_its_copy_has_failed(second_name, has_data, expected):
    def put(name, **fields):
        return call("payments", name, is_idempotent=True, **fields)

    request = profile("PUT /files/notes", [put("PUT /objects/*"), put(second_name)])
    calls = [put("PUT /objects/*", has_request_data=has_data, **RESET), put(second_name)]
    assert isinstance(judged(fail_open.CHECK, request, interrupted(request, calls, good())), expected)


def test_a_stopped_worker_is_noticed_even_if_its_jobs_usually_end_before_the_response():
    handler_calls = [sql("INSERT orders"), call("redis", "LPUSH")]
    all_calls = [*handler_calls, sql("INSERT receipts")]
    work = LaterWork.with_quick_jobs(profile("POST /orders", all_calls))
    assert work.is_attempted_in(all_calls)
    assert not work.is_attempted_in(handler_calls)


def test_a_notification_is_awaited_only_if_it_ends_the_later_work():
    def awaited_names(*later_calls):
        work = LaterWork.with_quick_jobs(with_later_work([call("redis", "LPUSH")], list(later_calls), 200))
        return {name for _, name in work.writes}

    notification = call("redis", "PUBLISH")
    assert awaited_names(notification, sql("INSERT receipts")) == {"INSERT receipts"}
    assert awaited_names(sql("INSERT receipts"), notification) == {"INSERT receipts", "PUBLISH"}
