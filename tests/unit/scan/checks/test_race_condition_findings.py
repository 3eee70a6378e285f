"""What the finding of a race says: its title, its stale read and its advice, and which findings it absorbs."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from raftchaos.cli.scan.files import read_accepted, write_accepted
from raftchaos.proxy.results.calls import (
    Assignment,
    Call,
    CallOutcome,
    CallProtocol,
    Change,
    ConditionKind,
    ConstraintKind,
    ConstraintViolation,
    RowCondition,
    ValueKind,
    WriteOperation,
)
from raftchaos.scan.checks import race_condition
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.races import SHARED_CONNECTION
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.requests import Blocked, Hold, SecondCopy
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.model.roles import NO_OVERRIDES
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import Dependency, Finding, Problem, ScanResult
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.repeated_requests import ORDER, READ, SHIPMENT, Service, charge, write
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import call, in_sequence, profile

ADDRESS = write("INSERT addresses")
CLOSE = write("UPDATE carts", state="ordered")
FIND_ORDER = call("postgresql", "SELECT orders")
FAILED_ORDER = structs.replace(ORDER, outcome=CallOutcome.ERROR, rows_changed=None)
REJECTED_ORDER = structs.replace(FAILED_ORDER, violation=ConstraintViolation(ConstraintKind.UNIQUE))
TRIALS: Sequence[Trial] = list(repetitions.races(profile("POST /checkout", [ADDRESS, ORDER, CLOSE])))


def findings_of(*judgments: Judgment, protocol: str = "postgresql") -> tuple[Finding, ...]:
    weaknesses = [(race_condition.CHECK, trial, judgment) for trial, judgment in zip(TRIALS, judgments, strict=False)]
    return confirmed_findings(weaknesses, [Dependency("postgresql", protocol)])


def race_at(calls: Sequence[Call], held: Call, checks: Sequence[Call] = (), second_status: int = 409) -> Weakness:
    """Judge a race in which both copies make all calls. A second copy in sequence makes only `READ` and the checks."""
    index = calls.index(held)
    weakness = Service(calls, checks, second_status).race(held, calls, (200, 200), calls[index + 1 :], calls[:index])
    assert isinstance(weakness, Weakness)
    return weakness


def unused_address_and_second_order() -> list[Judgment]:
    calls = [READ, ADDRESS, READ, ORDER, CLOSE]
    return [Service(calls, second_status=409).race(ADDRESS, calls, (409, 200), [READ]), race_at(calls, ORDER)]


def lost_update(first: Call, second: Call) -> Judgment:
    return Service([READ, first], [second]).race(first, [first])


# ---- Each damage, and each cause once


def test_an_unused_row_joins_the_second_order_that_has_the_same_cause() -> None:
    (finding,) = findings_of(*unused_address_and_second_order())
    assert finding.fingerprint == "race_condition:POST /checkout:duplicate orders"
    assert "duplicate rows in addresses" in build_scan_report(ScanResult(findings=(finding,))).findings[0].text


def test_an_unused_row_alone_is_low() -> None:
    assert [findings_of(each)[0].severity for each in unused_address_and_second_order()] == [
        Severity.LOW,
        Severity.HIGH,
    ]


@pytest.mark.parametrize(
    "calls",
    [[READ, ORDER, READ, CLOSE], [READ, ORDER, CLOSE, SHIPMENT], [READ, FIND_ORDER, ORDER, READ, SHIPMENT]],
    ids=["no later row", "no later check", "the table is read"],
)
def test_the_row_of_a_refused_copy_may_be_a_second_order(calls: list[Call]) -> None:
    weakness = Service(calls, second_status=409).race(ORDER, calls, (409, 200), [READ])
    assert weakness.severity is Severity.HIGH


@pytest.mark.parametrize(
    ("shown", "severity"), [(["orders"], Severity.LOW), (["orders", "addresses"], Severity.HIGH), ([], Severity.HIGH)]
)
def test_a_row_is_unused_if_the_flow_shows_only_a_later_one(shown: list[str], severity: Severity) -> None:
    service = Service([ADDRESS, ORDER], second_status=409)
    reader = profile("GET /orders", [call("postgresql", f"SELECT {table}") for table in shown])
    service.baseline.classifier = Classifier.of([service.profile, reader], Background(), NO_OVERRIDES)
    assert service.retry([ADDRESS, ORDER], [ADDRESS, ORDER]).severity is severity


def test_a_finding_shows_its_trial_with_the_most_damage() -> None:
    (finding,) = findings_of(race_at([READ, ORDER, CLOSE], ORDER), race_at([READ, ORDER, SHIPMENT, CLOSE], ORDER))
    assert finding.damage.tables == ("orders", "shipments")


def test_damage_to_another_table_is_another_finding() -> None:
    assert len(findings_of(race_at([READ, ORDER, CLOSE], ORDER), race_at([READ, SHIPMENT, CLOSE], SHIPMENT))) == 2


def test_a_table_that_was_merely_read_too_early_does_not_join_its_damage_to_a_finding() -> None:
    find_shipment = call("postgresql", "SELECT shipments")
    calls = [READ, find_shipment, ORDER, CLOSE, SHIPMENT]
    skipped = structs.replace(SHIPMENT, rows_changed=0)
    orders = Service(calls, calls[:2]).race(ORDER, calls, (200, 200), [CLOSE, skipped], calls[:2])
    assert len(findings_of(orders, race_at([READ, SHIPMENT, CLOSE], SHIPMENT))) == 2


def test_a_repeated_record_does_not_hide_missing_data() -> None:
    calls = [READ, write("INSERT order_changes"), ORDER]
    weakness = Service(calls).race(calls[1], calls[:2])
    assert weakness.damage.tables == ("orders",)


def test_a_server_error_joins_the_duplicate_that_has_the_same_stale_read() -> None:
    calls = [READ, ORDER, CLOSE]
    error = Service(calls, second_status=409).race(REJECTED_ORDER, calls, (500, 200))
    (finding,) = findings_of(error, race_at(calls, CLOSE))
    assert finding.severity is Severity.HIGH
    assert [variant.cause for variant in finding.variants] == ["POST /checkout:server_error"]


@pytest.mark.parametrize(("table", "columns"), [("carts", ["carts.total"]), ("*", [])])
def test_a_lost_update_may_join_those_of_other_requests_only_if_its_table_is_known(
    table: str, columns: list[str]
) -> None:
    weakness = lost_update(write(f"UPDATE {table}", total=1), write(f"UPDATE {table}", total=2))
    assert [flaw.place[1] for flaw in weakness.damage.flaws if flaw.place[0] == "column"] == columns


def test_an_entry_or_a_replay_that_names_no_damage_stands_for_no_race() -> None:
    findings = findings_of(race_at([READ, ORDER, CLOSE], ORDER), race_at([READ, SHIPMENT, CLOSE], SHIPMENT))
    entry, other = (AcceptedEntry(f"race_condition:POST /{path}") for path in ("checkout", "check"))

    report = build_scan_report(ScanResult(findings=findings), accepted=[entry, other])

    assert [finding.accepted for finding in report.findings] == [None, None]
    assert report.untested_findings == (entry.as_reported(), other.as_reported())
    assert not any(map(Replay.of("race_condition", TRIALS[0], "POST /checkout").selects_finding, findings))


def test_an_accepted_unused_row_does_not_accept_the_second_order_but_the_reverse_holds(tmp_path: Path) -> None:
    unused_address, second_order = unused_address_and_second_order()
    lesser = ScanResult(findings=findings_of(unused_address))
    worse = ScanResult(findings=findings_of(unused_address, second_order))

    for known, found, is_accepted in [(lesser, worse, False), (worse, lesser, True), (worse, worse, True)]:
        write_accepted(tmp_path / "accepted.yaml", with_findings((), known.findings))
        report = build_scan_report(found, accepted=read_accepted(tmp_path / "accepted.yaml"))
        assert (report.findings[0].accepted is not None) is is_accepted
    assert not report.untested_findings
    assert Replay.parse(lesser.findings[0].replay).selects_finding(worse.findings[0])


# ---- Titles


def test_the_title_names_the_plain_number_rather_than_what_is_derived_from_it() -> None:
    def save_cart(count: str) -> Call:
        kinds = {"packages": ValueKind.DOCUMENT, "total_weight": ValueKind.NUMBER, "quantity": ValueKind.NUMBER}
        assignments = tuple(Assignment(column, kind, count) for column, kind in kinds.items())
        return structs.replace(CLOSE, change=Change(WriteOperation.UPDATE, "carts", "row", assignments))

    (finding,) = findings_of(lost_update(save_cart("1"), save_cart("2")))
    assert "lose an update of carts.quantity" in finding.description.title


def test_the_title_names_the_single_row_rather_than_its_parts() -> None:
    (finding,) = findings_of(race_at([READ, ADDRESS, ADDRESS, ORDER, CLOSE], ORDER))
    assert "duplicate rows in orders" in finding.description.title


@pytest.mark.parametrize(
    ("writes", "harm"),
    [([CLOSE], "lose an edit"), ([ORDER, CLOSE], "lose an edit"), ([ORDER], "duplicate rows in orders")],
)
def test_an_edit_is_said_to_be_lost_if_both_copies_overwrite_despite_a_precondition(
    writes: list[Call], harm: str
) -> None:
    (finding,) = findings_of(race_at([READ, *writes], writes[0], second_status=412))
    assert harm in finding.description.title
    assert ("is lost" in finding.description.text) is (harm == "lose an edit")


# ---- Stale reads and advice

JOINED_READ = call("postgresql", "SELECT items", tables_read=("items", "carts"))
LOCKED_READ = structs.replace(READ, takes_lock=True, in_transaction=True)


@pytest.mark.parametrize(
    ("calls", "held", "checks", "read", "problem"),
    [
        ([READ, FIND_ORDER, ORDER, CLOSE], ORDER, [FIND_ORDER], FIND_ORDER, Problem.UNIQUE_CONSTRAINT),
        ([FIND_ORDER, READ, ORDER, CLOSE], ORDER, [FIND_ORDER], FIND_ORDER, Problem.UNIQUE_CONSTRAINT),
        ([READ, FIND_ORDER, ORDER, CLOSE], CLOSE, [FIND_ORDER], READ, Problem.ROW_LOCK),
        ([READ, FIND_ORDER, ORDER, CLOSE], ORDER, [], READ, Problem.ROW_LOCK),
        ([READ, ORDER, write("DELETE carts")], ORDER, [], READ, Problem.ROW_LOCK),
        ([READ, ORDER], ORDER, [], None, None),
        ([CLOSE, READ, ORDER], ORDER, [], None, None),
        ([ORDER, READ, CLOSE], ORDER, [], None, None),
        ([LOCKED_READ, ORDER, CLOSE], ORDER, [], None, None),
        ([structs.replace(LOCKED_READ, in_transaction=False), ORDER, CLOSE], ORDER, [], READ, Problem.ROW_LOCK),
        (
            [JOINED_READ, ORDER, structs.replace(CLOSE, tables_written=("carts",))],
            ORDER,
            [JOINED_READ],
            JOINED_READ,
            Problem.ROW_LOCK,
        ),
        ([READ, charge(), CLOSE], charge(), [], READ, Problem.IDEMPOTENCY_KEY),
    ],
    ids=[
        "a check for the row",
        "an earlier check for the row",
        "a read after the other's commit",
        "a read that is no check",
        "a deleted row",
        "a table that nobody writes",
        "a write before the read",
        "a read after the release",
        "a locked row",
        "a lock that ends at once",
        "a join",
        "an outside call",
    ],
)
def test_only_a_stale_read_is_shown_and_decides_the_advice(
    calls: list[Call], held: Call, checks: list[Call], read: Call | None, problem: Problem | None
) -> None:
    weakness = race_at(calls, held, checks)
    assert (weakness.read and weakness.read.name) == (read and read.name)
    assert findings_of(weakness)[0].description.problem is problem


def where(statement: Call, **values: str) -> Call:
    """Return a statement that selects the rows with some values. An empty value stands for a test such as a range."""
    table = statement.name.split()[1]
    conditions = tuple(RowCondition(table, column, ConditionKind.EQUAL, value) for column, value in values.items())
    return structs.replace(statement, conditions=conditions, tables_written=(table,) if statement.change else ())


@pytest.mark.parametrize(
    ("reads", "index"),
    [
        ([where(READ, id="7"), where(READ, id="8")], 0),
        ([where(READ, id="7"), where(READ, owner="ann")], 0),
        ([where(READ, id="8")], None),
        ([where(READ, id="7", shop="b")], None),
        ([where(READ, id="")], 0),
        ([where(READ, age="1")], 0),
        ([where(READ, owner="ann"), where(READ, owner="ann"), JOINED_READ], 1),
        ([JOINED_READ, JOINED_READ], None),
        ([structs.replace(JOINED_READ, conditions=where(READ, id="7").conditions), JOINED_READ], 0),
        ([structs.replace(JOINED_READ, proxy="archive")], None),
    ],
)
def test_the_read_that_most_surely_has_the_written_row_is_shown(reads: list[Call], index: int | None) -> None:
    weakness = race_at([*reads, ORDER, where(CLOSE, id="7", shop="a", age="")], ORDER, reads)
    assert (weakness.read and weakness.read.id) == index


@pytest.mark.parametrize(
    ("order", "shown"),
    [("row total last", "total"), ("total last", "total"), ("total row", "row"), ("row foreign last", "row")],
)
def test_a_recount_shows_its_total_and_gets_a_lock(order: str, shown: str) -> None:
    items = call("postgresql", "SELECT items")
    total = structs.replace(items, statement="SELECT sum(price) FROM items WHERE cart = ?")
    reads = {
        "row": where(READ, id="7"),
        "total": where(total, cart="7"),
        "foreign": where(total, shop="2"),
        "last": where(items, cart="7"),
    }
    calls = [reads[name] for name in order.split()]
    first, second = (where(write("UPDATE carts", price=price), id="7") for price in (4, 3))
    writes = [first, write("DELETE items")]
    service = Service([*calls, *writes], [*calls, second, writes[1]])

    weakness = service.race(first, [*calls, *writes], (200, 200), writes[1:], calls)

    assert weakness.read.id == order.split().index(shown)
    assert ("recounted" in findings_of(weakness)[0].description.fix) is (shown == "total")


@pytest.mark.parametrize("second_connection", [1, 2])
@pytest.mark.parametrize("is_stale", [True, False])
def test_copies_that_are_sent_at_once_lose_an_update_only_if_both_read_before_either_writes(
    second_connection: int, is_stale: bool
) -> None:
    updates = [structs.replace(where(write("UPDATE carts", price=price)), connection=1) for price in range(4)]
    first = updates[0]
    read = structs.replace(READ, tables_read=("carts",), connection=1)
    second_read = structs.replace(read, connection=second_connection)
    marked = structs.replace(first, fault_ids=("simultaneous",))
    trace = in_sequence([read, second_read, marked, first] if is_stale else [read, marked, second_read, first])
    service = Service([read, first], [read, updates[1]])
    service.baseline.runs[1] = Service([read, updates[2]], [read, updates[3]]).baseline.runs[0]
    history = service.race_history(first, [first])
    copies = (history.copies[0],) * 2
    hold = Hold(0.0, SecondCopy.SIMULTANEOUS, Blocked.CONNECTION)

    judgment = service.judge(race_condition.CHECK, replace(history, calls=trace, trace=trace, copies=copies, hold=hold))

    assert (isinstance(judgment, Weakness) and judgment.read.name == READ.name) is is_stale
    assert is_stale or judgment is SHARED_CONNECTION


def test_a_prefetch_of_another_table_is_not_taken_for_the_check() -> None:
    prefetch = where(call("postgresql", "SELECT shipments"), cart="7")
    calls = [where(READ, code="a"), prefetch, where(CLOSE, id="7"), ORDER, write("INSERT shipments", cart=7)]
    skipped_shipment = structs.replace(calls[-1], rows_changed=0)

    weakness = Service(calls, calls[:2]).race(calls[2], calls, (200, 200), [ORDER, skipped_shipment], calls[:2])

    assert weakness.read.name == READ.name
    assert findings_of(weakness)[0].description.problem is Problem.ROW_LOCK


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        ("COALESCE(SUM(quantity), ?)", Problem.ROW_LOCK),
        ("count (*)", Problem.ROW_LOCK),
        ("avg(price)", Problem.ROW_LOCK),
        ("total(price)", Problem.ROW_LOCK),
        ("id, total, discount(id)", Problem.UNIQUE_CONSTRAINT),
    ],
)
def test_a_stale_total_gets_a_lock_and_no_constraint(columns: str, problem: Problem) -> None:
    check = structs.replace(FIND_ORDER, statement=f"SELECT {columns} FROM orders WHERE item = ?")

    (finding,) = findings_of(race_at([check, ORDER], ORDER, [check]))

    assert finding.description.problem is problem
    assert ("constraint" in finding.description.fix) is (problem is Problem.UNIQUE_CONSTRAINT)


@pytest.mark.parametrize(("cart", "is_stale"), [("7", True), ("8", False)])
def test_a_read_is_stale_only_if_it_would_find_the_new_row(cart: str, is_stale: bool) -> None:
    calls = [where(FIND_ORDER, cart=cart), write("INSERT orders", cart=7)]
    assert (race_at(calls, calls[1], calls[:1]).read is not None) is is_stale


@pytest.mark.parametrize(("second", "after_release"), [([ORDER], []), ([], [FIND_ORDER, ORDER])])
def test_a_read_is_not_stale_unless_the_second_copy_makes_it_before_the_release(
    second: list[Call], after_release: list[Call]
) -> None:
    weakness = Service([FIND_ORDER, ORDER], [FIND_ORDER]).race(ORDER, second, (200, 200), after_release, [FIND_ORDER])
    assert weakness.read is None


def test_a_join_is_stale_while_the_change_to_any_of_its_tables_is_not_committed() -> None:
    calls = [JOINED_READ, where(write("INSERT items")), where(CLOSE)]
    assert race_at(calls, calls[2], calls[:1]).read.name == JOINED_READ.name


def test_a_rejected_write_shows_the_read_that_it_has_relied_on() -> None:
    calls = [READ, FIND_ORDER, ORDER, CLOSE]
    weakness = Service(calls, second_status=409).race(REJECTED_ORDER, calls, (500, 200), (), calls[:2])
    assert weakness.read.name == FIND_ORDER.name


@pytest.mark.parametrize(
    ("kind", "problem"), [(ValueKind.NUMBER, Problem.ATOMIC_UPDATE), (ValueKind.DOCUMENT, Problem.ROW_LOCK)]
)
def test_only_a_number_gets_the_advice_to_increment_it(kind: ValueKind, problem: Problem) -> None:
    (finding,) = findings_of(lost_update(write("UPDATE carts", kind, items=1), write("UPDATE carts", kind, items=2)))
    assert finding.description.problem is problem


def test_a_database_without_locks_gets_no_advice_to_lock() -> None:
    (finding,) = findings_of(race_at([READ, ORDER, CLOSE], ORDER), protocol=CallProtocol.MONGODB)
    assert "lock" not in finding.description.fix.lower()


@pytest.mark.parametrize(
    ("calls", "status"),
    [([FIND_ORDER, ORDER], 500), ([READ, ORDER, CLOSE], 500), ([FIND_ORDER, ADDRESS, ORDER], 409)],
    ids=["a new row", "beside an existing row", "after a duplicate"],
)
def test_a_rejected_write_gets_advice_about_neither_a_constraint_nor_a_lock(calls: list[Call], status: int) -> None:
    service = Service(calls, [FIND_ORDER], 409)
    (finding,) = findings_of(service.race(REJECTED_ORDER, calls, (status, 200), (), calls[: calls.index(ORDER)]))
    assert "handle its error" in finding.description.fix
    assert finding.description.problem is None


# ---- Server errors


@pytest.mark.parametrize(
    ("held", "status", "second_status", "is_finding"),
    [
        (REJECTED_ORDER, 503, 409, True),
        (REJECTED_ORDER, 502, 200, True),
        (REJECTED_ORDER, 409, 409, False),
        (REJECTED_ORDER, 503, 503, False),
        (FAILED_ORDER, 503, 409, False),
    ],
)
def test_any_server_error_of_a_race_alone_is_a_finding_after_a_violation(
    held: Call, status: int, second_status: int, is_finding: bool
) -> None:
    judgment = Service([ORDER], second_status=second_status).race(held, [ORDER], (status, 200))
    assert isinstance(judgment, Weakness) is is_finding
    if is_finding:
        (finding,) = findings_of(judgment)
        assert finding.severity is Severity.LOW
        assert f"cause status {status}" in finding.description.title


def test_a_violation_that_every_request_meets_does_not_explain_an_error() -> None:
    usual = structs.replace(REJECTED_ORDER, name="INSERT customers")
    unchanged = structs.replace(ORDER, rows_changed=0)
    assert Service([usual, ORDER]).race(unchanged, [usual, ORDER], (503, 200), (), [usual]) is None


def test_a_violation_counts_although_its_aborted_transaction_makes_further_calls_fail() -> None:
    failed_read = structs.replace(FIND_ORDER, outcome=CallOutcome.ERROR)
    weakness = Service([FIND_ORDER, ORDER]).race(REJECTED_ORDER, [ORDER], (503, 200), [failed_read])
    assert weakness.call.name == ORDER.name
