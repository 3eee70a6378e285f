"""Tests of `pod_restart`, with a child process in place of the container."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.kubernetes import pod_restart
from raftchaos.faults.machine import pods
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor

KEY = "run#0"
NODE = NodeContext("n1", (), pods=(Pod("shop", "web-0", "uid-0", "web", "n1"),))
PROGRAM = "import signal, sys; signal.signal(signal.SIGTERM, {}); print(flush=True); sys.stdin.read()"


@pytest.fixture
def resource(monkeypatch: pytest.MonkeyPatch) -> Json:
    status = {"containerStatuses": [{"restartCount": 0}], "conditions": [{"type": "Ready", "status": "True"}]}
    pod: Json = {"metadata": {}, "spec": {"terminationGracePeriodSeconds": 0}, "status": status}
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(pod_restart, "fetch_pod", lambda *_: pod)
    return pod


@pytest.fixture
def fault(data_dir: Path) -> pod_restart.PodRestart:
    proxy = ProxySupervisor(data_dir / "proxy", SystemClock())
    return pod_restart.make(Host(proxy=proxy, data_dir=data_dir, kubernetes_node="worker"))


@pytest.mark.parametrize(
    ("handler", "grace_seconds", "ending"),
    [
        ("signal.SIG_DFL", 30, signal.SIGTERM),
        ("signal.SIG_IGN", 30, signal.SIGKILL),
        ("lambda *_: None", 0, signal.SIGKILL),
    ],
    ids=["stops", "ignores", "handles-and-stays"],
)
async def test_the_container_ends_and_is_awaited(
    fault: pod_restart.PodRestart,
    resource: Json,
    monkeypatch: pytest.MonkeyPatch,
    handler: str,
    grace_seconds: int,
    ending: int,
) -> None:
    resource["spec"]["terminationGracePeriodSeconds"] = grace_seconds
    command = [sys.executable, "-c", PROGRAM.format(handler)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:  # noqa: ASYNC220
        assert child.stdout is not None
        child.stdout.readline()
        monkeypatch.setattr(pods, "pod_pids", lambda _: frozenset({child.pid}))
        parameters = fault.decode({"service": "shop/web"})
        (target,) = fault.resolve(parameters, NODE)
        await fault.inject(KEY, target, parameters, 1, 0.0)
        assert await asyncio.to_thread(child.wait, 10) == -ending
    assert (await fault.revert(KEY, target))["affected"] == 1
    assert await fault.has_targets_down(KEY)
    resource["status"]["containerStatuses"][0]["restartCount"] = 1
    assert not await fault.has_targets_down(KEY)


def test_a_container_that_would_stay_stopped_is_refused(fault: pod_restart.PodRestart, resource: Json) -> None:
    resource["spec"]["restartPolicy"] = "OnFailure"
    with pytest.raises(Refused, match="restartPolicy"):
        fault.resolve(fault.decode({"service": "shop/web"}), NODE)
