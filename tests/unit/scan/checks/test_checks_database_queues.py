"""A second job in a database is judged like one in Redis: by what its worker stores."""

from collections.abc import Sequence

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write, race_condition
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.workloads.judging import judge_request
from tests.support.repeated_requests import ORDER, READ, Service, anomalies, write
from tests.support.scan_traces import RESET, call, good, interrupted, knowledge_of, profile

ENQUEUE = write("INSERT work", kind="receipt")
POLL = call("postgresql", "SELECT work")
CLAIM = structs.replace(POLL, takes_lock=True)
MARK = write("UPDATE work", state="done")
REMOVE = write("DELETE work")
INVOICE = write("INSERT invoices")
PUSH = call("redis", "LPUSH")


def after_lost_reply(
    calls: Sequence[Call], later: Sequence[Call], idle: Sequence[Call] = (), others: Sequence[RequestProfile] = ()
) -> Weakness:
    """Judge a request that repeats its last call, so that its later work is done twice."""
    request = profile("POST /orders", calls, later=later)
    knowledge = knowledge_of(request, *others)
    knowledge.background = Background(tuple(idle))
    trace = [*calls[:-1], structs.replace(calls[-1], **RESET), calls[-1]]
    history = interrupted(request, trace, good(), fault="lose_reply", after_response=[*later, *later])
    weakness = judge_request(duplicate_write.CHECK, history, knowledge)
    assert isinstance(weakness, Weakness)
    return weakness


@pytest.mark.parametrize(
    ("later", "idle"),
    [([POLL, REMOVE], []), ([CLAIM, MARK], []), ([MARK], [POLL]), ([], [CLAIM])],
    ids=["deleted", "locked and marked", "polled and marked", "polled too rarely to see the work"],
)
def test_a_second_job_is_high_only_if_its_worker_stores_something_twice(later: list[Call], idle: list[Call]) -> None:
    assert after_lost_reply([ORDER, ENQUEUE], later, idle).severity is Severity.LOW
    assert after_lost_reply([ORDER, ENQUEUE], [*later, INVOICE], idle).severity is Severity.HIGH


def test_rows_that_a_worker_only_processes_are_data() -> None:
    reader = profile("GET /work", [POLL])
    assert after_lost_reply([ENQUEUE], [POLL, MARK]).severity is Severity.HIGH
    assert after_lost_reply([PUSH, ENQUEUE], [CLAIM, MARK]).severity is Severity.HIGH
    assert after_lost_reply([ENQUEUE], [CLAIM, MARK], [CLAIM], [reader]).severity is Severity.HIGH


def test_the_runs_that_a_worker_records_are_not_stored_twice_unless_a_request_reads_them() -> None:
    later = [write("INSERT task_runs", state="started"), write("UPDATE task_runs", state="done")]
    weakness = after_lost_reply([ORDER, PUSH], later)
    assert weakness.severity is Severity.LOW
    assert weakness.guess is not None
    assert weakness.guess.tables == ("task_runs",)
    reader = profile("GET /runs", [call("postgresql", "SELECT task_runs")])
    assert after_lost_reply([ORDER, PUSH], later, others=[reader]).severity is Severity.HIGH


@pytest.mark.parametrize(("job", "later"), [(ENQUEUE, [CLAIM, MARK]), (write("INSERT delayed_jobs"), [])])
def test_a_race_that_only_queues_a_second_job_is_no_finding(job: Call, later: list[Call]) -> None:
    close = write("UPDATE carts", state="ordered")
    calls = [READ, close, job]
    judgment = Service(calls, [], 409, later).race(close, [*calls, *later], after_release=[job, *later])
    assert judgment is race_condition.BOTH_SUCCEEDED

    later = [*later, INVOICE]
    judgment = Service(calls, [], 409, later).race(close, [*calls, *later], after_release=[job, *later])
    assert [table for _, table in anomalies(judgment)] == ["invoices"]


def test_two_jobs_with_the_same_number_are_no_finding() -> None:
    first, second = (write("INSERT jobs", position=number) for number in (1, 2))
    assert not isinstance(Service([READ, first], [second]).race(first, [first]), Weakness)
