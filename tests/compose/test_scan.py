"""Tests of `raftchaos scan --compose` and `raftchaos init --compose`."""

import shlex
import shutil
import sys

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.doc_pages import introduction, read_page, shell_commands
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE, with_host_programs
from tests.support.docker.projects import RAFTCHAOS, ComposeProject
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.docker.shops import add_shop
from tests.support.paths import REPOSITORY_ROOT
from tests.support.services.sample_shops.catalog import SCAN_TIMEOUT_SECONDS, SHOPS
from tests.support.services.sample_shops.scans import find_mistakes

WORKER = """
import redis, time
queue = redis.Redis("queue")
while True:
    _, job = queue.blpop("jobs")
    time.sleep(0.05)
    with open("done", "ab") as done:
        done.write(job + b"\\n")
"""
PRODUCER = """
import redis, sys
queue = redis.Redis(port=int(sys.argv[1]))
for line in sys.stdin:
    queue.rpush("jobs", line.strip())
    print("ok", flush=True)
"""


def test_an_ordinary_user_follows_the_guide(project: ComposeProject) -> None:
    (command,) = shell_commands(introduction(read_page("guides/docker-compose")))
    _, *arguments = shlex.split(command)
    for name in ("compose.yaml", "shop.py"):
        shutil.copy(REPOSITORY_ROOT / "examples/compose" / name, project.folder)
    project.become_ordinary_user()
    before = project.engine_state()
    assert "cannot be written" in project.run(RAFTCHAOS, *arguments, "--report=/report.json", codes=(2,))
    output = project.run(RAFTCHAOS, *arguments, codes=(1,))
    assert "Missing or long timeout for redis" in output
    assert " in count" in output
    assert project.engine_state() == before
    assert not list(project.folder.rglob("hooks"))


@pytest.mark.release
def test_a_built_image_is_scanned_and_replayed_without_linux(shop: ScriptedShop) -> None:
    project = shop.project
    (project.folder / "Dockerfile").write_text(f"FROM {PYTHON_IMAGE}\nCOPY shop.py /app/\nSTOPSIGNAL SIGUSR1\n")
    del shop.service["image"]
    shop.write(build=".", volumes=[], environment={"ERROR_STATUS": "404", "API_TOKEN": "opensesame"})
    project.environment |= {"DOCKER_BUILDKIT": "0", "PYTHONPATH": str(REPOSITORY_ROOT / "tests/support/without_linux")}

    findings = {finding.check: finding for finding in project.scan(*shop.scan_options).result.findings}

    assert findings.keys() == {"timeout", "wrong_status", "shutdown"}
    details = findings["wrong_status"].details
    assert (details.location[0].file, details.location[0].function) == ("shop.py", "read_cart")
    assert "no cart for" in details.log_lines[0]
    assert "opensesame" not in str(project.report())
    assert "SIGUSR1" in str(findings["shutdown"])
    replay = f"--replay={findings['timeout'].replay}"
    with (project.folder / "shop.py").open("a") as source:
        source.write("# A change that the image lacks.\n")
    assert "docker compose build shop" in project.run(RAFTCHAOS, "scan", *shop.scan_options, replay, codes=(1,))
    shop.write(environment={"TIMEOUT": "0.5"})
    project.scan(*shop.scan_options, replay, codes=(0,))


@pytest.mark.release
def test_a_report_knows_the_drivers_and_the_secrets_of_the_container(shop: ScriptedShop) -> None:
    project = shop.project
    (project.folder / "dev.env").write_text('LOGIN="first\\ncorrecthorse"\nDB_PASSWORD=opensesame\n')
    (project.folder / "psycopg2.py").touch()
    program = (
        "import os, psycopg2, runpy; "
        "os.environ['API_TOKEN'] = open('/run/secrets/login').read().split()[1] + ' ' + os.environ['WORD']; "
        "runpy.run_path('shop.py', run_name='__main__')"
    )
    shop.sections["secrets"] = {"login": {"environment": "LOGIN"}}
    shop.write(
        command=["python3", "-c", program],
        volumes=[".:/app:ro"],
        working_dir="/app",
        read_only=False,
        secrets=["login"],
        environment={"ERROR_STATUS": "404", "WORD": "${DB_PASSWORD}"},
    )
    report = project.scan(*shop.scan_options, "--check=wrong_status", "--compose-options=--env-file dev.env")
    (finding,) = report.result.findings
    assert "no cart for … …" in finding.details.log_lines[0]
    assert finding.details.native_drivers == ("psycopg2",)


def test_a_service_that_exits_without_its_dependency_starts_after_it(shop: ScriptedShop) -> None:
    late_redis = ["sh", "-c", "sleep 5; exec redis-server --protected-mode no"]
    shop.services["cache"] |= with_host_programs(command=late_redis, expose=[6379, 7000])
    program = "import runpy, shop; shop.ping(); runpy.run_path('shop.py', run_name='__main__')"
    shop.write(command=["python3", "-c", program], working_dir="/app")
    assert "cache (cache:6379)" in shop.project.run(RAFTCHAOS, "scan", *shop.scan_options, "--dry-run")


@pytest.mark.release
def test_a_worker_loses_the_job_during_which_it_is_ended(project: ComposeProject) -> None:
    port = free_port()
    worker = with_host_programs(
        project.folder, command=[sys.executable, "-c", WORKER], working_dir=str(project.folder), init=True
    )
    project.write({"worker": worker, "queue": {"image": REDIS_IMAGE, "ports": [f"127.0.0.1:{port}:6379"]}})
    producer = shlex.join([sys.executable, "-c", PRODUCER, str(port)])
    trials = ("--trial=kill", "--trial=stop", "--trial=restart")
    result = project.scan(
        "--compose=worker", f"--enqueue={producer}", "--done=done", "--recover-within=3", *trials
    ).result
    assert {finding.check for finding in result.findings} == {"unfinished_jobs", "recovery"}
    assert result.stopped_by is None


@pytest.mark.release
def test_init_recognizes_the_project_and_saves_its_scan(shop: ScriptedShop) -> None:
    project = shop.project
    before = project.engine_state()
    assert "--compose SERVICE" in project.run(RAFTCHAOS, "init", f"--url={shop.url}", codes=(2,))
    in_terminal = f"printf '%s\\n' shpo shop {shop.url} | script --return --command '{RAFTCHAOS} init --timeout=2'"
    assert "raftchaos exec --compose shop" in project.run("sh", "-c", in_terminal)
    assert (project.folder / "chaos/experiments/cache-down.yaml").exists()
    assert "cache (cache:6379)" in project.run(RAFTCHAOS, "scan", "--dry-run")
    assert project.engine_state() == before


@pytest.mark.release
@pytest.mark.parametrize(
    "language", [name if name == "python" else pytest.param(name, marks=pytest.mark.soak) for name in SHOPS]
)
def test_a_sample_shop_has_the_same_findings_as_on_the_host(project: ComposeProject, language: str) -> None:
    command, _ = add_shop(project, language)
    urls = command.url_options(SHOPS[language].requests)
    result = project.scan("--compose=shop", f"--timeout={SCAN_TIMEOUT_SECONDS}", *urls).result
    assert not find_mistakes(result, SHOPS[language].weaknesses)
    if language != "java":
        assert any(finding.details.location for finding in result.findings)
