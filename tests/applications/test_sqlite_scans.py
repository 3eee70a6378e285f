"""Scans of django-wiki on SQLite. A transaction turns its races into errors, unless that is immediate."""

import contextlib
import shlex
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from tests.applications.catalog import django_wiki
from tests.applications.django_project import write_project
from tests.applications.flows import django_wiki_page
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(900)]

REPOSITORY = Path(__file__).parents[2]
SET_UP_SECONDS = 300
THREADS = "--threads=4"


def scan_wiki(folder: Path, journal: str, server_option: str, **database: object) -> ScanResult:
    installation = django_wiki.APPLICATION.install()
    database |= {"ENGINE": "django.db.backends.sqlite3", "NAME": "wiki.db"}
    write_project(folder, database, django_wiki.wiki_settings(folder), django_wiki.URLS)
    environment = ["env", "DJANGO_SETTINGS_MODULE=settings"]
    for arguments in (["migrate", "--skip-checks"], ["shell", "--command", django_wiki.SEED]):
        command = [*environment, installation / "python", "-m", "django", *arguments]
        subprocess.run(command, cwd=folder, check=True, capture_output=True, timeout=SET_UP_SECONDS)
    with contextlib.closing(sqlite3.connect(folder / "wiki.db")) as connection:
        connection.execute(f"PRAGMA journal_mode = {journal}")
    port = free_port()
    flow = ["env", f"PYTHONPATH={REPOSITORY}", sys.executable, "-m", django_wiki_page.__name__, str(port)]
    server = [str(installation / "gunicorn"), f"--bind=127.0.0.1:{port}", server_option, "--no-control-socket"]
    options = [f"--flow={shlex.join(flow)}", "--check=race_condition", "--check=unsafe_retry"]
    application = "django.core.wsgi:get_wsgi_application()"
    return run_scan(folder, *options, "--", *environment, *server, application, timeout_seconds=None)


def test_without_transactions_an_edit_races_and_a_retry_doubles_it(tmp_path: Path) -> None:
    findings = scan_wiki(tmp_path, "delete", "--workers=3").findings

    checks = {finding.check for finding in findings if "wiki_articlerevision" in finding.damage.tables}
    assert checks == {"race_condition", "unsafe_retry"}


def test_a_plain_transaction_fails_even_where_the_wiki_redirects_as_usual(tmp_path: Path) -> None:
    (finding,) = scan_wiki(tmp_path, "wal", THREADS, ATOMIC_REQUESTS=True).findings

    assert finding.fingerprint.endswith("database_is_locked")
    assert {"POST /_create/", "POST /*/_edit/"} <= set(finding.requests)
    assert '"IMMEDIATE"' in finding.details.fix_code


def test_an_immediate_transaction_passes(tmp_path: Path) -> None:
    result = scan_wiki(tmp_path, "wal", THREADS, ATOMIC_REQUESTS=True, OPTIONS={"transaction_mode": "IMMEDIATE"})

    assert not result.findings
    assert not decide(result, Policy()).obstacles
