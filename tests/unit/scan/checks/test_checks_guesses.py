"""A judgment that rests on a guess about a table says so, and the option that it names changes the judgment."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write, race_condition
from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.roles import NO_OVERRIDES, TableGuess, TableOverrides
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.observations import SerialCopies
from raftchaos.scan.results.progress import TableNotFound
from raftchaos.scan.wording.sentences import describe_guess
from raftchaos.scan.workloads.guesses import unknown_tables
from raftchaos.scan.workloads.judging import judge_request
from tests.support.repeated_requests import ORDER, SHIPMENT, Service, write
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import RESET, call, good, interrupted, knowledge_of, profile


def race(calls: list[Call], overrides: TableOverrides = NO_OVERRIDES) -> Judgment:
    """Judge a race in which both copies make calls that in sequence only the first makes."""
    service = Service(calls)
    knowledge = knowledge_of(service.profile)
    knowledge.baselines[service.profile.name] = service.baseline
    history = service.race_history(calls[-1], [*calls[:-1], *calls])
    return judge_request(race_condition.CHECK, history, knowledge.with_overrides(overrides))


@pytest.mark.parametrize("table", ["drafts", "versions", "logs", "changes"])
def test_a_finding_about_a_table_that_is_read_rests_on_no_guess(table: str) -> None:
    weakness = race([call("postgresql", f"SELECT {table}"), write("INSERT notes"), write(f"INSERT {table}")])
    assert (weakness.severity, weakness.guess) == (Severity.HIGH, None)


def test_a_finding_about_a_cache_that_is_read_names_the_option() -> None:
    weakness = race([call("postgresql", "SELECT cache_entries"), write("INSERT cache_entries")])
    assert weakness.severity is Severity.HIGH
    assert describe_guess(weakness.guess).endswith("read or updated. If they are not, pass `--log-table cache_entries`")


def test_a_finding_names_the_tables_that_it_takes_for_data() -> None:
    assert race([write("INSERT logs"), ORDER]).guess == TableGuess(("orders",), is_data=True)
    assert race([SHIPMENT, ORDER]).guess == TableGuess(("shipments", "orders"), is_data=True)
    assert race([ORDER], TableOverrides(data=("orders",))).guess is None
    assert race([SHIPMENT, ORDER], TableOverrides(data=("orders",))).guess is None


def test_a_request_that_is_learned_later_shows_that_a_table_holds_data() -> None:
    service = Service([write("INSERT audit_log")])
    knowledge = knowledge_of(service.profile)
    knowledge.observe(SerialCopies(service.serial))
    knowledge.observe(SerialCopies(service.serial))
    history = service.race_history(write("INSERT audit_log"), [write("INSERT audit_log")])
    assert isinstance(judge_request(race_condition.CHECK, history, knowledge), NotTested)

    knowledge.set_profile(profile("GET /audit", [call("postgresql", "SELECT audit_log")]))

    assert judge_request(race_condition.CHECK, history, knowledge).severity is Severity.HIGH


def test_the_duplicates_of_a_named_log_pass() -> None:
    calls = [write("UPDATE carts", state="closed"), ORDER]
    assert race(calls).guess == TableGuess(("orders",), is_data=True)
    assert race(calls, TableOverrides(logs=("orders",))) is None


def test_a_finding_that_a_guess_has_lowered_says_so() -> None:
    change = write("INSERT order_changes")
    weakness = race([change])
    assert (weakness.severity, weakness.guess) == (Severity.LOW, TableGuess(("order_changes",), is_data=False))
    assert race([change], TableOverrides(data=("order_changes",))).severity is Severity.HIGH


def test_a_note_that_a_guess_has_kept_from_being_a_finding_names_the_option() -> None:
    note = race([write("INSERT visits")])
    assert isinstance(note, NotTested)
    assert note.text.endswith("If they are data, pass `--data-table visits`")
    assert race([write("INSERT visits")], TableOverrides(data=("visits",))).severity is Severity.HIGH


def test_a_log_that_is_written_again_after_a_lost_reply_matters_little() -> None:
    entry = write("INSERT logs")
    request = profile("POST /orders", [entry])
    history = interrupted(request, [structs.replace(entry, **RESET), entry], good(), fault="lose_reply")

    def judge(overrides: TableOverrides) -> Judgment:
        knowledge = knowledge_of(request).with_overrides(overrides)
        return judge_request(duplicate_write.CHECK, history, knowledge)

    assert judge(NO_OVERRIDES).severity is Severity.LOW
    assert judge(NO_OVERRIDES).guess == TableGuess(("logs",), is_data=False)
    assert judge(TableOverrides(data=("logs",))).severity is Severity.HIGH
    assert judge(TableOverrides(logs=("logs",))) is None


@pytest.mark.parametrize("has_guess", [True, False])
def test_the_text_of_a_finding_ends_with_its_guess(has_guess: bool) -> None:
    weakness = race([ORDER])
    trial = next(repetitions.races(Service([ORDER]).profile))
    (finding,) = confirmed_findings(
        [(race_condition.CHECK, trial, weakness if has_guess else replace(weakness, guess=None))]
    )
    guess = "The scan only guesses that the rows in orders are data. If they are a log, pass `--log-table orders`."
    assert finding.description.text.endswith(guess) is has_guess


def test_only_the_patterns_that_name_nothing_are_reported() -> None:
    calls = [call("postgresql", "SELECT carts"), write("INSERT orders", total=5)]
    overrides = TableOverrides(data=("carts", "orders.total", "orders.sum"), logs=("ord*", "oders"))
    assert list(unknown_tables(overrides, calls)) == [
        TableNotFound("orders.sum", is_data=True, known_tables=("carts", "orders")),
        TableNotFound("oders", is_data=False, known_tables=("carts", "orders")),
    ]
