"""A skipped number is no finding, unlike a counter of data that has grown twice."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import (
    Assignment,
    Call,
    Change,
    ConditionKind,
    RowCondition,
    ValueKind,
    WriteOperation,
)
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import MAY_BE_BALANCE
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.sequences import CounterKind, id_counters_of, sequences_in
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.roles import NO_OVERRIDES
from raftchaos.scan.model.rows import RowChanges
from tests.support.changed_rows import ServiceWithRows, inserted, rows, updated
from tests.support.repeated_requests import READ, Service, anomalies, write
from tests.support.scan_traces import call, in_sequence, profile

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


def test_only_a_sequence_may_grow_in_a_failed_attempt() -> None:
    usual = [increment(), ticket(1)]
    attempts = (usual, [increment(), ticket(2)])
    assert anomalies(box_office(usual, is_sequence=False).retry(*attempts)) == [(AnomalyKind.DUPLICATE, "shows")]
    service = box_office(usual, is_sequence=True)
    assert isinstance(service.retry(*attempts), NotTested)
    service.is_replay = True
    assert service.retry(*attempts) is None


def test_a_second_ticket_is_a_finding_beside_a_sequence() -> None:
    service = box_office([increment(), ticket(1)], is_sequence=True)
    judgment = service.retry([increment(), ticket(1), increment()], [increment(), ticket(2)])
    assert anomalies(judgment) == [(AnomalyKind.DUPLICATE, "tickets")]


# ---- Running balances


class Ledger:
    """A request that changes a shared number by `step`, and then stores the result in a new row, beside `values`."""

    def __init__(self, step: int, *, is_recognized: bool = True, is_read: bool = True, **values: int) -> None:
        self._step = step
        self._is_read = is_read
        self._values = values
        copy_count = 1 if is_recognized else 2
        self.service = ServiceWithRows(
            self.calls(1),
            [] if is_recognized else self.calls(2),
            once=lambda run: self.rows(start=10 * run, steps=1, entries=1),
            twice=lambda run: self.rows(start=10 * run, steps=copy_count, entries=copy_count),
        )
        sequences = sequences_in([in_sequence(self.calls(send)) for send in (1, 2, 3)])
        self.service.profile = replace(self.service.profile, sequences=sequences)
        self.service.baseline.profile = self.service.profile

    def _total(self, steps: int) -> int:
        return 1000 + steps * self._step

    def calls(self, steps: int) -> list[Call]:
        total = self._total(steps)
        update = structs.replace(write("UPDATE accounts", total=total), is_idempotent=True)
        return [update, write("INSERT entries", total_after=total, **self._values)]

    def rows(self, start: int, steps: int, entries: int) -> RowChanges:
        if not self._is_read:
            return RowChanges()
        end = start + steps
        new_rows = [inserted("entries", total_after=self._total(end - age), **self._values) for age in range(entries)]
        return rows(updated("accounts", total=(self._total(start), self._total(end))), *new_rows)

    def retry_with_further_step(self) -> Judgment:
        return self.service.with_rows(self.rows(start=50, steps=2, entries=1)).retry(self.calls(51), self.calls(52))


@pytest.mark.parametrize("is_recognized", [True, False])
@pytest.mark.parametrize("step", [-25, -1])
def test_a_balance_that_a_retry_debits_twice_is_high(step: int, is_recognized: bool) -> None:
    judgment = Ledger(step, is_recognized=is_recognized, amount=-step).retry_with_further_step()

    assert "accounts" in [table for _, table in anomalies(judgment)]
    assert judgment.severity is Severity.HIGH


@pytest.mark.parametrize("is_recognized", [True, False])
@pytest.mark.parametrize(
    ("step", "is_read"),
    [
        pytest.param(-25, False, id="rows not read"),
        pytest.param(25, True, id="a deposit"),
        pytest.param(1, True, id="a deposit of one"),
    ],
)
def test_a_number_that_may_be_a_balance_is_a_suspicion(step: int, is_read: bool, is_recognized: bool) -> None:
    ledger = Ledger(step, is_recognized=is_recognized, is_read=is_read, amount=abs(step))

    assert ledger.retry_with_further_step() is MAY_BE_BALANCE


@pytest.mark.parametrize("is_recognized", [True, False])
def test_a_number_that_grows_by_one_without_an_amount_may_have_gaps(is_recognized: bool) -> None:
    judgment = Ledger(1, is_recognized=is_recognized).retry_with_further_step()

    assert judgment is None or judgment.kind is GapKind.NOTE


@pytest.mark.parametrize("is_read", [True, False])
def test_a_balance_may_change_twice_with_two_entries_or_a_refund(is_read: bool) -> None:
    ledger = Ledger(-25, is_recognized=False, is_read=is_read, amount=25)
    service = ledger.service.with_rows(ledger.rows(start=50, steps=2, entries=2))
    assert service.retry(ledger.calls(51), ledger.calls(52), fault="lose_reply") is None

    refund, _ = ledger.calls(50)
    service = ledger.service.with_rows(ledger.rows(start=50, steps=1, entries=1))
    assert service.retry(ledger.calls(51), ledger.calls(51), cleanup=[refund]) is None


# ---- Counters of IDs

NEXT_ID = ("postgresql", "ids", "next")
HOST_ID = 7


def next_id(number: int) -> Call:
    return write("UPDATE ids", next=number)


def by_host_id(statement: Call) -> Call:
    condition = RowCondition("hosts", "host_id", ConditionKind.EQUAL, str(HOST_ID))
    return structs.replace(statement, conditions=(condition,))


DELETE_HOST = by_host_id(write("DELETE hosts"))
MISSED_DELETION = structs.replace(DELETE_HOST, rows_changed=0)


def with_varying_values(request: RequestProfile) -> RequestProfile:
    """Return a profile whose writes have stored other values in each send."""
    return replace(request, effect=tuple(replace(usual, fixed_values=frozenset()) for usual in request.effect))


def beside_creation(usual: list[Call], second: Sequence[Call] = (), second_status: int = 200) -> Service:
    """Return a service in which another request shows that `NEXT_ID` hands out the IDs of hosts."""
    service = Service(usual, second, second_status)
    creation = profile("POST /hosts", [next_id(HOST_ID), write("INSERT hosts", host_id=HOST_ID)])
    profiles = [with_varying_values(replace(creation, sequences=frozenset([NEXT_ID]))), service.profile]
    service.baseline.classifier = Classifier.of(profiles, Background(), NO_OVERRIDES)
    return service


def race_of_deletions(second_status: int = 200, further: Sequence[Assignment] = (), **values: int) -> Weakness:
    """Judge two deletions at once, each of which reserves eight IDs for rows with the given values."""

    def work(last_id: int) -> list[Call]:
        insert = write("INSERT chores", chore_id=last_id - 7, **values)
        change = structs.replace(insert.change, assignments=(*insert.change.assignments, *further))
        return [next_id(last_id), structs.replace(insert, change=change)]

    service = beside_creation([READ, *work(108), DELETE_HOST], second_status=second_status)
    held, *rest = work(124)
    judgment = service.race(held, [*work(116), DELETE_HOST], after_release=[*rest, MISSED_DELETION])
    assert isinstance(judgment, Weakness), judgment
    return judgment


def test_a_counter_of_ids_may_have_gaps_in_every_request_that_adds_rows() -> None:
    weakness = race_of_deletions(host=HOST_ID)

    assert anomalies(weakness) == [(AnomalyKind.DUPLICATE, "chores")]
    assert weakness.severity is Severity.MEDIUM


@pytest.mark.parametrize(
    ("second_status", "values"),
    [
        pytest.param(200, {"host": HOST_ID, "refund": 50}, id="an amount"),
        pytest.param(200, {"host": HOST_ID, "refund": HOST_ID}, id="an amount that equals the ID"),
        pytest.param(200, {}, id="no deleted ID"),
        pytest.param(404, {"host": HOST_ID}, id="refused in sequence"),
    ],
)
def test_only_a_mere_record_of_a_deletion_may_be_spare(second_status: int, values: dict[str, int]) -> None:
    assert race_of_deletions(second_status, **values).severity is Severity.HIGH


@pytest.mark.parametrize("kind", [ValueKind.DOCUMENT, ValueKind.COMPUTED])
def test_a_value_that_may_hide_an_amount_is_no_mere_record_of_a_deletion(kind: ValueKind) -> None:
    assert race_of_deletions(further=[Assignment("refund", kind, "")], host=HOST_ID).severity is Severity.HIGH


def test_a_number_by_which_nothing_is_selected_is_a_sequence_only_in_its_own_request() -> None:
    deposit = profile("POST /deposits", [next_id(5), write("INSERT entries", balance=5)])

    assert not id_counters_of([with_varying_values(replace(deposit, sequences=frozenset([NEXT_ID])))])


def retry_of_ledger_with_key(step: int, *, is_key_fixed: bool) -> Judgment:
    """Judge a further step of a balance that has equaled the ID of a host in the last normal send."""
    ledger = Ledger(step, is_recognized=False, amount=1, host_id=1000 + step)
    service = ledger.service
    condition = RowCondition("entries", "host_id", ConditionKind.EQUAL, "1")
    listing = profile("GET /entries", [structs.replace(READ, conditions=(condition,))])
    request = service.profile if is_key_fixed else with_varying_values(service.profile)
    service.baseline.classifier = Classifier.of([request, listing], Background(), NO_OVERRIDES)
    return ledger.retry_with_further_step()


def test_a_balance_that_passes_a_fixed_key_is_no_counter_of_ids() -> None:
    assert retry_of_ledger_with_key(1, is_key_fixed=True) is MAY_BE_BALANCE


def test_a_falling_balance_is_no_counter_of_ids() -> None:
    assert (AnomalyKind.UNBALANCED, "accounts") in anomalies(retry_of_ledger_with_key(-1, is_key_fixed=False))


def test_an_id_that_is_handed_out_twice_is_high() -> None:
    def creation(number: int) -> list[Call]:
        return [by_host_id(READ), next_id(number), write("INSERT hosts", host_id=number)]

    service = beside_creation(creation(1), creation(2))
    assert service.baseline.classifier.classify_counter(NEXT_ID, service.profile) is CounterKind.SEQUENCE
    _, held, insert = creation(3)

    judgment = service.race(held, creation(3), after_release=[insert])

    assert (AnomalyKind.LOST_UPDATE, "ids") in anomalies(judgment)
    assert judgment.severity is Severity.HIGH
