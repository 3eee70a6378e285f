"""A real API server, a real peer with a proxy under traffic, and operators."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.processes.cluster_driver import Shop, wait_until
from tests.support.real_kubernetes.api_server import RESOURCES, KubernetesApi

Json = dict[str, Any]

NOBODY: Json = {"targetNodes": {"selector": {"no": "node"}, "onNoTargets": "skip"}}
"""An experiment that ends at once."""


class World:
    """The API server, one peer with a proxy under traffic, and an operator."""

    def __init__(self, root: Path, api: KubernetesApi, shop: Shop) -> None:
        self.api, self.shop, self.peer = api, shop, shop.cluster["node-1"]
        self.log = root / "operator.log"
        self._operator: subprocess.Popen[bytes] | None = None

    def start(self, *more: str) -> None:
        """Start an operator as `deploy/` does, and with these words; returns when the API server would ask it."""
        self._operator = self.another(self.api.webhook, *more)
        wait_until(lambda: self.ask("/readyz") == "ok\n", 60, f"the operator is ready\n{self.log.read_text()[-3000:]}")

    def another(self, port: int, *more: str, host: str = "") -> subprocess.Popen[bytes]:
        """Start an operator that serves at this port, on a host of another name."""
        words = ["--kubernetes", self.api.url, "--service-account", str(self.api.account)]
        elsewhere = ["unshare", "--uts", "sh", "-c", 'hostname "$0"; exec "$@"', host] if host else []
        with self.log.open("ab") as log:
            return subprocess.Popen(
                [*elsewhere, sys.executable, "-m", "raftchaos.cli.main", "operator", "run", *words, *more,
                 "--listen", f"127.0.0.1:{port}"],
                stdout=log,
                stderr=log,
                env={**os.environ, "RAFTCHAOS_PEER": f"127.0.0.1:{self.peer.api}"},
            )  # fmt: skip

    def ask(self, path: str, port: int = 0) -> str:
        """What an operator serves there; empty if it does not answer well."""
        context = ssl._create_unverified_context()
        connection = http.client.HTTPSConnection("127.0.0.1", port or self.api.webhook, timeout=5, context=context)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.read().decode() if answer.status == 200 else ""
        return ""

    def stop(self) -> None:
        """Ends the operator as Kubernetes does."""
        assert self._operator is not None
        self._operator.terminate()
        assert self._operator.wait(10) == 0

    def kubectl(self, *words: str, given: Json) -> str:
        """What kubectl says of a document."""
        done = subprocess.run(
            ["kubectl", "--kubeconfig", self.api.admin, *words],
            input=json.dumps(given), capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done
        return done.stdout + done.stderr

    def kill(self) -> None:
        """SIGKILL of the operator."""
        assert self._operator is not None
        self._operator.kill()
        self._operator.wait(10)

    def apply(self, name: str, *, seconds: float = 2, annotations: Json | None = None, **spec: Any) -> Json:
        """Create an experiment that slows the proxy down."""
        step = {"name": "slow", "scenario": "latency", "durationSeconds": seconds, "parameters": {"latencyMs": 40}}
        metadata = {"name": name, "annotations": annotations or {}}
        return self.api.create(document(metadata, {"steps": [step], **spec}))  # type: ignore[no-any-return]

    def read(self, name: str) -> Json:
        """A resource as it is now."""
        found: Json = self.api.get(f"{RESOURCES}/{name}")
        return found

    def wait(self, name: str, phase: str, seconds: float = 30) -> Json:
        """The status once it is in this phase."""

        def there() -> Json | None:
            status: Json = self.read(name).get("status", {})
            return status if status.get("phase") == phase else None

        try:
            found: Json = wait_until(there, seconds, f"{name} is {phase}", 0.3)
        except AssertionError as error:
            now = self.read(name).get("status")
            raise AssertionError(f"{error}\n{now}\n{self.log.read_text()[-3000:]}") from None
        return found

    def tasks(self, name: str) -> list[Json]:
        """All tasks that the cluster has or had of this name."""
        return [task for task in self.peer.get("/api/v1/tasks?limit=200")["tasks"] if task["name"] == name]

    def delete(self, name: str) -> None:
        self.api.ask("DELETE", f"{RESOURCES}/{name}")

    def gone(self, name: str) -> bool:
        """Whether the resource does not exist any more."""
        return all(item["metadata"]["name"] != name for item in self.api.get(RESOURCES)["items"])


def document(metadata: Json, spec: Json) -> Json:
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": metadata, "spec": spec}
