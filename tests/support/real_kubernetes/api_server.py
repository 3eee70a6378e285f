"""A real Kubernetes API server on free loopback ports, run from prebuilt binaries.

It consists of etcd, a 1.20 server for the core API, and behind that a 1.36 server for CRDs and custom resources.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any, Final

import yaml

from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import ApiError, wait_until

ROOT: Final = Path(__file__).parents[3]
BINARIES_DIRECTORY: Final = Path(os.environ.get("RAFTCHAOS_TEST_KUBE") or ROOT.parent / "shared" / "kube")
"""The directory that contains `kube-all.tar.zst` and `certs.py`."""
DEPLOY: Final = ROOT / "deploy" / "kubernetes"
CUSTOM_API_PATH: Final = "/apis/raftchaos.io/v1"
RESOURCES: Final = f"{CUSTOM_API_PATH}/namespaces/default/chaosorchestrations"

_ADMIN_TOKEN = "admin-token"
_OPERATOR_TOKEN = "operator-token"
_OPERATOR_USER: Final = "system:serviceaccount:raftchaos:raftchaos-operator"
_SERVER_BINARIES: Final = ("kube-apiserver", "apiextensions-apiserver")
_MERGE_PATCH_TYPE: Final = "application/merge-patch+json"

RbacPermission = tuple[str, str, str]
"""An API group, a resource and a verb."""


def missing_api_server_requirement() -> str:
    """Return what this machine lacks to run the API server, or "" if it lacks nothing."""
    if not (BINARIES_DIRECTORY / "kube-all.tar.zst").exists():
        return "the programs of Kubernetes: RAFTCHAOS_TEST_KUBE names the folder of kube-all.tar.zst"
    debian_packages = {"etcd": "etcd-server", "zstd": "zstd", "kubectl": "kubectl"}
    missing = (
        f"{name} (Debian's {package})" for name, package in debian_packages.items() if shutil.which(name) is None
    )
    return next(missing, "")


def render_manifests(folder: str | Path) -> list[dict[str, Any]]:
    """Return the manifests that `kubectl apply -k` would send, adapted to Kubernetes 1.20.

    Args:
        folder: The name of an overlay in `deploy/kubernetes`, or an absolute path.
    """
    kustomize = subprocess.run(["kubectl", "kustomize", DEPLOY / folder], check=True, capture_output=True, timeout=60)
    documents = list(yaml.safe_load_all(kustomize.stdout))
    for document in documents:
        if document["kind"] == "PodDisruptionBudget":
            document["apiVersion"] = "policy/v1beta1"
    return documents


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
        self._etcd, self._etcd_peers, self._core, self._crds = (free_port() for _ in range(4))
        self.url = f"https://127.0.0.1:{self._core}"
        self.webhook = free_port()
        """The port on which the API server calls the operator's admission webhook."""
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        subprocess.run(
            ["tar", "--zstd", "-C", root, "-xf", BINARIES_DIRECTORY / "kube-all.tar.zst", *_SERVER_BINARIES], check=True
        )
        subprocess.run([sys.executable, BINARIES_DIRECTORY / "certs.py", root], check=True)
        self._context = ssl.create_default_context(cafile=root / "ca.crt")
        self.account.mkdir()
        shutil.copy(root / "ca.crt", self.account)
        (self.account / "token").write_text(_OPERATOR_TOKEN)
        (self.account / "namespace").write_text("raftchaos")
        (root / "tokens.csv").write_text(
            f'{_ADMIN_TOKEN},admin,1,"system:masters"\n{_OPERATOR_TOKEN},{_OPERATOR_USER},2\n'
        )
        policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]}
        (root / "audit.yaml").write_text(json.dumps(policy))
        cluster = {"server": self.url, "certificate-authority": str(root / "ca.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {"token": _ADMIN_TOKEN}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }
        self.admin = root / "admin.yaml"
        """The administrator's kubeconfig file, for kubectl."""
        self.admin.write_text(json.dumps(config))

    def start(self) -> None:
        """Start etcd and both servers, apply the production manifests, and wait until custom resources are served."""
        etcd = f"http://127.0.0.1:{self._etcd}"
        peers = f"http://127.0.0.1:{self._etcd_peers}"
        self._run(
            *("etcd", f"--data-dir={self._root}/etcd", "--unsafe-no-fsync", f"--initial-cluster=default={peers}"),
            *(f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}"),
            *(f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"),
        )
        self.start_core()
        admin = f"{self._root}/admin.yaml"
        self._run(
            *("./apiextensions-apiserver", f"--etcd-servers={etcd}", "--etcd-prefix=/registry/crd"),
            *("--bind-address=127.0.0.1", f"--secure-port={self._crds}"),
            *("--tls-cert-file=crd.crt", "--tls-private-key-file=crd.key", "--enable-priority-and-fairness=false"),
            *(f"--kubeconfig={admin}", f"--authentication-kubeconfig={admin}", f"--authorization-kubeconfig={admin}"),
            "--disable-admission-plugins=ValidatingAdmissionPolicy,MutatingAdmissionPolicy",
        )
        self._configure_aggregation()
        for document in render_manifests("production"):
            if document["kind"] == "MutatingWebhookConfiguration":  # The operator does not run in a pod here.
                document["webhooks"][0]["clientConfig"] = {"url": f"https://127.0.0.1:{self.webhook}/admission"}
            self.create(document)
        wait_until(lambda: self.get(f"{CUSTOM_API_PATH}/chaosorchestrations"), 60, "the resources are served")

    def start_core(self) -> None:
        """Start the core server, to which clients connect, and wait until it is ready."""
        self._run(
            *("./kube-apiserver", f"--etcd-servers=http://127.0.0.1:{self._etcd}", "--bind-address=127.0.0.1"),
            *(f"--secure-port={self._core}", "--tls-cert-file=api.crt", "--tls-private-key-file=api.key"),
            *("--client-ca-file=ca.crt", "--token-auth-file=tokens.csv", "--authorization-mode=RBAC"),
            *("--service-cluster-ip-range=10.96.0.0/24", "--advertise-address=10.77.0.1"),
            *("--service-account-issuer=https://kubernetes.default.svc", "--service-account-signing-key-file=sa.key"),
            *("--service-account-key-file=sa.key", "--disable-admission-plugins=ServiceAccount"),
            *("--requestheader-client-ca-file=ca.crt", "--requestheader-allowed-names=front-proxy"),
            *("--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group"),
            "--requestheader-extra-headers-prefix=X-Remote-Extra-",
            *("--proxy-client-cert-file=proxy.crt", "--proxy-client-key-file=proxy.key"),
            *("--audit-policy-file=audit.yaml", "--audit-log-path=audit.log", "--allow-privileged"),
        )
        wait_until(lambda: self.get("/readyz"), 90, "the API server is ready", 0.5)

    def kill_core(self) -> None:
        """Send SIGKILL to the core server."""
        process = self._processes["kube-apiserver"]
        process.kill()
        process.wait(10)

    def end(self) -> None:
        """Kill all processes, and delete the binaries because pytest keeps temporary directories."""
        for process in self._processes.values():
            process.kill()
            process.wait(10)
        for program in _SERVER_BINARIES:
            (self._root / program).unlink()

    def ask(self, method: str, path: str, body: Any = None, *, content_type: str = "application/json") -> Any:
        """Send one request as an administrator and return the body of the response.

        Raises:
            ApiError: The status is 400 or above.
            OSError: The connection failed.
        """
        connection = http.client.HTTPSConnection("127.0.0.1", self._core, timeout=15, context=self._context)
        with contextlib.closing(connection):
            headers = {"Authorization": f"Bearer {_ADMIN_TOKEN}", "Content-Type": content_type}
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
        return used_permissions(self._root / "audit.log", {_OPERATOR_USER})

    def _configure_aggregation(self) -> None:
        """Configure the core server to forward CRDs and the raftchaos.io group to the newer server."""
        service_spec = {"type": "ExternalName", "externalName": "localhost", "ports": [{"port": self._crds}]}
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "crd", "namespace": "kube-system"}}
        wait_until(lambda: self.create({**service, "spec": service_spec}), 30, "there is the namespace kube-system")
        api_services_path = "/apis/apiregistration.k8s.io/v1/apiservices"
        backend_spec = {
            "version": "v1",
            "groupPriorityMinimum": 16700,
            "versionPriority": 15,
            "caBundle": base64.b64encode((self._root / "ca.crt").read_bytes()).decode(),
            "service": {"name": "crd", "namespace": "kube-system", "port": self._crds},
        }
        patch = {
            "metadata": {"labels": {"kube-aggregator.kubernetes.io/automanaged": None}},
            "spec": {**backend_spec, "group": "apiextensions.k8s.io"},
        }
        self.merge(f"{api_services_path}/v1.apiextensions.k8s.io", patch)
        api_service = {"metadata": {"name": "v1.raftchaos.io"}, "spec": {**backend_spec, "group": "raftchaos.io"}}
        self.ask(
            "POST", api_services_path, {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", **api_service}
        )
        crds_path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        wait_until(lambda: "items" in self.get(crds_path), 60, "CRDs are served")

    def _run(self, program: str, *words: str) -> None:
        name = Path(program).name
        with (self._root / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [program, *words], cwd=self._root, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )
