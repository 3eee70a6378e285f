"""What the finding of a pair says, and how each format shows its two requests."""

import html
import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import scan_parts
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.checks.framework import race_wording
from raftchaos.scan.checks.race_condition import CHECK, PAIR_CHECK
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.reports.details import copies_lines
from raftchaos.scan.results.finding_details import EventKind, FindingDetails, SourceLine, TimelineEvent
from raftchaos.scan.results.same_cause import join_same_cause
from raftchaos.scan.results.scan_result import Dependency, Finding, Flaw, FlawKind, Problem, ScanResult
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.support.repeated_requests import Service, write
from tests.support.request_pairs import (
    COMPLETE,
    EARLIER,
    LATER,
    OPEN,
    PAY,
    READ,
    TITLE,
    UNPAID,
    TwoRequests,
    approval_and_payment,
    bill,
    commuting,
    edits,
    update,
)
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import call

DETAILS = FindingDetails(
    location=(SourceLine("approve.py", 12, text="ticket.save()"), SourceLine("views.py", 3)),
    read_location=SourceLine("approve.py", 10, text="ticket = load()"),
    pair=(EARLIER, LATER),
    partner_location=SourceLine("pay.py", 22, text="payment.save()"),
    partner_read_location=SourceLine("pay.py", 20, text="state = check()"),
    timeline=tuple(TimelineEvent(0, "db", "UPDATE tickets", copy=copy, kind=EventKind.WRITE) for copy in (1, 2, 1)),
)


def finding_of(pair: TwoRequests, held: str, other: str, first: str = EARLIER) -> Finding:
    history = pair.race_history(held, other, first)
    dependencies = [Dependency("db", "postgresql"), Dependency("payments", "http")]
    (finding,) = confirmed_findings([(PAIR_CHECK, history.trial, pair.judge(history))], dependencies)
    return finding


def unpaid_ticket() -> Finding:
    return finding_of(approval_and_payment(), f"{READ}; | {UNPAID}", f"{READ}; {PAY}")


def rendered(details: FindingDetails, form: str) -> str:
    result = ScanResult(findings=(replace(unpaid_ticket(), details=details),))
    report = with_result(build_scan_report(result), result)
    if form == "terminal":
        return "\n".join(render_markup(str(part), color=False) for part in scan_parts(report, None))
    return html.unescape(render_scan_report(report, form=form))


def test_a_finding_names_both_requests_and_says_what_each_order_gives() -> None:
    description = unpaid_ticket().description
    assert description.title == f"Two different requests at once leave a wrong tickets.state: {EARLIER} and {LATER}"
    assert description.text == (
        f"While {EARLIER} was about to send UPDATE tickets, {LATER} ran. Both got 200. Result: tickets.state ends with "
        "a value that it never ends with in sequence. One after the other, in either order, they get the same "
        "statuses, but do no such damage. This follows from the statements. The rows were not read."
    )
    assert description.problem is Problem.ROW_LOCK


def test_a_finding_says_which_request_has_overwritten_the_change_of_the_other() -> None:
    """The edit writes the whole row back, with the state that it has read."""
    pair = TwoRequests((f"{READ}; {OPEN}", f"{READ}; {COMPLETE}"), (f"{READ}; {COMPLETE}", f"{READ}; {COMPLETE}"))
    description = finding_of(pair, f"{READ}; | {OPEN}", f"{READ}; {COMPLETE}").description
    result = f"Result: {EARLIER} overwrote the tickets.state that {LATER} had just stored, so that change is lost."
    assert result in description.text


def test_two_users_have_one_order() -> None:
    pair = TwoRequests((bill("{run}"), bill("{run1}")))
    description = finding_of(pair, bill("{run}", "|"), bill("{run}")).description
    assert description.title == f"Two users at once get the same bills.number: {EARLIER}"
    assert description.text.endswith(
        "a second run of the flow sent that step too. Both got 200. Result: two new rows have the same bills.number. "
        "One after the other, they get the same statuses, but do no such damage."
        " This follows from the statements. The rows were not read."
    )
    assert description.fix.startswith(race_wording.SEQUENCE_FIX)


@pytest.mark.parametrize(
    ("extra", "surplus", "lack", "things"),
    [
        ("mail", "duplicate a mail", "leave out a mail", "mails"),
        (PAY, "duplicate rows in payments", "leave out rows in payments", "new rows in payments"),
        (
            "DELETE FROM seats",
            "delete too many rows in seats",
            "delete too few rows in seats",
            "deleted rows in seats",
        ),
        (update("n = n - 1"), "duplicate a change of", "leave out a change of", "decrements of tickets.n"),
    ],
)
def test_the_title_tells_a_surplus_from_a_lack(extra: str, surplus: str, lack: str, things: str) -> None:
    pair = edits(extra)
    for harm, done, count in ((surplus, extra, 2), (lack, "", 0)):
        description = finding_of(pair, f"{READ}; | {OPEN}; {done}", f"{READ}; {TITLE}; {done}").description
        assert harm in description.title
        assert f"Result: {count} {things} instead of 1." in description.text


def test_a_finding_gives_the_statuses_of_each_order() -> None:
    pair = TwoRequests((f"{READ}; {PAY}", f"{READ}; {COMPLETE}"), (f"{READ}; {COMPLETE}", f"{READ} -> 409"))
    description = finding_of(pair, f"{READ}; | {PAY} -> 409", f"{READ}; {COMPLETE}").description
    assert "leave payments at odds with their responses" in description.title
    assert description.text.endswith(
        "The first got 409, and the second got 200. Result: 1 new row in payments instead of 0. One after the other, "
        f"that does not happen. If {EARLIER} comes first, both get 200. If {LATER} comes first, the earlier request "
        "gets 200, and the later 409. This follows from the statements. The rows were not read."
    )


def test_mixed_orders_name_the_order_of_each_value() -> None:
    due, paid = update("status = 'due'", "bills"), update("status = 'paid'", "bills")
    later = f"{READ}; {COMPLETE}; {READ}; {paid}"
    pair = commuting(f"{READ}; {OPEN}; {READ}; {due}", later)
    description = finding_of(pair, f"{READ}; {OPEN}; {READ}; | {due}", later).description
    assert "leave tickets.state at odds with other data" in description.title
    result = f"tickets.state is as if {EARLIER} had come first; bills.status is as if {LATER} had come first."
    assert result in description.text


def test_a_server_error_names_the_call_that_the_database_has_rejected() -> None:
    description = finding_of(edits(), f"{READ}; | {OPEN} -- rejected -> 500", f"{READ}; {TITLE}").description
    assert "cause status 500" in description.title
    assert "The database rejected UPDATE tickets." in description.text
    assert description.fix == race_wording.RETRY_FIX


def test_the_fingerprint_does_not_depend_on_the_order_of_the_writes() -> None:
    note = "INSERT INTO notes (ticket) VALUES ({run})"
    fingerprints = {
        finding_of(edits(writes), f"{READ}; | {OPEN}; {writes}", f"{READ}; {TITLE}; {writes}").fingerprint
        for writes in (f"{PAY}; {note}", f"{note}; {PAY}")
    }
    assert len(fingerprints) == 1


def test_all_damage_of_one_pair_is_one_finding() -> None:
    state = unpaid_ticket()
    payments = finding_of(edits(PAY), f"{READ}; | {OPEN}; {PAY}", f"{READ}; {TITLE}; {PAY}")
    of_other_pair = replace(
        payments,
        damage=replace(payments.damage, flaws=(Flaw(FlawKind.MISSING_LOCK, ("pair", "other"), is_observed=True),)),
    )

    assert [len(finding.variants) for finding in join_same_cause([state, payments])] == [1]
    assert len(join_same_cause([state, of_other_pair])) == 2


@pytest.mark.parametrize(("second_update", "is_joined"), [(COMPLETE, True), (TITLE, False)])
def test_a_pair_joins_the_race_of_two_copies_if_both_requests_make_the_same_update(
    second_update: str, is_joined: bool
) -> None:
    pair = TwoRequests(
        (f"{READ}; {OPEN}; {PAY}", f"{READ}; {second_update}"), (f"{READ}; {second_update}; {PAY}", f"{READ}; {OPEN}")
    )
    of_pair = finding_of(pair, f"{READ}; | {OPEN}; {PAY}", f"{READ}; {second_update}; {PAY}")
    calls = [call("postgresql", "SELECT tickets"), write("UPDATE tickets", state="open"), write("INSERT payments")]
    service = Service(calls, calls[:1], name=EARLIER)
    history = service.race_history(calls[1], calls, after_release=calls[2:], before_hold=calls[:1])
    (of_copies,) = confirmed_findings([(CHECK, history.trial, service.judge(CHECK, history))])

    assert len(join_same_cause([of_pair, of_copies])) == (1 if is_joined else 2)


def test_a_pair_joins_the_race_of_two_copies_if_both_requests_add_the_surplus_row() -> None:
    calls = [call("postgresql", "SELECT payments"), write("INSERT payments")]
    service = Service(calls, calls[:1], 409, name=EARLIER)
    history = service.race_history(calls[1], calls, before_hold=calls[:1])
    (of_copies,) = confirmed_findings([(CHECK, history.trial, service.judge(CHECK, history))])

    assert len(join_same_cause([payment_beyond_total(), of_copies])) == 1
    assert len(join_same_cause([unpaid_ticket(), of_copies])) == 2


# ---- The fixes


def both_set(assignment: str, second_assignment: str) -> Finding:
    """Return the finding of two users who both make an assignment, although the second should make another."""
    read, write = "SELECT * FROM products WHERE id = 1", "UPDATE products SET {} WHERE id = 1".format
    pair = TwoRequests((f"{read}; {write(assignment)}", f"{read}; {write(second_assignment)}"))
    return finding_of(pair, f"{read}; | {write(assignment)}", f"{read}; {write(assignment)}")


def lost_sale() -> Finding:
    return both_set("sold = {run}", "sold = {run1}")


def lost_text() -> Finding:
    return both_set("code = 'a{run}'", "code = 'b{run}'")


def lost_item() -> Finding:
    return both_set("tags = '[{run}]'", "tags = '[{run}, {run1}]'")


def second_payment() -> Finding:
    return finding_of(edits(PAY), f"{READ}; | {OPEN}; {PAY}", f"{READ}; {TITLE}; {PAY}")


def payment_beyond_total() -> Finding:
    check = "SELECT sum(amount) FROM payments"
    pair = TwoRequests((f"{check}; {PAY}", f"{check} -> 409"), (f"{check}; {PAY}", f"{check} -> 409"))
    return finding_of(pair, f"{check}; | {PAY}", f"{check}; {PAY}")


def same_number() -> Finding:
    pair = TwoRequests((bill("{run}"), bill("{run1}")))
    return finding_of(pair, bill("{run}", "|"), bill("{run}"))


@pytest.mark.parametrize(
    ("find", "protocol", "problem", "advice"),
    [
        (unpaid_ticket, "postgresql", Problem.ROW_LOCK, ["FOR UPDATE"]),
        (unpaid_ticket, "mysql", Problem.ROW_LOCK, ["FOR UPDATE", "REPEATABLE READ"]),
        (unpaid_ticket, "mongodb", None, ["filter"]),
        (second_payment, "postgresql", Problem.ROW_LOCK, ["FOR UPDATE", "unique"]),
        (second_payment, "mongodb", None, ["filter", "unique"]),
        (payment_beyond_total, "postgresql", Problem.ROW_LOCK, ["FOR UPDATE"]),
        (payment_beyond_total, "mysql", Problem.ROW_LOCK, ["FOR UPDATE", "REPEATABLE READ"]),
        (same_number, "mysql", None, ["sequence", "REPEATABLE READ"]),
        (same_number, "mongodb", None, ["findOneAndUpdate"]),
        (lost_sale, "mysql", Problem.ATOMIC_UPDATE, ["n + 1"]),
        (lost_sale, "mongodb", Problem.ATOMIC_UPDATE, ["with `$inc`"]),
        (lost_text, "postgresql", Problem.ROW_LOCK, ["FOR UPDATE"]),
        (lost_item, "mongodb", None, ["$push"]),
    ],
)
def test_the_fix_suits_the_damage_and_the_database(
    find: Callable[[], Finding], protocol: str, problem: Problem | None, advice: list[str]
) -> None:
    finding = find()
    evidence = replace(finding.evidence, protocol=CallProtocol(protocol))
    description = PAIR_CHECK.describe(replace(finding, evidence=evidence), Dependency("db", protocol))
    words = (
        "FOR UPDATE",
        "filter",
        "unique",
        "sequence",
        "findOneAndUpdate",
        "n + 1",
        "$push",
        "with `$inc`",
        "REPEATABLE READ",
    )
    assert [each for each in words if each in description.fix] == advice
    assert description.problem is problem


def test_the_fix_is_for_the_database_although_a_call_to_a_provider_was_held() -> None:
    earlier, later = f"{READ}; charge; {OPEN}", f"{READ}; charge; {TITLE}"
    pair = TwoRequests((earlier, f"{READ}; {TITLE}"), (later, f"{READ}; {OPEN}"), is_mysql=True)
    description = finding_of(pair, f"{READ}; | charge; {OPEN}", later).description
    assert description.advised_dependency == "db"
    assert "REPEATABLE READ" in description.fix


# ---- The formats


@pytest.mark.parametrize("form", ["terminal", "markdown", "html"])
def test_a_report_has_the_lines_and_the_columns_of_both_requests(form: str) -> None:
    text = " ".join(rendered(DETAILS, form).split())
    assert "approve.py:10 reads, and line 12 writes 10 | ticket = load() 12 | ticket.save()" in text
    assert "The second request: pay.py:20 reads, and line 22 writes 20 | state = check() 22 | payment.save()" in text
    assert f"{EARLIER} {LATER} UPDATE tickets" in text
    assert "pay.py:20" in rendered(replace(DETAILS, location=()), form)


def test_lines_that_both_requests_share_are_shown_once() -> None:
    details = replace(DETAILS, partner_location=DETAILS.location[0], partner_read_location=DETAILS.read_location)
    text = rendered(details, "markdown")
    assert "The second request runs the same code." in text
    assert text.count("ticket.save()") == 1


@pytest.mark.parametrize(("file", "related"), [("pay.py", ["views.py", "pay.py"]), ("/lib/orm.py", ["views.py"])])
def test_sarif_has_the_line_of_the_second_request_as_a_related_location(file: str, related: list[str]) -> None:
    (result,) = json.loads(rendered(replace(DETAILS, partner_location=SourceLine(file, 22)), "sarif"))["runs"][0][
        "results"
    ]
    files = {each["id"]: each["physicalLocation"]["artifactLocation"]["uri"] for each in result["relatedLocations"]}
    assert files == dict(enumerate(related, start=1))


def test_a_long_name_keeps_its_method_and_its_end_above_its_column() -> None:
    path = "/event/*/manage/registration/*/registrations/*"
    titles, _, second_turn, _ = copies_lines(DETAILS.timeline, (f"POST {path}/approve", f"DELETE {path}/payment"))
    assert titles == "  POST …tion/*/registrations/*/approve   DELETE …on/*/registrations/*/payment"
    assert titles.index("DELETE") == second_turn.index("UPDATE")
    assert copies_lines(DETAILS.timeline, (LATER, LATER))[0].split() == ["first", "user", "second", "user"]
