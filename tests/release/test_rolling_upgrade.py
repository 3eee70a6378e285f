"""Tests the documented upgrade of three peers from one wheel to another, under steady traffic."""

import contextlib
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from raftchaos._version import VERSION
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.processes.installed_peer import InstalledPeer
from tests.support.processes.kept_alive import KeptAliveHttp, KeptAliveRedis, Outcome, SteadyTraffic, relaying_process
from tests.support.processes.release_wheels import run
from tests.support.services import real_servers

DIST: Final = Path(__file__).parents[2] / "dist"
NEXT_VERSION: Final = "99.0.0"

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


def build_next_wheel(wheel: Path, folder: Path) -> Path:
    """Return a copy of a wheel that has the version `NEXT_VERSION`."""
    run(sys.executable, "-m", "wheel", "unpack", "--dest", folder, wheel)
    content = folder / f"raftchaos-{VERSION}"
    metadata = (content / f"raftchaos-{VERSION}.dist-info").rename(content / f"raftchaos-{NEXT_VERSION}.dist-info")
    for file in (content / "raftchaos" / "_version.py", metadata / "METADATA"):
        file.write_text(file.read_text().replace(VERSION, NEXT_VERSION, 1))
    run(sys.executable, "-m", "wheel", "pack", "--dest-dir", folder, content)
    (next_wheel,) = folder.glob("*.whl")
    return next_wheel


@pytest.mark.servers
def test_a_rolling_upgrade_fails_no_request_and_the_new_code_relays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    (wheel,) = DIST.glob("*.whl")  # `make dist` builds it before it starts these tests.
    next_wheel = build_next_wheel(wheel, tmp_path / "next")
    with contextlib.ExitStack() as stack:
        upstreams = {
            "web": stack.enter_context(contextlib.closing(Upstream())).port,
            "redis": stack.enter_context(real_servers.redis(tmp_path)),
        }
        cluster = Cluster(tmp_path)
        stack.callback(cluster.end)
        web_ports: dict[InstalledPeer, int] = {}
        clients: dict[str, Callable[[], Outcome]] = {}
        for name in ("node-1", "node-2", "node-3"):
            ports = {proxy: free_port() for proxy in upstreams}
            proxies = [
                {"name": proxy, "listen": f"127.0.0.1:{ports[proxy]}", "upstream": f"127.0.0.1:{upstream}"}
                for proxy, upstream in upstreams.items()
            ]
            cluster.peers[name] = peer = InstalledPeer(name, tmp_path, proxies)
            peer.install(wheel)
            peer.start(cluster["node-1"].api if web_ports else None)
            wait_until(peer.ready, 120, f"{name} is ready")
            web_ports[peer] = ports["web"]
            clients[f"{name} HTTP"] = stack.enter_context(contextlib.closing(KeptAliveHttp(ports["web"]))).ask
            clients[f"{name} Redis"] = stack.enter_context(contextlib.closing(KeptAliveRedis(ports["redis"]))).ask
            clients[f"{name} new connections"] = lambda port=ports["web"]: probe(port, timeout=20)[2]
        cluster.wait_ready()
        upgrade_started_at = time.time()

        with SteadyTraffic(clients) as traffic:
            for peer in web_ports:
                peer.type("node", "drain", peer.name, "--wait")
                peer.install(next_wheel)
                assert NEXT_VERSION in peer.type("reload")
                peer.type("node", "uncordon", peer.name)

        traffic.assert_none_failed()
        print(f"{sum(outcomes.total() for outcomes in traffic.outcomes.values())} requests, none failed")
        for peer, port in web_ports.items():
            with contextlib.closing(KeptAliveHttp(port)) as connection:
                assert connection.ask() == 200
                process = relaying_process(connection, peer.children())
                assert process.create_time() > upgrade_started_at
                assert process.cmdline()[0].startswith(str(peer.programs))
