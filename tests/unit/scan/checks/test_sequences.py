"""A skipped number is no finding, unlike a counter of data that has grown twice."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Assignment, Call, Change, ValueKind, WriteOperation
from raftchaos.scan.history.sequences import sequences_in
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.model.cases import NotTested
from tests.support.repeated_requests import Service, anomalies, write
from tests.support.scan_traces import call, in_sequence

COUNTER = ("postgresql", "shows", "seat")
READ_BACK = call("postgresql", "SELECT shows", tables_read=("shows",))
OTHER_READ = call("postgresql", "SELECT users", tables_read=("users",))


def increment(row: object = "shared", *, by_one: bool = True, returns: bool = True) -> Call:
    step = Assignment("seat", ValueKind.INCREMENT, "amount", is_step_of_one=by_one)
    change = Change(WriteOperation.UPDATE, "shows", str(row), (step,), returns_result=returns)
    return call("postgresql", "UPDATE shows", rows_changed=1, change=change)


def setting(number: int, row: object = "shared") -> Call:
    update = write("UPDATE shows", seat=number)
    return structs.replace(update, change=structs.replace(update.change, row_digest=str(row)))


def ticket(number: int | str) -> Call:
    return write("INSERT tickets", seat=number)


@pytest.mark.parametrize(
    ("calls_of_send", "is_sequence"),
    [
        pytest.param(lambda send: [increment(), ticket(send)], True, id="returned"),
        pytest.param(lambda send: [increment(returns=False), READ_BACK, ticket(send)], True, id="read back"),
        pytest.param(lambda send: [increment(row=send), ticket(1)], True, id="a counter for each show"),
        pytest.param(lambda send: [setting(send), ticket(send)], True, id="computed by the service"),
        pytest.param(lambda send: [increment(returns=False), OTHER_READ, ticket(send)], False, id="never read"),
        pytest.param(lambda send: [increment(by_one=False), ticket(send)], False, id="a balance"),
        pytest.param(lambda send: [ticket(send), increment()], False, id="a count of the rows"),
        pytest.param(lambda send: [increment(), ticket(1)], False, id="a fixed number"),
        pytest.param(lambda send: [increment(), ticket(f"name {send}")], False, id="no number"),
        pytest.param(lambda send: [increment(row=send), ticket(send)], False, id="the ID of the show"),
        pytest.param(lambda send: [setting(5, row=send), ticket(5)], False, id="the first deposit"),
    ],
)
def test_a_counter_is_a_sequence_if_its_number_is_stored(
    calls_of_send: Callable[[int], list[Call]], is_sequence: bool
) -> None:
    sends = [in_sequence(calls_of_send(send)) for send in (1, 2, 3)]
    assert sequences_in(sends) == ({COUNTER} if is_sequence else set())


def box_office(first: list[Call], *, is_sequence: bool) -> Service:
    service = Service(first, second_status=409)
    service.baseline.profile = replace(service.profile, sequences=frozenset([COUNTER] if is_sequence else []))
    return service


@pytest.mark.parametrize(("first", "second"), [(increment(), increment()), (setting(1), setting(2))])
def test_only_a_sequence_may_grow_in_a_failed_attempt(first: Call, second: Call) -> None:
    usual = [setting(0) if first.change.assignments[0].kind is ValueKind.NUMBER else first, ticket(1)]
    attempts = ([first, ticket(1)], [second, ticket(2)])
    assert anomalies(box_office(usual, is_sequence=False).retry(*attempts)) == [(AnomalyKind.DUPLICATE, "shows")]
    service = box_office(usual, is_sequence=True)
    assert isinstance(service.retry(*attempts), NotTested)
    service.is_replay = True
    assert service.retry(*attempts) is None


def test_a_second_ticket_is_a_finding_beside_a_sequence() -> None:
    service = box_office([increment(), ticket(1)], is_sequence=True)
    judgment = service.retry([increment(), ticket(1), increment()], [increment(), ticket(2)])
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "tickets")]
