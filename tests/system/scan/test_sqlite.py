"""Scans of services on SQLite find their races and their unsafe retries, and raise no alarm on the sound ones."""

import contextlib
import sqlite3
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.checks.framework.locked_database import DatabaseLocked
from raftchaos.scan.model.cases import CaseStatus, GapKind
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.rows import MAX_ROWS
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.wording.summary import build_scan_report
from tests.applications.installation import install_from_npm, install_server, unpack_from_debian
from tests.support.services.sample_shops.scans import run_scan
from tests.support.services.sqlite_counters import SOURCES, create_database

pytestmark = pytest.mark.servers

COUNTERS = ("unguarded", "deferred", "immediate", "atomic")
RACES = ("--check=race_condition",)
Command = Callable[[int], Sequence[str]]
"""Returns the command of a service that listens at a port."""


def python(*options: str) -> Command:
    return lambda port: [sys.executable, str(SOURCES / "counters.py"), str(port), *options]


def php(port: int) -> list[str]:
    root = unpack_from_debian("php-sqlite", ("php8.2-cli", "php8.2-common", "php8.2-sqlite3"))
    settings = [
        f"extension_dir={next(root.glob('usr/lib/php/*/pdo.so')).parent}",
        "extension=pdo",
        "extension=pdo_sqlite",
    ]
    environment = ["PHP_CLI_SERVER_WORKERS=3", f"LD_LIBRARY_PATH={':'.join(map(str, root.glob('usr/lib/*-gnu')))}"]
    options = ["-n", *(f"-d{setting}" for setting in settings), "-S", f"127.0.0.1:{port}"]
    return ["env", *environment, str(root / "usr/bin/php8.2"), *options, str(SOURCES / "counters.php")]


def node(library: str, processes: int) -> Command:
    def command(port: int) -> list[str]:
        program = [str(install_server("nodejs") / "node"), str(SOURCES / "counters.cjs")]
        return ["env", f"NODE_PATH={install_from_npm('sqlite')}", *program, str(port), library, str(processes)]

    return command


def event_loop(port: int) -> list[str]:
    return [str(install_server("nodejs") / "node"), str(SOURCES / "event_loop.mjs"), str(port)]


def with_items(*paths: str) -> list[str]:
    """Return paths with a body that is new in each send."""
    return [f'{path} {{"item": "${{unique}}"}}' for path in paths]


@dataclass
class Project:
    folder: Path

    def scan(
        self, command: Command, paths: Sequence[str], *options: str, journal: str = "wal", script: str = ""
    ) -> ScanResult:
        with contextlib.closing(sqlite3.connect(create_database(self.folder, journal))) as database:
            database.executescript(script)
        port = free_port()
        requests = [f"--url=POST http://127.0.0.1:{port}/{path}" for path in paths]
        return run_scan(self.folder, *options, *requests, "--", *command(port))


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def races(result: ScanResult) -> dict[str, str]:
    """Return for each path the damage of its race, or that it has passed or is untested."""
    findings = {finding.fingerprint: finding for finding in result.findings}
    results = {}
    for case in result.cases:
        if case.check == "race_condition" and case.status is not CaseStatus.NOT_APPLICABLE:
            path = case.site.request.removeprefix("POST /")
            results[path] = "passed" if case.status is CaseStatus.PASSED else "untested"
            for fingerprint in case.fingerprints:
                evidence = findings[fingerprint].evidence
                is_locked = isinstance(evidence, DatabaseLocked) or "database_is_locked" in fingerprint
                results[path] = "locked" if is_locked else fingerprint.rpartition(":")[2]
    return results


def setups(full_tier: Sequence[str], **commands: Command) -> list[object]:
    """Return each command with each kind of journal. Only some of them run before a release."""
    return [
        pytest.param(
            command,
            journal,
            id=f"{name}-{journal}",
            marks=() if f"{name}-{journal}" in full_tier else pytest.mark.release,
        )
        for name, command in commands.items()
        for journal in ("delete", "wal")
    ]


@pytest.mark.parametrize(
    ("command", "journal"),
    setups(
        ("processes-wal", "threads-delete"),
        processes=python(),
        threads=python("--threads"),
        php=php,
        node_sqlite=node("node:sqlite", 2),
        better_sqlite3=node("better-sqlite3", 2),
    ),
)
def test_only_the_weak_counters_lose_a_race(project: Project, command: Command, journal: str) -> None:
    result = project.scan(command, COUNTERS, *RACES, journal=journal)

    expected = {"unguarded": "lost_update unguarded", "deferred": "locked", "immediate": "passed", "atomic": "passed"}
    assert races(result) == expected
    assert all("BEGIN IMMEDIATE" in finding.description.fix for finding in result.findings)
    assert not result.sqlite_files


@pytest.mark.parametrize(("command", "journal"), setups((), one_process=node("better-sqlite3", 1)))
def test_an_event_loop_that_awaits_nothing_has_no_race(project: Project, command: Command, journal: str) -> None:
    assert races(project.scan(command, COUNTERS, *RACES, journal=journal)) == dict.fromkeys(COUNTERS, "passed")


def test_races_across_an_await_are_found(project: Project) -> None:
    result = project.scan(event_loop, with_items("weak/count", "weak/order", "weak/sell"), *RACES)

    assert races(result) == {
        "weak/count": "lost_update unguarded",
        "weak/order": "duplicate orders",
        "weak/sell": "lost_update deferred",
    }
    assert all("without an `await`" in finding.description.fix for finding in result.findings)


def test_a_sound_event_loop_passes_its_races(project: Project) -> None:
    paths = ["sound/count", "sound/order", "sound/ignore", "sound/retry", "sound/refuse"]

    result = project.scan(event_loop, with_items(*paths), *RACES)

    assert races(result) == dict.fromkeys(paths, "passed")
    assert not decide(result, Policy()).obstacles


@pytest.mark.parametrize(("command", "journal"), setups(("threads-wal",), threads=python("--threads")))
def test_a_race_that_cannot_be_forced_is_untested(project: Project, command: Command, journal: str) -> None:
    result = project.scan(command, ["mutex"], *RACES, journal=journal)

    assert races(result) == {"mutex": "untested"}
    assert decide(result, Policy(min_coverage=0)).obstacles


@pytest.mark.release
def test_a_short_busy_timeout_gives_no_pass_and_no_error_of_the_scan(project: Project) -> None:
    # A quick second copy fits even into this timeout.
    assert races(project.scan(python(), ["impatient"], *RACES))["impatient"] in ("untested", "lost_update impatient")


@pytest.mark.release
def test_a_lock_error_behind_the_usual_status_is_found_by_its_rows(project: Project) -> None:
    result = project.scan(python("--threads"), ["hidden"], *RACES, "--skip-check=swallowed_error")

    assert races(result) == {"hidden": "locked"}
    assert [finding.severity for finding in result.findings] == [Severity.HIGH]


@pytest.mark.release
def test_a_transaction_that_changes_rows_only_at_times_does_not_take_the_hold(project: Project) -> None:
    findings = project.scan(python(), ["visits"], *RACES).findings

    assert [finding.damage.tables for finding in findings] == [("unguarded",)]


@pytest.mark.release
def test_a_large_table_gives_a_note_and_does_not_prevent_a_pass(project: Project) -> None:
    script = f"""
        CREATE TABLE events AS
        WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n <= {MAX_ROWS})
        SELECT n FROM numbers
    """
    result = project.scan(python(), ["immediate"], *RACES, script=script)

    notes = " ".join(build_scan_report(result).notes)
    assert "rows of events. In counters.db, this does not cover races and retries" in notes
    assert not decide(result, Policy()).obstacles


@pytest.mark.release
def test_a_write_to_a_virtual_table_alone_is_untested(project: Project) -> None:
    script = "CREATE VIRTUAL TABLE search USING fts5(text)"
    result = project.scan(python(), ["indexed", "immediate"], *RACES, script=script)

    gaps = {(case.site.request, case.gap_kind) for case in result.not_tested}
    assert gaps == {("POST /indexed", GapKind.UNTESTED)}
    assert decide(result, Policy()).obstacles


@pytest.mark.release
def test_the_error_of_an_overtaken_transaction_is_not_named_for_certain(project: Project) -> None:
    (finding,) = project.scan(python(), ["second"], *RACES).findings

    assert finding.description.title.startswith("Two requests at once make a SQLite transaction fail")
    assert "constraint" in finding.description.text


def test_a_retry_after_a_full_disk_stores_an_order_twice(project: Project) -> None:
    (finding,) = project.scan(python(), ["orders"], "--check=unsafe_retry").findings

    assert (finding.check, finding.dependency) == ("unsafe_retry", "counters.db")
    assert "orders" in finding.damage.tables


@pytest.mark.release
@pytest.mark.parametrize("options", [(), ("--heartbeat=0.05",)], ids=["quiet", "background-writer"])
def test_a_sound_service_passes_all_checks(project: Project, options: Sequence[str]) -> None:
    result = project.scan(python("--threads", *options), ["immediate", "atomic"])

    assert not result.findings
    assert not decide(result, Policy()).obstacles
