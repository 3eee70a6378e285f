"""Tests with a real Prometheus in the Kubernetes cluster, which uses the shipped configuration."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from grafana.source import kubernetes
from grafana.source.__main__ import FOLDER
from tests.support.dashboards import lint
from tests.support.kubernetes_experiments import apply_partition
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.pod_cluster import Json, PodCluster
from tests.system.dashboards.scraping import SHIPPED

pytestmark = pytest.mark.timeout(300, func_only=True)

VALUES = {"$__rate_interval": "10s", "$__range": "60s", "$job": ".+", "$instance": ".+"}
"""The dashboard's variables, with "All" selected in each."""


class Prometheus:
    """A Prometheus server that runs on the Kubernetes node."""

    def __init__(self, pods: PodCluster) -> None:
        self._pods = pods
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
        command = f"prometheus --config.file={config} --storage.tsdb.path={folder}/data"
        self._pid = pods.run("bash", "-c", f"setsid {command} > {folder}/log 2>&1 < /dev/null & echo $!").strip()

    def query(self, expression: str) -> list[Any]:
        """Return the current result of an expression, or an empty list while the server starts."""
        query = ("curl", "-sG", "--data-urlencode", f"query={expression}", "http://127.0.0.1:9090/api/v1/query")
        body = self._pods.run("bash", "-c", '"$@" || true', "-", *query)
        results: list[Any] = json.loads(body)["data"]["result"] if body.startswith("{") else []
        return results

    def close(self) -> None:
        self._pods.run("kill", "-9", self._pid)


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
def prometheus(pods: PodCluster, require: Callable[[bool, str], None]) -> Iterator[Prometheus]:
    require(shutil.which("prometheus") is not None, "prometheus (Debian: prometheus)")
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
