"""The severity of a write that is sent again after a lost reply."""

import dataclasses
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, Change, WriteOperation
from raftchaos.scan.checks import duplicate_write
from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.model import harms
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.workloads.judging import judge_request
from tests.support.repeated_requests import ORDER, SHIPMENT, charge, write
from tests.support.report.scan_results import finding
from tests.support.scan_traces import RESET, call, good, interrupted, knowledge_of, profile, sql_transaction

JOB = call("redis", "LPUSH")
LOG = write("INSERT audit_log")
MARK = replace(write("UPDATE orders", state="sent"), is_idempotent=True)


def after_lost_reply(request: RequestProfile, calls: Sequence[Call], polls: Sequence[Call] = ()) -> Judgment:
    knowledge = knowledge_of(request)
    knowledge.background = Background(tuple(polls))
    return duplicate_write.CHECK.judge(interrupted(request, calls, good(), fault="lose_reply"), request, knowledge)


@pytest.mark.parametrize(
    ("work", "second_work", "doubled_write"),
    [
        pytest.param([], [], None, id="no worker"),
        pytest.param([SHIPMENT], [SHIPMENT], "INSERT shipments", id="a second row"),
        pytest.param([SHIPMENT], [replace(SHIPMENT, rows_changed=0)], None, id="a known ID"),
        pytest.param([MARK], [MARK], None, id="the same state"),
        pytest.param([charge()], [charge()], "POST /charges", id="a second charge"),
        pytest.param([charge("a")], [charge("a")], None, id="the same key"),
        pytest.param([write("INSERT job_attempts")], [write("INSERT job_attempts")], None, id="a record of each run"),
        pytest.param([write("INSERT job_logs")], [write("INSERT job_logs")], None, id="a log"),
    ],
)
def test_a_second_job_is_low_unless_its_worker_stores_twice(
    work: list[Call], second_work: list[Call], doubled_write: str | None
) -> None:
    request = profile("POST /orders", [ORDER, JOB], later=work)
    weakness = after_lost_reply(request, [ORDER, replace(JOB, **RESET), JOB, *work, *second_work])
    assert weakness.evidence.doubled_write == doubled_write
    assert weakness.severity is (harms.DATA_DOUBLED if doubled_write else harms.UNAVOIDABLE_DUPLICATE)


def test_a_second_job_gets_no_advice_for_its_client_library() -> None:
    evidence = duplicate_write.WriteRepeated(2, is_delivery=True, doubled_write="INSERT shipments")
    description = finding("duplicate_write", "redis", evidence, call="LPUSH").description
    assert description.problem is None
    assert "INSERT shipments" in description.text


@pytest.mark.parametrize(
    ("is_later", "is_polled", "severity"),
    [(True, True, harms.UNAVOIDABLE_DUPLICATE), (True, False, harms.DATA_DOUBLED), (False, True, harms.DATA_DOUBLED)],
)
def test_only_the_relay_of_an_outbox_delivers_at_least_once(is_later: bool, is_polled: bool, severity: str) -> None:
    relay = [charge(), MARK]
    request = profile("POST /orders", [ORDER], later=relay) if is_later else profile("POST /orders", [ORDER, *relay])
    polls = [call("postgresql", "SELECT orders")] if is_polled else []
    assert after_lost_reply(request, [ORDER, replace(charge(), **RESET), *relay], polls).severity is severity


@pytest.mark.parametrize(("columns", "is_finding"), [({"seat": "+"}, False), ({"seat": "+", "income": "+"}, True)])
def test_a_number_may_be_taken_twice(columns: dict[str, str], is_finding: bool) -> None:
    step = write("UPDATE shows", **columns)
    request = profile("POST /orders", [step, ORDER])
    request = dataclasses.replace(request, sequences=frozenset([("postgresql", "shows", "seat")]))
    judgment = after_lost_reply(request, [replace(step, **RESET), step, ORDER])
    assert (judgment is not duplicate_write.MAY_BE_REPEATABLE) == is_finding


@pytest.mark.parametrize(
    ("writes", "cause", "severity"),
    [([LOG], "INSERT audit_log", harms.RECORD_WRONG), ([LOG, ORDER], "INSERT orders", harms.DATA_DOUBLED)],
)
def test_a_second_row_in_a_log_is_low_and_hides_no_second_order(writes: list[Call], cause: str, severity: str) -> None:
    committed = sql_transaction(*writes, "COMMIT")
    unconfirmed = sql_transaction(*writes, call("postgresql", "COMMIT", **RESET), connection=2)
    weakness = after_lost_reply(profile("POST /orders", committed), unconfirmed + committed)
    assert (weakness.cause, weakness.severity) == (cause, severity)


def test_a_queue_is_no_table_whose_role_a_finding_could_guess() -> None:
    job = replace(JOB, change=Change(WriteOperation.INSERT, "jobs"))
    request = profile("POST /orders", [job])
    history = interrupted(request, [replace(job, **RESET), job], good(), fault="lose_reply")
    judgment = judge_request(duplicate_write.CHECK, history, knowledge_of(request))
    assert judgment == duplicate_write.CHECK.judge(history, request, knowledge_of(request))


@pytest.mark.parametrize(
    ("later", "severity"), [("DELETE work", harms.UNAVOIDABLE_DUPLICATE), ("UPDATE work", harms.DATA_DOUBLED)]
)
def test_a_row_that_a_worker_deletes_is_a_job(later: str, severity: str) -> None:
    job = write("INSERT work")
    request = profile("POST /orders", [job], later=[write(later)])
    assert after_lost_reply(request, [replace(job, **RESET), job, write(later), write(later)]).severity is severity
