"""Scans of services whose alerts, skipped numbers and repairs resemble damage, with real databases and mail."""

import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.requirements import require_programs
from tests.support.services import wallet_service, workshop_service
from tests.support.services.real_servers import postgres
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(900)]


@dataclass
class Workshop:
    folder: Path
    database_port: int
    port: int = field(default_factory=free_port)
    smtp_port: int = field(default_factory=free_port)
    mail_counts: Counter[str] = field(default_factory=Counter)

    async def handle_DATA(self, server: object, session: object, envelope: Envelope) -> str:
        self.mail_counts.update(envelope.rcpt_tos)
        return "250 queued"

    def scan(self, variant: str, *checks: str) -> ScanResult:
        post = f"curl --fail --silent --request POST http://127.0.0.1:{self.port}/bookings"
        flow = f"--flow=id=$({post}?a$(date +%s%N)@example.org) && {post}/$id/confirm"
        ports = map(str, (self.port, self.database_port, self.smtp_port))
        command = [sys.executable, workshop_service.__file__, *ports, variant]
        options = (f"--check={check}" for check in checks)
        return run_scan(self.folder, flow, *options, "--", *command, name=f"workshop/{variant}")

    def execute(self, statement: str) -> psycopg.Cursor:
        with psycopg.connect(host="127.0.0.1", port=self.database_port, user="shop", dbname="postgres") as database:
            return database.execute(statement)

    def most_mails_to_a_customer(self) -> int:
        return max(count for address, count in self.mail_counts.items() if address != workshop_service.OPERATORS)


@pytest.fixture
def workshop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workshop]:
    require_programs("curl")
    with postgres() as database_port:
        workshop = Workshop(tmp_path_factory.mktemp("workshop"), database_port)
        workshop.execute(workshop_service.SCHEMA)
        mail_server = Controller(workshop, hostname="127.0.0.1", port=workshop.smtp_port)
        mail_server.start()
        try:
            yield workshop
        finally:
            mail_server.stop()


def test_an_alert_and_a_skipped_number_are_no_findings(workshop: Workshop) -> None:
    result = workshop.scan("sound", "race_condition", "unsafe_retry", "effect_without_commit")

    assert workshop.mail_counts[workshop_service.OPERATORS]
    assert workshop.most_mails_to_a_customer() == 1
    assert workshop.execute("SELECT 1 FROM workshops WHERE last_seat > (SELECT count(*) FROM bookings)").rowcount
    assert [finding.fingerprint for finding in result.findings] == []


def test_a_second_mail_and_a_wrong_count_are_found_all_the_same(workshop: Workshop) -> None:
    result = workshop.scan("weak", "race_condition", "unsafe_retry")

    assert workshop.most_mails_to_a_customer() > 1
    assert workshop.execute("SELECT 1 FROM workshops WHERE taken_seats > (SELECT count(*) FROM bookings)").rowcount
    damages = {(each.evidence["anomalies"][0]["quantity"]["name"], each.severity) for each in result.findings}
    assert damages == {("workshops", "high"), ("MAIL", "medium")}


@pytest.mark.parametrize(("variant", "severities"), [("sound", []), ("weak", ["high"])])
def test_a_missing_row_is_a_finding_unless_the_next_step_adds_it(
    tmp_path: Path, variant: str, severities: list[str]
) -> None:
    require_programs("curl")
    port = free_port()
    curl = f"curl --fail --silent http://127.0.0.1:{port}"
    flow = f"--flow=name=a$(date +%s%N); {curl}/accounts?$name --request POST && {curl}/account?$name"
    command = [sys.executable, wallet_service.__file__, str(port), variant]

    result = run_scan(tmp_path, flow, "--check=unsafe_retry", "--", *command)

    assert [finding.severity for finding in result.findings] == severities
    assert not result.suspicions
