"""Scans of a sound service whose races and retries differ from its serial runs, with a real PostgreSQL."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.requirements import require_programs
from tests.support.services import hotel_service
from tests.support.services.real_servers import postgres
from tests.support.services.sample_shops.payments import payments_api
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(900)]

COPIES = (
    "--check=race_condition",
    "--check=unsafe_retry",
    "--skip-check=race_condition.pair",
    "--skip-check=unsafe_retry.crash",
)


@dataclass
class Hotel:
    folder: Path
    port: int
    database_port: int
    payments_port: int

    def request(self, action: str) -> str:
        return f"--url=POST http://127.0.0.1:{self.port}/{action}?${{unique}}"

    def flow(self, *actions: str) -> str:
        steps = [f"curl --fail --silent --request POST http://127.0.0.1:{self.port}/{each}?$name" for each in actions]
        return "--flow=" + " && ".join(["name=$(date +%s%N)", *steps])

    def scan(self, *options: str, name: str) -> ScanResult:
        ports = map(str, (self.port, self.database_port, self.payments_port))
        return run_scan(self.folder, *options, "--", sys.executable, hotel_service.__file__, *ports, name=name)


@pytest.fixture
def hotel(tmp_path: Path) -> Iterator[Hotel]:
    with postgres() as database_port, payments_api() as payments:
        with psycopg.connect(host="127.0.0.1", port=database_port, user="shop", dbname="postgres") as database:
            database.execute(hotel_service.SCHEMA)
        yield Hotel(tmp_path, free_port(), database_port, payments.server_port)


def test_logs_jobs_gaps_refunds_and_pending_rows_are_no_findings(hotel: Hotel) -> None:
    requests = map(hotel.request, ("register", "review", "call", "pay", "check_in"))

    result = hotel.scan(*requests, *COPIES, name="hotel/copies")

    assert [finding.fingerprint for finding in result.findings] == []


def test_deletions_equal_totals_and_longer_lists_are_no_findings_even_without_the_rows(hotel: Hotel) -> None:
    require_programs("curl")
    flows = [
        hotel.flow("book", "wish", "cancel"),
        hotel.flow("book", "extend", "cancel"),
        hotel.flow("drink"),
        hotel.flow("dine"),
    ]

    result = hotel.scan(*flows, "--check=race_condition.pair", "--no-rows", name="hotel/pairs")

    assert [finding.fingerprint for finding in result.findings] == []


def test_a_number_that_is_drawn_between_those_of_another_request_is_no_finding(hotel: Hotel) -> None:
    require_programs("curl")

    result = hotel.scan(hotel.flow("book", "carry", "queue_up"), "--check=race_condition.pair", name="hotel/sequence")

    assert [finding.fingerprint for finding in result.findings] == []
