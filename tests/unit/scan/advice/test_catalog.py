"""The catalog of advice: that samples cover all of it, and which piece a finding gets."""

import ast
import html
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.scan import checks
from raftchaos.scan.advice.catalog import ADVICE_BY_LANGUAGE, CATALOG, with_advice
from raftchaos.scan.checks import recovery
from raftchaos.scan.model.cases import Case, CaseStatus
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.scan_result import Dependency, Description, Problem
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.applications.installation import PINS
from tests.support.report.scan_results import RESULT, TIMEOUT, finding
from tests.support.services.data_services.catalog import SERVICES, SOURCES, WEAK_CODE


def stack(language: str, *modules: str) -> FindingDetails:
    return FindingDetails(language=language, library_modules=modules, native_drivers=("psycopg2",))


def advised_code(protocol: str, handshake: str, *details: FindingDetails) -> str:
    findings = [replace(TIMEOUT, details=each) for each in details]
    return with_advice(findings, [Dependency(TIMEOUT.dependency, protocol, handshake)])[0].details.fix_code


def test_every_problem_of_every_advice_has_a_sample() -> None:
    samples = [service for service in SERVICES if service.advice]
    claimed = {(advice.name, problem) for advice in CATALOG.values() for problem in advice.problems}
    assert {(sample.advice, problem) for sample in samples for problem in sample.shown_problems} == claimed
    assert {problem for _, problem in claimed} == set(Problem)
    assert len(CATALOG) == sum(map(len, ADVICE_BY_LANGUAGE.values()))
    assert all(WEAK_CODE.search((SOURCES / sample.file).read_text()) for sample in samples)


def test_the_text_for_a_problem_leaves_out_the_cures_of_the_others() -> None:
    for advice in CATALOG.values():
        assert set(advice.other_texts) <= set(advice.problems[1:])
        if Problem.TIMEOUT in advice.problems:
            assert "read-only" not in advice.text
            assert set(advice.other_texts) == set(advice.problems[1:])

    found = replace(
        TIMEOUT, description=Description("", "", "", Problem.FAILOVER), details=stack("Python", "sqlalchemy")
    )
    (advised,) = with_advice([found], [Dependency(found.dependency, "postgresql")])
    assert "is_disconnect" in advised.description.fix
    assert "timeout" not in advised.description.fix


def test_the_named_versions_are_the_pinned_ones() -> None:
    pins = {
        "Python": dict(line.split("==") for line in (PINS / "data-services.txt").read_text().split()),
        "JavaScript": json.loads((PINS / "data-services/package.json").read_text())["dependencies"],
    }
    for language, versions in pins.items():
        libraries = {library for advice in ADVICE_BY_LANGUAGE[language] for library in advice.libraries}
        assert not [
            library for library in libraries if library.package and versions[library.package] != library.version
        ]


def test_python_code_imports_what_it_uses(tmp_path: Path) -> None:
    for advice in ADVICE_BY_LANGUAGE["Python"]:
        own_names = ["pool", *re.findall(r"\b[A-Z_]+\b", advice.code)]
        if advice.is_example:
            own_names += ["Base", "Session", "Cart", "Order", "AlreadyDoneError", "add_entries", "enqueue_confirmation"]
        (tmp_path / f"{advice.name}.py").write_text(f"{' = '.join(own_names)} = None\n{advice.code}")
    find_undefined_names = [sys.executable, "-m", "ruff", "check", "--isolated", "--no-cache", "--select=F821"]
    subprocess.run([*find_undefined_names, tmp_path], check=True, timeout=60)


def test_no_check_names_a_library() -> None:
    names = {library.name for advice in CATALOG.values() for library in advice.libraries} - {"requests"}
    pattern = re.compile("|".join([*names, "Celery", "Dramatiq"]))
    for file in Path(checks.__file__).parent.glob("*.py"):
        nodes = list(ast.walk(ast.parse(file.read_text())))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
        assert not list(filter(pattern.search, texts)), file.name


@pytest.mark.parametrize(
    ("protocol", "handshake", "details", "name"),
    [
        ("redis", "redis-py 8.2.1", FindingDetails(), None),
        ("redis", "redis-py 8.2.1", stack("Python", "redis.client"), "redis-py"),
        ("redis", "ioredis 6.2.0", FindingDetails(), "ioredis"),
        ("postgresql", "", stack("Python", "pg8000.core"), None),
        ("redis", "redis-py 8.2.1", stack("Python", "redis.asyncio.client"), "redis-py-async"),
        ("http", "python-requests/2", stack("Python", "httpx._client"), "httpx"),
        ("http", "node", stack("JavaScript", "knex"), "fetch"),
        ("postgresql", "", stack("Python"), "psycopg2"),
        ("postgresql", "", stack("Python", "sqlalchemy.engine"), "sqlalchemy-psycopg2"),
        ("postgresql", "", stack("Python", "django.db.models", "psycopg.cursor"), "django-psycopg"),
        ("postgresql", "", stack("JavaScript", "pg", "knex"), "knex"),
        ("postgresql", "", stack("JavaScript", "drizzle-orm", "postgres"), None),
        ("postgresql", "", stack("JavaScript", "@prisma/adapter-pg", "pg"), "prisma"),
        ("postgresql", "", stack("JavaScript", "@prisma/client", "pg"), None),
        ("mysql", "", stack("JavaScript", "@prisma/client", "@prisma/adapter-mariadb", "mariadb"), None),
        ("postgresql", "", stack("Python", "sqlalchemy.ext.asyncio", "psycopg.connection_async"), None),
        ("postgresql", "", FindingDetails(), None),
        ("mysql", "Node-MySQL-2", stack("JavaScript", "sequelize", "mysql2"), None),
        ("redis", "go-redis 9.5.1", FindingDetails(), None),
        ("http", "axios/1.0", stack("Python", "urllib.request"), None),
    ],
)
def test_the_library_selects_the_advice(
    protocol: str, handshake: str, details: FindingDetails, name: str | None
) -> None:
    assert advised_code(protocol, handshake, details) == (CATALOG[name].code if name else "")


@pytest.mark.parametrize(
    ("protocol", "problem", "details", "name"),
    [
        ("postgresql", Problem.ROW_LOCK, stack("Python", "django.db.models", "psycopg.cursor"), "django-row-lock"),
        ("mysql", Problem.ROW_LOCK, stack("Python", "django.db.models", "MySQLdb.cursors"), "django-row-lock"),
        ("mysql", Problem.ROW_LOCK, stack("Python", "requests.api", "sqlalchemy.orm"), "sqlalchemy-row-lock"),
        ("postgresql", Problem.DUPLICATE_WRITE, stack("Python", "dbos._datasource", "sqlalchemy.orm"), "dbos"),
        ("mongodb", Problem.TRANSACTION_RETRY, stack("JavaScript", "mongoose", "mongodb"), "mongoose-transaction"),
    ],
)
def test_an_example_is_selected_whatever_the_driver(
    protocol: str, problem: Problem, details: FindingDetails, name: str
) -> None:
    found = replace(TIMEOUT, description=replace(TIMEOUT.description, problem=problem), details=details)
    (advised,) = with_advice([found], [Dependency(found.dependency, protocol)])
    assert advised.details.fix_code == CATALOG[name].code
    assert "an example to adapt" in advised.details.fix_code_note


@pytest.mark.parametrize(
    ("details", "name"),
    [
        (stack("Python", "redis.client"), "redis-py-no-retry"),
        (stack("Python", "redis.asyncio.client"), "redis-py-async-no-retry"),
        (stack("JavaScript", "ioredis"), "ioredis-no-retry"),
        (stack("Python", "celery.app.task", "kombu.transport.redis", "redis.client"), None),
    ],
)
def test_a_duplicate_gets_advice_only_about_the_retries_of_the_library_that_the_service_calls(
    details: FindingDetails, name: str | None
) -> None:
    found = replace(TIMEOUT, description=Description("", "", "", Problem.DUPLICATE_WRITE), details=details)
    (advised,) = with_advice([found], [Dependency(found.dependency, "redis")])
    assert advised.details.fix_code == (CATALOG[name].code if name else "")
    assert "timeout" not in f"{advised.description.fix} {advised.details.fix_code}".lower()


def test_a_finding_without_a_stack_takes_the_library_on_which_the_others_agree() -> None:
    details = [FindingDetails(), stack("JavaScript", "pg")]
    assert advised_code("postgresql", "", *details) == CATALOG["pg"].code
    assert not advised_code("postgresql", "", *details, stack("JavaScript", "knex"))


@pytest.mark.parametrize("is_logged", [True, False])
def test_a_listener_is_advised_only_if_its_absence_has_ended_the_process(is_logged: bool) -> None:
    exited = finding("recovery", "redis", recovery.ServiceExited(1))
    exited = replace(exited, details=FindingDetails(has_unhandled_error_event=is_logged))
    dependency = Dependency("redis", "redis", "node-redis 6.4.0")
    (advised,) = with_advice([replace(exited, description=recovery.describe(exited, dependency))], [dependency])
    assert ("listener" in advised.description.fix) is is_logged
    assert bool(advised.details.fix_code) is is_logged


@pytest.mark.parametrize("form", ["html", "junit", "markdown", "sarif"])
def test_every_report_has_the_code(form: str) -> None:
    findings = with_advice([TIMEOUT], [Dependency(TIMEOUT.dependency, "http", "axios/1")])
    case = Case(TIMEOUT.check, TIMEOUT.site, CaseStatus.FINDING, ("hold",), (TIMEOUT.fingerprint,))
    result = replace(RESULT, findings=tuple(findings), cases=(case,))
    text = html.unescape(render_scan_report(with_result(build_scan_report(result), result), form))
    for line in CATALOG["axios"].code.splitlines():
        assert line in text.replace('\\"', '"')  # JSON escapes quotation marks.
