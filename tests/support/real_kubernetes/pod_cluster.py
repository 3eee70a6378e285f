"""A single-node Kubernetes cluster in its own Linux namespaces, with raftchaos installed per docs/kubernetes.md.

Pods run raftchaos from this checkout: their image is empty, and the host's programs are mounted into it. There is no
DNS, so the peers' names are in each pod's /etc/hosts, and point to services with fixed addresses.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import yaml

from deploy.image.pack import pack
from tests.support.real_kubernetes.api_server import (
    BINARIES_DIRECTORY,
    DEPLOY,
    ROOT,
    missing_api_server_requirement,
    render_manifests,
)

Json = dict[str, Any]

GUIDE: Final = ROOT / "docs" / "kubernetes.md"
PEER_UID: Final = 65532
VOTER_COUNT: Final = 3
SHOP_ADDRESS: Final = "10.96.0.30"
"""The address of the service `web` in the namespace `shop`."""
PROVIDER_ADDRESS: Final = "10.96.0.39"
"""The address at which the peers reach a payment provider."""
_VOTER_ADDRESSES: Final = {
    f"raftchaos-{number}.raftchaos.raftchaos.svc": f"10.96.0.{20 + number}" for number in range(VOTER_COUNT)
}
_OPERATOR_ADDRESS: Final = "10.96.0.29"
"""The address at which the API server calls the operator's webhook."""
HOST_MOUNTS: Final = {"usr": Path("/usr"), "checkout": ROOT, "environment": Path(sys.prefix)}
"""The host directories that are mounted into pods, by volume name."""
_CPU_SHARES: Final = 20 * 1024
"""The cluster's CPU weight. A single process has 1024."""
_CONTAINERS: Final = {"StatefulSet": "peer", "DaemonSet": "peer", "Deployment": "operator"}


_DEBIAN_PACKAGES: Final = {
    "containerd": "containerd",
    "/usr/sbin/runc": "runc",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "xtables-nft-multi": "iptables",
    "conntrack": "conntrack",
    "gcc": "gcc",
}

_RESTART_SCRIPT: Final = """
read -r old < "$0.pid"; mapfile -td "" words < "/proc/$old/cmdline"; kill -9 "$old"
while [ -e "/proc/$old/fd/0" ]; do sleep 0.05; done # until then it may hold its port
setsid "${words[@]}" >> "$0.log" 2>&1 < /dev/null & echo $! > "$0.pid"
"""


def missing_pod_cluster_requirement() -> str:
    """Return what this machine lacks to run the cluster, or "" if it lacks nothing."""
    missing = [
        f"{name} (Debian's {package})" for name, package in _DEBIAN_PACKAGES.items() if shutil.which(name) is None
    ]
    if not Path(sys.base_prefix).is_relative_to("/usr"):
        missing.append("a Python that pods see: make the environment anew, with PYTHON=/usr/bin/python3")
    return missing_api_server_requirement() or next(
        iter(missing), "" if os.geteuid() == 0 else "root, who may make namespaces"
    )


class PodCluster:
    """A driver for the cluster, which uses kubectl as an administrator."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._home = root / "kube"
        self._work = root / "cluster"
        self._documents = root / "production.yaml"

    def start(self) -> None:
        """Start the cluster, and wait until the node is ready and the CRDs can be applied."""
        shutil.copytree(BINARIES_DIRECTORY, self._home, ignore=shutil.ignore_patterns("*.zst"))
        (self._home / "bin").mkdir()
        for directory in ("img", "rootfs/pause", "rootfs/host"):
            (self._home / directory).mkdir(parents=True)
        subprocess.run(
            ["tar", "--zstd", "-C", self._home / "bin", "-xf", BINARIES_DIRECTORY / "kube-all.tar.zst"], check=True
        )
        pause = self._home / "rootfs" / "pause" / "pause"
        subprocess.run(["gcc", "-O2", "-static", "-s", "-o", pause, BINARIES_DIRECTORY / "pause.c"], check=True)
        host = self._home / "rootfs" / "host"
        for folder in ("usr", "tmp", "proc", "sys", "dev", "etc", "run", "root", "opt", "data"):
            (host / folder).mkdir()
        for link in ("bin", "sbin", "lib", "lib64"):
            (host / link).symlink_to(f"usr/{link}")
        path_config = {"Env": ["PATH=/usr/sbin:/usr/bin"]}
        for name, config in (
            ("pause:3.2", {"Entrypoint": ["/pause"]}),
            ("host:1", {"Cmd": ["/bin/sh"], **path_config}),
        ):
            image_name = name.partition(":")[0]
            pack(
                self._home / "rootfs" / image_name,
                f"localhost/{name}",
                self._home / "img" / f"{image_name}.tar",
                config,
            )
        self._run_cluster_script("up")
        # By default, all pods together would get only as much CPU as a single process of another test.
        self.run("bash", "-c", f"echo {_CPU_SHARES} > /sys/fs/cgroup/cpu/hkube/cpu.shares")
        self._write_hosts_file()
        self.run("./hybrid.sh", str(self._work), "raftchaos.io", folder=self._home)

    @property
    def pid(self) -> int:
        """The ID of the init process of the cluster's namespaces."""
        return int((self._work / "init.pid").read_text())

    def end(self) -> None:
        """Stop all processes of the cluster."""
        self._run_cluster_script("down", check=False)  # The script cannot remove every empty directory.
        shutil.rmtree(self._home)

    def run(self, *words: str, given: str = "", folder: Path | None = None) -> str:
        """Run a command in the cluster's namespaces and return its output. Fail the test if the command fails."""
        completed = subprocess.run(
            [self._home / "cluster.sh", self._work, "do", *words],
            input=given,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
            cwd=folder or self.root,
        )
        assert completed.returncode == 0, f"{' '.join(words)}\n{completed.stdout}{completed.stderr}"
        return completed.stdout

    def kubectl(self, *words: str, given: str = "") -> str:
        """Run kubectl and return its output."""
        return self.run("kubectl", *words, given=given)

    def answers(self, *words: str) -> bool:
        """Return whether a kubectl command succeeds and prints something."""
        with contextlib.suppress(AssertionError):
            return bool(self.kubectl(*words))
        return False

    @property
    def audit(self) -> Path:
        """The audit log of the API server."""
        return self._work / "audit.log"

    def _write_hosts_file(self) -> None:
        """Add the voters and the operator to the node's /etc/hosts, in place of DNS."""
        addresses = {**_VOTER_ADDRESSES, "raftchaos-operator.raftchaos.svc": _OPERATOR_ADDRESS}
        host_lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
        (self.root / "hosts").write_text(f"127.0.0.1 localhost\n{host_lines}")
        self.run("mount", "--bind", str(self.root / "hosts"), "/etc/hosts")

    def restart(self, part: str) -> None:
        """Send SIGKILL to a Kubernetes component, such as `apiserver`, and restart it with the same arguments."""
        self.run("bash", "-c", _RESTART_SCRIPT, part, folder=self._work)

    def read(self, *words: str) -> Json:
        """Return the result of `kubectl get` as JSON."""
        resource: Json = json.loads(self.kubectl("get", *words, "-o", "json"))
        return resource

    def peer(self, *words: str, of: str = "raftchaos-0") -> str:
        """Run a `raftchaos` command in the pod of a peer, and return its output."""
        return self.kubectl("-n", "raftchaos", "exec", of, "--", "raftchaos", *words)

    def install(self) -> None:
        """Install the `production` overlay by following docs/kubernetes.md, and wait until all pods are ready."""
        for number in range(VOTER_COUNT):
            self._create_volume(number)
        self._write_overlay()
        self._documents.write_text(yaml.safe_dump_all(render_manifests(self.root / "overlay")))
        for _ in range(2):  # Running the commands a second time must be harmless.
            self._follow_guide("Install")
        self.wait_ready()

    def wait_ready(self) -> None:
        """Wait until all peers and operators are ready."""
        for name in ("statefulset/raftchaos", "deployment/raftchaos-operator"):
            self.kubectl("-n", "raftchaos", "rollout", "status", name, "--timeout=2m")
        self.kubectl("-n", "raftchaos-nodes", "rollout", "status", "daemonset/raftchaos-node", "--timeout=2m")

    def remove(self) -> None:
        """Uninstall raftchaos by following docs/kubernetes.md, without waiting for namespaces to be deleted.

        A separate server serves the raftchaos.io group here, and the deletion of a namespace waits for every API server
        that does not respond.
        """
        self._follow_guide("Remove it")

    def _follow_guide(self, section: str) -> None:
        """Run the commands in a section of the guide, adapted to this cluster."""
        text = GUIDE.read_text().partition(f"\n## {section}\n")[2].partition("\n## ")[0]
        commands = "\n".join(line.strip() for line in text.splitlines() if line.startswith("    "))
        commands = commands.replace(
            "apply -k deploy/kubernetes/production", f"apply --validate=false -f {self._documents}"
        )
        commands = commands.replace("-k deploy/kubernetes/production", f"--wait=false -f {self._documents}")
        self.run("bash", "-e", given=commands)

    def _create_volume(self, number: int) -> None:
        """Create a persistent volume owned by the peers' user, because this cluster has no provisioner."""
        folder = self.root / f"volume-{number}"
        folder.mkdir()
        os.chown(folder, PEER_UID, PEER_UID)
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(folder)}}
        document = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec}
        self.kubectl("apply", "-f", "-", given=json.dumps(document))

    def _write_overlay(self) -> None:
        """Write an overlay that adds this machine's mounts to `production`."""
        folder = self.root / "overlay"
        folder.mkdir()
        services = [_voter_service(name, address) for name, address in _VOTER_ADDRESSES.items()]
        (folder / "services.yaml").write_text(yaml.safe_dump_all(services))
        path = f"{sys.prefix}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        env = [{"name": "PATH", "value": path}, {"name": "PYTHONPATH", "value": str(ROOT)}]
        addresses = {**_VOTER_ADDRESSES, "web.shop": SHOP_ADDRESS, "api.stripe.com": PROVIDER_ADDRESS}
        aliases = [{"ip": address, "hostnames": [name]} for name, address in addresses.items()]
        patches: list[Json] = []
        for kind, container in _CONTAINERS.items():
            mounts = [
                {"name": name, "mountPath": str(host_path), "readOnly": True} for name, host_path in HOST_MOUNTS.items()
            ]
            container_patch = {"name": container, "env": env, "volumeMounts": mounts}
            node_volumes = {"data": self.root / "node", "run": self.root / "run"} if kind == "DaemonSet" else {}
            volumes = [
                {"name": name, "hostPath": {"path": str(host_path)}}
                for name, host_path in (HOST_MOUNTS | node_volumes).items()
            ]
            spec = {"hostAliases": aliases, "containers": [container_patch], "volumes": volumes}
            patch = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "any"}}
            patch["spec"] = {"template": {"spec": spec}}
            patches.append({"target": {"kind": kind}, "patch": yaml.safe_dump(patch)})
        cluster_ip_patch = [{"op": "add", "path": "/spec/clusterIP", "value": _OPERATOR_ADDRESS}]
        patches.append(
            {"target": {"kind": "Service", "name": "raftchaos-operator"}, "patch": yaml.safe_dump(cluster_ip_patch)}
        )
        kustomization = {
            "resources": [os.path.relpath(DEPLOY / "production", folder), "services.yaml"],
            "images": [{"name": "raftchaos", "newName": "localhost/host", "newTag": "1"}],
            "patches": patches,
        }
        (folder / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))

    def _run_cluster_script(self, word: str, *, check: bool = True) -> None:
        subprocess.run([self._home / "cluster.sh", self._work, word], check=check, timeout=300, capture_output=True)


def _voter_service(name: str, address: str) -> Json:
    """Return the service that gives one voter a fixed address."""
    pod = name.partition(".")[0]
    ports = [{"name": "api", "port": 7480}, {"name": "raft", "port": 7481}]
    spec = {
        "clusterIP": address,
        "publishNotReadyAddresses": True,
        "ports": ports,
        "selector": {"statefulset.kubernetes.io/pod-name": pod},
    }
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": pod, "namespace": "raftchaos"}, "spec": spec}
