"""Tests of a Compose project that is already running, with the release image and the peer of deploy/compose."""

import contextlib
import json
from collections.abc import Iterator

import pytest

from raftchaos.faults.netstack import netns
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import ComposeProject
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import RELEASE_ARCHIVE
from tests.support.requirements import require
from tests.support.running_containers import CART_PROGRAM, DELAY, ERRORS, Answer, CacheFault, RunningCart, request

pytestmark = [pytest.mark.release, pytest.mark.root]

PEER_FILE = f"--file={REPOSITORY_ROOT}/deploy/compose/compose.yaml"
CART_ADDRESSES = ("127.0.0.1:18080", "127.0.0.1:18081")
REPORT_ADDRESS = "127.0.0.1:18090"


@pytest.fixture
def cart(project: ComposeProject) -> Iterator[RunningCart]:
    """Provide carts that reach Redis through its published port, and `report`, which calls both directly."""
    require(RELEASE_ARCHIVE.exists(), "the image dist/raftchaos-image.tar, which `make dist` builds")
    command = ["python3", "-c", CART_PROGRAM.replace("$", "$$")]
    project.write(
        {
            "cache": {"image": REDIS_IMAGE, "ports": ["16379:6379"]},
            "cart": {
                "image": PYTHON_IMAGE,
                "command": command,
                "user": "1000",
                "scale": 2,
                "environment": {"REDIS": "machine:16379"},
                "extra_hosts": ["machine:host-gateway"],
                "ports": ["127.0.0.1:18080-18081:8080"],
            },
            "report": {
                "image": PYTHON_IMAGE,
                "command": [*command, "http://cart:8080/ready"],
                "environment": {"REDIS": "cache:6379"},
                "ports": [f"{REPORT_ADDRESS}:8080"],
            },
            "sidecar": {
                "image": PYTHON_IMAGE,
                "command": ["python3", "-c", "import signal; signal.pause()"],
                "network_mode": "service:report",
            },
        }
    )
    project.compose("up", "--detach")
    project.run("docker", "load", f"--input={RELEASE_ARCHIVE}")
    running = RunningCart(lambda script: project.compose(PEER_FILE, "exec", "peer", "sh", "-c", script))
    with contextlib.ExitStack() as stack:
        stack.callback(project.compose, PEER_FILE, "down", "--volumes")
        stack.callback(lambda: print(project.compose(PEER_FILE, "logs", "--tail=50")))
        project.compose(PEER_FILE, "up", "--detach")
        running.shell("raftchaos status --wait")
        stack.enter_context(running.client(netns.own_namespace(), CART_ADDRESSES))
        running.wait_for(Answer.is_healthy)
        yield running


def cache_state(project: ComposeProject) -> list[str]:
    """Return the status of the cache's container, and the time of its start."""
    state = "--format={{.State.Status}} {{.State.StartedAt}}"
    return project.run("docker", "inspect", state, f"{project.folder.name}-cache-1").split()


def test_the_three_commands_give_the_table(project: ComposeProject, cart: RunningCart) -> None:
    assert request(netns.own_namespace(), REPORT_ADDRESS).status == 200
    print(cart.shell("raftchaos discover"))
    assert cart.links(f"{project.folder.name}/") == {("cart", "cache"), ("report", "cache"), ("report", "cart")}
    cart.check_written_experiments(f"http://{CART_ADDRESSES[0]}/")
    assert "a proxy name is invalid" not in project.compose(PEER_FILE, "logs")


def test_docker_restarts_the_dependency_and_nothing_else(project: ComposeProject, cart: RunningCart) -> None:
    instances = cart.wait_for(Answer.is_healthy)
    _, started_at = cache_state(project)
    print(cart.shell("raftchaos init --service cart --allow restartDependency"))
    files = " ".join(f"chaos/experiments/*-{event}.yaml" for event in ("short-outage", "restart", "failover"))
    print(cart.shell(f"raftchaos run {files} --report report.json"))
    cells = json.loads(cart.shell("cat report.json"))["matrix"]
    assert [(cell["verdict"], cell["outcome"]) for cell in cells] == [("passed", "degradedAndRecovered")] * 3
    status, restarted_at = cache_state(project)
    assert status == "running"
    assert restarted_at != started_at
    assert cart.wait_for(Answer.is_healthy) == instances


def test_the_dependency_starts_again_if_the_peer_is_killed(project: ComposeProject, cart: RunningCart) -> None:
    # Redis ignores this signal, so the restart waits for the whole period before it kills the server.
    project.write({"cache": {"stop_signal": "SIGHUP", "stop_grace_period": "20s"}}, "compose.override.yaml")
    project.compose("up", "--detach", "cache")
    cart.wait_for(Answer.is_healthy)
    old_state = cache_state(project)
    signals = project.start("docker", "events", "--since=0", "--filter=event=kill", "--format={{json .Actor}}")
    cart.shell("raftchaos fault inject process_restart --set dependency=cache --allow restartDependency --duration 2m")
    signals.wait_for('"signal":"1"')
    project.compose(PEER_FILE, "kill")
    assert cache_state(project) == old_state, "the peer has died in the middle of the restart"

    def has_restarted() -> bool:
        status, started_at = cache_state(project)
        return status == "running" and started_at != old_state[1]

    wait_until(has_restarted, 90, "the cache runs again", 0.5)
    cart.wait_for(Answer.is_healthy)


@pytest.mark.parametrize("fault", [DELAY, ERRORS], ids=["packets", "protocol"])
def test_a_fault_follows_both_ends(project: ComposeProject, cart: RunningCart, fault: CacheFault) -> None:
    with cart.injected(fault):
        instances = cart.wait_for(fault.shows_in)
        assert any(request(netns.own_namespace(), REPORT_ADDRESS).is_healthy() for _ in range(3))
        project.compose("stop", "cart")
        project.run("docker", "start", f"{project.folder.name}-cart-1")
        cart.answers.clear()
        wait_until(lambda: sum(map(fault.shows_in, cart.answers)) >= 10, 60, "the first container has the fault again")
        project.compose("start", "cart")
        instances = cart.wait_for(fault.shows_in, other_than=instances)
        project.compose("up", "--detach", "--force-recreate", "cart")
        cart.wait_for(fault.shows_in, other_than=instances)
        project.compose("up", "--detach", "--force-recreate", "cache")
        cart.wait_for(fault.shows_in)


def test_containers_that_share_a_network_and_a_user_are_refused(project: ComposeProject, cart: RunningCart) -> None:
    output = " ".join(cart.shell("! raftchaos fault inject partition --set service=report").split())
    assert f"cannot be told apart from {project.folder.name}/sidecar" in output


@pytest.mark.parametrize("fault", [DELAY, ERRORS], ids=["packets", "protocol"])
def test_a_killed_peer_leaves_no_fault(project: ComposeProject, cart: RunningCart, fault: CacheFault) -> None:
    pid = project.run("docker", "inspect", "--format={{.State.Pid}}", f"{project.folder.name}-cart-1").strip()

    def network_state() -> str:
        listings = "nft list ruleset; ip rule; ip -brief link; tc qdisc"
        return project.run("nsenter", f"--target={pid}", "--net", "sh", "-c", listings)

    state_before = network_state()
    with cart.injected(fault):
        cart.wait_for(fault.shows_in)
        assert network_state() != state_before
        project.compose(PEER_FILE, "kill")
        cart.wait_for(Answer.is_healthy)
        project.compose(PEER_FILE, "start")
        cart.shell("raftchaos status --wait")
    wait_until(lambda: network_state() == state_before, 30, "the container's network is as before", 0.5)
