"""A shop in pods of the cluster, its clients, and the peer on its node."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.faults.network import places
from raftchaos.faults.processes.proc import first_of
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.pod_cluster import MOUNTED, SHOP, Json, PodCluster

NAMESPACE: Final = "shop"
_PEER: Final = "127.0.0.1:7480"
_FINAL: Final = ("completed", "failed", "aborted", "cancelled", "halted", "revertFailed")


class PodShop:
    """Pods that serve on port 8080, in a namespace that allows faults."""

    def __init__(self, cluster: PodCluster) -> None:
        self._cluster = cluster
        self._network = places.of_process(cluster.pid)
        self._socket = _socket_of_the_nodes_peer(self._network.inode)

    def start(self) -> None:
        """Start two pods `web` and their service; returns when they serve."""
        metadata = {"name": NAMESPACE, "annotations": {"raftchaos.io/chaos": "enabled"}}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        self.serve("web", SHOP)
        self.deploy("web", 2)
        self.wait_served("web", 2)

    def apply(self, document: Json) -> None:
        """Create or change a resource."""
        self._cluster.kubectl("apply", "--validate=false", "-f", "-", given=json.dumps(document))

    def serve(self, app: str, address: str, port: int = 80) -> None:
        """Create a service of this address for the pods with this label."""
        ports = [{"port": port, "targetPort": 8080}]
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": app, "namespace": NAMESPACE}}
        self.apply({**service, "spec": {"selector": {"app": app}, "ports": ports, "clusterIP": address}})

    def deploy(
        self,
        name: str,
        replicas: int,
        limits: Json | None = None,
        ports: Sequence[int] = (8080,),
        container: Json | None = None,
        **spec: Any,
    ) -> None:
        """Create a Deployment of pods with the label app=NAME, which have a container `on-PORT` for each port, with
        these fields in place of the usual ones."""
        mounts = [{"name": name, "mountPath": str(at), "readOnly": True} for name, at in MOUNTED.items()]
        containers = [
            {
                "name": f"on-{port}",
                "image": "localhost/host:1",
                "command": ["sh", "-c", f"hostname > /tmp/index.html; exec busybox httpd -f -p {port} -h /tmp"],
                "readinessProbe": {"httpGet": {"path": "/", "port": port}, "periodSeconds": 1},
                "volumeMounts": [*mounts, {"name": "scratch", "mountPath": "/tmp"}],
                "resources": {"limits": limits or {}},
                **(container or {}),
            }
            for port in ports
        ]
        volumes = [{"name": name, "hostPath": {"path": str(at)}} for name, at in MOUNTED.items()]
        volumes.append({"name": "scratch", "emptyDir": {}})
        whole = {"terminationGracePeriodSeconds": 1, "volumes": volumes, "containers": containers, **spec}
        template = {"metadata": {"labels": {"app": name}}, "spec": whole}
        wanted = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        metadata = {"name": name, "namespace": NAMESPACE}
        self.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": wanted})

    def pods(self, app: str) -> dict[str, Json]:
        """The pods with this label that are not about to end, by name."""
        items = self._cluster.read("pods", "-n", NAMESPACE, "-l", f"app={app}")["items"]
        return {one["metadata"]["name"]: one for one in items if "deletionTimestamp" not in one["metadata"]}

    def served(self, app: str) -> dict[str, bool]:
        """Whether each pod answers a client on the node, by name."""
        return {name: self.answers(pod) for name, pod in self.pods(app).items()}

    def answers(self, pod: Json, port: int = 8080) -> bool:
        """Whether a pod runs, as Kubernetes knows, and answers a client on the node."""
        try:
            return pod["status"]["phase"] == "Running" and self.ask(pod, port)[0] == 200
        except (OSError, KeyError, http.client.HTTPException):
            return False

    def ask(self, pod: Json, port: int = 8080) -> tuple[int, str]:
        """What a pod answers a client on the node: status and text. Raises OSError and HTTPException."""
        return places.inside(self._network, lambda: _get(pod["status"]["podIP"], port))

    def connected(self, pod: Json) -> http.client.HTTPConnection:
        """An open connection to a pod, from a client on the node."""
        connection = http.client.HTTPConnection(pod["status"]["podIP"], 8080, timeout=5)
        places.inside(self._network, connection.connect)
        return connection

    def wait_served(self, app: str, count: int) -> None:
        """Until so many pods are there, and all of them answer."""
        wait_until(lambda: list(self.served(app).values()) == [True] * count, 60, f"{count} pods {app} answer", 0.2)

    def restarts(self, app: str) -> int:
        """How often containers of these pods were started again."""
        statuses = [pod["status"].get("containerStatuses", []) for pod in self.pods(app).values()]
        return sum(one["restartCount"] for each in statuses for one in each)

    def run(self, pod: Json, *words: str) -> str:
        """What a command prints that runs in the network of a pod, with its files."""
        command = ["nsenter", "-t", str(_first(pod)), "-m", "-n", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    def kill(self, pod: Json) -> None:
        """SIGKILL of the first process of a pod."""
        os.kill(_first(pod), signal.SIGKILL)

    def group(self, pod: Json, controller: str) -> Path:
        """The control group (v1) of the container of a pod."""
        lines = (line.split(":", 2) for line in Path(f"/proc/{_first(pod)}/cgroup").read_text().splitlines())
        path = next(path for _, controllers, path in lines if controller in controllers.split(","))
        return Path(f"/sys/fs/cgroup/{controller}{path}")

    # ---- the peer on the node

    def peer(self, method: str, path: str, body: Any = None) -> Any:
        """One request to the peer's API; the answer. Raises ApiError and OSError."""
        connection = BlockingConnection(HttpEndpoint(_PEER, unix_socket=self._socket), timeout=10)
        with contextlib.closing(connection):
            payload = None if body is None else json.dumps(body)
            connection.request(method, path, payload, {"Content-Type": "application/json"} if payload else {})
            answer = connection.getresponse()
            data = answer.read()
            value = json.loads(data) if "json" in answer.getheader("Content-Type", "") else data.decode()
            if answer.status >= 400:
                raise ApiError(answer.status, value)
            return value

    def submit(self, *steps: Json, **spec: Any) -> str:
        """Submit an experiment; its id."""
        return str(self.peer("POST", "/api/v1/tasks", {"document": document(steps, **spec)})["id"])

    def task(self, task: str) -> Json:
        """A task as it is now."""
        found: Json = self.peer("GET", f"/api/v1/tasks/{task}")
        return found

    def wait_on(self, task: str) -> str:
        """Wait until the faults of a task's first step are on; its pods."""

        def on() -> bool:
            view = self.task(task)
            assert view["status"] not in _FINAL, view
            return any(run["status"] == "active" for run in view["steps"][0]["runs"])

        wait_until(on, 30, "the fault is on", 0.1)
        return " ".join(self.task(task)["steps"][0]["pods"])

    def end(self, task: str) -> Json:
        """Cancel a task unless it has ended; what came of it."""
        if self.task(task)["status"] not in _FINAL:
            self.peer("POST", f"/api/v1/tasks/{task}/cancel", {})
        return self.wait_ended(task)

    def begin(self, step: Json, **spec: Any) -> str:
        """Submit an experiment of one step; its id once the fault is on. A busy machine may be too slow for one try."""
        for _ in range(10):
            task = self.submit(step, **spec)
            try:
                self.wait_on(task)
            except AssertionError:
                if "were not on within" not in self.task(task)["reason"]:
                    raise
            else:
                return task
        raise AssertionError(f"{step} does not begin")

    def wait_ended(self, task: str, seconds: float = 60) -> Json:
        """What came of a task, once it has ended."""

        def ended() -> Json | None:
            view = self.task(task)
            return view if view["status"] in _FINAL else None

        found: Json = wait_until(ended, seconds, f"{task} ended", 0.1)
        return found


def document(steps: Sequence[Json], **spec: Any) -> Json:
    """An experiment on one pod `web`, unless it says others."""
    if not any("target" in key for key in spec):
        spec["targetPods"] = {"selector": {"app": "web"}}
    metadata = {"name": "pods", "namespace": NAMESPACE}
    kind = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration"}
    return {**kind, "metadata": metadata, "spec": {"steps": list(steps), **spec}}


def _get(address: str, port: int) -> tuple[int, str]:
    connection = http.client.HTTPConnection(address, port, timeout=2)
    with contextlib.closing(connection):
        connection.request("GET", "/index.html")
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def _socket_of_the_nodes_peer(network: int) -> Path:
    """The socket of the peer of the DaemonSet, by which its user needs no token. Other clusters may run beside this."""
    for each in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if b"\0kubernetes-node=" in (each / "cmdline").read_bytes() and (each / "ns/net").stat().st_ino == network:
                return next((each / "root" / "run" / "raftchaos").glob("*-*.sock"))
    raise AssertionError("found no peer on the node")


def _first(pod: Json) -> int:
    """The first process of the container of a pod."""
    uid = pod["metadata"]["uid"]
    return first_of(int(one.name) for one in Path("/proc").glob("[0-9]*") if _is_app(one, uid))


def _is_app(process: Path, uid: str) -> bool:
    """Whether it is a process of this pod, and not the one that holds its network."""
    with contextlib.suppress(OSError):
        return uid in (process / "cgroup").read_text() and (process / "comm").read_text() != "pause\n"
    return False
