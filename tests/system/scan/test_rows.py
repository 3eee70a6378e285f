"""Scans that read the rows of a real PostgreSQL or MariaDB, and judge what no statement shows."""

import lzma
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pymysql
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.services import ledger_service
from tests.support.services.real_servers import mariadb, postgres
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(900)]

RETRIES = ("--check=unsafe_retry", "--skip-check=unsafe_retry.crash")


@dataclass
class Ledger:
    folder: Path
    database_ports: dict[str, int]

    def scan(self, action: str, *options: str, server: str = "postgresql", repair: str = "") -> ScanResult:
        """Scan one request on a new database."""
        database_port = self.database_ports[server]
        if server == "mariadb":
            with pymysql.connect(host="127.0.0.1", port=database_port, user="root") as connection:
                connection.cursor().execute("CREATE OR REPLACE DATABASE ledger")
        with ledger_service.connect(server, database_port) as execute:
            if server == "postgresql":
                execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            for statement in ledger_service.schema(server, repair):
                execute(statement)
        port = free_port()
        request = f"--url=POST http://127.0.0.1:{port}/{action}?${{unique}}"
        command = [sys.executable, ledger_service.__file__, str(port), server, str(database_port)]
        return run_scan(self.folder, request, *options, "--", *command)


@pytest.fixture(scope="module")
def ledger(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ledger]:
    with (
        postgres() as postgres_port,
        mariadb(tmp_path_factory.mktemp("mariadb")) as mariadb_port,
    ):
        yield Ledger(tmp_path_factory.mktemp("ledger"), {"postgresql": postgres_port, "mariadb": mariadb_port})


ROUTINES = [
    ("postgresql", "deposit"),
    ("mariadb", "credit"),
    pytest.param("postgresql", "credit", marks=pytest.mark.release),
    pytest.param("mariadb", "deposit", marks=pytest.mark.release),
]


@pytest.mark.parametrize(("server", "action"), ROUTINES)
def test_a_lost_update_in_a_trigger_or_a_procedure_is_found(ledger: Ledger, server: str, action: str) -> None:
    (finding,) = ledger.scan(action, "--check=race_condition", server=server).findings

    assert finding.severity is Severity.HIGH
    assert "Rows: accounts.balance changed by +5, expected +10." in finding.description.text


@pytest.mark.parametrize("repair", ["atomic", pytest.param("lock", marks=pytest.mark.release)])
@pytest.mark.parametrize(("server", "action"), ROUTINES)
def test_each_advice_repairs_such_a_lost_update(ledger: Ledger, server: str, action: str, repair: str) -> None:
    assert ledger.scan(action, "--check=race_condition", server=server, repair=repair).passed


def test_a_check_before_an_insert_in_a_procedure_is_found_and_its_advice_repairs_it(ledger: Ledger) -> None:
    (finding,) = ledger.scan("enroll", "--check=race_condition").findings

    assert "Rows: members got 2 rows, expected 1." in finding.description.text
    assert "unique constraint" in finding.description.fix
    assert "enroll" in [frame.function for frame in finding.details.location]
    assert ledger.scan("enroll", "--check=race_condition", repair="atomic").passed


def test_an_update_that_is_repeated_after_a_lost_reply_doubles_the_work_of_its_trigger(ledger: Ledger) -> None:
    (finding,) = ledger.scan("renew", "--check=duplicate_write").findings

    assert "Rows: charges got 2 rows, expected 1." in finding.description.text


def test_only_the_rows_show_that_a_foreign_key_has_removed_a_duplicate(ledger: Ledger) -> None:
    assert not ledger.scan("order", *RETRIES).findings

    (finding,) = ledger.scan("order", *RETRIES, "--no-rows").findings

    assert "The rows were not read." in finding.description.text


def test_a_retry_with_other_values_is_found_and_no_private_value_is_kept(ledger: Ledger) -> None:
    folder = ledger.folder
    reports = [folder / f"rows.{suffix}" for suffix in ("json", "html", "sarif", "xml", "md")]
    recording = folder / "rows.scan.xz"

    result = ledger.scan("invite", *RETRIES, *(f"--report={report}" for report in reports), f"--record={recording}")

    (finding,) = result.findings
    assert "invitations.password is empty" in finding.description.text
    outputs = [file.read_text() for file in (*reports, folder / "scan.json", folder / "scan.log")]
    outputs.append(lzma.decompress(recording.read_bytes()).decode())
    for value in (ledger_service.PASSWORD, ledger_service.FULL_NAME, ledger_service.PIN, ledger_service.PIN + 1):
        assert not any(str(value).lower() in output.lower() for output in outputs)
