"""What the `service` probe sees of real programs on a host, also while a real peer injects faults."""

import contextlib
import json
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest

from raftchaos.faults.observation.processes import ExitStatuses, ProcessTracker
from raftchaos.measurements.probe_failures import ServiceNotObservable
from raftchaos.probes.results.service_activity import (
    LinkActivity,
    LinkRole,
    RouteActivity,
    ServiceActivity,
    size_class,
)
from tests.support.host import web_program
from tests.support.host.named_programs import STOP_PROGRAMS, Program
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require, require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(400)]

TIMEOUT: Final = 60
ROUTE: Final = "GET /items/{id}"
PAGE: Final = "8000/items/17?token=secret"
IN_UNIT: Final = 'unit=$SLICE/shop.service; rmdir $unit; mkdir -p $unit; echo 0 > $unit/cgroup.procs; exec "$@"'
IN_NAMESPACE: Final = """
ip link add inner type veth peer outer$$ netns 1; ip address add 10.79.0.2/24 dev inner
nsenter -t 1 -n sh -c "ip address add 10.79.0.1/24 dev outer$$; ip link set outer$$ up"
ip link set inner up; ip link set lo up; ip route add default via 10.79.0.1; exec "$@"
"""
SETTINGS: Final = {
    "user": ("127.0.0.1", "127.0.0.1", {"uid": 2001}),
    "cgroup": ("[::1]", "::1", {"launcher": "sh in-unit"}),
    "namespace": ("10.79.0.2", "10.78.0.1", {"launcher": "unshare --net sh in-namespace"}),
}
"""For each way to tell a service from others: its address, that of its cache, and how it is started."""


class Observer:
    """A process that watches `shop`."""

    def __init__(self, host: Host) -> None:
        self._log = host.folder / f"observer-{secrets.token_hex(4)}.log"
        self._log.touch()
        command = f"PYTHONPATH={REPOSITORY_ROOT} python -m tests.support.host.observe_service shop cache"
        self.pid = int(host.run(f'{command} > {self._log} & PROGRAMS="$PROGRAMS $!"; echo $!'))

    def results(self) -> list[ServiceActivity | ServiceNotObservable]:
        lines = self._log.read_bytes().split(b"\n")[:-1]
        # An activity is encoded as an array, and a failure as an object.
        return [
            msgspec.json.decode(line, type=ServiceActivity if line.startswith(b"[") else ServiceNotObservable)
            for line in lines
        ]

    def activities(self) -> list[ServiceActivity]:
        return [result for result in self.results() if isinstance(result, ServiceActivity)]

    def wait_for(self, condition: Callable[[ServiceActivity], object]) -> ServiceActivity:
        """Return the first of the coming seconds that meets the condition."""
        start = len(self.activities())
        try:
            wait_until(lambda: any(map(condition, self.activities()[start:])), TIMEOUT, "the second comes", 0.3)
        except AssertionError as error:
            error.add_note(f"The last results: {self.results()[-3:]}")
            raise
        return next(filter(condition, self.activities()[start:]))


def route(activity: ServiceActivity) -> RouteActivity:
    return next(iter(activity.routes), RouteActivity(ROUTE))


def link(activity: ServiceActivity, role: LinkRole = LinkRole.DEPENDENCY) -> LinkActivity:
    return next((link for link in activity.links if link.role is role), LinkActivity(role))


def is_well(activity: ServiceActivity) -> bool:
    return route(activity).good > 1 and route(activity).with_calls > 1 and link(activity).open_connections == 1


@pytest.fixture(scope="module")
def shared_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    require_programs("ip", "nft", "setpriv")
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "a") as (host,):
        (host.folder / "in-unit").write_text(IN_UNIT)
        (host.folder / "in-namespace").write_text(IN_NAMESPACE)
        host.run(
            f"cd {host.folder}",
            f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1",
            "mkdir /run/cgroup && mount -t cgroup2 none /run/cgroup",
            f"export SLICE=/run/cgroup/test-{secrets.token_hex(4)}.slice",
        )
        yield host


@pytest.fixture(scope="module")
def peer(shared_host: Host) -> None:
    shared_host.run(
        "raftchaos peer --name a &> peer.log &", "timeout 180 sh -c 'until raftchaos status --wait; do sleep 2; done'"
    )


@pytest.fixture
def host(shared_host: Host) -> Iterator[Host]:
    start(shared_host, "cache", "cache 7000")
    yield shared_host
    shared_host.attempt(STOP_PROGRAMS)
    shared_host.run("while [ -d $SLICE ]; do rmdir $SLICE/*.service $SLICE; sleep 0.1; done")


def start(host: Host, name: str, arguments: str, **identity: Any) -> Program:
    return Program(host, name, arguments, script=web_program.__file__, **identity)


def start_shop(host: Host, setting: str) -> Program:
    _, cache_address, identity = SETTINGS[setting]
    return start(host, "shop", f"shop 8000 {cache_address} 7000", **identity)


def start_browser(host: Host, setting: str) -> None:
    start(host, "browser", f"browse http://{SETTINGS[setting][0]}:{PAGE}")


@contextlib.contextmanager
def injected(host: Host, fault: str) -> Iterator[None]:
    options = "--set service=shop --set dependency=cache --allow closeDatabaseConnections --duration 300 -o json"
    task = json.loads(host.run(f"raftchaos fault inject {fault} {options}"))["id"]
    try:
        yield
    finally:
        host.run(f"raftchaos fault revert {task}")


def watch_shop_beside_billing(host: Host, setting: str) -> Observer:
    """Start the shop's client and another service with its own, and watch the shop."""
    start_browser(host, setting)
    start(host, "billing", "shop 8001 127.0.0.1 7000")
    start(host, "browser", "browse http://127.0.0.1:8001/invoices")
    return Observer(host)


def check_only_shop_was_seen(observer: Observer) -> None:
    activities = observer.activities()
    assert len(activities) == len(observer.results())
    assert {route.route for activity in activities for route in activity.routes} == {ROUTE}
    links = {(link.role, link.port) for activity in activities for link in activity.links}
    assert links == {(LinkRole.CLIENTS, 8000), (LinkRole.DEPENDENCY, 0)}
    assert {activity.instance for activity in activities} == {""}


@pytest.mark.usefixtures("peer")
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_service_is_seen_under_faults(host: Host, setting: str) -> None:
    start_shop(host, setting)
    observer = watch_shop_beside_billing(host, setting)
    observer.wait_for(is_well)

    with injected(host, "latency --set latencyMs=700"):
        observer.wait_for(lambda activity: route(activity).good and route(activity).slowest_ms > 600)
        second = observer.wait_for(lambda activity: route(activity).good == 1 and not link(activity).attempts)
        assert link(second).open_connections == 1, "the proxy's connection is not the service's"
        assert route(second).with_calls == 1
    observer.wait_for(is_well)

    with injected(host, "packet_reject"):
        second = observer.wait_for(lambda activity: route(activity).server_errors > 1 and link(activity).refused > 1)
        assert link(second).refused <= link(second).attempts
    observer.wait_for(is_well)

    with injected(host, "partition"):
        observer.wait_for(lambda activity: route(activity).server_errors)
        second = observer.wait_for(lambda activity: route(activity).oldest_pending_ms > 2000)
        assert not link(second).messages
        assert not link(second).attempts, "a retransmitted SYN is no new attempt"
    observer.wait_for(is_well)
    assert any(link(activity).unacknowledged_ms for activity in observer.activities())
    assert not any(activity.started or activity.ended for activity in observer.activities())
    check_only_shop_was_seen(observer)


@pytest.mark.parametrize("setting", SETTINGS)
def test_a_service_is_seen_through_a_restart(host: Host, setting: str) -> None:
    shop = start_shop(host, setting)
    observer = watch_shop_beside_billing(host, setting)
    second = observer.wait_for(lambda activity: is_well(activity) and link(activity).keep_alive_ms)
    assert link(second).keep_alive_ms == 1000 * web_program.KEEP_ALIVE_SECONDS
    kinds = {(message.is_sent, message.size_class) for message in link(second).messages}
    assert kinds == {(True, size_class(10)), (False, size_class(1000))}

    shop.stop()
    observer.wait_for(lambda activity: not activity.processes and not activity.ended)
    if setting != "namespace":
        observer.wait_for(lambda activity: link(activity, LinkRole.CLIENTS).refused > 1)
    start_shop(host, setting)
    observer.wait_for(is_well)

    check_only_shop_was_seen(observer)
    activities = observer.activities()
    assert [(event.name, event.is_main) for activity in activities for event in activity.ended] == [("shop", True)]
    assert [(event.name, event.is_main) for activity in activities for event in activity.started] == [("shop", True)]


def test_packets_are_read_in_the_sandbox_and_nothing_outlives_a_kill(host: Host) -> None:
    start_shop(host, "user")
    start_browser(host, "user")
    observer = Observer(host)
    observer.wait_for(is_well)
    counter = int(host.run(f"cat /proc/{observer.pid}/task/*/children"))
    status = host.run(f"cat /proc/{counter}/status")
    for line in ("Uid:\t61000", "CapEff:\t0000000000000000", "Seccomp:\t2"):
        assert line in status

    host.run(f"kill -STOP {counter}")
    wait_until(lambda: len(observer.activities()) < len(observer.results()), TIMEOUT, "the freeze is reported")
    observer.wait_for(is_well)

    host.attempt(f"kill -KILL {observer.pid}; wait {observer.pid}")
    leftovers = "nft list ruleset; cat /proc/net/netfilter/nfnetlink_log"
    wait_until(lambda: not host.run(leftovers), TIMEOUT, "the rules and the log group are gone", 0.3)


def test_a_service_that_cannot_be_told_apart_is_not_watched(host: Host) -> None:
    start(host, "shop", "shop 8000 127.0.0.1 7000")
    observer = Observer(host)
    wait_until(observer.results, TIMEOUT, "there is a result")
    result = observer.results()[-1]
    assert isinstance(result, ServiceNotObservable)
    assert "shop cannot be told apart from" in result.reason
    assert not host.run("nft list ruleset")


def test_exit_statuses_and_main_processes_are_known() -> None:
    require(Path("/proc/self/ns/pid").readlink().name == "pid:[4026531836]", "the machine's own PID namespace")
    tracker = ProcessTracker()
    script = "sh -c 'echo started; read line; exit 3'; read line"
    with (
        contextlib.closing(ExitStatuses()) as statuses,
        subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process,
    ):
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdout.readline()

        def count_processes() -> int:
            tracker.update({process.pid}, statuses.read())
            return len(tracker.pids)

        assert count_processes() == 2
        process.stdin.write(b"\n")
        wait_until(lambda: count_processes() == 1, TIMEOUT, "the child has exited")
        process.kill()
        process.wait()
        wait_until(lambda: count_processes() == 0, TIMEOUT, "the parent has exited")
    ended = [(event.is_main, event.status) for event in tracker.report().ended]
    assert ended == [(True, -signal.SIGKILL), (False, 3)]


def test_a_health_check_that_enters_a_container_is_no_restart() -> None:
    require_programs("unshare", "nsenter")
    tracker = ProcessTracker()

    def start(*launcher: str) -> tuple[subprocess.Popen[bytes], int]:
        """Start a shell in a PID namespace, let the tracker see it, and return its launcher and its PID."""
        command = [*launcher, "sh", "-c", "echo started; read line"]
        process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert process.stdout is not None
        process.stdout.readline()
        (pid,) = map(int, Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split())
        tracker.update({pid, *tracker.pids}, {})
        return process, pid

    def events_after_end_of(process: subprocess.Popen[bytes]) -> tuple[int, int]:
        process.communicate(b"\n", TIMEOUT)
        tracker.update(frozenset(), {})
        report = tracker.report()
        return len(report.started), len(report.ended)

    with contextlib.ExitStack() as stack:
        container, main_pid = start("unshare", "--pid", "--fork")
        health_check, _ = start("nsenter", "--pid", f"--target={main_pid}")
        assert len(tracker.pids) == 2
        assert events_after_end_of(health_check) == (0, 0)
        assert events_after_end_of(container) == (0, 1)
        replacement, _ = start("unshare", "--pid", "--fork")
        assert events_after_end_of(replacement) == (1, 1)
