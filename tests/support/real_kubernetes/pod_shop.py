"""A sample web service in the pods of a real cluster, with clients for it and for the peer on its node."""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.common.network.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster, container_pid

NAMESPACE: Final = "shop"
_PEER_ADDRESS: Final = "127.0.0.1:7480"
_CGROUP_V1_FILES: Final = {"cpu.stat": "cpu/cpu.stat", "memory.current": "memory/memory.usage_in_bytes"}
_CLIENT_USER: Final = User(4002, 4002)
"""Without cgroup v2, a packet fault takes root's connections from the node for the kubelet's probes."""
_FINAL_STATUSES: Final = ("completed", "failed", "aborted", "cancelled", "halted", "revertFailed")


class PodShop:
    """Pods that serve HTTP on port 8080, in a namespace that allows faults."""

    def __init__(self, cluster: PodCluster) -> None:
        self._cluster = cluster
        self._network = cluster.node_network()
        self._known_peer_pid = cluster.node_peer_pid()

    @property
    def _peer_pid(self) -> int:
        """The process ID of the node's peer. kubectl is slow, so it is only asked after a test has killed the peer."""
        if not Path(f"/proc/{self._known_peer_pid}/root").exists():
            self._known_peer_pid = self._cluster.node_peer_pid()
        return self._known_peer_pid

    @property
    def _socket(self) -> Path:
        """The Unix socket of the node's peer, through which its user needs no token."""
        for socket_path in Path(f"/proc/{self._peer_pid}/root/run/raftchaos").glob("*-*.sock"):
            return socket_path
        raise ConnectionRefusedError("the peer of the node has not opened its socket yet")

    def start(self) -> None:
        """Start two `web` pods and their service, and wait until they respond."""
        metadata = {"name": NAMESPACE, "annotations": {"raftchaos.io/chaos": "enabled"}}
        self._cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        self.serve("web")
        self.deploy("web", 2)
        self.wait_served("web", 2)

    def serve(self, app: str, port: int = 80, target_port: int | str = 8080) -> None:
        """Create a service named `app` for the pods with the label `app`."""
        ports = [{"port": port, "targetPort": target_port}]
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": app, "namespace": NAMESPACE}}
        self._cluster.apply({**service, "spec": {"selector": {"app": app}, "ports": ports}})

    def deploy(
        self,
        name: str,
        replicas: int,
        limits: Json | None = None,
        ports: Sequence[int] = (8080,),
        container: Json | None = None,
        **spec: Any,
    ) -> None:
        """Create a Deployment whose pods have the label `app=<name>` and a container `on-<port>` for each port.

        `container` and `spec` override fields of each container and of the pod spec.
        """
        containers = [
            {
                "name": f"on-{port}",
                "image": RAFTCHAOS_IMAGE,
                "command": ["sh", "-c", f"busybox hostname > /tmp/index.html; exec busybox httpd -f -p {port} -h /tmp"],
                "readinessProbe": {"httpGet": {"path": "/", "port": port}, "periodSeconds": 1},
                "volumeMounts": [{"name": "scratch", "mountPath": "/tmp"}],
                "resources": {"limits": limits or {}},
                **(container or {}),
            }
            for port in ports
        ]
        volumes = [{"name": "scratch", "emptyDir": {}}]
        pod_spec = {"terminationGracePeriodSeconds": 1, "volumes": volumes, "containers": containers, **spec}
        template = {"metadata": {"labels": {"app": name}}, "spec": pod_spec}
        deployment_spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        metadata = {"name": name, "namespace": NAMESPACE}
        self._cluster.apply(
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment_spec}
        )

    def pods(self, app: str) -> dict[str, Json]:
        """Return the pods of an app that are not terminating, by name."""
        pods = self._cluster.read("pods", "-n", NAMESPACE, "-l", f"app={app}")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def served(self, app: str) -> dict[str, bool]:
        """Return, by pod name, whether each pod of an app responds to a client on the node."""
        return {name: self.answers(pod) for name, pod in self.pods(app).items()}

    def answers(self, pod: Json, port: int = 8080) -> bool:
        """Return whether a pod is in the phase Running and responds to a client on the node."""
        try:
            return pod["status"]["phase"] == "Running" and self.ask(pod, port)[0] == 200
        except (OSError, KeyError, http.client.HTTPException):
            return False

    def ask(self, pod: Json, port: int = 8080) -> tuple[int, str]:
        """Request a pod's page from the node, and return the status and the body.

        Raises:
            OSError: The connection failed.
            HTTPException: The response is malformed.
        """
        return netns.call_in(self._network, lambda: _get_index_page(pod["status"]["podIP"], port))

    def connected(self, pod: Json) -> http.client.HTTPConnection:
        """Return an open connection from the node to a pod."""
        connection = http.client.HTTPConnection(pod["status"]["podIP"], 8080, timeout=5)
        netns.call_in(self._network, lambda: _connect_as_client(connection))
        return connection

    def wait_served(self, app: str, count: int) -> None:
        """Wait until an app has exactly `count` pods and all of them respond."""
        wait_until(lambda: list(self.served(app).values()) == [True] * count, 60, f"{count} pods {app} answer", 0.2)

    def restarts(self, app: str) -> int:
        """Return the total number of container restarts in the pods of an app."""
        statuses = [pod["status"].get("containerStatuses", []) for pod in self.pods(app).values()]
        return sum(status["restartCount"] for pod_statuses in statuses for status in pod_statuses)

    def run(self, pod: Json, *words: str) -> str:
        """Run a command in a pod's network and mount namespaces, and return its output."""
        command = ["nsenter", "-t", str(container_pid(pod)), "-m", "-n", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    def kill(self, pod: Json) -> None:
        """Send SIGKILL to the init process of a pod's container."""
        os.kill(container_pid(pod), signal.SIGKILL)

    def read_cgroup_file(self, pod: Json, name: str) -> str:
        """Return a file of the cgroup of a pod's container. `name` is the file's name in cgroup v2."""
        root = Path(f"/proc/{container_pid(pod)}/root/sys/fs/cgroup")
        return (root / name if (root / name).exists() else root / _CGROUP_V1_FILES[name]).read_text()

    # ---- the peer on the node

    def peer(self, method: str, path: str, body: Any = None) -> Any:
        """Send one request to the API of the node's peer, and return the body of the response.

        Raises:
            ApiError: The status is 400 or above.
            OSError: The connection failed.
        """
        connection = BlockingConnection(HttpEndpoint(_PEER_ADDRESS, unix_socket=self._socket), timeout=10)
        with contextlib.closing(connection):
            payload = None if body is None else json.dumps(body)
            connection.request(method, path, payload, {"Content-Type": "application/json"} if payload else {})
            response = connection.getresponse()
            data = response.read()
            response_body = json.loads(data) if "json" in response.getheader("Content-Type", "") else data.decode()
            if response.status >= 400:
                raise ApiError(response.status, response_body)
            return response_body

    def submit(self, *steps: Json, **spec: Any) -> str:
        """Submit an experiment and return the task's ID."""
        return str(self.peer("POST", "/api/v1/tasks", {"document": pod_experiment(steps, **spec)})["id"])

    def task(self, task: str) -> Json:
        """Return the current state of a task."""
        view: Json = self.peer("GET", f"/api/v1/tasks/{task}")
        return view

    def wait_on(self, task: str) -> str:
        """Wait until the faults of a task's first step are active, and return its pods, separated by spaces."""

        def is_active() -> bool:
            view = self.task(task)
            assert view["status"] not in _FINAL_STATUSES, view
            return any(run["status"] == "active" for run in view["steps"][0]["runs"])

        wait_until(is_active, 30, "the fault is on", 0.1)
        return " ".join(self.task(task)["steps"][0]["pods"])

    def end(self, task: str) -> Json:
        """Cancel a task unless it has ended, and return its final state."""
        if self.task(task)["status"] not in _FINAL_STATUSES:
            self.peer("POST", f"/api/v1/tasks/{task}/cancel", {})
        return self.wait_ended(task)

    def begin(self, step: Json, **spec: Any) -> str:
        """Submit a single-step experiment, and return the task's ID once its fault is active.

        The experiment is submitted again if a busy machine is too slow to inject the fault.
        """
        for _ in range(10):
            task = self.submit(step, **spec)
            try:
                self.wait_on(task)
            except AssertionError:
                if NOT_ACTIVE_IN_TIME not in self.task(task)["reason"]:
                    raise
            else:
                return task
        raise AssertionError(f"{step} does not begin")

    def wait_ended(self, task: str, seconds: float = 60) -> Json:
        """Wait until a task has ended, and return it."""

        def task_if_ended() -> Json | None:
            view = self.task(task)
            return view if view["status"] in _FINAL_STATUSES else None

        ended_task: Json = wait_until(task_if_ended, seconds, f"{task} ended", 0.1)
        return ended_task


def pod_experiment(steps: Sequence[Json], **spec: Any) -> Json:
    """Return an experiment that targets one `web` pod, unless `spec` names other targets."""
    if not any("target" in key for key in spec):
        spec["targetPods"] = {"selector": {"app": "web"}}
    metadata = {"name": "pods", "namespace": NAMESPACE}
    kind = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration"}
    return {**kind, "metadata": metadata, "spec": {"steps": list(steps), **spec}}


def _connect_as_client(connection: http.client.HTTPConnection) -> None:
    family = socket.AF_INET6 if ":" in connection.host else socket.AF_INET
    connection.sock = create_tcp_socket_as(_CLIENT_USER, family)
    connection.sock.settimeout(connection.timeout)
    connection.sock.connect((connection.host, connection.port))


def _get_index_page(address: str, port: int) -> tuple[int, str]:
    connection = http.client.HTTPConnection(address, port, timeout=2)
    with contextlib.closing(connection):
        _connect_as_client(connection)
        connection.request("GET", "/index.html")
        # The response can take over the socket, and must then be closed even if reading it fails.
        with connection.getresponse() as answer:
            return answer.status, answer.read().decode()
