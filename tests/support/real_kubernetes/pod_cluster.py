"""A whole Kubernetes of one node in namespaces of its own, with raftchaos installed as docs/kubernetes.md says.

Pods run raftchaos from this checkout: their image is an empty folder, and the machine's programs are mounted into it.
There is no DNS, so the names of the peers stand in the pods' /etc/hosts, with services of fixed addresses behind them.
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
from tests.support.real_kubernetes.api_server import DEPLOY, PROGRAMS, ROOT, lacking, shipped

Json = dict[str, Any]

GUIDE: Final = ROOT / "docs" / "kubernetes.md"
USER: Final = 65532
VOTERS: Final = 3
SHOP: Final = "10.96.0.30"
"""Address of the service `web` in the namespace `shop`."""
PROVIDER: Final = "10.96.0.39"
"""Where the peers find a payment provider."""
_ADDRESSES: Final = {
    f"raftchaos-{number}.raftchaos.raftchaos.svc": f"10.96.0.{20 + number}" for number in range(VOTERS)
}
_OPERATOR: Final = "10.96.0.29"
"""Where the API server asks the operator who may do what."""
MOUNTED: Final = {"usr": Path("/usr"), "checkout": ROOT, "environment": Path(sys.prefix)}
"""What pods see of this machine, by the name of the volume."""
_SHARES: Final = 20 * 1024
"""Of the processors; a process of its own has 1024."""
_CONTAINERS: Final = {"StatefulSet": "peer", "DaemonSet": "peer", "Deployment": "operator"}


_NEEDED: Final = {
    "containerd": "containerd",
    "/usr/sbin/runc": "runc",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "xtables-nft-multi": "iptables",
    "conntrack": "conntrack",
    "gcc": "gcc",
}

_RESTART: Final = """
read -r old < "$0.pid"; mapfile -td "" words < "/proc/$old/cmdline"; kill -9 "$old"
while [ -e "/proc/$old/fd/0" ]; do sleep 0.05; done # until then it may hold its port
setsid "${words[@]}" >> "$0.log" 2>&1 < /dev/null & echo $! > "$0.pid"
"""


def lacking_for_pods() -> str:
    """What this machine lacks for it."""
    missing = [f"{name} (Debian's {package})" for name, package in _NEEDED.items() if shutil.which(name) is None]
    if not Path(sys.base_prefix).is_relative_to("/usr"):
        missing.append("a Python that pods see: make the environment anew, with PYTHON=/usr/bin/python3")
    return lacking() or next(iter(missing), "" if os.geteuid() == 0 else "root, who may make namespaces")


class PodCluster:
    """The cluster; everything is asked with kubectl, as an admin."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._home, self._work = root / "kube", root / "cluster"
        self._documents = root / "production.yaml"

    def start(self) -> None:
        """Returns when the node is ready and our definitions can be applied."""
        shutil.copytree(PROGRAMS, self._home, ignore=shutil.ignore_patterns("*.zst"))
        (self._home / "bin").mkdir()
        for made in ("img", "rootfs/pause", "rootfs/host"):
            (self._home / made).mkdir(parents=True)
        subprocess.run(["tar", "--zstd", "-C", self._home / "bin", "-xf", PROGRAMS / "kube-all.tar.zst"], check=True)
        pause = self._home / "rootfs" / "pause" / "pause"
        subprocess.run(["gcc", "-O2", "-static", "-s", "-o", pause, PROGRAMS / "pause.c"], check=True)
        host = self._home / "rootfs" / "host"
        for folder in ("usr", "tmp", "proc", "sys", "dev", "etc", "run", "root", "opt", "data"):
            (host / folder).mkdir()
        for link in ("bin", "sbin", "lib", "lib64"):
            (host / link).symlink_to(f"usr/{link}")
        path = {"Env": ["PATH=/usr/sbin:/usr/bin"]}
        for name, config in (("pause:3.2", {"Entrypoint": ["/pause"]}), ("host:1", {"Cmd": ["/bin/sh"], **path})):
            of = name.partition(":")[0]
            pack(self._home / "rootfs" / of, f"localhost/{name}", self._home / "img" / f"{of}.tar", config)
        self._script("up")
        # All pods together would get no more of a busy machine than a single process of other tests.
        self.run("bash", "-c", f"echo {_SHARES} > /sys/fs/cgroup/cpu/hkube/cpu.shares")
        self._know_names()
        self.run("./hybrid.sh", str(self._work), "raftchaos.io", folder=self._home)

    @property
    def pid(self) -> int:
        """The first process of the cluster's namespaces."""
        return int((self._work / "init.pid").read_text())

    def end(self) -> None:
        """Ends all processes of the cluster."""
        self._script("down", check=False)  # it cannot remove every empty folder
        shutil.rmtree(self._home)

    def run(self, *words: str, given: str = "", folder: Path | None = None) -> str:
        """A command within the cluster's namespaces; what it prints. Fails with what it says."""
        done = subprocess.run(
            [self._home / "cluster.sh", self._work, "do", *words],
            input=given, capture_output=True, text=True, timeout=600, check=False, cwd=folder or self.root,
        )  # fmt: skip
        assert done.returncode == 0, f"{' '.join(words)}\n{done.stdout}{done.stderr}"
        return done.stdout

    def kubectl(self, *words: str, given: str = "") -> str:
        """What kubectl prints."""
        return self.run("kubectl", *words, given=given)

    def answers(self, *words: str) -> bool:
        """Whether kubectl gets an answer."""
        with contextlib.suppress(AssertionError):
            return bool(self.kubectl(*words))
        return False

    @property
    def audit(self) -> Path:
        """What the API server was asked."""
        return self._work / "audit.log"

    def _know_names(self) -> None:
        """Let the node find the voters and the operator by their names, as with DNS."""
        known = {**_ADDRESSES, "raftchaos-operator.raftchaos.svc": _OPERATOR}
        names = "".join(f"{address} {name}\n" for name, address in known.items())
        (self.root / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        self.run("mount", "--bind", str(self.root / "hosts"), "/etc/hosts")

    def restart(self, part: str) -> None:
        """SIGKILL of a part of Kubernetes, such as `apiserver`, and start it again as it was."""
        self.run("bash", "-c", _RESTART, part, folder=self._work)

    def read(self, *words: str) -> Json:
        """What `kubectl get` finds."""
        found: Json = json.loads(self.kubectl("get", *words, "-o", "json"))
        return found

    def peer(self, *words: str, of: str = "raftchaos-0") -> str:
        """A command of raftchaos in the pod of a peer."""
        return self.kubectl("-n", "raftchaos", "exec", of, "--", "raftchaos", *words)

    def install(self) -> None:
        """Does what docs/kubernetes.md says, with the overlay `production`; returns when all pods are ready."""
        for number in range(VOTERS):
            self._volume(number)
        self._overlay()
        self._documents.write_text(yaml.safe_dump_all(shipped(self.root / "overlay")))
        for _ in range(2):  # whoever pastes it again harms nothing
            self._follow("Install")
        self.wait_ready()

    def wait_ready(self) -> None:
        """Until all peers and operators are ready."""
        for name in ("statefulset/raftchaos", "deployment/raftchaos-operator"):
            self.kubectl("-n", "raftchaos", "rollout", "status", name, "--timeout=2m")
        self.kubectl("-n", "raftchaos-nodes", "rollout", "status", "daemonset/raftchaos-node", "--timeout=2m")

    def remove(self) -> None:
        """Does what the same page says at its end, without waiting for the end of namespaces: our group is served
        by a server of its own here, and they wait for each that does not answer."""
        self._follow("Remove it")

    def _follow(self, section: str) -> None:
        """Runs the commands of a section of the guide, with what is fit for this server."""
        text = GUIDE.read_text().partition(f"\n## {section}\n")[2].partition("\n## ")[0]
        commands = "\n".join(line.strip() for line in text.splitlines() if line.startswith("    "))
        commands = commands.replace(
            "apply -k deploy/kubernetes/production", f"apply --validate=false -f {self._documents}"
        )
        commands = commands.replace("-k deploy/kubernetes/production", f"--wait=false -f {self._documents}")
        self.run("bash", "-e", given=commands)

    def _volume(self, number: int) -> None:
        """Nobody makes volumes here, nor gives them to the peers' user."""
        folder = self.root / f"volume-{number}"
        folder.mkdir()
        os.chown(folder, USER, USER)
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(folder)}}
        document = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec}
        self.kubectl("apply", "-f", "-", given=json.dumps(document))

    def _overlay(self) -> None:
        """`production` with the mounts of this machine."""
        folder = self.root / "overlay"
        folder.mkdir()
        services = [_service(name, address) for name, address in _ADDRESSES.items()]
        (folder / "services.yaml").write_text(yaml.safe_dump_all(services))
        path = f"{sys.prefix}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        env = [{"name": "PATH", "value": path}, {"name": "PYTHONPATH", "value": str(ROOT)}]
        names = {**_ADDRESSES, "web.shop": SHOP, "api.stripe.com": PROVIDER}
        aliases = [{"ip": address, "hostnames": [name]} for name, address in names.items()]
        patches: list[Json] = []
        for kind, container in _CONTAINERS.items():
            mounts = [{"name": name, "mountPath": str(at), "readOnly": True} for name, at in MOUNTED.items()]
            more = {"name": container, "env": env, "volumeMounts": mounts}
            own = {"data": self.root / "node", "run": self.root / "run"} if kind == "DaemonSet" else {}
            volumes = [{"name": name, "hostPath": {"path": str(at)}} for name, at in (MOUNTED | own).items()]
            spec = {"hostAliases": aliases, "containers": [more], "volumes": volumes}
            patch = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "any"}}
            patch["spec"] = {"template": {"spec": spec}}
            patches.append({"target": {"kind": kind}, "patch": yaml.safe_dump(patch)})
        fixed = [{"op": "add", "path": "/spec/clusterIP", "value": _OPERATOR}]
        patches.append({"target": {"kind": "Service", "name": "raftchaos-operator"}, "patch": yaml.safe_dump(fixed)})
        whole = {
            "resources": [os.path.relpath(DEPLOY / "production", folder), "services.yaml"],
            "images": [{"name": "raftchaos", "newName": "localhost/host", "newTag": "1"}],
            "patches": patches,
        }
        (folder / "kustomization.yaml").write_text(yaml.safe_dump(whole))

    def _script(self, word: str, *, check: bool = True) -> None:
        subprocess.run([self._home / "cluster.sh", self._work, word], check=check, timeout=300, capture_output=True)


def _service(name: str, address: str) -> Json:
    """The name of one peer."""
    pod = name.partition(".")[0]
    ports = [{"name": "api", "port": 7480}, {"name": "raft", "port": 7481}]
    spec = {"clusterIP": address, "publishNotReadyAddresses": True, "ports": ports,
            "selector": {"statefulset.kubernetes.io/pod-name": pod}}  # fmt: skip
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": pod, "namespace": "raftchaos"}, "spec": spec}
