"""The source locations, the logs and the secrets in the findings of services on real frameworks and clients."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import jsonschema
import psycopg
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from tests.applications.installation import install_from_npm, install_from_pypi
from tests.support.services import located
from tests.support.services.real_servers import running_server
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, REDIS
from tests.support.services.sample_shops.deployment import SOURCES, running_dependencies, shop_command
from tests.support.services.sample_shops.scans import run_scan

pytestmark = pytest.mark.servers
PINS = "source-locations"
FIRST_STATUS = 460
REPORTS = ("report.html", "report.md", "report.xml", "report.json", "report.sarif")


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with the services. The user has start-up code of their own for both runtimes."""
    shutil.copytree(Path(located.__file__).parent, tmp_path, dirs_exist_ok=True)
    tmp_path.chmod(0o700)
    (tmp_path / "sitecustomize.py").write_text("import os, sys\nos.environ['CUSTOMIZED'] = sys.prefix\n")
    (tmp_path / "customize.js").write_text("process.env.CUSTOMIZED = 1;\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("NODE_OPTIONS", f"--require {tmp_path}/customize.js")
    return tmp_path


def marked_lines(file: Path) -> dict[str, tuple[str, int]]:
    numbered = enumerate(file.read_text().splitlines(), start=1)
    return {
        match[0]: (file.name, number) for number, line in numbered if (match := re.search(r"(GET|POST) /\w+$", line))
    }


def scan(source: Path, command: str, *options: str) -> ScanResult:
    port = free_port()
    urls = [
        f"--url=http://127.0.0.1:{port}{request.removeprefix('GET ')}?status={status}&code=plantedquery"
        for status, request in enumerate(marked_lines(source), start=FIRST_STATUS)
    ]
    with running_dependencies(source.parent) as ports:
        variables = [
            "CUSTOMIZED=",
            f"PORT={port}",
            f"REDIS_PORT={ports[REDIS]}",
            f"PAYMENTS_URL=http://127.0.0.1:{ports[PAYMENTS]}",
            f"DATABASE_URL=postgresql://shop:plantedpassword@127.0.0.1:{ports[POSTGRESQL]}/postgres",
        ]
        options = ("--check=wrong_status", "--skip-check=recovery", "--header=X-Tenant: plantedheader", *options)
        return run_scan(source.parent, *urls, *options, "--", "env", *variables, "sh", "-c", f"exec {command}")


def located_lines(result: ScanResult) -> dict[str, tuple[str, int]]:
    return {
        finding.site.request: (source.file, source.line)
        for finding in result.findings
        for source in finding.details.location[:1]
    }


def test_asyncio_tasks_and_their_threads(project: Path) -> None:
    source = project / "asgi_service.py"
    result = scan(source, f"{install_from_pypi(PINS)}/uvicorn asgi_service:app --port $PORT")
    assert located_lines(result) == marked_lines(source)


@pytest.mark.release
@pytest.mark.parametrize("workers", ["--workers 2 --preload", "--worker-class gevent"])
def test_forked_workers_and_greenlets_without_secrets(project: Path, workers: str) -> None:
    source = project / "wsgi_service.py"
    command = f"{install_from_pypi(PINS)}/gunicorn {workers} --bind 127.0.0.1:$PORT wsgi_service:app"
    result = scan(source, command, *(f"--report={name}" for name in REPORTS))
    assert located_lines(result) == marked_lines(source)
    assert all(finding.details.log_lines for finding in result.findings)
    assert "WHERE token = ?" in (project / "report.md").read_text()
    assert [name for name in (*REPORTS, "scan.log") if "planted" in (project / name).read_text()] == []

    sarif = json.loads((project / "report.sarif").read_text())
    schema = install_from_npm(PINS) / "@microsoft/jest-sarif/lib/schemas/sarif-2.1.0-rtm.5.json"
    jsonschema.validate(sarif, json.loads(schema.read_text()))
    places = (entry["locations"][0]["physicalLocation"] for entry in sarif["runs"][0]["results"])
    lines = {(place["artifactLocation"]["uri"], place["region"]["startLine"]) for place in places}
    assert lines == set(marked_lines(source).values())


@pytest.mark.release
def test_promises_in_compiled_typescript(project: Path) -> None:
    source = project / "service.ts"
    (project / "node_modules").symlink_to(install_from_npm(PINS))
    compiler = "node_modules/.bin/tsc --noCheck --sourceMap --target es2022 --outDir dist service.ts"
    subprocess.run(compiler.split(), cwd=project, check=True, timeout=120)
    assert located_lines(scan(source, "node dist/service.js")) == marked_lines(source)


@pytest.mark.release
@pytest.mark.parametrize(
    ("queue", "file", "worker"),
    [
        ("celery", "site-packages/approvals.py", "celery --app approvals worker --concurrency 1 --without-mingle"),
        ("rq", "site-packages/approvals.py", "rq worker --config approvals"),
        ("bullmq", "approvals.js", None),
    ],
    ids=["celery-installed", "rq-installed", "bullmq"],
)
def test_a_mail_gets_the_line_of_its_worker(project: Path, queue: str, file: str, worker: str | None) -> None:
    source = project / file
    source.parent.mkdir(exist_ok=True)
    (project / source.name).rename(source)
    # The scan sees only the name of the script, and not that of the package.
    script = f"{worker} & exec python -c 'import approvals; approvals.serve()'" if worker else f"exec node {file}"
    port = free_port()
    mail_port = free_port()
    mail_server = [f"{install_from_pypi('mail-servers')}/aiosmtpd", "--nosetuid", "--listen", f"127.0.0.1:{mail_port}"]
    with (
        running_dependencies(project) as ports,
        running_server(project, mail_port, *mail_server),
    ):
        database_url = f"postgresql://shop@127.0.0.1:{ports[POSTGRESQL]}/postgres?sslmode=disable"
        with psycopg.connect(database_url) as database:
            database.execute("CREATE TABLE approvals (name text PRIMARY KEY)")
        variables = {
            "PATH": f"{install_from_pypi('job-queues')}:{os.environ['PATH']}",
            "PYTHONPATH": f"$PYTHONPATH:{source.parent}",
            "NODE_PATH": f"{install_from_npm('bullmq')}:{install_from_npm(PINS)}",
            "QUEUE": queue,
            "PORT": port,
            "REDIS_PORT": ports[REDIS],
            "SMTP_PORT": mail_port,
            "DATABASE_URL": database_url,
        }
        exports = "".join(f'export {name}="{value}"\n' for name, value in variables.items())
        (project / "start.sh").write_text(exports + script)
        request = f"--url=POST http://127.0.0.1:{port}/approve?${{unique}}"
        result = run_scan(project, request, "--check=race_condition", "--", "sh", "start.sh")
    (finding,) = result.findings
    assert "duplicate a mail" in finding.description.title
    lines = [(line.file, line.line) for line in finding.details.location[:1]]
    assert lines == [(file, marked_lines(source)["POST /approve"][1])]


@pytest.mark.release
def test_the_findings_are_the_same_without_locations(project: Path) -> None:
    source = project / "wsgi_service.py"
    result = scan(source, f"{install_from_pypi(PINS)}/flask --app wsgi_service run --port $PORT", "--no-locations")
    assert {finding.site.request for finding in result.findings} == set(marked_lines(source))
    assert located_lines(result) == {}


@pytest.mark.release
def test_blocking_java_code(tmp_path: Path) -> None:
    shutil.copy(SOURCES / "JavaShop.java", tmp_path)
    with running_dependencies(tmp_path) as ports:
        shop = shop_command("java", ports, repaired=False)
        result = run_scan(tmp_path, "--check=timeout", *shop.url_options(["GET /report"]), "--", *shop.arguments)
    (finding,) = result.findings
    assert ".execute" in finding.details.location[0].text
    assert "report" in [source.function for source in finding.details.location]
