"""The judgment of a restart between two steps and of a long outage, beside a normal run."""

import dataclasses
import json
from collections.abc import Sequence

import pytest
from msgspec.structs import replace
from multidict import CIMultiDict

from raftchaos.probes.http.response import HttpResponse
from raftchaos.proxy.results.calls import Call, Change, WriteOperation
from raftchaos.scan.checks import invariant
from raftchaos.scan.checks.framework import later_damage
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.databases.value_changes import response_changes
from raftchaos.scan.history.deviations import Verification
from raftchaos.scan.history.later_state import (
    WHOLE,
    FailedStep,
    FlowResult,
    LaterState,
    NewEntries,
    StateComparison,
    Stop,
    ValueChange,
    may_be_work,
)
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import Background, JobCall
from raftchaos.scan.model.rows import Cell, CellChange, CellKind
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.knowledge import Knowledge
from tests.support.scan_traces import bad, call, good, knowledge_of, profile

READ = "GET /orders/*"
INSERT = call("postgresql", "INSERT orders")
MAIL = call("payments", "POST /receipts")
UPDATE = call("postgresql", "UPDATE orders", change=Change(WriteOperation.UPDATE, "orders"))
ORDER = profile("POST /orders", [INSERT, call("redis", "LPUSH")], later=[MAIL, UPDATE])
INSERT_WITH_TABLE = replace(INSERT, change=Change(WriteOperation.INSERT, "orders"))
JOB = JobCall(example=MAIL, writes=(MAIL, UPDATE))
OUTAGE = after_response.long_outage(ORDER, JOB)
RESTART = after_response.restarts(ORDER, None, knowledge_of(ORDER))[0]
KILL = after_response.restarts(ORDER, JOB, knowledge_of(ORDER))[0]
FAILED = FlowResult.FAILED
NEW_ROW = ValueChange("stops", True, CellChange(WHOLE, Cell(CellKind.EMPTY), Cell(CellKind.OTHER)))
LOST_ROW = ValueChange("stops", True, CellChange(WHOLE, Cell(CellKind.OTHER), Cell(CellKind.EMPTY)), is_loss=True)


def read(before: object, after: object, statuses: tuple[int, int] = (200, 200)) -> tuple[ValueChange, ...]:
    bodies = (body if isinstance(body, str) else json.dumps(body) for body in (before, after))
    old, new = (HttpResponse(status, CIMultiDict(), body, True) for status, body in zip(statuses, bodies, strict=True))
    return tuple(response_changes(READ, old, new))


def row(column: str, kind: CellKind = CellKind.STATE, text: str = "sent") -> ValueChange:
    before = Cell(kind) if kind is CellKind.TIME else Cell(kind, "old", "new")
    return ValueChange("orders", True, CellChange(column, before, Cell(kind, text, text)))


def state(changes: Sequence[ValueChange] = (), writes: Sequence[Call] = (), **fields: object) -> LaterState:
    defaults = LaterState(
        changes=tuple(changes),
        writes=tuple(writes),
        answered_reads=(READ,),
        last_read=f"{READ} (2)",
        read_stores=("postgresql", "redis"),
        flow_result=FlowResult.PASSED,
    )
    return replace(defaults, **fields)


NOTHING_HAPPENS = state()
SENDS_MAIL = state([*read({"state": "new"}, {"state": "sent"}), row("state")], [MAIL, UPDATE])


def history_of(actual: LaterState, usual: LaterState, trial: Trial = OUTAGE) -> History:
    return History(trial, good(201), 0.01, True, later_state=actual, usual_later_state=usual)


def judge(actual: LaterState, usual: LaterState, trial: Trial = OUTAGE, knowledge: Knowledge | None = None) -> Judgment:
    return later_damage.judge(history_of(actual, usual, trial), ORDER, knowledge or knowledge_of(ORDER))


def code_of(judgment: Judgment) -> str:
    assert isinstance(judgment, NotTested), judgment
    return judgment.code


# ---- Data that has turned wrong


@pytest.mark.parametrize(
    ("changes", "severity", "words"),
    [
        (read({"status": "open"}, {"status": "deleted"}), Severity.MEDIUM, "$.status was open and became deleted"),
        (read({"items": [1, 2]}, {"items": []}), Severity.HIGH, "$.items[*] had 2 values and then none"),
        (read({}, {}, (200, 404)), Severity.HIGH, "the status was 200 and became 404"),
        (read({"stock": 5}, {"stock": 2}), Severity.MEDIUM, "$.stock changed by -3"),
        (read("<p>Paid order</p>", "<p>Unknown order</p>"), Severity.MEDIUM, "the body has other words"),
        ([row("state", text="deleted")], Severity.MEDIUM, "orders.state was new and became deleted"),
    ],
)
def test_a_changed_value_is_a_weakness_only_if_the_flow_fails(changes, severity, words):
    weakness = judge(state(changes, flow_result=FAILED), NOTHING_HAPPENS)

    assert isinstance(weakness, Weakness)
    assert weakness.severity is severity
    assert words in later_damage.describe_damage(weakness.evidence)
    assert judge(state(changes), NOTHING_HAPPENS) is None
    note = judge(state(changes, flow_result=FlowResult.NO_FLOW), NOTHING_HAPPENS)
    assert (note.code, note.kind) == ("unusual_change", GapKind.NOTE)


@pytest.mark.parametrize(
    "changes",
    [
        read({"state": "new"}, {"state": "undeliverable"}),
        read({"state": "new", "bounced": False}, {"state": "new", "bounced": True}),
        read({"state": "new", "position": 5}, {"state": "given_up", "position": None}),
        [row("due", CellKind.TIME, "")],
    ],
)
def test_a_job_that_gives_up_and_leaves_any_new_value_is_kept_as_failed(changes):
    assert judge(state(changes, flow_result=FAILED), SENDS_MAIL) is later_damage.KEPT_AS_FAILED


def test_a_value_that_the_job_normally_changes_was_not_right():
    usual = state(read({}, {}, (202, 200)), [MAIL])
    assert judge(state(read({}, {}, (202, 500)), flow_result=FAILED), usual) is later_damage.KEPT_AS_FAILED


def test_a_loss_without_a_record_is_wrong_even_if_the_work_is_undone():
    weakness = judge(state(read({"note": "x"}, {}), flow_result=FAILED), SENDS_MAIL)
    assert isinstance(weakness, Weakness)
    assert not weakness.evidence.has_vanished


@pytest.mark.parametrize(
    ("addition", "loss"),
    [([NEW_ROW], [LOST_ROW]), (read({"stops": [1]}, {"stops": [1, 2]}), read({"stops": [1]}, {"stops": []}))],
)
def test_the_members_of_a_collection_were_right_unless_a_normal_run_removes_some_too(addition, loss):
    actual = state(loss, flow_result=FAILED)
    assert isinstance(judge(actual, state(addition)), Weakness)
    assert code_of(judge(actual, state(loss))) == "flow_fails_later"


@pytest.mark.parametrize(
    "actual",
    [
        state([row("state", text="failed"), LOST_ROW]),
        state([row("failed_at", CellKind.TIME, ""), LOST_ROW]),
        state([replace(NEW_ROW, source="failed_jobs"), LOST_ROW]),
        state([LOST_ROW], new_entries=NewEntries(failed=1)),
    ],
)
def test_a_loss_beside_a_recorded_failure_may_undo_the_request(actual):
    judgment = judge(replace(actual, flow_result=FAILED), SENDS_MAIL)
    assert (judgment.code, judgment.kind) == ("may_be_compensation", GapKind.SUSPICIOUS)
    assert "stops lost a row" in judgment.explanation


def test_a_status_that_says_that_data_is_gone_is_no_record_of_a_failure():
    assert isinstance(judge(state(read({}, {}, (200, 404)), flow_result=FAILED), SENDS_MAIL), Weakness)


@pytest.mark.parametrize(("status", "is_refusal"), [(401, True), (422, True), (404, False), (409, False), (302, False)])
def test_a_refused_read_is_told_from_one_whose_data_is_gone(status, is_refusal):
    (change,) = read({}, {}, (200, status))
    assert change.is_refusal == is_refusal


def test_a_read_that_needs_the_dependency_may_be_behind_a_circuit_breaker():
    actual = state(read({"stars": 4}, {}), flow_result=FAILED, dependent_reads=(READ,))
    assert code_of(judge(actual, NOTHING_HAPPENS)) == "flow_fails_later"


def test_a_counter_does_not_explain_the_failure_of_another_step():
    actual = state(read({"taken": 7}, {"taken": 0}), flow_result=FAILED, failed_step=FailedStep("POST /pay", bad(400)))
    judgment = judge(actual, NOTHING_HAPPENS, RESTART)
    assert (judgment.code, judgment.kind) == ("flow_fails_later", GapKind.SUSPICIOUS)


@pytest.mark.parametrize("may_have_login", [False, True])
def test_a_step_that_no_longer_finds_its_data_is_a_weakness_unless_a_session_may_have_ended(may_have_login):
    actual = state(
        flow_result=FAILED, failed_step=FailedStep("PUT /uploads/*", bad(404)), may_have_login=may_have_login
    )
    assert isinstance(judge(actual, NOTHING_HAPPENS, RESTART), Weakness) != may_have_login


@pytest.mark.parametrize("after", [{"recent": [0]}, {"recent": []}])
def test_a_read_that_the_flow_has_accepted_does_not_explain_its_failure_on_a_login_page(after):
    actual = state(read({"recent": [1]}, after), flow_result=FAILED, last_read="GET /account", may_have_login=True)
    assert code_of(judge(actual, NOTHING_HAPPENS, RESTART)) == "flow_fails_later"


def test_a_new_row_was_never_right():
    assert code_of(judge(state([NEW_ROW], flow_result=FAILED), NOTHING_HAPPENS)) == "flow_fails_later"


def test_a_later_time_is_no_wrong_value():
    assert judge(state([row("since", CellKind.TIME, "")], flow_result=FlowResult.NO_FLOW), NOTHING_HAPPENS) is None


def test_a_start_that_erases_rows_is_untested():
    actual = state([LOST_ROW, *read({}, {}, (200, 404))], flow_result=FAILED)
    assert judge(actual, NOTHING_HAPPENS, RESTART) is later_damage.RESETS_DATA
    assert isinstance(judge(actual, NOTHING_HAPPENS, OUTAGE), Weakness)


@pytest.mark.parametrize(
    ("actual", "usual", "expected"),
    [
        (state(flow_result=FlowResult.LOGGED_OUT), NOTHING_HAPPENS, later_damage.LOST_LOGIN),
        (state(flow_result=FlowResult.GAVE_UP), NOTHING_HAPPENS, None),
        (state(flow_result=FlowResult.GAVE_UP, answered_reads=()), NOTHING_HAPPENS, Gap.FLOW_CANNOT_WAIT),
        (state(read({"a": 1}, {}), flow_result=FlowResult.GAVE_UP), NOTHING_HAPPENS, Gap.FLOW_CANNOT_WAIT),
        (state(read({"a": 1}, {}), flow_result=FAILED), state(flow_result=FAILED), Gap.FLOW_CANNOT_WAIT),
    ],
)
def test_a_flow_that_cannot_judge_gives_no_weakness(actual, usual, expected):
    assert judge(actual, usual, RESTART) is expected


# ---- Work that has vanished


@pytest.mark.parametrize(
    ("flow_result", "severity"),
    [(FAILED, Severity.HIGH), (FlowResult.PASSED, Severity.MEDIUM), (FlowResult.NO_FLOW, Severity.MEDIUM)],
)
def test_work_that_leaves_nothing_has_vanished(flow_result, severity):
    weakness = judge(state(flow_result=flow_result), SENDS_MAIL)
    assert weakness.severity is severity
    assert weakness.evidence.missing_writes == ("POST /receipts", "UPDATE orders")


def test_a_job_that_an_outage_loses_may_be_a_symptom_of_a_swallowed_error():
    assert judge(state(), SENDS_MAIL, OUTAGE).symptom_of == ("swallowed_error",)
    assert judge(state(), SENDS_MAIL, KILL).symptom_of == ()


def test_a_row_that_still_waits_for_its_job_is_a_weakness_only_if_the_flow_fails():
    order = profile("POST /orders", [INSERT_WITH_TABLE], later=[MAIL, UPDATE])

    def judge_order(actual: LaterState) -> Judgment:
        return later_damage.judge(history_of(actual, SENDS_MAIL), order, knowledge_of(order))

    assert code_of(judge_order(state())) == "row_still_waits"
    weakness = judge_order(state(flow_result=FAILED))
    assert (weakness.severity, weakness.evidence.waiting_table) == (Severity.MEDIUM, "orders")


def test_a_mail_has_vanished_although_its_job_has_stored_the_usual_state():
    weakness = judge(replace(SENDS_MAIL, writes=(UPDATE,)), SENDS_MAIL)
    assert weakness.evidence.missing_writes == ("POST /receipts",)
    assert judge(SENDS_MAIL, SENDS_MAIL) is None


def test_a_counter_that_a_restart_resets_is_no_record_of_a_failure():
    actual = state(read({"taken": 7}, {"taken": 0}))
    usual = state(writes=[MAIL])
    assert isinstance(judge(replace(actual, stop=Stop.KILL), usual, KILL), Weakness)
    assert judge(actual, usual, OUTAGE) is later_damage.KEPT_AS_FAILED


def test_another_text_where_the_job_normally_stores_one_may_be_random():
    actual = state([row("message_id", CellKind.OTHER, "second")], [UPDATE])
    usual = state([row("message_id", CellKind.OTHER, "first")], [MAIL, UPDATE])
    assert judge(actual, usual) is later_damage.MAY_BE_KEPT_AS_FAILED
    assert judge(actual, replace(usual, changes=())) is later_damage.KEPT_AS_FAILED


def test_a_new_row_in_another_table_may_be_the_work_of_a_start():
    insert = call("postgresql", "INSERT stops", change=Change(WriteOperation.INSERT, "stops"))
    actual = state([NEW_ROW], [insert])
    assert judge(replace(actual, stop=Stop.KILL), SENDS_MAIL, KILL) is later_damage.MAY_BE_KEPT_AS_FAILED
    assert judge(actual, SENDS_MAIL, OUTAGE) is later_damage.KEPT_AS_FAILED
    assert judge(state([row("state", text="failed")], stop=Stop.KILL), SENDS_MAIL, KILL) is later_damage.KEPT_AS_FAILED


def test_a_lost_metric_is_no_work():
    assert judge(state(), state(writes=[call("payments", "POST /metrics")])) is None


def test_a_result_that_only_a_read_shows_must_have_been_read():
    usual = state(read({}, {"result": 1}))
    assert isinstance(judge(state(flow_result=FAILED), usual), Weakness)
    assert code_of(judge(state(flow_result=FAILED, answered_reads=()), usual)) == "flow_fails_later"


@pytest.mark.parametrize(
    ("actual", "code"),
    [
        (state(new_entries=NewEntries(waiting=1)), "still_queued"),
        (state(is_job_active=True), "still_queued"),
        (state(revisited_tables=("orders",)), "still_queued"),
        (state(new_entries=NewEntries(waiting=1, failed=1)), "kept_as_failed"),
        (state(writes=[call("payments", "POST /other-provider")]), "kept_as_failed"),
        (state(read_stores=("postgresql",)), "store_unread"),
        (state(read_stores=("redis",)), "store_unread"),
    ],
)
def test_work_that_may_remain_somewhere_has_not_vanished(actual, code):
    assert code_of(judge(actual, SENDS_MAIL, KILL)) == code


@pytest.mark.parametrize(
    ("change", "code"),
    [(row("due", CellKind.TIME, ""), "still_queued"), (row("state", text="failed"), "kept_as_failed")],
)
def test_a_row_in_a_polled_table_is_queued_until_it_has_another_state(change, code):
    knowledge = dataclasses.replace(knowledge_of(ORDER), background=Background((UPDATE,)))
    usual = replace(SENDS_MAIL, writes=(MAIL,))
    assert code_of(judge(state([change]), usual, knowledge=knowledge)) == code


def test_a_service_that_has_not_recovered_is_left_to_the_check_of_recovery():
    history = dataclasses.replace(history_of(state(), SENDS_MAIL), recovery=Recovery(succeeds=False))
    assert later_damage.judge(history, ORDER, knowledge_of(ORDER)) is later_damage.HAS_NOT_RECOVERED


@pytest.mark.parametrize("waiting", [0, 1])
def test_the_users_verification_is_no_finding_while_the_job_is_queued(waiting):
    history = history_of(state(new_entries=NewEntries(waiting=waiting)), SENDS_MAIL)
    history = dataclasses.replace(history, verification=Verification(before=good(), after=bad()))
    assert isinstance(invariant.judge(history, ORDER, knowledge_of(ORDER)), Weakness) != bool(waiting)


# ---- Time


@pytest.mark.parametrize(
    ("actual", "usual", "expected"),
    [
        (state(read({"age": "a"}, {"age": "b"}), flow_result=FAILED), NOTHING_HAPPENS, True),
        (state(read({"age": "a"}, {"age": "b"}), flow_result=FAILED), state(settled_at=19), False),
        (state(read({"age": "a"}, {"age": "b"})), SENDS_MAIL, True),
        (state([row("state", text="failed")], flow_result=FAILED), SENDS_MAIL, False),
        (state(flow_result=FAILED), SENDS_MAIL, False),
    ],
)
def test_only_a_normal_run_with_an_equal_pause_rules_out_the_passing_of_time(actual, usual, expected):
    knowledge = knowledge_of(ORDER)
    comparison = StateComparison(replace(actual, settled_at=20), usual, ORDER, knowledge.classifier, Background())
    assert comparison.depends_on_time is expected


def test_a_time_that_stays_empty_is_no_missing_work():
    usual = state(read({}, {"seen": "2027-01-04T10:00:00Z"}))
    assert isinstance(judge(state(read({"status": "open"}, {"status": "gone"}), flow_result=FAILED), usual), Weakness)


def test_the_writes_to_a_broker_and_those_of_the_idle_service_are_no_work():
    writes = [MAIL, UPDATE, call("redis", "LPUSH")]
    assert [write for write in writes if may_be_work(write, Background((UPDATE,)))] == [MAIL]


# ---- Privacy


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"title": "planted"}, {"title": "other"}),
        ({"patient": {"status": "planted"}}, {"patient": {"status": "other"}}),
        ({"by": {"planted@example.com": 1}}, {"by": {}}),
        ({"by": {"planted4711": 1}}, {"by": {}}),
        ({"otp": {"value": 1}}, {"otp": {"value": 4712}}),
        ({"value": None}, {"value": 4711}),
    ],
)
def test_a_change_shows_no_text_no_key_that_is_data_and_no_private_number(before, after):
    changes = read(before, after)
    assert changes
    text = later_damage.describe_changes(changes)
    assert "planted" not in text
    assert "4711" not in text
