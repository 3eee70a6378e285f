"""A real Kubernetes API server with its etcd on free loopback ports, without nodes or controllers."""

import contextlib
import http.client
import json
import shutil
import ssl
import subprocess
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any, Final

import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.control_plane import OPERATOR_USER, ControlPlane, program

ROOT: Final = Path(__file__).parents[3]
DEPLOY: Final = ROOT / "deploy" / "kubernetes"
CUSTOM_API_PATH: Final = "/apis/raftchaos.io/v1"
RESOURCES: Final = f"{CUSTOM_API_PATH}/namespaces/default/chaosorchestrations"
SUITES: Final = f"{CUSTOM_API_PATH}/namespaces/default/chaossuites"

_MERGE_PATCH_TYPE: Final = "application/merge-patch+json"

RbacPermission = tuple[str, str, str]
"""An API group, a resource and a verb."""


def render_manifests(folder: str | Path) -> list[dict[str, Any]]:
    """Return the manifests that `kubectl apply -k` would send.

    Args:
        folder: The name of an overlay in `deploy/kubernetes`, or an absolute path.
    """
    command = [program("kubectl"), "kustomize", str(DEPLOY / folder)]
    return list(yaml.safe_load_all(subprocess.run(command, check=True, capture_output=True, timeout=60).stdout))


def used_permissions(log: Path, users: Collection[str]) -> set[RbacPermission]:
    """Return the permissions that `users` exercised successfully, according to an audit log."""
    permissions = set()
    for line in log.read_text().splitlines():
        event = json.loads(line)
        object_ref = event.get("objectRef", {})
        if event["user"].get("username") in users and event.get("responseStatus", {}).get("code", 500) < 300:
            resource = "/".join(filter(None, (object_ref["resource"], object_ref.get("subresource"))))
            permissions.add((object_ref.get("apiGroup", ""), resource, event["verb"]))
    return permissions


def granted_permissions(roles: Iterable[dict[str, Any]]) -> set[RbacPermission]:
    """Return the permissions that the given RBAC roles grant."""
    return {
        (group, resource, verb)
        for role in roles
        for rule in role["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
    }


class KubernetesApi:
    """A driver for the API server.

    `account` is the directory of the operator's service account, which has the role defined in `deploy/`.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self.account = root / "account"
        self._control_plane = ControlPlane(root, "127.0.0.1", free_port(), free_port(), free_port())
        self.url = self._control_plane.url
        self.admin = self._control_plane.kubeconfig
        """The administrator's kubeconfig file, for kubectl."""
        self.webhook = free_port()
        """The port on which the API server calls the operator's admission webhook."""
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        tokens = self._control_plane.write_files([OPERATOR_USER])
        self._admin_token = tokens["admin"]
        self._context = ssl.create_default_context(cafile=self._control_plane.certificate)
        self.account.mkdir()
        shutil.copy(self._control_plane.certificate, self.account / "ca.crt")
        (self.account / "token").write_text(tokens[OPERATOR_USER])
        (self.account / "namespace").write_text("raftchaos")

    def start(self) -> None:
        """Start etcd and the API server, apply the production manifests, and wait until custom resources are served."""
        self._run(self._control_plane.etcd_command())
        self._start_api_server()
        for document in render_manifests("production"):
            if document["kind"] == "MutatingWebhookConfiguration":  # The operator does not run in a pod here.
                document["webhooks"][0]["clientConfig"] = {"url": f"https://127.0.0.1:{self.webhook}/admission"}
            self.create(document)
        wait_until(lambda: self.get(f"{CUSTOM_API_PATH}/chaosorchestrations"), 60, "the resources are served")
        wait_until(lambda: self.get(SUITES), 60, "the suites are served")

    def restart(self) -> None:
        """Send SIGKILL to the API server, start it again, and wait until it is ready."""
        process = self._processes["kube-apiserver"]
        process.kill()
        process.wait(10)
        self._start_api_server()

    def end(self) -> None:
        """Kill all processes."""
        for process in self._processes.values():
            process.kill()
            process.wait(10)

    def ask(self, method: str, path: str, body: Any = None, *, content_type: str = "application/json") -> Any:
        """Send one request as an administrator and return the body of the response.

        Raises:
            ApiError: The status is 400 or above.
            OSError: The connection failed.
        """
        port = self._control_plane.api_port
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=15, context=self._context)
        with contextlib.closing(connection):
            headers = {"Authorization": f"Bearer {self._admin_token}", "Content-Type": content_type}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            data = response.read().decode()
            response_body = json.loads(data) if data.startswith("{") else data
            if response.status >= 400:
                raise ApiError(response.status, response_body)
            return response_body

    def get(self, path: str) -> Any:
        return self.ask("GET", path)

    def merge(self, path: str, change: Any) -> Any:
        return self.ask("PATCH", path, change, content_type=_MERGE_PATCH_TYPE)

    def create(self, document: dict[str, Any], query: str = "") -> Any:
        """Create a resource of any kind that the tests use."""
        kind = document["kind"]
        namespace = document["metadata"].get("namespace")
        group = document["apiVersion"]
        path = f"/apis/{group}" if "/" in group else f"/api/{group}"
        if namespace is None and kind.startswith("Chaos"):
            namespace = "default"
        path += f"/namespaces/{namespace}" if namespace else ""
        return self.ask("POST", f"{path}/{kind.lower()}s{query}", document)

    def used_by_operator(self) -> set[RbacPermission]:
        """Return the permissions that the operator has exercised successfully."""
        return used_permissions(self._control_plane.audit_log, {OPERATOR_USER})

    def _start_api_server(self) -> None:
        self._run(self._control_plane.api_server_command())
        wait_until(lambda: self.get("/readyz"), 90, "the API server is ready", 0.5)

    def _run(self, command: list[str]) -> None:
        name = Path(command[0]).name
        with (self._root / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command, cwd=self._root, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )
