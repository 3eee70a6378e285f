"""Scans of flows, and of the work that follows a response, on a shop with a real PostgreSQL."""

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.checks.swallowed_error import Loss
from raftchaos.scan.inputs.plan import StartProblem
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.scan_result import LearnedWrite, ScanResult
from tests.applications.installation import install_from_pypi
from tests.support.live_scans import live_scan
from tests.support.processes.http_traffic import Upstream
from tests.support.requirements import require_programs
from tests.support.services.flow_shop import shop as shop_module
from tests.support.services.real_servers import postgres
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(900)]

FLOWS = Path(shop_module.__file__).parent
CHECKOUT = "POST /carts/*/checkout"


@dataclass
class Shop:
    folder: Path
    database_port: int
    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def command(self, *, repaired: bool = False) -> list[str]:
        arguments = [str(self.port), str(self.database_port), *(["repaired"] if repaired else [])]
        return ["--", sys.executable, shop_module.__file__, *arguments]

    def flow(self, *words: object) -> str:
        return f"--flow=SHOP={self.url} {shlex.join(map(str, words))}"

    def posts(self, *paths: str) -> str:
        return "--flow=" + " && ".join(f"curl --fail --silent --data {{}} {self.url}{path}" for path in paths)

    def scan(self, *options: str, repaired: bool = False) -> ScanResult:
        return run_scan(self.folder, *options, *self.command(repaired=repaired))

    def run(self, *options: str) -> subprocess.CompletedProcess[str]:
        with live_scan() as command:
            command += ["--output=json", *options, *self.command()]
            return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=300, check=False)

    def execute(self, statement: str) -> psycopg.Cursor:
        with psycopg.connect(
            host="127.0.0.1", port=self.database_port, user="shop", dbname="postgres", autocommit=True
        ) as database:
            return database.execute(statement)


@pytest.fixture(scope="module")
def shared_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    require_programs("curl")
    with postgres() as database_port:
        shop = Shop(tmp_path_factory.mktemp("shop"), database_port, free_port())
        shop.execute(shop_module.SCHEMA)
        yield shop


@pytest.fixture
def shop(shared_shop: Shop) -> Shop:
    shared_shop.execute("TRUNCATE carts, orders, shifts, newsletters")
    return shared_shop


def flow_command(client: str) -> list[object]:
    if client == "curl":
        return [FLOWS / "checkout.sh"]
    if client == "pytest":
        options = ["--config-file=/dev/null", "--noconftest", "--disable-plugin-autoload", "-p", "no:cacheprovider"]
        return [sys.executable, "-m", "pytest", *options, FLOWS / "checkout_with_pytest.py"]
    require_programs("chromium")
    return [install_from_pypi("playwright") / "python", FLOWS / "checkout_with_browser.py"]


@pytest.mark.parametrize(
    "client", ["curl", *(pytest.param(name, marks=pytest.mark.release) for name in ("pytest", "playwright"))]
)
def test_a_flow_gets_a_finding_in_its_last_step_and_its_replay_passes_after_the_fix(shop: Shop, client: str) -> None:
    flow = shop.flow(*flow_command(client))

    result = shop.scan(flow, "--check=swallowed_error")

    (finding,) = result.findings
    assert (finding.site.request, finding.site.call) == (CHECKOUT, "INSERT orders")
    assert "check_out" in [frame.function for frame in finding.details.location]
    calls = {request.name: [call.name for call in request.calls] for request in result.requests if request.calls}
    assert calls.pop("POST /carts") == ["INSERT carts"]
    assert calls.pop(CHECKOUT) == ["UPDATE carts", "INSERT orders"]
    if client == "playwright":  # The page sends these two at once.
        assert calls == {"GET /products": ["SELECT products"], "GET /opening-hours": ["SELECT shifts"]}
        assert len(result.requests) == 5, "of the page and its images, only one stays"
    assert shop.scan(flow, f"--replay={finding.replay}", repaired=True).passed


@pytest.mark.release
def test_two_programs_share_their_steps_and_a_set_up_step_gets_no_faults(shop: Shop) -> None:
    flows = [shop.flow(*flow_command("curl"), argument) for argument in ("first", "second")]

    result = shop.scan(*flows, "--set-up=POST /carts", "--check=swallowed_error")

    assert [request.name for request in result.requests if request.is_set_up] == ["POST /carts", "POST /carts (2)"]
    assert {request.same_as for request in result.requests} == {None, "GET /products", CHECKOUT}
    assert {case.site.request for case in result.cases if case.trials} <= {"GET /products", CHECKOUT}
    assert [finding.requests for finding in result.findings] == [(CHECKOUT,)]


@pytest.mark.release
def test_a_finding_is_printed_with_its_line_before_the_scan_ends(shop: Shop) -> None:
    progress = shop.run(shop.flow(*flow_command("curl")), "--check=swallowed_error").stderr

    assert "check_out" in progress


@pytest.mark.release
def test_a_sequence_is_a_flow(shop: Shop) -> None:
    sequence = [
        {"path": "/carts", "method": "POST", "capture": {"code": {"jsonPath": "$.code"}}},
        {"path": "/carts/${code}/checkout", "method": "POST", "body": '{"note": "${unique}"}'},
    ]
    spec = {"baseUrl": shop.url, "requests": [{"name": "buy", "sequence": sequence}]}
    file = shop.folder / "application.yaml"
    file.write_text(
        json.dumps({"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec})
    )

    result = shop.scan(f"--application={file}", "--check=swallowed_error")

    assert [finding.site.request for finding in result.findings] == [CHECKOUT]
    assert result.requests[1].effect == (
        LearnedWrite("postgresql", "UPDATE carts", count=1, rows=1, follows_response=False),
        LearnedWrite("postgresql", "INSERT orders", count=1, rows=1, follows_response=False),
    )


@pytest.mark.release
def test_no_fault_leaves_data_behind_that_stops_the_next_run(shop: Shop) -> None:
    """A shift cannot start twice. Its steps get resets and lost replies, and the last trial stops the service."""
    checks = ["--check=recovery", "--check=duplicate_write", "--check=partial_write", "--check=shutdown"]
    config = shop.folder / "scan.yaml"
    config.write_text(json.dumps({"flow": [shop.posts("/shift/start", "/shift/end").removeprefix("--flow=")]}))

    result = shop.scan(f"--config={config}", *checks)

    assert not result.findings
    assert [case.reason for case in result.not_tested if case.check == "shutdown"] == ["development_server"]
    assert {case.site.request for case in result.passed} == {"POST /shift/start", "POST /shift/end"}
    assert shop.execute("SELECT * FROM shifts").fetchall() == []


@pytest.mark.release
def test_a_step_that_only_reads_is_also_sent_many_times_at_once(shop: Shop) -> None:
    result = shop.scan(shop.flow(*flow_command("curl")), "--check=leak", "--check=retry_storm")

    leak_cases = [
        case for case in result.cases if case.check == "leak" and case.site.call.endswith(("products", "carts"))
    ]
    needs_flow = {case.site.request: case.reason == Gap.NOT_CONCURRENT for case in leak_cases}
    assert needs_flow == {"GET /products": False, "POST /carts": True, CHECKOUT: True}


@pytest.mark.release
def test_work_after_the_response_belongs_to_its_request(shop: Shop) -> None:
    options = [f"--url=POST {shop.url}/newsletters {{}}", "--check=swallowed_error", "--check=duplicate_write"]

    result = shop.scan(*options)

    (write,) = result.requests[0].effect
    assert (write.name, write.count, write.follows_response) == ("INSERT newsletters", 3, True)
    (finding,) = result.findings
    assert isinstance(finding.evidence, dict)
    assert finding.evidence["loss"] == Loss.ABANDONED_WORK
    assert not shop.scan(*options, repaired=True).findings


@pytest.mark.parametrize(
    ("paths", "problem", "step"),
    [
        (["/carts", "/shift/end"], StartProblem.FLOW_FAILS, "POST /shift/end got 409"),
        (["/carts", "/shift/start"], StartProblem.FLOW_NOT_REPEATABLE, "POST /shift/start got 409"),
    ],
)
def test_a_flow_that_does_not_work_is_reported_with_its_step(
    shop: Shop, paths: list[str], problem: StartProblem, step: str
) -> None:
    process = shop.run(shop.posts(*paths))

    error = json.loads(process.stdout)
    assert (process.returncode, error["details"]["problem"]) == (4, problem)
    assert step in error["detail"]


def test_a_flow_that_does_not_end_is_stopped_and_quoted_without_its_credentials(shop: Shop) -> None:
    output = '{"token": "open-sesame"} Set-Cookie: id=blue-moon'

    process = shop.run("--max-duration=5s", f"{shop.posts('/carts')}; echo '{output}'; sleep 600")

    detail = json.loads(process.stdout)["detail"]
    assert "did not end after POST /carts" in detail
    assert '{"token": …} Set-Cookie: …' in detail


def test_a_step_that_is_refused_without_a_call_is_not_tested(shop: Shop) -> None:
    result = shop.scan(f"{shop.posts('/carts', '/cartz')}; true", "--check=swallowed_error")

    assert ("POST /cartz", "may_be_mistaken") in [(case.site.request, case.reason) for case in result.not_tested]


def test_a_flow_that_goes_elsewhere_is_told_where_it_went(shop: Shop, upstream: Upstream) -> None:
    process = shop.run(f"--flow=curl --fail --silent http://127.0.0.1:{upstream.port}/")

    assert f"connected only to 127.0.0.1:{upstream.port}" in json.loads(process.stdout)["detail"]


def test_a_dry_run_runs_no_flow_and_says_so(shop: Shop) -> None:
    process = shop.run("--dry-run", shop.posts("/carts"))

    assert process.returncode == 0
    assert "does not run the flow" in process.stderr
    assert shop.execute("SELECT * FROM carts").fetchall() == []
