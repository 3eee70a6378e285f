"""Tests of the pytest plug-in, both in this test suite and in suites that run as subprocesses."""

import asyncio
import contextlib
import inspect
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos import Client
from raftchaos.common.errors import InjectionFailed, InvalidDocument, OutcomeUnknown, UsageError
from raftchaos.common.identity.usage_lock import TaskOwners
from raftchaos.common.network.address import parse_address
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.peer.local.local_peer import find_marked, responds_ok
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.testing.chaos import Chaos, NoEffectWarning, Proxy
from raftchaos.testing.shared_peer import join_shared_peer
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.services.real_servers import postgres, redis

pytest_plugins = ["pytester"]

EXAMPLE = Path(__file__).parents[3] / "examples" / "test_shop.py"
MARK = "RAFTCHAOS_TEST_PLUGIN"
"""An environment variable that every process started by a suite inherits."""

SHARING_SUITE = """
import time, urllib.request
from pathlib import Path
import pytest

@pytest.mark.parametrize("here, there", [("a", "b"), ("b", "a")])
def test_sharing(raftchaos, here, there):
    with raftchaos.proxy("web", Path("upstream").read_text()) as web, web.latency(latency_ms=10) as fault:
        urllib.request.urlopen(f"http://{web.address}").read()
        assert fault.affected == 1
        Path(f"{here}.new").write_text(raftchaos.peer)
        Path(f"{here}.new").rename(here)
        while not Path(there).exists():  # the other test runs at the same time
            time.sleep(0.05)
        assert Path(there).read_text() == raftchaos.peer
"""

HANGING_SUITE = """
import time
from pathlib import Path

def test_hanging(raftchaos):
    with raftchaos.fault("process_pause", {"pidFile": str(Path("pid").absolute())}):
        Path("hangs").touch()
        time.sleep(600)
"""


@pytest.fixture
def upstream() -> Iterator[Upstream]:
    server = Upstream()
    yield server
    server.close()


@pytest.fixture
def web(raftchaos: Chaos, upstream: Upstream) -> Iterator[Proxy]:
    with raftchaos.proxy("web", f"127.0.0.1:{upstream.port}") as proxy:
        yield proxy


@pytest.fixture
def suite(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    """Provide the test suite of another project."""
    monkeypatch.setenv(MARK, str(pytester.path))
    pytester.makeini("[pytest]\nfilterwarnings = error\nasyncio_default_fixture_loop_scope = function")
    return pytester


def remaining_processes(folder: Path) -> list[str]:
    """Return the processes of a suite that are still running."""
    commands = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.environ().get(MARK) == str(folder) and process.status() != psutil.STATUS_ZOMBIE:
                commands.append(" ".join(process.cmdline()))
    return commands


# ---- faults


def test_a_fault_lasts_as_long_as_its_block(web: Proxy) -> None:
    with web.http_error(status_code=503, match={"path": "/pay*"}) as fault:
        assert probe(web.port, "/pay")[2] == 503
        assert probe(web.port, "/")[2] == 200
        assert fault.affected == 1
    assert fault.affected == 1
    assert probe(web.port, "/pay")[2] == 200


def test_a_fault_whose_submission_timed_out_is_reverted(tmp_path: Path, upstream: Upstream) -> None:
    """The peer is frozen until the client has given up, and then finds the submission in its socket."""
    with join_shared_peer(tmp_path / "peer") as member:
        chaos = Chaos(member)
        _, port = parse_address(member.peer)
        peer = psutil.Process(
            next(sock.pid for sock in psutil.net_connections() if sock.status == "LISTEN" and sock.laddr.port == port)
        )
        with chaos.proxy("web", f"127.0.0.1:{upstream.port}") as web:
            peer.suspend()
            try:
                with pytest.raises(OutcomeUnknown) as caught, web.http_error(status_code=503):
                    pytest.fail("the block began although the peer is frozen")
            finally:
                peer.resume()
        tasks = {task.id: task.status for task in chaos.call_api(lambda client: client.tasks()).tasks}
        trail = chaos.call_api(lambda client: client.audit())
    # The freeze outlasts the node's lease, so the node counts as failed for a moment, and may refuse the submission.
    was_refused = any(line.kind == "submitTask" and line.outcome.code == "refused" for line in trail.lines)
    assert tasks == ({} if was_refused else {caught.value.details["task"]: TaskStatus.CANCELLED})


def test_faults_add_up(web: Proxy) -> None:
    with web.latency(latency_ms=300), web.http_error(status_code=500):
        _, seconds, status = probe(web.port)
    assert status == 500
    assert seconds >= 0.3


async def test_a_test_with_an_event_loop(web: Proxy) -> None:
    async def connect_and_read() -> None:
        reader, writer = await asyncio.open_connection(web.host, web.port)
        with contextlib.closing(writer):
            await reader.read()

    # The first connection may be reset after it is established.
    with web.connection_refused(), pytest.raises(OSError):
        await connect_and_read()
    _, writer = await asyncio.open_connection(web.host, web.port)
    writer.close()


def test_each_fault_of_proxies_is_a_method_with_its_parameters(web: Proxy) -> None:
    for name in PROXY_FAULTS:
        assert name in dir(web)
        assert list(inspect.signature(getattr(web, name)).parameters) == list(
            proxy_fault_type(name).parameters.__struct_fields__
        )


def test_a_test_may_make_a_proxy_that_a_fixture_has_made_too(raftchaos: Chaos, web: Proxy, upstream: Upstream) -> None:
    with raftchaos.proxy("web", f"127.0.0.1:{upstream.port}") as other:
        assert probe(other.port)[2] == 200
    assert probe(web.port)[2] == 200


class SimulatedTimeoutError(Exception):
    """A stand-in for the exception that pytest-timeout raises in a test."""


@pytest.mark.parametrize("seconds", [0.02, 0.05, 0.1])
def test_a_test_that_times_out_during_injection_leaves_no_fault(web: Proxy, seconds: float) -> None:
    def raise_timeout(*_: object) -> None:
        raise SimulatedTimeoutError

    main_thread = threading.get_ident()
    previous_handler = signal.signal(signal.SIGUSR1, raise_timeout)
    timer = threading.Timer(seconds, signal.pthread_kill, (main_thread, signal.SIGUSR1))

    def inject_until_timeout() -> None:
        timer.start()  # On a busy machine, the timer may fire before this call returns.
        with web.connection_refused():
            time.sleep(60)

    try:
        with pytest.raises(SimulatedTimeoutError):
            inject_until_timeout()
    finally:
        timer.join()
        signal.signal(signal.SIGUSR1, previous_handler)
    assert probe(web.port)[2] == 200


def test_usage_mistakes_raise_clear_errors(raftchaos: Chaos, web: Proxy) -> None:
    with pytest.raises(AttributeError, match="latencyy"):
        web.latencyy(latency_ms=300)
    with pytest.raises(TypeError, match="latency"):
        web.latency(latency=300)
    with pytest.raises(InvalidDocument, match="latencyMs"), web.latency(latency_ms=-1):
        pass
    with pytest.raises(InvalidDocument, match="slowness"), raftchaos.fault("slowness"):
        pass
    with pytest.raises(UsageError, match="nowhere"), raftchaos.proxy("web", "nowhere"):
        pass


def test_a_fault_that_touches_nothing_causes_a_warning(web: Proxy) -> None:
    with pytest.warns(NoEffectWarning, match="latency"), web.latency(latency_ms=300):
        pass


async def test_a_fault_that_ends_before_its_block_fails_the_test(raftchaos: Chaos, web: Proxy) -> None:
    async with Client([raftchaos.peer]) as client:
        with pytest.raises(InjectionFailed, match="customers complain"), web.connection_refused() as fault:
            await client.cancel(fault.task, reason="customers complain")


# ---- the shared peer and its shutdown


def test_all_processes_of_a_run_share_a_peer(suite: pytest.Pytester, upstream: Upstream) -> None:
    (suite.path / "upstream").write_text(f"127.0.0.1:{upstream.port}")
    suite.makepyfile(SHARING_SUITE)
    suite.runpytest_subprocess("-n", "2", timeout=110).assert_outcomes(passed=2)
    assert remaining_processes(suite.path) == []


STOPPED_CLOCK_SUITE = """
import time

def test_a_fault_begins(raftchaos, monkeypatch):
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    with raftchaos.proxy("web", "127.0.0.1:9") as web, web.http_error(status_code=503) as fault:
        assert fault is not None
"""


def test_a_test_may_stop_the_clock(suite: pytest.Pytester) -> None:
    """The suite stops the clock as freezegun does. No timeout within that process could end it then."""
    suite.makepyfile(STOPPED_CLOCK_SUITE)
    suite.runpytest_subprocess("-W", "ignore", timeout=110).assert_outcomes(passed=1)


@pytest.mark.parametrize("others", [False, True])
def test_a_killed_process_takes_its_faults_with_it(suite: pytest.Pytester, others: bool) -> None:
    with subprocess.Popen(["sleep", "600"], env={}) as victim, contextlib.ExitStack() as stack:
        stack.callback(victim.kill)
        (suite.path / "pid").write_text(str(victim.pid))
        suite.makepyfile(HANGING_SUITE)
        command = [sys.executable, "-m", "pytest", f"--basetemp={suite.path / 'temp'}"]
        run = suite.popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until((suite.path / "hangs").exists, 90, "the fault is active")
        assert psutil.Process(victim.pid).status() == psutil.STATUS_STOPPED
        if others:
            member = stack.enter_context(join_shared_peer(suite.path / "temp" / "raftchaos"))
            assert member.number == 2
        assert psutil.Process(run.pid).children() == [], "killing the process tree would kill the peer"
        run.kill()
        run.wait(30)
        wait_until(lambda: psutil.Process(victim.pid).status() != psutil.STATUS_STOPPED, 30, "the victim goes on")
        if others:
            assert responds_ok(member.peer, "/readyz")
        else:
            wait_until(lambda: not remaining_processes(suite.path), 30, "the peer has ended")
    assert remaining_processes(suite.path) == []


FORKING_SUITE = """
import os, time
from pathlib import Path

def test_forking(raftchaos):
    with raftchaos.fault("process_pause", {"pidFile": str(Path("pid").absolute())}):
        if os.fork() == 0:
            while Path("pid").exists():
                time.sleep(0.05)
        os._exit(0)
"""


def test_a_forked_child_keeps_neither_faults_nor_the_peer(suite: pytest.Pytester) -> None:
    with subprocess.Popen(["sleep", "600"], env={}) as victim, contextlib.ExitStack() as stack:
        stack.callback(victim.kill)
        (suite.path / "pid").write_text(str(victim.pid))
        stack.callback((suite.path / "pid").unlink)
        suite.makepyfile(FORKING_SUITE)
        assert suite.runpytest_subprocess(timeout=80).ret == 0
        wait_until(lambda: len(remaining_processes(suite.path)) == 1, 30, "only the child is left")
        assert psutil.Process(victim.pid).status() != psutil.STATUS_STOPPED


async def test_the_last_owner_ends_the_peer_despite_an_open_client_and_a_task_without_an_owner(
    suite: pytest.Pytester,
) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 600, "parameters": {"proxy": "web"}}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "unowned"},
        "spec": {"steps": [step]},
    }
    async with contextlib.AsyncExitStack() as stack:
        with join_shared_peer(suite.path / "peer") as member:
            client = await stack.enter_async_context(Client([member.peer]))
            await client.add_proxy("web", "127.0.0.1:0", "127.0.0.1:9")
            await client.submit(document)
        assert remaining_processes(suite.path) == []
    (log,) = suite.path.glob("peer*/*.log")
    assert "the test run has ended" in log.read_text(), "the peer did not stop by itself"
    assert "tests has ended" in log.read_text(), "the peer had to be killed"


def test_a_frozen_peer_is_stopped_gracefully(suite: pytest.Pytester) -> None:
    with join_shared_peer(suite.path / "peer"):
        (log,) = suite.path.glob("peer*/*.log")
        for process in find_marked(log.stem):
            process.suspend()
    assert remaining_processes(suite.path) == []
    assert "tests has ended" in log.read_text(), "the peer had to be killed"


def test_the_helpers_of_a_killed_peer_end_by_themselves(tmp_path: Path) -> None:
    with join_shared_peer(tmp_path / "peer") as member:
        Chaos(member).call_api(lambda client: client.add_proxy("web", "127.0.0.1:0", "127.0.0.1:9"))
        (log,) = tmp_path.glob("peer*/*.log")
        next(process for process in find_marked(log.stem) if "--temporary" in process.cmdline()).kill()
        wait_until(lambda: not find_marked(log.stem), 30, "the proxy process has ended")


def test_nobody_joins_a_peer_that_is_stopping(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with contextlib.ExitStack() as stack:
        with monkeypatch.context() as patch, join_shared_peer(tmp_path / "peer") as first:
            patch.setattr("raftchaos.testing.shared_peer._wait_for_exit", lambda peer: None)
            (log,) = tmp_path.glob("peer*/*.log")
            stack.callback(wait_until, lambda: not find_marked(log.stem), 30, "the first peer has ended")
            for process in find_marked(log.stem):
                process.suspend()
                stack.callback(process.resume)
        # Take the lock as the peer does when it begins to stop.
        lock = stack.enter_context(contextlib.closing(TaskOwners(log.with_suffix("")).open_lock()))
        assert lock.try_exclude()
        with join_shared_peer(tmp_path / "peer") as second:
            assert second.peer != first.peer


@pytest.mark.servers
def test_the_example(suite: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copy(EXAMPLE, suite.path)
    with redis(suite.path) as cache, postgres() as database:
        monkeypatch.setenv("REDIS", f"127.0.0.1:{cache}")
        monkeypatch.setenv("POSTGRES", f"127.0.0.1:{database}")
        monkeypatch.setenv("PGUSER", "shop")
        suite.runpytest_subprocess(timeout=110).assert_outcomes(passed=3)


def test_faults_of_one_type_with_different_matchers_are_active_together(web: Proxy) -> None:
    def statuses() -> list[int | str]:
        return [probe(web.port, path, 30)[2] for path in ("/a", "/b", "/c")]

    with web.http_error(status_code=502, match={"path": "/a"}):
        with web.http_error(status_code=504, match={"path": "/b"}):
            assert statuses() == [502, 504, 200]
        assert statuses() == [502, 200, 200]
