"""Tests with a real Prometheus in the Kubernetes cluster, which uses the shipped configuration."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import yaml

from grafana.source import kubernetes
from grafana.source.__main__ import FOLDER
from raftchaos.faults.netstack import netns
from tests.support.dashboards import lint
from tests.support.kubernetes_experiments import apply_partition
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.requirements import require_programs
from tests.system.dashboards.scraping import SHIPPED

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

VALUES = {"$__rate_interval": "10s", "$__range": "60s", "$job": ".+", "$instance": ".+"}
"""The dashboard's variables, with "All" selected in each."""


class Prometheus:
    """A Prometheus server that runs on the Kubernetes node."""

    def __init__(self, pods: PodCluster) -> None:
        folder = pods.root / "prometheus"
        folder.mkdir()
        pods.wait_ready()
        settings = yaml.safe_load((SHIPPED / "raftchaos-kubernetes.yml").read_text())
        settings["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        settings["rule_files"] = [str(SHIPPED / "rules" / "*.yml")]
        del settings["alerting"]
        for job in settings["scrape_configs"]:
            (discovery,) = job.pop("kubernetes_sd_configs")
            job["static_configs"] = [
                target for name in discovery["namespaces"]["names"] for target in _discovered_targets(pods, name)
            ]
        peers = settings["scrape_configs"][0]
        peers["tls_config"]["ca_file"] = _file(folder / "ca.pem", pods.peer("ca", "show", "--pem"))
        token = pods.peer("token", "create", "prometheus", "--role", "viewer").partition("@")[0]
        peers["authorization"]["credentials_file"] = _file(folder / "token", token)
        config = _file(folder / "prometheus.yml", yaml.safe_dump(settings))
        self._network = pods.node_network()
        # Like a pod, it must resolve the voters' names with the cluster's DNS.
        resolver = _file(folder / "resolv.conf", Path(f"/proc/{pods.node_peer_pid()}/root/etc/resolv.conf").read_text())
        with_resolver = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/resolv.conf; exec "$@"', resolver]
        command = [*with_resolver, "prometheus", f"--config.file={config}", f"--storage.tsdb.path={folder}/data"]
        with (folder / "log").open("wb") as log:
            self._process = netns.call_in(self._network, lambda: subprocess.Popen(command, stdout=log, stderr=log))

    def query(self, expression: str) -> list[Any]:
        """Return the current result of an expression. Raises `OSError` while the server starts."""

        def request() -> list[Any]:
            with urlopen(f"http://127.0.0.1:9090/api/v1/query?{urlencode({'query': expression})}", timeout=10) as body:
                results: list[Any] = json.load(body)["data"]["result"]
                return results

        return netns.call_in(self._network, request)

    def close(self) -> None:
        self._process.kill()
        self._process.wait(10)


def _discovered_targets(pods: PodCluster, namespace: str) -> Iterator[Json]:
    """Yield the targets that service discovery would find in a namespace. Debian's Prometheus lacks that feature."""
    for pod in pods.read("pods", "-n", namespace)["items"]:
        metadata = pod["metadata"]
        pod_labels = {
            "namespace": namespace,
            "pod_name": metadata["name"],
            "pod_controller_kind": metadata["ownerReferences"][0]["kind"],
            "pod_label_app_kubernetes_io_name": metadata["labels"]["app.kubernetes.io/name"],
        }
        for port in pod["spec"]["containers"][0].get("ports", ()):
            labels = {**pod_labels, "pod_container_port_name": port["name"]}
            yield {
                "targets": [f"{pod['status']['podIP']}:{port['containerPort']}"],
                "labels": {f"__meta_kubernetes_{name}": value for name, value in labels.items()},
            }


def _file(path: Path, text: str) -> str:
    path.write_text(text)
    return str(path)


@pytest.fixture(scope="module")
def prometheus(pods: PodCluster) -> Iterator[Prometheus]:
    require_programs("prometheus")
    server = Prometheus(pods)
    yield server
    server.close()


def test_it_finds_and_reads_all_peers_and_operators(prometheus: Prometheus) -> None:
    wait_until(
        lambda: len(prometheus.query("up == 1")) == 6, 60, "three voters, an observer and two operators are read"
    )
    assert prometheus.query("up == 0") == []


def test_each_panel_shows_something(pods: PodCluster, prometheus: Prometheus) -> None:
    apply_partition(pods, "watched", seconds=600)
    pods.kubectl("wait", "chaos/watched", "--for=jsonpath={.status.phase}=Running", "--timeout=60s")
    document = json.loads((FOLDER / f"{kubernetes.NAME}.json").read_text())
    for panel in lint.panels(document):
        for target in panel["targets"]:
            expression = target["expr"]
            for name, value in VALUES.items():
                expression = expression.replace(name, value)
            wait_until(lambda query=expression: prometheus.query(query), 30, f"{panel['title']}: {expression}")
    pods.kubectl("delete", "chaos", "watched", "--timeout=60s")
