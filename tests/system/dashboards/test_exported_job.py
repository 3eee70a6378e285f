"""Tests that a real Prometheus scrapes each kind of cluster with the exported job, also with new credentials."""

import contextlib
import time
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import ca_keys
from tests.support.tls.own_ca import OwnCa
from tests.system.dashboards.scraping import Prometheus

pytestmark = [pytest.mark.servers, pytest.mark.timeout(240)]


@pytest.fixture(autouse=True)
def _prometheus_is_installed() -> None:
    require_programs("prometheus")


def wait_for_up(prometheus: Prometheus, expected: list[str]) -> None:
    """Wait until the series `up` have these values."""

    def has_values() -> bool:
        return [series["value"][1] for series in prometheus.instant("up", time.time())] == expected

    wait_until(has_values, 60, f"the values of `up` are {expected}", 0.5)


def test_an_insecure_cluster_is_scraped_without_credentials(cluster: Cluster, tmp_path: Path) -> None:
    cluster.extra = ("--insecure",)
    cluster.start(2)
    with contextlib.closing(Prometheus(tmp_path / "monitoring", cluster)) as prometheus:
        wait_for_up(prometheus, ["1", "1"])
    assert not (tmp_path / "monitoring/prometheus/raftchaos-token").exists()


def test_a_cluster_with_ones_own_ca_is_scraped(cluster: Cluster, tmp_path: Path) -> None:
    require_programs("openssl")
    own_ca = OwnCa(tmp_path)
    own_ca.use_intermediate()
    cluster.extra = own_ca.sign("node-1")
    certificate = own_ca.ca.read_text()
    own_ca.ca.write_text(certificate + own_ca.key.read_text())
    cluster.start(1)
    with contextlib.closing(Prometheus(tmp_path / "monitoring", cluster)) as prometheus:
        wait_for_up(prometheus, ["1"])
    exported_ca = (tmp_path / "monitoring/prometheus/raftchaos-ca.pem").read_text()
    assert exported_ca == certificate, "a key in the file of --tls-ca stays on the peer"


@pytest.mark.parametrize("uses_own_ca", [False, True])
def test_a_name_for_the_peers_is_enough_to_find_them(cluster: Cluster, tmp_path: Path, uses_own_ca: bool) -> None:
    """`tests/system/systemd` has a name with several addresses, whose hosts are replaced."""
    if uses_own_ca:
        require_programs("openssl")
        cluster.extra = OwnCa(tmp_path).sign("node-1")
    peer = cluster.start(1)["node-1"]
    # The certificate from the test's own CA has only the IP address.
    options = ("--dns-name", f"127.0.0.1:{peer.api}" if uses_own_ca else f"localhost:{peer.api}")
    with contextlib.closing(Prometheus(tmp_path / "monitoring", cluster, export_options=options)) as prometheus:
        wait_for_up(prometheus, ["1"])


def test_the_scrapes_go_on_after_the_ca_was_replaced_for_a_dead_voter(cluster: Cluster, tmp_path: Path) -> None:
    first, second, dead = cluster.start(3).running()
    wait_until(lambda: ca_keys(dead), 60, "the voter has the CA's key")
    with contextlib.closing(Prometheus(tmp_path / "monitoring", cluster)) as prometheus:
        old_ca = (tmp_path / "monitoring/prometheus/raftchaos-ca.pem").read_text()
        dead.kill()
        cluster.leader(among=[first, second])
        first.delete(f"/api/v1/nodes/{dead.name}", timeout=30)
        wait_until(lambda: old_ca not in first.cli("ca", "show", "--pem").stdout, 90, "the old CA is dropped", 1)
        # Prometheus would otherwise keep using its open connections.
        first.kill()
        second.kill()
        wait_until(lambda: not prometheus.instant("up == 1", time.time()), 60, "the scrapes fail", 0.5)
        first.start()
        second.start()
        wait_until(lambda: len(prometheus.instant("up == 1", time.time())) == 2, 90, "the scrapes succeed", 0.5)


def test_another_export_restores_the_scrapes_without_a_reload(cluster: Cluster, tmp_path: Path) -> None:
    peer = cluster.start(1)["node-1"]
    folder = tmp_path / "monitoring"
    with contextlib.closing(Prometheus(folder, cluster)) as prometheus:
        wait_for_up(prometheus, ["1"])

        (token,) = peer.get("/api/v1/tokens")["tokens"]
        peer.delete(f"/api/v1/tokens/{token['id']}")
        wait_for_up(prometheus, ["0"])
        assert "The new token" in peer.cli("dashboards", "export", str(folder)).stdout
        wait_for_up(prometheus, ["1"])

        assert "dashboards export" in peer.cli("ca", "rotate").stdout
        wait_until(lambda: len(peer.get("/api/v1/authority")["authorities"]) == 1, 60, "the old CA is dropped")
        # Prometheus would otherwise keep using its open connection.
        peer.stop()
        peer.start()
        cluster.wait_ready()
        wait_until(lambda: "x509" in prometheus.get("/api/v1/targets"), 60, "Prometheus refuses the certificate", 0.5)
        wait_for_up(prometheus, ["0"])
        assert "The existing token" in peer.cli("dashboards", "export", str(folder)).stdout
        wait_for_up(prometheus, ["1"])
