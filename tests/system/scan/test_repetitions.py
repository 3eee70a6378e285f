"""Scans that send the same request twice, on a service with a real PostgreSQL."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.requirements import require_programs
from tests.support.services import bank_service
from tests.support.services.real_servers import postgres
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(900)]

CHECKS = [f"--check={name}" for name in ("race_condition", "unsafe_retry", "redelivery", "transaction_conflict")]


@dataclass
class Bank:
    folder: Path
    database_port: int
    port: int

    def request(self, action: str) -> list[str]:
        key = ["--header=Idempotency-Key: ${unique}"] if action == "credit" else []
        return [f"--url=POST http://127.0.0.1:{self.port}/{action}?${{unique}}", *key]

    def scan(self, *options: str, variant: str = "weak", name: str | None = None) -> ScanResult:
        command = [sys.executable, bank_service.__file__, str(self.port), str(self.database_port), variant]
        return run_scan(self.folder, *options, "--", *command, name=name)

    def execute(self, statement: str) -> psycopg.Cursor:
        with psycopg.connect(host="127.0.0.1", port=self.database_port, user="shop", dbname="postgres") as database:
            return database.execute(statement)


@pytest.fixture(scope="module")
def bank(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bank]:
    with postgres() as database_port:
        bank = Bank(tmp_path_factory.mktemp("bank"), database_port, free_port())
        bank.execute(bank_service.SCHEMA)
        yield bank


@pytest.mark.release
@pytest.mark.parametrize(
    ("action", "check", "kind", "table"),
    [
        ("deposit", "race_condition", AnomalyKind.LOST_UPDATE, "accounts"),
        ("pay", "unsafe_retry", AnomalyKind.MISSING, "shipments"),
        ("buy", "unsafe_retry", AnomalyKind.UNBALANCED, "stock"),
        ("credit", "redelivery", AnomalyKind.DUPLICATE, "credits"),
        ("export", "unsafe_retry", AnomalyKind.MISSING, "exports"),
        ("reward", "transaction_conflict", AnomalyKind.DUPLICATE, "accounts"),
    ],
)
def test_a_weakness_is_found_with_its_line_and_replays_until_it_is_repaired(
    bank: Bank, action: str, check: str, kind: AnomalyKind, table: str
) -> None:
    request = bank.request(action)

    (finding,) = bank.scan(*request, *CHECKS, name=f"bank/{action}-weak").findings

    anomaly = finding.evidence["anomalies"][0]
    assert (finding.check, anomaly["kind"], anomaly["quantity"]["name"]) == (check, kind, table)
    assert finding.details.location[0].function == action
    assert bank.scan(*request, f"--replay={finding.replay}").has_replayed_finding
    assert bank.scan(*request, f"--replay={finding.replay}", variant="repaired", name=f"bank/{action}-repaired").passed


@pytest.mark.release
@pytest.mark.parametrize(
    ("action", "harm", "fix", "stale_table"),
    [
        ("sign", "duplicate rows in cards", "Lock the row", "contracts"),
        ("amend", "duplicate rows in clauses", "Lock the row", "contracts"),
        ("register", "cause status 503", "handle its error", "logins"),
        ("queue", "get the same tickets.number", "as a sequence does", "tickets"),
        ("configure", "lose an edit", "a condition of the first write", "settings"),
    ],
)
def test_a_race_gets_one_finding_whose_advice_repairs_it(
    bank: Bank, action: str, harm: str, fix: str, stale_table: str
) -> None:
    options = [*bank.request(action), "--check=race_condition"]

    (finding,) = bank.scan(*options, name=f"bank/{action}-weak").findings

    assert harm in finding.description.title
    assert fix in finding.description.fix
    assert stale_table in finding.damage.related_tables
    assert finding.details.read_location is not None
    assert bank.scan(*options, f"--replay={finding.replay}", variant="repaired", name=f"bank/{action}-repaired").passed


def test_a_race_in_a_flow_really_damages_the_data_and_names_the_read_and_the_write(bank: Bank) -> None:
    require_programs("curl")
    flow = f"--flow=curl --fail --silent --data {{}} http://127.0.0.1:{bank.port}/join?name=$(date +%s%N)"

    (finding,) = bank.scan(flow, "--check=race_condition").findings

    assert bank.execute("SELECT name FROM members GROUP BY name HAVING count(*) = 2").rowcount
    details = finding.details
    assert details.read_location.line == details.location[0].line - 2
    calls = [(event.copy, event.text) for event in details.timeline if "members" in event.text]
    assert calls == [(1, "SELECT members"), (2, "SELECT members"), (2, "INSERT members"), (1, "INSERT members")]


@pytest.mark.release
def test_a_race_names_the_callers_of_a_helper_that_runs_all_statements(bank: Bank) -> None:
    (finding,) = bank.scan(*bank.request("enroll"), "--check=race_condition").findings

    read = finding.details.read_location
    write = finding.details.location[0]
    assert (read.function, write.function, write.line - read.line) == ("enroll", "enroll", 2)


@pytest.mark.release
def test_a_replay_decides_the_upsert_of_a_fix_only_with_the_rows(bank: Bank) -> None:
    request = bank.request("deposit")
    (finding,) = bank.scan(*request, "--check=race_condition").findings

    with_rows = bank.scan(*request, f"--replay={finding.replay}", variant="upsert")
    without_rows = bank.scan(*request, f"--replay={finding.replay}", "--no-rows", variant="upsert")

    assert with_rows.passed
    assert not with_rows.not_tested
    assert [case.reason for case in without_rows.not_tested] == ["unreadable_write"]


@pytest.mark.release
def test_sound_requests_get_no_finding(bank: Bank) -> None:
    actions = ("deposit", "join", "pay", "export", "reward", "note")

    result = bank.scan(*(option for action in actions for option in bank.request(action)), *CHECKS, variant="repaired")

    assert not result.findings
    for check in ("race_condition", "unsafe_retry"):
        assert len({case.site.request for case in result.passed if case.check == check}) == len(actions)


@pytest.mark.release
def test_a_service_with_one_thread_is_not_tested_for_races(bank: Bank) -> None:
    result = bank.scan(*bank.request("join"), *CHECKS, variant="single-threaded")

    assert "race_condition" not in {case.check for case in result.tested}
    assert {case.reason for case in result.not_tested if case.check == "race_condition"} == {Gap.ONE_AT_A_TIME}


@pytest.mark.release
def test_a_late_attempt_of_the_service_belongs_to_the_trial_that_has_caused_it(bank: Bank) -> None:
    result = bank.scan(*bank.request("ship"), "--check=unsafe_retry", "--check=race_condition")

    findings = {finding.check: finding for finding in result.findings}
    assert findings.keys() == {"unsafe_retry", "race_condition"}
    assert findings["unsafe_retry"].evidence["faultType"] == "reset_peer"
