"""Run operator processes against a real API server and a real peer whose proxy carries traffic."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.processes.cluster_driver import Shop, wait_until
from tests.support.real_kubernetes.api_server import RESOURCES, SUITES, KubernetesApi
from tests.support.real_kubernetes.control_plane import program

Json = dict[str, Any]

NO_TARGETS_SPEC: Json = {"targetNodes": {"selector": {"no": "node"}, "onNoTargets": "skip"}}
"""Spec fields that select no node, so that the experiment ends immediately."""


class OperatorDriver:
    """A driver for an operator, together with its API server and its peer."""

    def __init__(self, root: Path, api: KubernetesApi, shop: Shop) -> None:
        self.api = api
        self.shop = shop
        self.peer = shop.cluster["node-1"]
        self.log = root / "operator.log"
        self._operator: subprocess.Popen[bytes] | None = None

    def start(self, *more: str) -> None:
        """Start the operator as `deploy/` does, with the extra arguments `more`, and wait until it is ready."""
        self._operator = self.another(self.api.webhook, *more)
        wait_until(lambda: self.ask("/readyz") == "ok\n", 60, f"the operator is ready\n{self.log.read_text()[-3000:]}")

    def another(self, port: int, *more: str, host: str = "") -> subprocess.Popen[bytes]:
        """Start an operator process that listens on `port`, under the host name `host` if one is given."""
        arguments = ["--kubernetes", self.api.url, "--service-account", str(self.api.account)]
        hostname_prefix = ["unshare", "--uts", "sh", "-c", 'hostname "$0"; exec "$@"', host] if host else []
        with self.log.open("ab") as log:
            return subprocess.Popen(
                [
                    *hostname_prefix,
                    sys.executable,
                    "-m",
                    "raftchaos.cli.main",
                    "operator",
                    "run",
                    *arguments,
                    *more,
                    "--listen",
                    f"127.0.0.1:{port}",
                ],
                stdout=log,
                stderr=log,
                env={**os.environ, "RAFTCHAOS_PEER": f"127.0.0.1:{self.peer.api}"},
            )

    def ask(self, path: str, port: int = 0) -> str:
        """Return the body that an operator serves at `path`, or "" unless it responds with 200."""
        context = ssl._create_unverified_context()
        connection = http.client.HTTPSConnection("127.0.0.1", port or self.api.webhook, timeout=5, context=context)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else ""
        return ""

    def stop(self) -> None:
        """Stop the operator with SIGTERM, as Kubernetes does."""
        assert self._operator is not None
        self._operator.terminate()
        assert self._operator.wait(10) == 0

    def kubectl(self, *words: str, given: Json) -> str:
        """Run kubectl with the document `given` as its input, and return its output and warnings."""
        completed = subprocess.run(
            [program("kubectl"), "--kubeconfig", self.api.admin, "--cache-dir", self.log.parent / "cache", *words],
            input=json.dumps(given),
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert completed.returncode == 0, completed.stdout + completed.stderr
        return completed.stdout + completed.stderr

    def kill(self) -> None:
        """Send SIGKILL to the operator."""
        assert self._operator is not None
        self._operator.kill()
        self._operator.wait(10)

    def apply(self, name: str, *, seconds: float = 2, annotations: Json | None = None, **spec: Any) -> Json:
        """Create an experiment that adds latency to the proxy."""
        parameters = {"proxy": "web", "latencyMs": 40}
        step = {"name": "slow", "scenario": "latency", "durationSeconds": seconds, "parameters": parameters}
        metadata = {"name": name, "annotations": annotations or {}}
        return self.api.create(experiment_resource(metadata, {"steps": [step], **spec}))  # type: ignore[no-any-return]

    def apply_suite(self, name: str, *, seconds: float = 2, **spec: Any) -> Json:
        """Create a suite with one cell, which adds latency to the proxy."""
        resource: Json = self.api.create(suite_resource(name, seconds=seconds, **spec))
        return resource

    def wait_for_suite(self, name: str, is_reached: Callable[[Json], object], seconds: float = 60) -> Json:
        """Wait until the status of a suite resource meets a condition, and return the status."""

        def status() -> Json:
            return dict(self.api.get(f"{SUITES}/{name}").get("status", {}))

        try:
            wait_until(lambda: is_reached(status()), seconds, f"the suite {name} has the status", 0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{status()}\n{self.log.read_text()[-3000:]}") from None
        return status()

    def read(self, name: str) -> Json:
        """Return the current state of an experiment resource."""
        resource: Json = self.api.get(f"{RESOURCES}/{name}")
        return resource

    def wait(self, name: str, phase: str, seconds: float = 30) -> Json:
        """Wait until an experiment resource is in the given phase, and return its status."""

        def status_if_in_phase() -> Json | None:
            status: Json = self.read(name).get("status", {})
            return status if status.get("phase") == phase else None

        try:
            reached_status: Json = wait_until(status_if_in_phase, seconds, f"{name} is {phase}", 0.3)
        except AssertionError as error:
            current_status = self.read(name).get("status")
            raise AssertionError(f"{error}\n{current_status}\n{self.log.read_text()[-3000:]}") from None
        return reached_status

    def tasks(self, name: str) -> list[Json]:
        """Return the cluster's current and past tasks with the given name."""
        return [task for task in self.peer.get("/api/v1/tasks?limit=200")["tasks"] if task["name"] == name]

    def delete(self, name: str) -> None:
        self.api.ask("DELETE", f"{RESOURCES}/{name}")

    def gone(self, name: str) -> bool:
        """Return whether the resource no longer exists."""
        return all(item["metadata"]["name"] != name for item in self.api.get(RESOURCES)["items"])


def suite_resource(name: str, *, seconds: float = 2, **spec: Any) -> Json:
    """Return a suite with one cell, which adds latency to the proxy."""
    parameters = {"proxy": "web", "latencyMs": 40}
    step = {"name": "slow", "scenario": "latency", "durationSeconds": seconds, "parameters": parameters}
    metadata = {"name": "shop-web-slow", "annotations": CellPosition("shop", "web", FaultKind.SLOW).to_annotations()}
    experiment = experiment_resource(metadata, {"steps": [step]})
    return {**experiment_resource({"name": name}, {"experiments": [experiment], **spec}), "kind": "ChaosSuite"}


def experiment_resource(metadata: Json, spec: Json) -> Json:
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": metadata, "spec": spec}
