"""Tests of a scan with further Compose services as its workers."""

import json
import shutil

import pytest

from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.capture.compose.project import Project
from raftchaos.capture.untouched import LeftOutService
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.proxies.local import running_proxies
from raftchaos.scan.targets.compose_service import ComposeService
from tests.support.docker import queued_shop
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS, WAIT_SECONDS, ComposeProject
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.processes.cluster_driver import wait_until

WORKER = """\
import os, signal, socket, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
while True:
    try:
        with socket.create_connection(("cache", 6379), 1) as redis:
            while True:
                redis.sendall(b"*2\\r\\n$4\\r\\nLPOP\\r\\n$4\\r\\njobs\\r\\n")
                redis.recv(100)
                time.sleep(0.1)
    except OSError:
        if "IS_FRAGILE" in os.environ:
            raise
        time.sleep(0.1)
"""
QUICK_CHECK = "--check=wrong_status"


def add_worker(shop: ScriptedShop, **settings: object) -> None:
    """Add a service that polls the shop's Redis, and does not declare that."""
    shop.services["worker"] = {"image": PYTHON_IMAGE, "command": ["python3", "-c", WORKER], "networks": ["back"]}
    shop.services["worker"] |= settings
    shop.write()


def addresses(project: ComposeProject) -> str:
    template = "--format={{.Name}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
    return project.run("docker", "inspect", template, *sorted(project.run("docker", "ps", "--quiet").split()))


@pytest.mark.release
@pytest.mark.parametrize("network", ["back", "jobs"])
def test_a_worker_shares_the_proxies_of_its_service(shop: ScriptedShop, network: str) -> None:
    project = shop.project
    shop.sections["networks"]["jobs"] = {}
    shop.services["cache"]["networks"] = sorted({"back", network})
    add_worker(shop, networks=[network], profiles=["jobs"], depends_on=["shop"])
    if network == "back":
        shop.up()  # The worker alone has to be created.
    before = project.engine_state()
    settings = {"compose": ["shop", "worker"], "url": shop.url, "timeout": 2}
    (project.folder / "scan.yaml").write_text(json.dumps(settings))

    result = project.scan("--config=scan.yaml", QUICK_CHECK).result

    (cache,) = result.dependencies
    assert (cache.name, cache.background_call_names) == ("cache", ("LPOP",))
    assert (result.stopped_by, result.left_out_services) == (None, ())
    assert result.passed
    assert project.engine_state() == before


@pytest.mark.release
def test_a_service_that_shares_a_dependency_is_listed_as_not_tested(shop: ScriptedShop) -> None:
    idle = {"image": REDIS_IMAGE, "networks": ["back"]}
    shop.services |= {"unrelated": idle, "mailer": idle | {"depends_on": ["cache"]}}
    add_worker(shop)
    shop.up()
    before = shop.project.engine_state()

    report = shop.project.scan(*shop.scan_options, QUICK_CHECK)

    assert report.result.left_out_services == tuple(
        LeftOutService(name, ("cache",), is_container=True) for name in ("mailer", "worker")
    )
    assert "add `--compose worker`" in report.not_tested[1]
    assert shop.project.engine_state() == before


def test_a_finding_has_its_line_and_a_replay_with_the_worker(shop: ScriptedShop) -> None:
    shop.service["environment"] = {"ERROR_STATUS": "404"}
    add_worker(shop)
    options = (*shop.scan_options, "--compose=worker", QUICK_CHECK, "--report=report.json")

    output = shop.project.run(RAFTCHAOS, "scan", *options, codes=(1,))

    assert "--compose shop --compose worker" in output
    (finding,) = shop.project.report().result.findings
    assert finding.details.location[0].function == "read_cart"


@pytest.mark.release
def test_a_flow_gets_a_finding_in_the_work_of_its_last_step_and_its_replay_passes_after_the_fix(
    shop: ScriptedShop,
) -> None:
    shutil.copy(queued_shop.__file__, shop.project.folder / "shop.py")
    worker = {"command": ["python3", "/app/shop.py", "worker"], "volumes": shop.service["volumes"]}
    add_worker(shop, **worker)
    post = f"curl --fail --silent --request POST http://127.0.0.1:{shop.port}"
    options = (
        "--compose=shop",
        "--compose=worker",
        f"--flow=cart=$({post}/carts) && {post}/checkout/$cart",
        "--timeout=2",
    )

    findings = shop.project.scan(*options, "--check=swallowed_error").result.findings

    (finding,) = findings
    assert (finding.site.request, finding.evidence["loss"]) == ("POST /checkout/*", "abandoned_work")
    add_worker(shop, **worker, environment={"REPAIRED": "1"})
    assert shop.project.scan(*options, f"--replay={finding.replay}").result.passed


@pytest.mark.release
def test_a_container_is_killed_during_a_step_and_gets_that_request_again(shop: ScriptedShop) -> None:
    shutil.copy(queued_shop.__file__, shop.project.folder / "shop.py")
    shop.write()
    before = shop.project.engine_state()
    flow = f"--flow=curl --fail --silent --request POST http://127.0.0.1:{shop.port}/carts"

    result = shop.project.scan("--compose=shop", flow, "--timeout=2", "--check=unsafe_retry.crash").result

    assert {case.check for case in result.passed} == {"unsafe_retry.crash"}
    assert shop.project.engine_state() == before


@pytest.mark.release
def test_a_worker_that_exits_is_restarted_and_keeps_the_scan_from_passing(shop: ScriptedShop) -> None:
    add_worker(shop, environment={"IS_FRAGILE": "1"}, depends_on=["cache"])
    options = (*shop.scan_options, "--compose=worker", "--check=recovery", "--report=report.json")

    # Whether there is a finding depends on how soon after its fault the exit is noticed.
    output = shop.project.run(RAFTCHAOS, "scan", *options, codes=(1, 4))

    assert "The worker worker has exited" in output
    assert shop.project.report().result.stopped_by in (None, Gap.UNEXPLAINED_DAMAGE)


@pytest.mark.release
def test_a_kill_restores_the_service_and_its_worker_at_their_addresses(shop: ScriptedShop) -> None:
    project = shop.project
    shop.services["cache"]["networks"] = ["default"]
    add_worker(shop, networks=["default"], depends_on=["cache"], scale=2)
    shop.write(networks=["default"], depends_on=["worker"])  # The shop thus has the highest address.
    shop.up()
    before = (project.engine_state(), addresses(project))
    own_address = "socket.gethostbyname('shop')"
    address = shop.evaluate(own_address)
    scan = project.start(RAFTCHAOS, "scan", *shop.scan_options, "--compose=worker", "--timeout=300")
    scan.wait_for("Faults will be injected")
    assert "worker" not in project.compose("ps", "--services", "--status=running")
    assert shop.evaluate(own_address) == address

    scan.process.kill()

    wait_until(lambda: not list(project.folder.rglob("undo.json")), WAIT_SECONDS, "the undo record is carried out")
    assert (project.engine_state(), addresses(project)) == before


@pytest.mark.release
async def test_the_entry_ports_are_those_of_the_service_and_of_all_in_front_of_it(
    shop: ScriptedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    ports = {name: free_port() for name in ("nginx", "edge", "unrelated")}
    for name, dependencies in {"nginx": ["shop"], "edge": ["nginx"], "unrelated": []}.items():
        published = [f"127.0.0.1:{ports[name]}:6379"]
        shop.services[name] = {"image": REDIS_IMAGE, "ports": published, "depends_on": dependencies}
    shop.write()
    monkeypatch.chdir(shop.project.folder)
    monkeypatch.setenv("XDG_STATE_HOME", str(shop.project.folder))
    project = await Project.load(ComposeOptions("shop"))
    async with running_proxies() as proxies, ComposeService(proxies, project, ScanPlan(), lambda _: None) as service:
        await service.start()
        assert await service.entry_ports() == {shop.port, ports["nginx"], ports["edge"]}
