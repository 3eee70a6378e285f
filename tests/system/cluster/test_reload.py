"""Tests that the traffic through a peer's proxies survives everything but a final stop."""

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

import raftchaos
from raftchaos.common.network.address import parse_address
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import (
    ApiError,
    Cluster,
    PeerProcess,
    Shop,
    orchestration,
    outage,
    wait_until,
)
from tests.support.processes.http_traffic import probe
from tests.support.processes.kept_alive import KeptAliveHttp, SteadyTraffic, relaying_process
from tests.support.processes.stuck_plugin import write_stuck_plugin
from tests.support.requirements import require_programs
from tests.support.tls.own_ca import OwnCa

NAME = "node-1"
SIGNAL_AFTER_EVENT_LOOP = """
import signal, sys

def signal_before_exec(frame, event, _):
    if event == "call" and frame.f_code.co_qualname == "Invocation.execute":
        signal.raise_signal(signal.SIGTERM)

sys.settrace(signal_before_exec)
"""


class CopiedPeer(PeerProcess):
    """A peer that runs its own copy of raftchaos, which a test can upgrade."""

    @property
    def version_file(self) -> Path:
        return self.root / "code" / "raftchaos" / "_version.py"

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        package = self.version_file.parent
        if not package.exists():
            shutil.copytree(Path(raftchaos.__file__).parent, package, ignore=shutil.ignore_patterns("node_modules"))
        return ["env", f"PYTHONPATH={package.parent}", sys.executable, "-P", *super().command(join, extra)[1:]]

    def upgrade(self) -> None:
        self.version_file.write_text('VERSION = "99.0.0"\n')


@pytest.fixture
def peer(shop: Shop, cluster: Cluster) -> CopiedPeer:
    cluster.peers[NAME] = peer = CopiedPeer(NAME, cluster.root, shop.proxies(NAME))
    peer.start()
    cluster.wait_ready()
    return peer


@pytest.fixture
def client(shop: Shop, peer: CopiedPeer) -> Iterator[KeptAliveHttp]:
    with contextlib.closing(KeptAliveHttp(shop.ports[NAME])) as connection:
        assert connection.ask() == 200
        yield connection


def reload(peer: PeerProcess) -> str:
    result = peer.cli("reload")
    assert result.returncode == 0, result.stderr + peer.output()
    return result.stdout


def start_outage(cluster: Cluster, client: KeptAliveHttp) -> None:
    cluster.submit(orchestration("parallel", [outage("outage", 600)]))
    wait_until(lambda: client.ask() == 503, 30, "the fault reaches the connection")


def test_an_upgrade_loses_no_request_and_old_connections_obey_faults_halts_and_leases(
    shop: Shop, cluster: Cluster, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    port = shop.ports[NAME]
    old_process = relaying_process(client, peer.children())
    peer.upgrade()
    with SteadyTraffic({"kept alive": client.ask, "new connections": lambda: probe(port)[2]}) as traffic:
        assert "99.0.0" in reload(peer)
    traffic.assert_none_failed()
    with contextlib.closing(KeptAliveHttp(port)) as new_client:
        assert new_client.ask() == 200
        assert relaying_process(new_client, peer.children()) != old_process

    start_outage(cluster, client)
    assert peer.cli("halt").returncode == 0
    assert client.ask() == 200
    assert peer.cli("resume").returncode == 0

    start_outage(cluster, client)
    frozen = [psutil.Process(peer.pid), *(child for child in peer.children() if child != old_process)]
    for process in frozen:
        process.send_signal(signal.SIGSTOP)
    wait_until(lambda: client.ask() == 200, 30, "the old process ends the fault by itself")
    for process in frozen:
        process.send_signal(signal.SIGCONT)

    client.close()
    wait_until(lambda: not old_process.is_running(), 30, "the old process has ended, and is no zombie")


def test_a_reload_reverts_faults_and_reads_the_configuration_again(
    shop: Shop, cluster: Cluster, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    start_outage(cluster, client)
    (web,) = shop.proxies(NAME)
    added_port = free_port()
    peer.config.write_text(
        json.dumps({"proxies": [web, {**web, "name": "added", "listen": f"127.0.0.1:{added_port}"}]})
    )
    reload(peer)
    assert (client.ask(), probe(added_port)[2]) == (200, 200)
    assert [child for child in psutil.Process(peer.pid).children() if child.status() == psutil.STATUS_ZOMBIE] == []


def test_a_reload_gives_a_port_to_a_proxy_with_another_name_or_host(shop: Shop, peer: CopiedPeer) -> None:
    (web,) = shop.proxies(NAME)
    port = shop.ports[NAME]
    for proxy in ({**web, "name": "renamed"}, {**web, "name": "renamed", "listen": f"0.0.0.0:{port}"}):
        peer.config.write_text(json.dumps({"proxies": [proxy]}))
        reload(peer)
        (running,) = peer.get("/api/v1/proxies")["proxies"]
        assert (running["name"], running["listen"], probe(port)[2]) == ("renamed", proxy["listen"], 200)


def test_a_reload_that_opens_another_port_of_the_peer_keeps_the_connections(
    shop: Shop, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    toxiproxy_port = free_port()
    to_peer = {"name": "to-peer", "listen": f"127.0.0.1:{free_port()}", "upstream": f"127.0.0.1:{toxiproxy_port}"}
    assert peer.cli("proxy", "add", *to_peer.values()).returncode == 0
    settings = {"proxies": shop.proxies(NAME), "toxiproxy-listen": f"127.0.0.1:{toxiproxy_port}"}
    peer.config.write_text(json.dumps(settings))
    reload(peer)
    assert client.ask() == 200
    probe(parse_address(to_peer["listen"])[1])
    wait_until(lambda: "that is a port of this peer itself" in peer.output(), 30, "the new port is forbidden")


@pytest.mark.timeout(300)
def test_a_reload_names_a_fault_that_it_cannot_revert(cluster: Cluster, tmp_path: Path) -> None:
    experiment = write_stuck_plugin(tmp_path)
    cluster.config["plugins"] = str(tmp_path / "plugins")
    cluster.start(1)
    cluster.submit(experiment)
    wait_until((tmp_path / "active").exists, 30, "the fault is active")
    result = cluster.peers[NAME].cli("reload")
    (tmp_path / "repaired").touch()
    assert (result.returncode, "plugin:stuck" in result.stdout) == (6, True), result.stdout + result.stderr
    wait_until(lambda: not (tmp_path / "active").exists(), 60, "the fault is reverted")


def test_a_reload_that_would_fail_is_refused(shop: Shop, peer: CopiedPeer, client: KeptAliveHttp) -> None:
    incarnation = peer.get(f"/api/v1/nodes/{NAME}")["incarnation"]
    (web,) = shop.proxies(NAME)
    peer.config.write_text(json.dumps({"proxies": [{**web, "upstream": "no port"}]}))
    refusal = peer.cli("reload")
    assert (refusal.returncode, "continues unchanged" in refusal.stderr) == (5, True), refusal.stderr
    peer.config.write_text(json.dumps({"proxies": [{**web, "listen": web["upstream"], "upstream": "127.0.0.1:9"}]}))
    assert "continues unchanged" in peer.cli("reload").stderr
    toxiproxy_file = peer.root / "toxiproxy.json"
    toxiproxy_file.write_text("[{")
    toxiproxy = {"toxiproxy-listen": f"127.0.0.1:{free_port()}", "toxiproxy-config": str(toxiproxy_file)}
    peer.config.write_text(json.dumps({"proxies": [web], **toxiproxy}))
    assert "continues unchanged" in peer.cli("reload").stderr
    peer.config.write_text(json.dumps({"proxies": [web]}))
    peer.version_file.write_text("raise ImportError('half installed')\n")
    assert "half installed" in peer.cli("reload").stderr
    assert (client.ask(), peer.get(f"/api/v1/nodes/{NAME}")["incarnation"]) == (200, incarnation)


@pytest.mark.timeout(300)
def test_a_reload_with_a_bad_setting_changes_nothing(shop: Shop, peer: CopiedPeer, client: KeptAliveHttp) -> None:
    incarnation = peer.get(f"/api/v1/nodes/{NAME}")["incarnation"]
    (web,) = shop.proxies(NAME)
    stored = {"name": "x-stored", "listen": f"127.0.0.1:{free_port()}", "upstream": web["upstream"]}
    assert peer.cli("proxy", "add", *stored.values()).returncode == 0
    missing = str(peer.root / "missing")
    toxiproxy_file = peer.root / "toxiproxy.json"
    toxiproxy_file.write_text(json.dumps([{"name": "other", "listen": web["listen"], "upstream": web["upstream"]}]))
    toxiproxy = {"toxiproxy-listen": f"127.0.0.1:{free_port()}", "toxiproxy-config": str(toxiproxy_file)}
    changes_by_cause: dict[str, dict[str, object]] = {
        "cannot listen on 192.0.2.9": {"proxies": [{**web, "listen": f"192.0.2.9:{shop.ports[NAME]}"}]},
        "the proxy copy": {"proxies": [web, {**web, "name": "copy"}]},
        "the proxy x-stored": {"proxies": [{**web, "listen": stored["listen"]}]},
        "`raft-listen`": {"proxies": [{**web, "listen": f"127.0.0.1:{peer.raft}"}]},
        "`toxiproxy-listen` cannot listen": {"toxiproxy-listen": web["upstream"]},
        "from the running proxy web": {"proxies": [], "toxiproxy-listen": web["listen"]},
        "the proxy other": toxiproxy,
        "missing.crt": {"proxies": [{**web, "certificate": f"{missing}.crt", "key": f"{missing}.key"}]},
        "missing.url": {"notifiers": [{"name": "chat", "type": "slack", "url-file": f"{missing}.url"}]},
        "missing.pem": dict.fromkeys(("tls-cert", "tls-key", "tls-ca"), f"{missing}.pem"),
        "`plugins`": {"plugins": missing},
        "`insecure`": {"insecure": True},
    }
    for cause, changes in changes_by_cause.items():
        peer.config.write_text(json.dumps({"proxies": [web], **changes}))
        with pytest.raises(ApiError, match=f"continues unchanged.*{cause}"):
            peer.post("/api/v1/reload", timeout=60)
    assert (client.ask(), peer.get(f"/api/v1/nodes/{NAME}")["incarnation"]) == (200, incarnation)


def test_a_reload_refuses_a_certificate_that_other_peers_would_reject(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    (tmp_path / "other").mkdir()
    other_ca = OwnCa(tmp_path / "other")
    cluster.peers[NAME] = peer = PeerProcess(NAME, cluster.root)

    def configure(flags: tuple[str, ...], **changes: str) -> None:
        settings = {flag.removeprefix("--"): path for flag, path in zip(flags[::2], flags[1::2], strict=True)}
        peer.config.write_text(json.dumps(settings | {f"tls-{name}": path for name, path in changes.items()}))

    valid = own_ca.sign(NAME)
    configure(valid)
    peer.start()
    cluster.wait_ready()
    configure(own_ca.sign("node-9"))
    assert "is for node-9" in peer.cli("reload").stderr
    foreign = other_ca.sign(NAME)
    configure(foreign, ca=str(own_ca.ca))
    assert "other peers would reject" in peer.cli("reload").stderr
    configure(foreign)
    assert "would lose its cluster" in peer.cli("reload").stderr
    configure(valid, key=str(tmp_path / "node-9.key"))
    assert "cannot be used" in peer.cli("reload").stderr
    configure(valid)
    reload(peer)


def test_a_reload_swaps_the_ports_of_two_proxies(shop: Shop, peer: CopiedPeer) -> None:
    (web,) = shop.proxies(NAME)
    addresses = [web["listen"], f"127.0.0.1:{free_port()}"]
    for first, second in (addresses, reversed(addresses)):
        proxies = [{**web, "name": "other", "listen": second}, {**web, "listen": first}]
        peer.config.write_text(json.dumps({"proxies": proxies}))
        reload(peer)
        assert [proxy["listen"] for proxy in peer.get("/api/v1/proxies")["proxies"]] == [second, first]
    assert [probe(parse_address(address)[1])[2] for address in addresses] == [200, 200]


def test_what_was_checked_is_started_although_the_file_changes_and_a_port_is_wanted(
    shop: Shop, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    (web,) = shop.proxies(NAME)
    port = free_port()
    peer.config.write_text(json.dumps({"proxies": [web, {**web, "name": "added", "listen": f"127.0.0.1:{port}"}]}))
    peer.version_file.write_text(
        f"import os, signal\nif os.getpid() == {peer.pid}: os.kill({peer.pid}, signal.SIGSTOP)\n"
        + peer.version_file.read_text()
    )
    peer.post("/api/v1/reload", timeout=60)
    wait_until(lambda: psutil.Process(peer.pid).status() == psutil.STATUS_STOPPED, 60, "the new code has started")
    try:
        peer.config.write_text("proxies: [")
        with pytest.raises(OSError, match="in use"):
            socket.create_server(("127.0.0.1", port))
    finally:
        peer.signal(signal.SIGCONT)
    wait_until(peer.ready, 60, "the peer is ready again")
    assert (client.ask(), probe(port)[2]) == (200, 200)


def test_sighup_reloads_a_peer_without_a_terminal(shop: Shop, peer: CopiedPeer, client: KeptAliveHttp) -> None:
    (web,) = shop.proxies(NAME)
    peer.config.write_text(json.dumps({"proxies": [web, {**web, "name": "added"}]}))
    relaying_process(client, peer.children()).send_signal(signal.SIGHUP)  # `systemctl kill` signals all processes.
    peer.signal(signal.SIGHUP)
    wait_until(lambda: "cannot share a port" in peer.output(), 60, "the refusal is logged")
    for name in ("added", "renamed"):
        port = free_port()
        peer.config.write_text(json.dumps({"proxies": [web, {**web, "name": name, "listen": f"127.0.0.1:{port}"}]}))
        reload_count = peer.output().count("reloading;")
        peer.signal(signal.SIGHUP)
        # The second signal thus comes in the middle of the first reload.
        wait_until(lambda count=reload_count: peer.output().count("reloading;") > count, 60, "the reload begins")
    wait_until(lambda: probe(port)[2] == 200, 60, "the last configuration is in use")
    assert client.ask() == 200


@pytest.mark.parametrize("has_nohup", [False, True])
def test_closing_its_terminal_stops_a_peer_gracefully_unless_it_has_nohup(
    shop: Shop, cluster: Cluster, has_nohup: bool
) -> None:
    cluster.peers[NAME] = peer = PeerProcess(NAME, cluster.root, shop.proxies(NAME))
    terminal, peer_side = os.openpty()
    wrapper = ["nohup"] if has_nohup else ["env", "--default-signal=HUP"]  # The tests themselves may run under nohup.
    with peer.log.open("ab") as log:
        peer.process = subprocess.Popen(
            ["setsid", "--ctty", *wrapper, *peer.command()],
            stdin=peer_side,
            stdout=peer_side if not has_nohup else log,
            stderr=peer_side if not has_nohup else log,
            env={**os.environ, "RAFTCHAOS_TEST_PEER": str(peer.data)},
        )
    os.close(peer_side)
    try:
        cluster.wait_ready()
        reload(peer)
    finally:
        os.close(terminal)
    if has_nohup:
        reload(peer)
        assert (peer.output().count("reloading;"), probe(shop.ports[NAME])[2]) == (2, 200)
    else:
        assert peer.wait_exit(60) == 0
        peer.wait_childless()


def test_a_start_with_a_mistyped_host_leaves_the_proxy_relaying(
    shop: Shop, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    (web,) = shop.proxies(NAME)
    peer.kill()
    peer.config.write_text(json.dumps({"proxies": [{**web, "listen": f"192.0.2.9:{shop.ports[NAME]}"}]}))
    assert peer.start().wait_exit(60) != 0
    assert (client.ask(), probe(shop.ports[NAME])[2]) == (200, 200)


def test_a_start_that_fails_leaves_the_proxies_relaying(shop: Shop, peer: CopiedPeer, client: KeptAliveHttp) -> None:
    (web,) = shop.proxies(NAME)
    peer.kill()
    peer.upgrade()
    occupied = {**web, "name": "a-port-in-use", "listen": f"127.0.0.1:{shop.upstream.port}", "upstream": "127.0.0.1:9"}
    peer.config.write_text(json.dumps({"proxies": [occupied, web]}))
    assert peer.start().wait_exit(60) != 0
    assert "a-port-in-use" in peer.output() or str(shop.upstream.port) in peer.output()
    assert (client.ask(), probe(shop.ports[NAME])[2]) == (200, 200)


def test_stopping_for_good_names_the_proxies_and_ends_every_process(peer: CopiedPeer, client: KeptAliveHttp) -> None:
    peer.upgrade()
    reload(peer)
    assert peer.stop() == 0
    assert "stops when this peer exits, closing 1 connection" in peer.output()
    assert client.ask() != 200
    peer.wait_childless()


def test_a_signal_during_a_reload_stops_the_peer_for_good(peer: CopiedPeer, client: KeptAliveHttp) -> None:
    signal_during_import = f"import os, signal\nif os.getpid() == {peer.pid}: signal.raise_signal(signal.SIGTERM)\n"
    peer.version_file.write_text(signal_during_import + peer.version_file.read_text())
    peer.post("/api/v1/reload", timeout=60)
    assert peer.wait_exit(60) == 0
    assert "closing the proxy web" in peer.output()
    peer.wait_childless()
    assert client.ask() != 200


def test_a_signal_just_before_the_new_code_starts_is_not_lost(shop: Shop, cluster: Cluster) -> None:
    cluster.peers[NAME] = peer = CopiedPeer(NAME, cluster.root, shop.proxies(NAME))
    peer.command()  # This creates the copy.
    peer.version_file.write_text(SIGNAL_AFTER_EVENT_LOOP + peer.version_file.read_text())
    peer.start()
    cluster.wait_ready()
    peer.post("/api/v1/reload", timeout=60)
    assert peer.wait_exit(60) == 0
    assert "closing the proxy web" in peer.output()
    peer.wait_childless()


def test_a_signal_while_a_killed_peer_starts_again_closes_its_proxies(peer: CopiedPeer) -> None:
    peer.kill()
    command_file = peer.version_file.parent / "cli" / "commands" / "peer.py"
    command_file.write_text(command_file.read_text() + "import signal\nsignal.raise_signal(signal.SIGTERM)\n")
    assert peer.start().wait_exit(60) == 0
    assert "closing the proxy web" in peer.output()
    peer.wait_childless()


def test_peers_that_reload_together_change_their_protocol_without_losing_traffic(
    shop: Shop, cluster: Cluster, peer: CopiedPeer, client: KeptAliveHttp
) -> None:
    cluster.peers["node-2"] = other = CopiedPeer("node-2", cluster.root)
    other.start(peer.api)
    cluster.wait_ready()
    with (peer.version_file.parent / "common" / "records" / "formats.py").open("a") as formats:
        formats.write("PEER_PROTOCOL += 1\n")
    with SteadyTraffic({"kept alive": client.ask}) as traffic, ThreadPoolExecutor() as pool:
        assert all(pool.map(reload, (peer, other)))
    traffic.assert_none_failed()


def test_removing_a_node_names_the_proxies_that_it_closes(shop: Shop) -> None:
    cluster = shop.start(2).cluster
    wait_until(lambda: cluster[NAME].get("/api/v1/nodes/node-2")["recentlyUsedProxies"], 30, "the traffic is seen")
    assert "closes these proxies in use: web" in cluster[NAME].cli("node", "remove", "node-2").stdout
    cluster["node-2"].wait_exit(30)
    cluster["node-2"].wait_childless()


def test_a_peer_that_stops_without_reverting_a_fault_exits_with_6(cluster: Cluster, tmp_path: Path) -> None:
    experiment = write_stuck_plugin(tmp_path)
    cluster.config["plugins"] = str(tmp_path / "plugins")
    cluster.start(1).submit(experiment)
    wait_until((tmp_path / "active").exists, 30, "the fault is active")
    assert (cluster[NAME].stop(60), (tmp_path / "active").exists()) == (6, True)
    (tmp_path / "repaired").touch()
    wait_until(lambda: not (tmp_path / "active").exists(), 60, "the reaper has reverted the fault")
